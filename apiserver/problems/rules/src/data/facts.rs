//! Inputs to problem detection that are not in any API object: the state of the datastore, API servers and
//! certificates. An API server collects them. They do not change while the cluster is healthy.

use std::collections::BTreeSet;

use minipod_apiserver_recovery::Datastore;
use minipod_proto::v1::{DiskReport, Time};

/// The quota usage at which the datastore is nearly full. The API servers reject new objects from 95 %.
const NEARLY_FULL_PERCENT: u64 = 80;
/// The quota usage below which the datastore stops counting as nearly full.
const RECOVERED_PERCENT: u64 = 70;

/// The facts about the datastore, the API servers and the certificates.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DataFacts {
    /// The datastore, as this API server sees it.
    pub store: StoreFacts,
    /// Whether the datastore would survive the loss of a machine.
    pub datastore: Datastore,
    /// This API server, followed by the other running ones.
    pub servers: Vec<ApiServerFacts>,
    /// The certificates that the cluster uses or needs.
    pub certificates: Vec<CertificateFacts>,
    /// Set while all API servers support a higher level than the cluster's.
    pub unfinished_upgrade: Option<UnfinishedUpgrade>,
    /// What finishing that upgrade will change for clients.
    pub access_changes: BTreeSet<AccessChange>,
    /// The time of the restore that keeps the cluster closed.
    pub closed_since: Option<Time>,
    /// Since when the network has been unencrypted, although the cluster is meant to encrypt.
    pub unencrypted_since: Option<Time>,
}

/// A port, permission or address that changes with the cluster's level.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessChange {
    /// A short name for what changes.
    pub subject: String,
    /// A sentence about the change.
    pub description: String,
    /// The command that keeps the present clients.
    pub command: String,
}

/// An upgrade that waits for `minictl upgrade finish`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UnfinishedUpgrade {
    /// The cluster's level.
    pub cluster_level: i32,
    /// The highest level that all API servers support.
    pub supported_level: i32,
    /// Since when they do.
    pub since: Time,
}

/// A failure that is still ongoing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct OngoingFailure {
    /// When the first of the consecutive failures occurred.
    pub since: Time,
    /// The reason for the latest failure.
    pub reason: String,
}

impl OngoingFailure {
    /// The state after an attempt. `reason` is `None` if the attempt has succeeded.
    #[must_use]
    pub fn after(before: Option<&OngoingFailure>, reason: Option<String>, now: Time) -> Option<OngoingFailure> {
        Some(OngoingFailure { since: before.map_or(now, |before| before.since), reason: reason? })
    }
}

/// The state of the datastore.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StoreFacts {
    /// Why this API server cannot watch the datastore.
    pub unreachable: Option<OngoingFailure>,
    /// All members. May be empty if all are available.
    pub members: Vec<StoreMemberFacts>,
    /// Why the datastore counts as full or nearly full.
    pub fullness: Option<OngoingFailure>,
    /// Whether the API servers reject new objects for lack of space.
    pub refuses_objects: bool,
}

impl StoreFacts {
    /// Records the usage of the fullest member. `refusal` is the error that new objects get for lack of space.
    pub fn note_space(&mut self, used_percent: u64, refusal: Option<String>, now: Time) {
        let limit = if self.fullness.is_some() { RECOVERED_PERCENT } else { NEARLY_FULL_PERCENT };
        let warning = (used_percent >= limit).then(|| {
            format!(
                "the datastore uses {used_percent} % of its quota, and the API servers refuse new objects from 95 %: \
                 delete objects, or raise the quota"
            )
        });
        self.refuses_objects = refusal.is_some();
        self.fullness = OngoingFailure::after(self.fullness.as_ref(), refusal.or(warning), now);
    }
}

/// A member of the datastore.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StoreMemberFacts {
    /// Its name, or else its id or address.
    pub name: String,
    /// The IPv4 address at which the other members call it, unless they use a name.
    pub address: Option<std::net::Ipv4Addr>,
    /// False for a member that is still joining.
    pub is_voter: bool,
    /// Why it is unavailable.
    pub absence: Option<OngoingFailure>,
}

/// A running API server.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApiServerFacts {
    /// Its address, `HOST:PORT`.
    pub address: String,
    /// The seconds by which its clock is ahead of this server's clock, and since when. `None` if they agree.
    pub clock: Option<(i64, Time)>,
    /// Why it cannot save its scheduled snapshots.
    pub snapshot_failure: Option<OngoingFailure>,
    /// Why it cannot renew its certificate or the client credentials that it writes.
    pub renewal_failure: Option<OngoingFailure>,
    /// What its scrubber has found in its files.
    pub scrub: Option<DiskReport>,
}

/// A certificate.
#[derive(Debug, Clone, PartialEq)]
pub struct CertificateFacts {
    /// Its purpose.
    pub role: CertificateRole,
    /// The validity period; `None` if a host of the gateway (the built-in ingress proxy) has no certificate.
    pub validity: Option<CertificateValidity>,
    /// Why the cluster cannot get a new certificate for a gateway host.
    pub failure: Option<OngoingFailure>,
}

/// A certificate's validity period, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateValidity {
    /// The first second.
    pub start_s: i64,
    /// The last second.
    pub end_s: i64,
    /// Whether no CA has signed the certificate.
    pub is_self_signed: bool,
}

/// The purpose of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateRole {
    /// The cluster's CA.
    ClusterCa,
    /// This server's peer certificate for a static list of datastore members, in this file.
    StorePeer(String),
    /// The gateway serves it from the user's Secret with this `NAMESPACE/NAME`.
    OfUser(String),
    /// The cluster issues or orders it for a gateway host.
    OfSite {
        /// The `NAMESPACE/NAME` of its Secret.
        secret: String,
        /// Empty for the default certificate.
        host: String,
        /// The `NAMESPACE/NAME` of each Ingress that needs it, or `NAMESPACE/KIND/NAME` of a Gateway or a route.
        ingresses: Vec<String>,
    },
}
