//! Manages TLS certificates for the hosts that the gateway (minipod's ingress proxy) serves. A certificate comes from
//! an ACME CA or from the cluster's own *site CA*, or is self-signed. The API server's `site_certificates` task
//! executes this crate's decisions.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | the administrator's settings, and which hosts are private or public |
//! | `credentials` | the keys and passwords that go with the settings |
//! | `record` | the contents of one host's Secret |
//! | `decide` | the next step for a host: issue, order, wait or delete |
//! | `limit` | which unused certificates exceed their namespace's limit of hosts |
//! | `schedule` | when to place orders, and when to poll for renewal information (ARI) |
//! | `site_ca` | the CA for private hostnames, and its encrypted keys |
//! | `leaf` | creates and parses host certificates |
//! | [`acme`] | the ACME client |
//! | [`http`] | the HTTP client for servers outside the cluster, which alerting uses too |
//! | `text` | formats untrusted text and timestamps for messages |
//!
//! Each certificate covers one host or wildcard, and its key stays in the `kube-system` namespace. A tenant therefore
//! never holds the key, and keeps nothing when its host passes to another tenant.
#![forbid(unsafe_code)]

pub mod acme;
mod credentials;
mod decide;
pub mod http;
mod leaf;
mod limit;
mod record;
mod schedule;
mod settings;
mod site_ca;
mod text;

pub use decide::{CertificatePlanner, CertificateStep, retire};
pub use leaf::{CertificatePair, Validity};
pub use limit::HostLimit;
pub use record::{CertificateRecord, Order};
pub use settings::{AcmeSettings, ChallengeType, Settings, machine_roots};
pub use site_ca::SiteCa;
