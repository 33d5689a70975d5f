//! The certificates that the cluster makes or gets for the gateway's hosts. The API server's task `site_certificates`
//! performs the decisions of this crate.
//!
//! | module | what it has |
//! |---|---|
//! | `settings` | the administrator's settings, and which hosts are private or public |
//! | `credentials` | the keys and passwords that go with the settings |
//! | `record` | the contents of one host's Secret |
//! | `decide` | the next step for a host: issue, order, wait or delete |
//! | `schedule` | the times of orders, and of questions for the CA's advice |
//! | `authority` | the cluster's CA for sites, and its encrypted keys |
//! | `leaf` | the certificates of hosts |
//! | [`acme`] | the client that gets certificates from a public CA |
//! | [`http`] | the HTTP client for servers outside of the cluster, which the alarms use too |
//! | `text` | foreign text and times for messages |
//!
//! Each certificate has one host or wildcard, and its key stays in the namespace `kube-system`. So a team never holds
//! the key, and keeps nothing when its host goes to another team.
#![forbid(unsafe_code)]

pub mod acme;
mod credentials;
mod decide;
pub mod http;
mod leaf;
mod record;
mod schedule;
mod settings;
mod site_ca;
mod text;

pub use decide::{CertificatePlanner, CertificateStep, retire};
pub use leaf::{CertificatePair, Validity};
pub use record::{CertificateRecord, Order};
pub use settings::{AcmeSettings, ChallengeType, Settings, machine_roots};
pub use site_ca::SiteCa;
