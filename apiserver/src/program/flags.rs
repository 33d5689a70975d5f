//! The command line of `minipod-apiserver`, and its conversion into the server's configuration.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use clap::Parser;
use minipod_apiserver_auth::{audit::AuditArgs, oidc::OidcArgs};
use minipod_apiserver_pki as pki;
use minipod_apiserver_problem_rules::TimeScale;
use minipod_apiserver_storage::{DEFAULT_MAX_OPS, EMBEDDED_MAX_OPS};
use minipod_component_base::ip;
use minipod_proto::quantity::Quantity;
use minipod_store::{
    members::{Members, host_and_port, parse_members},
    peer::tls::{TlsError, TlsFiles},
};

use super::cluster_flags::ClusterFlags;
use crate::{
    serve::{
        Config, EtcdFlags, JoinFlags, MIN_STORE_QUOTA_BYTES, MemberSettings, MemoryBudget, Replica, SecureListen,
        StoreBackend, StoreListen,
    },
    tasks::snapshots::{Schedule, Timing},
};

/// The API server of a minipod cluster. It stores the cluster's objects in etcd or in an embedded datastore.
#[derive(Debug, Parser)]
#[command(name = "minipod-apiserver", version = minipod_component_base::version::full())]
pub struct Args {
    /// The datastore: etcd://HOST:PORT[,HOST:PORT…] for an external etcd, or embedded to run it in this process with
    /// its data in --data-dir.
    #[arg(long, env = "MINIPOD_STORE", value_parser = store)]
    store: StoreArg,
    #[command(flatten)]
    etcd: EtcdFlags,
    #[command(flatten)]
    pub join: JoinFlags,
    /// Data directory of the embedded datastore.
    #[arg(long, env = "MINIPOD_DATA_DIR", default_value = "/var/lib/minipod/store")]
    data_dir: PathBuf,
    /// Marker file, on another disk, that records that this server has an embedded datastore. If the file exists but
    /// the data is missing, the server waits instead of creating a new cluster.
    #[arg(long, env = "MINIPOD_DATA_MARK", value_name = "FILE")]
    pub data_mark: Option<PathBuf>,
    /// Static member list of the embedded datastore: NAME=https://HOST:PORT,… (http:// without certificates). It must
    /// be the same on every API server. Without it, add API servers with --join.
    #[arg(long, env = "MINIPOD_PEERS", value_parser = parse_members, requires = "name")]
    peers: Option<Members>,
    /// This server's name as a datastore member. With --peers, it must be in that list [default: the host name].
    #[arg(long, env = "MINIPOD_NAME")]
    name: Option<String>,
    /// Listen address for traffic from other datastore members. With --peers, it defaults to this member's first URL in
    /// that list, or to all IPv4 addresses if the URL has a host name. Otherwise it defaults to port 7660 on the IP
    /// address of the secure port, and opens only when a second API server joins.
    #[arg(long, env = "MINIPOD_PEER_LISTEN", value_parser = address)]
    peer_listen: Option<SocketAddr>,
    /// PEM certificate that this member presents to other datastore members. `minipod-store certs` generates it, along
    /// with the key and the CA certificate.
    #[arg(long, env = "MINIPOD_PEER_CERT_FILE", requires = "peers")]
    peer_cert_file: Option<PathBuf>,
    /// PEM file with the key of --peer-cert-file.
    #[arg(long, env = "MINIPOD_PEER_KEY_FILE", requires = "peers")]
    peer_key_file: Option<PathBuf>,
    /// PEM CA certificate for verifying the other datastore members.
    #[arg(long, env = "MINIPOD_PEER_TRUSTED_CA_FILE", requires = "peers")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Listen address for etcd clients of the embedded datastore, such as etcdctl and `minictl store snapshot`; for
    /// example 127.0.0.1:2379. Clients get full read and write access, so a non-loopback address requires
    /// --store-cert-file, --store-key-file and --store-trusted-ca-file.
    #[arg(long, env = "MINIPOD_STORE_LISTEN", value_parser = address)]
    store_listen: Option<SocketAddr>,
    /// PEM certificate that the embedded datastore presents to its clients.
    #[arg(long, env = "MINIPOD_STORE_CERT_FILE", requires = "store_listen")]
    store_cert_file: Option<PathBuf>,
    /// PEM file with the key of --store-cert-file.
    #[arg(long, env = "MINIPOD_STORE_KEY_FILE", requires = "store_listen")]
    store_key_file: Option<PathBuf>,
    /// PEM CA certificate for verifying the client certificates that the datastore requires.
    #[arg(long, env = "MINIPOD_STORE_TRUSTED_CA_FILE", requires = "store_listen")]
    store_trusted_ca_file: Option<PathBuf>,
    /// Size limit of the embedded datastore, for example 4Gi, or 0 for none. Keys and their history are held in memory.
    /// At 95 % of the quota the API server refuses growth [default: a sixth of its memory budget, at most 2Gi].
    #[arg(long, env = "MINIPOD_STORE_QUOTA", value_parser = quota)]
    store_quota: Option<u64>,
    /// Maximum number of operations in a datastore transaction (etcd's --max-txn-ops), at least 32. Default: 128 for
    /// etcd, 1024 for the embedded datastore.
    #[arg(long, env = "MINIPOD_STORE_MAX_TXN_OPS", value_parser = txn_ops)]
    store_max_txn_ops: Option<usize>,
    /// Loopback address of the plaintext port, or off [default: 127.0.0.1:7650]. It needs no credentials, and accepts
    /// only root processes outside of pods. Port 0 selects a free port.
    #[arg(long, env = "MINIPOD_LISTEN", value_parser = loopback_port)]
    listen: Option<Port>,
    /// The plaintext port on 127.0.0.1 when --listen is not set.
    #[arg(long, env = "MINIPOD_LOCAL_PORT", value_name = "PORT", default_value_t = 7650)]
    local_port: u16,
    /// Listen address of the secure port (TLS and authentication), or off. Defaults to port 6443 on the IP address of
    /// --listen, or on all IPv4 addresses without --listen. If the default port is in use, the server picks a free one.
    #[arg(long, env = "MINIPOD_SECURE_LISTEN", value_parser = port)]
    secure_listen: Option<Port>,
    /// Serve both IPv4 and IPv6 (dual-stack). Without --listen and --secure-listen, the server listens on all IPv6
    /// addresses. Such a port accepts IPv4 too, and join tokens contain an address of each family.
    #[arg(long, env = "MINIPOD_IPV6")]
    ipv6: bool,
    /// PEM certificate of the cluster CA. By default, the first API server generates a CA in the pki subdirectory of
    /// --data-dir, and the others fetch it from that server.
    #[arg(long, env = "MINIPOD_CA_CERT", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// PEM file with the key of --ca-cert.
    #[arg(long, env = "MINIPOD_CA_KEY", requires = "secrets_key")]
    ca_key: Option<PathBuf>,
    /// File with the keys that encrypt Secrets at rest. Each line has a key number, a space, and 32 bytes in base64.
    /// Keys from later rotations are stored in the pki subdirectory of --data-dir.
    #[arg(long, env = "MINIPOD_SECRETS_KEY", requires = "ca_cert")]
    secrets_key: Option<PathBuf>,
    /// PEM key for signing ServiceAccount tokens. By default, the cluster generates one.
    #[arg(long, env = "MINIPOD_TOKEN_KEY", requires = "ca_cert")]
    token_key: Option<PathBuf>,
    /// Additional host names and IP addresses (SANs) for the serving certificate, separated by commas. This machine's
    /// name and addresses and the host of --advertise are always included.
    #[arg(long, env = "MINIPOD_TLS_SAN", value_delimiter = ',')]
    tls_san: Vec<String>,
    /// The address at which clients and other API servers reach this server, if it is not the listen address:
    /// HOST:PORT.
    #[arg(long, env = "MINIPOD_ADVERTISE", default_value = "")]
    advertise: String,
    /// Write the port of the API to this file when the server listens.
    #[arg(long, env = "MINIPOD_PORT_FILE")]
    pub port_file: Option<PathBuf>,
    /// The address on which to serve /healthz and /metrics. Without this flag they are not served.
    #[arg(long, env = "MINIPOD_METRICS_LISTEN", value_parser = address)]
    metrics_listen: Option<SocketAddr>,
    /// How long a node may miss heartbeats before it is marked not ready, for example 15s, 500ms or 2m.
    #[arg(long, env = "MINIPOD_NODE_GRACE", default_value = "15s", value_parser = duration)]
    node_grace: Duration,
    /// For tests: divides the time that a failure must last before it is reported as a problem.
    #[arg(long, env = "MINIPOD_PROBLEM_HASTE", hide = true, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    problem_haste: u32,
    #[command(flatten)]
    audit: AuditArgs,
    #[command(flatten)]
    oidc: OidcArgs,
    /// How long the datastore retains history, so that clients can resume lists and watches. 0 disables compaction by
    /// this server; something else must then compact the datastore.
    #[arg(long, env = "MINIPOD_KEEP_HISTORY", default_value = "5m", value_parser = duration)]
    keep_history: Duration,
    /// Save a snapshot of the datastore and the cluster's keys at this fixed interval, for example 12h, or off to
    /// disable snapshots. By default, a server with an embedded datastore saves one at its first start, and then about
    /// once an hour if anything has changed.
    #[arg(long, env = "MINIPOD_SNAPSHOT_EVERY", value_name = "TIME", value_parser = interval)]
    snapshot_every: Option<SnapshotInterval>,
    /// For tests: the shortest interval of the default snapshots. The longer ones are multiples of it.
    #[arg(long, env = "MINIPOD_SNAPSHOT_MIN_INTERVAL", hide = true, default_value = "1m", value_parser = duration)]
    snapshot_min_interval: Duration,
    /// Number of snapshots to retain. The oldest are deleted first.
    #[arg(long, env = "MINIPOD_SNAPSHOT_KEEP", value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    snapshot_keep: u16,
    /// Directory for snapshots, preferably on another disk [default: snapshots in --data-dir].
    #[arg(long, env = "MINIPOD_SNAPSHOT_DIR", value_name = "DIR")]
    snapshot_dir: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Validate the flags and environment variables, print a report as JSON, and exit. Changes nothing.
    #[arg(long)]
    pub check: bool,
    #[arg(skip)]
    pub shown: BTreeMap<String, String>,
}

impl Args {
    /// The server's configuration.
    pub fn config(&self) -> Result<Config, FlagsError> {
        if self.node_grace < Duration::from_millis(100) {
            return Err(FlagsError::Grace);
        }

        let store = self.store_backend()?;
        let settings = self.cluster.chosen().map_err(FlagsError::Other)?;
        let memory = MemoryBudget::of_this_process();
        Ok(Config {
            etcd: self.etcd.load(&store).map_err(FlagsError::Other)?,
            store,
            store_listen: self.store_listen()?,
            store_quota_bytes: self.store_quota.unwrap_or(memory.store_quota_bytes()),
            max_txn_ops: self.store_max_txn_ops.unwrap_or(match self.store {
                StoreArg::Etcd(_) => DEFAULT_MAX_OPS,
                StoreArg::Embedded => EMBEDDED_MAX_OPS,
            }),
            listen: self.plaintext(),
            secure: self.secure(),
            serves_both_families: self.ipv6,
            pki: self.pki(),
            advertise: self.advertise.clone(),
            metrics_listen: self.metrics_listen,
            settings,
            controller_tasks: crate::controller_manager::TASKS_AT_ONCE,
            node_grace: self.node_grace,
            problem_time_scale: TimeScale::divided_by(self.problem_haste),
            keep_history: Some(self.keep_history).filter(|keep| !keep.is_zero()),
            audit: self.audit.clone(),
            oidc: self.oidc.clone(),
            member: MemberSettings { name: self.name.clone(), listen: self.peer_listen },
            snapshots: self.snapshots(),
            memory,
            limits: memory.cache_limits(),
            shown_flags: self.shown.clone(),
            levels: minipod_apiserver_storage::level::Levels::OF_THIS_RELEASE,
            gated_features: minipod_apiserver_write::levels::GATED_FEATURES,
        })
    }

    fn snapshots(&self) -> Option<Schedule> {
        let timing = match (self.snapshot_every, &self.store) {
            (Some(SnapshotInterval::Every(interval)), _) => Timing::Every(interval),
            (None, StoreArg::Embedded) => Timing::Automatic { shortest: self.snapshot_min_interval },
            (Some(SnapshotInterval::Off), _) | (None, StoreArg::Etcd(_)) => return None,
        };

        Some(Schedule { timing, keep: self.snapshot_keep.into(), dir: self.snapshot_dir() })
    }

    /// The snapshot directory. It may contain snapshots even if they are currently disabled.
    pub fn snapshot_dir(&self) -> PathBuf {
        self.snapshot_dir.clone().unwrap_or_else(|| self.data_dir.join("snapshots"))
    }

    /// The address of the plaintext port; `None` if the port is off.
    fn plaintext(&self) -> Option<SocketAddr> {
        match self.listen {
            None => Some((Ipv4Addr::LOCALHOST, self.local_port).into()),
            Some(Port::At(address)) => Some(address),
            Some(Port::Off) => None,
        }
    }

    fn secure(&self) -> Option<SecureListen> {
        let default_ip = match self.listen {
            Some(Port::At(address)) => address.ip(),
            None | Some(Port::Off) if self.ipv6 => ip::any_address(),
            // The firewall of an upgraded machine may cover only IPv4.
            None | Some(Port::Off) => IpAddr::from([0, 0, 0, 0]),
        };
        match self.secure_listen {
            None => Some(SecureListen { address: SocketAddr::new(default_ip, DEFAULT_SECURE_PORT), or_any_port: true }),
            Some(Port::At(address)) => Some(SecureListen { address, or_any_port: false }),
            Some(Port::Off) => None,
        }
    }

    fn pki(&self) -> pki::PkiSettings {
        let given = match (&self.ca_cert, &self.ca_key, &self.secrets_key) {
            (Some(certificate), Some(key), Some(secrets)) => Some(pki::ProvidedFiles {
                authority_certificate: certificate.clone(),
                authority_key: key.clone(),
                secrets_keys: secrets.clone(),
                token_key: self.token_key.clone(),
            }),
            _ => None,
        };
        pki::PkiSettings { dir: self.data_dir.join("pki"), given, names: self.tls_san.clone() }
    }

    fn store_backend(&self) -> Result<StoreBackend, FlagsError> {
        match (&self.store, &self.peers) {
            (StoreArg::Etcd(_), Some(_)) => Err(FlagsError::PeersOfEtcd),
            (StoreArg::Etcd(addresses), None) => Ok(StoreBackend::Etcd(addresses.clone())),
            (StoreArg::Embedded, None) => Ok(StoreBackend::Embedded(self.data_dir.clone())),
            (StoreArg::Embedded, Some(members)) => {
                let name = self.name.clone().unwrap_or_default();
                let listen = match self.peer_listen {
                    Some(listen) => listen,
                    None => listen_of(members, &name)?,
                };

                let tls = TlsFiles::from_flags(
                    self.peer_cert_file.clone(),
                    self.peer_key_file.clone(),
                    self.peer_trusted_ca_file.clone(),
                )?;

                let dir = self.data_dir.clone();
                let members = members.clone();
                Ok(StoreBackend::Replica(Replica { dir, name, members, listen, tls }))
            }
        }
    }

    fn store_listen(&self) -> Result<Option<StoreListen>, FlagsError> {
        let flags = ["--store-cert-file", "--store-key-file", "--store-trusted-ca-file"];
        let files = TlsFiles::from_named_flags(
            flags,
            self.store_cert_file.clone(),
            self.store_key_file.clone(),
            self.store_trusted_ca_file.clone(),
        )?;
        match (self.store_listen, &self.store) {
            (Some(address), StoreArg::Embedded) => Ok(Some(StoreListen { address, tls: files })),
            (Some(_), StoreArg::Etcd(_)) => Err(FlagsError::ListenOfEtcd),
            (None, _) => Ok(None),
        }
    }
}

/// A datastore member's peer listen address, derived from its first URL.
fn listen_of(members: &Members, name: &str) -> Result<SocketAddr, FlagsError> {
    let known = || members.keys().cloned().collect::<Vec<_>>().join(", ");
    let unknown = || FlagsError::Name { name: name.to_owned(), known: known() };
    let url = members.get(name).and_then(|urls| urls.first()).ok_or_else(unknown)?;
    let (host, port) = host_and_port(url).ok_or_else(unknown)?;
    Ok(SocketAddr::new(host.parse().unwrap_or(IpAddr::from([0, 0, 0, 0])), port))
}

/// The default number of the secure port, as in Kubernetes.
const DEFAULT_SECURE_PORT: u16 = 6443;

/// The address of a port that can be disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    At(SocketAddr),
    Off,
}

fn port(text: &str) -> Result<Port, String> {
    if text == "off" { Ok(Port::Off) } else { address(text).map(Port::At) }
}

fn loopback_port(text: &str) -> Result<Port, String> {
    match port(text)? {
        Port::At(address) if !address.ip().is_loopback() => {
            Err("the plaintext port is only for root on this machine: want 127.0.0.1:PORT or off. Other machines use \
                 the secure port (--secure-listen), with `minictl join TOKEN` or a kubeconfig"
                .to_owned())
        }
        local => Ok(local),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum StoreArg {
    Etcd(Vec<String>),
    Embedded,
}

fn store(text: &str) -> Result<StoreArg, String> {
    if text == "embedded" {
        return Ok(StoreArg::Embedded);
    }

    let wrong =
        || format!("{text:?} is no datastore; write it like embedded, etcd://127.0.0.1:2379 or etcd://a:2379,b:2379");
    let hosts = text.strip_prefix("etcd://").ok_or_else(wrong)?;
    let good = |host: &str| {
        host.rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
    };
    let hosts: Vec<String> = hosts.trim_end_matches('/').split(',').map(str::to_owned).collect();
    if hosts.iter().all(|host| good(host)) { Ok(StoreArg::Etcd(hosts)) } else { Err(wrong()) }
}

/// Parses an address. For `api-1:7650` and `:7650`, which other programs accept, clap's own error would only be
/// "invalid socket address syntax".
fn address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| {
        format!("{text:?} is no address of numbers with a port; write it like 10.0.0.1:7650, or 0.0.0.0:7650 for all of this machine")
    })
}

fn quota(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is no size; write it like 512Mi, 2Gi or 8Gi, 0 for no limit");
    let quantity: Quantity = text.parse().map_err(|_| wrong())?;
    let bytes = u64::try_from(quantity.value_ceil()).map_err(|_| wrong())?;
    // A smaller quota is too small for a cluster's own objects. It is probably a mistake, such as 2 for 2Gi.
    if bytes != 0 && bytes < MIN_STORE_QUOTA_BYTES {
        Err(format!("{text:?}: at least 16Mi is needed"))
    } else {
        Ok(bytes)
    }
}

fn txn_ops(text: &str) -> Result<usize, String> {
    let count: usize =
        text.parse().map_err(|_| format!("{text:?} is no number of operations; etcd's default is 128"))?;
    // The transaction that binds a pod has keys for the pod, the node's record of allocated resources, the registered
    // inter-pod (affinity and spread) rules, the pod's PVCs, and up to 16 keys that detect conflicting bindings.
    if count < 32 { Err(format!("{text}: at least 32 are needed")) } else { Ok(count) }
}

#[derive(Debug, Clone, Copy)]
enum SnapshotInterval {
    Every(Duration),
    Off,
}

/// Parses the interval of snapshots. It must be at least one second, because a snapshot's file name has the time only
/// in whole seconds.
fn interval(text: &str) -> Result<SnapshotInterval, String> {
    if text == "off" {
        return Ok(SnapshotInterval::Off);
    }

    let every = duration(text)?;
    if every < Duration::from_secs(1) {
        return Err(format!("{text:?}: at least 1s is needed, or off for no snapshots"));
    }

    Ok(SnapshotInterval::Every(every))
}

fn duration(text: &str) -> Result<Duration, String> {
    minipod_proto::duration::parse_ms(text).map(Duration::from_millis)
}

/// An invalid combination of flags.
#[derive(Debug, thiserror::Error)]
pub enum FlagsError {
    #[error("{0}")]
    Other(String),
    #[error("--node-grace: at least 100ms is needed to tell silence from a slow network")]
    Grace,
    #[error("--peers: they are the members of --store=embedded; an etcd knows its own")]
    PeersOfEtcd,
    #[error("--store-listen: it serves --store=embedded; an etcd serves its clients itself")]
    ListenOfEtcd,
    #[error("--name {name}: --peers has no such member, only {known}")]
    Name { name: String, known: String },
    #[error("{0}")]
    Tls(#[from] TlsError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_serves_at_its_first_address() {
        let members = parse_members("a=https://10.0.0.1:7,b=https://host:8,c=https://[::1]:9").expect("members");
        for (name, listen) in [("a", "10.0.0.1:7"), ("b", "0.0.0.0:8"), ("c", "[::1]:9")] {
            assert_eq!(listen_of(&members, name).expect("known").to_string(), listen);
        }
        let said = listen_of(&members, "d").expect_err("unknown").to_string();
        assert_eq!(said, "--name d: --peers has no such member, only a, b, c");
    }

    #[test]
    fn the_secure_port_opens_for_ipv6_only_on_request() {
        for (flags, address) in
            [("", "0.0.0.0:6443"), ("--ipv6", "[::]:6443"), ("--ipv6 --listen=127.0.0.2:7", "127.0.0.2:6443")]
        {
            let words = ["minipod-apiserver", "--store=embedded"].into_iter().chain(flags.split_whitespace());
            let secure = Args::try_parse_from(words).expect(flags).secure().expect("a secure port");
            assert_eq!(secure.address.to_string(), address);
        }
    }

    #[test]
    fn an_embedded_store_takes_snapshots_by_default() {
        let automatic = Some(Timing::Automatic { shortest: Duration::from_secs(60) });
        let scheduled = Some(Timing::Every(Duration::from_secs(7)));

        for (flags, expected) in [
            ("--store=embedded", automatic),
            ("--store=embedded --name=a --peers=a=http://a:1", automatic),
            ("--store=embedded --snapshot-every=7s", scheduled),
            ("--store=embedded --snapshot-every=off", None),
            ("--store=etcd://a:1", None),
            ("--store=etcd://a:1 --snapshot-every=7s", scheduled),
        ] {
            let args = Args::try_parse_from(["minipod-apiserver"].into_iter().chain(flags.split(' '))).expect(flags);
            assert_eq!(args.snapshots().map(|schedule| schedule.timing), expected, "{flags}");
        }
    }

    #[test]
    fn stores_and_durations() {
        assert_eq!(store("etcd://a:1,b:2"), Ok(StoreArg::Etcd(vec!["a:1".to_owned(), "b:2".to_owned()])));
        assert_eq!(store("embedded"), Ok(StoreArg::Embedded));
        for bad in ["", "a:1", "etcd://", "etcd://a", "etcd://a:0", "etcd://a:1,", "etcd://:1", "http://a:1"] {
            assert!(store(bad).is_err(), "{bad}");
        }

        assert_eq!(address("[::1]:7650"), Ok(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 7650))));
        for bad in ["", ":7650", "7650", "api-1:7650", "10.0.0.1"] {
            assert!(address(bad).is_err(), "{bad}");
        }

        assert_eq!((quota("2Gi"), quota("0"), quota("16Mi")), (Ok(2 << 30), Ok(0), Ok(16 << 20)));
        for bad in ["", "2", "-1", "x", "1e30", "15Mi"] {
            assert!(quota(bad).is_err(), "{bad}");
        }

        assert_eq!(duration("15s"), Ok(Duration::from_secs(15)));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
        for (text, ms) in [("1m30s", 90_000), ("15", 15_000), ("1.5s", 1_500), ("1d", 86_400_000), ("1us", 1)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for bad in ["", "s", "1m30", "-1s", "99999999999999999999s", "18446744073709551615h", "18446744073709552s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
