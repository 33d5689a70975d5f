//! The API server's configuration, built from the flags or by tests.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use minipod_apiserver_auth::{audit::AuditArgs, oidc::OidcArgs};
use minipod_apiserver_cache::Limits;
use minipod_apiserver_pki as pki;
use minipod_apiserver_problem_rules::TimeScale;
use minipod_apiserver_storage::{EtcdAccess, level::Levels};
use minipod_apiserver_write::{
    levels::GatedFeature,
    settings::{ConfiguredSettings, SettingsSlot},
};
use minipod_store::{members::Members, peer::tls::TlsFiles};

use crate::tasks::snapshots::Schedule;

/// The datastore that holds the cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreBackend {
    /// An etcd, or another database with etcd's API, at `host:port` addresses.
    Etcd(Vec<String>),
    /// An embedded datastore in this directory. It starts with one member, and other API servers can join it.
    Embedded(PathBuf),
    /// A member of an embedded datastore with a static member list.
    Replica(Replica),
}

/// One Raft member of an embedded datastore. Each member runs in a different API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// The data directory.
    pub dir: PathBuf,
    /// The member's name in `members`.
    pub name: String,
    /// All members. Every API server has the same list.
    pub members: Members,
    /// The address on which the member serves the other members.
    pub listen: SocketAddr,
    /// TLS between members; `None`: plain HTTP.
    pub tls: Option<TlsFiles>,
}

/// The name and the address that a [`StoreBackend::Embedded`] gets when the datastore has several members.
#[derive(Debug, Clone, Default)]
pub struct MemberSettings {
    /// `None`: the host name.
    pub name: Option<String>,
    /// The address on which the member serves the other members; `None`: the default.
    pub listen: Option<SocketAddr>,
}

impl StoreBackend {
    /// The data directory of an embedded datastore.
    pub(crate) fn dir(&self) -> Option<PathBuf> {
        match self {
            StoreBackend::Embedded(dir) | StoreBackend::Replica(Replica { dir, .. }) => Some(dir.clone()),
            _ => None,
        }
    }
}

impl std::fmt::Display for StoreBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StoreBackend::Etcd(addresses) => write!(f, "etcd://{}", addresses.join(",")),
            StoreBackend::Embedded(dir) => write!(f, "embedded in {}", dir.display()),
            StoreBackend::Replica(replica) => {
                let name = &replica.name;
                let dir = replica.dir.display();
                let all = replica.members.len();
                write!(f, "embedded in {dir}, member {name} of {all}")
            }
        }
    }
}

/// How the embedded datastore is served to clients such as etcdctl and `minictl store snapshot`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreListen {
    /// The listen address.
    pub address: SocketAddr,
    /// TLS. Clients must present a certificate from its CA. `None`: plain HTTP, which is allowed only on a loopback
    /// address.
    pub tls: Option<TlsFiles>,
}

impl StoreListen {
    /// The URL for clients.
    pub(super) fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }
}

/// The address of the secure port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecureListen {
    /// The address on which to serve the API with TLS.
    pub address: SocketAddr,
    /// Whether to fall back to any free port if this one is in use. False if the operator specified the port.
    pub or_any_port: bool,
}

/// The configuration of a server.
#[derive(Debug, Clone)]
pub struct Config {
    /// The datastore that holds the cluster's objects.
    pub store: StoreBackend,
    /// This server's name and address as a member of a datastore that other API servers join.
    pub member: MemberSettings,
    /// The schedule for automatic datastore snapshots, if any.
    pub snapshots: Option<Schedule>,
    /// The certificates and credentials for an external etcd.
    pub etcd: EtcdAccess,
    /// How the embedded datastore is served to clients, if at all.
    pub store_listen: Option<StoreListen>,
    /// The embedded datastore's size limit in bytes; 0 for no limit.
    pub store_quota_bytes: u64,
    /// Maximum number of operations in a datastore transaction.
    pub max_txn_ops: usize,
    /// The address of the plaintext port (no TLS, no authentication), and who may use it. `None` disables the port.
    pub listen: Option<SocketAddr>,
    /// The secure port; `None`: there is none.
    pub secure: Option<SecureListen>,
    /// Whether ports on `::` accept IPv4 and IPv6, and the server advertises an address of each family. Otherwise
    /// `net.ipv6.bindv6only` decides, and the server advertises one address.
    pub serves_both_families: bool,
    /// The cluster's CA and this server's certificate.
    pub pki: pki::PkiSettings,
    /// The address at which clients and other API servers reach this server; empty: the listen address.
    pub advertise: String,
    /// The address on which to serve /healthz and /metrics, if at all.
    pub metrics_listen: Option<SocketAddr>,
    /// The settings that this server proposes to the cluster.
    pub settings: ConfiguredSettings,
    /// Maximum number of concurrent reconcile tasks, at least 1.
    pub controller_tasks: usize,
    /// How long a node may miss heartbeats before it is marked not ready.
    pub node_grace: Duration,
    /// Scales how long a failure must last before it is reported as a problem.
    pub problem_time_scale: TimeScale,
    /// How long the datastore retains history. With `None`, something else must compact it.
    pub keep_history: Option<Duration>,
    /// The audit log.
    pub audit: AuditArgs,
    /// The OpenID Connect provider whose tokens the server accepts for authentication.
    pub oidc: OidcArgs,
    /// The memory that the server may use.
    pub memory: super::MemoryBudget,
    /// Limits on the memory of the cache.
    pub limits: Limits,
    /// The flags that `/flagz` shows, without secrets.
    pub shown_flags: BTreeMap<String, String>,
    /// The cluster levels that the server supports. No flag sets them.
    pub levels: Levels,
    /// What may be stored only from some cluster level on.
    pub gated_features: &'static [GatedFeature],
}

impl Config {
    /// The flags that `minictl check` compares between the servers, `--NAME=VALUE` each.
    pub(super) fn compared_flags(&self) -> Vec<String> {
        let ConfiguredSettings { values, named } = &self.settings;
        let mut flags: Vec<String> = named.iter().map(|setting| values.flag(*setting)).collect();
        flags.push(format!("--node-grace={:?}", self.node_grace));
        // The default differs between machines, and the smallest quota holds for all.
        if self.store.dir().is_some() && self.store_quota_bytes != self.memory.store_quota_bytes() {
            flags.push(format!("--store-quota={}", self.store_quota_bytes));
        }
        if self.audit.audit_log_path.is_some() {
            // The files may have different names.
            flags.push("--audit-log-path=FILE".to_owned());
        }

        let oidc = &self.oidc;
        for (name, value) in [
            ("issuer", &oidc.oidc_issuer),
            ("client-id", &oidc.oidc_client_id),
            ("username-claim", &oidc.oidc_username_claim),
            ("username-prefix", &oidc.oidc_username_prefix),
            ("groups-claim", &oidc.oidc_groups_claim),
            ("groups-prefix", &oidc.oidc_groups_prefix),
        ] {
            flags.extend(value.iter().map(|value| format!("--oidc-{name}={value}")));
        }

        flags.extend(
            oidc.oidc_required_claim.iter().map(|(claim, value)| format!("--oidc-required-claim={claim}={value}")),
        );
        flags
    }

    /// A function that returns the current names and addresses for this server's certificate.
    pub(super) fn hosts(&self, settings: SettingsSlot) -> impl Fn() -> Vec<String> + Send + Sync + use<> {
        let listen = self.secure.map_or(SocketAddr::from(([0, 0, 0, 0], 0)), |secure| secure.address);
        let advertise = self.advertise.clone();
        let names = self.pki.names.clone();
        move || {
            let mut names = names.clone();
            names.push(settings.get().services.api_address().to_string());
            minipod_apiserver_pki::hosts(listen, &advertise, &names)
        }
    }
}
