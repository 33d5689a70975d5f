//! Authentication and authorization for the API: users, certificates, tokens and RBAC.
//!
//! - [`user`]: the caller of a request, and the names that Kubernetes reserves for cluster components.
//! - [`rbac`]: roles, bindings and authorization decisions.
//! - [`authority`]: the cluster CA, which issues certificates. [`certificate`] parses them, and `user_certificate`
//!   signs CertificateSigningRequests.
//! - [`tls`]: TLS configuration for API servers and clients.
//! - [`reload`]: reloads certificate files that an operator may replace at any time.
//! - [`cluster_keys`]: the keys that all API servers of a cluster share.
//! - [`members`]: peer certificates for the members of the embedded datastore.
//! - [`front_proxy`]: client certificates for requests to aggregated API servers.
//! - [`credentials`]: a client's certificate or token. [`connect`] opens gRPC channels with TLS, optionally through a
//!   [`proxy`].
//! - [`join`]: tokens that let new machines join a cluster.
//! - [`token`]: ServiceAccount tokens.
//! - [`kubeconfig`]: reads and writes kubeconfig files.
//!
//! The API server uses this crate to authenticate and authorize callers. Clients and daemons use it to present their
//! credentials.
#![forbid(unsafe_code)]

pub mod authority;
pub mod certificate;
pub mod cluster_keys;
pub mod connect;
pub mod credentials;
pub mod front_proxy;
pub mod join;
pub mod kubeconfig;
pub mod members;
pub mod proxy;
pub mod rbac;
pub mod reload;
pub mod tls;
pub mod token;
pub mod user;
pub mod user_certificate;

/// A gRPC metadata key. The API server adds it when it refuses a node whose certificate is revoked because the Node
/// object was deleted. The node's agent then stops its pods.
pub const NODE_REMOVED: &str = "minipod-node-removed";
/// A gRPC metadata key. The API server adds it when it refuses a client that uses the secure port without TLS.
pub const USE_TLS: &str = "minipod-use-tls";
/// A gRPC metadata key whose value is a warning for the user. A response can have several.
pub const WARNING: &str = "minipod-warning";
/// The header with a gRPC caller's field manager name.
pub const FIELD_MANAGER: &str = "minipod-field-manager";
/// The header with the user that a caller wants to impersonate.
pub const IMPERSONATE_USER: &str = "impersonate-user";
/// The header with a group of the impersonated user. A request can have this header several times.
pub const IMPERSONATE_GROUP: &str = "impersonate-group";

pub use authority::KeyAndCertificate;
pub use certificate::Certificate;
pub use user::User;
