//! The `minipod-store` command line. It runs the datastore as a standalone etcd v3 server, either as a single member or
//! as part of a cluster. Its subcommands verify and restore data directories and generate certificates.

use crate::admin;
use crate::admin::certs;
use crate::compactor::Retention;
use crate::etcdapi::EtcdApiConfig;
use crate::members::{Members, parse_members, parse_url};
use crate::metrics::StoreMetrics;
use crate::peer::tls::{PeerTls, TlsFiles, check_urls};
use crate::replica::run::{RaftTiming, ReplicaExit, with_causes};
use crate::service::{Cluster, Config, Store, StoreError};
use crate::watch::WatchConfig;
use clap::{Args, Parser, Subcommand};
use minipod_component_base::metrics::Registry;
use minipod_component_base::shutdown::Shutdown;
use minipod_scrub::protected::ProtectedFiles;
use minipod_scrub::{Area, ScrubTarget, Scrubber};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// An etcd v3 compatible datastore, run as a single member or replicated with Raft.
#[derive(Debug, Parser)]
#[command(name = "minipod-store", version = minipod_component_base::version::full(), args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: Serve,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Verify a data directory or a snapshot file: read every record and snapshot, restore the state in memory and
    /// print its hash. Nothing is modified.
    Verify {
        /// The data directory.
        #[arg(long, default_value = "minipod-store.data")]
        data_dir: PathBuf,
        /// Verify this snapshot file instead of a data directory.
        #[arg(conflicts_with = "data_dir")]
        snapshot: Option<PathBuf>,
    },
    /// Print the records of the write-ahead log, one per line.
    Dump {
        /// The data directory.
        #[arg(long, default_value = "minipod-store.data")]
        data_dir: PathBuf,
    },
    /// Generate a certificate authority (CA) and a certificate for every member, for --peer-cert-file, --peer-key-file
    /// and --peer-trusted-ca-file. An existing CA in the directory is reused. Move NAME.pem, NAME-key.pem and ca.pem to
    /// the member's machine, and store ca-key.pem securely. The API servers' files for --ca-cert, --ca-key,
    /// --secrets-key and --token-key are written to the subdirectory cluster/.
    Certs {
        /// The output directory.
        dir: PathBuf,
        /// The members: name=https://host:port,… A certificate is valid for the hosts of its member's addresses.
        #[arg(long, value_parser = parse_members)]
        members: Members,
        /// Certificate lifetime, in days.
        #[arg(long, default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_000))]
        days: u32,
    },
    /// Restore a data directory from a snapshot: either the output of etcdctl snapshot save (from minipod-store or
    /// etcd), or a file from a data directory's snap/. With --initial-cluster, restore every member from the same
    /// snapshot.
    Restore {
        /// The saved snapshot.
        snapshot: PathBuf,
        /// The data directory to create.
        #[arg(long)]
        data_dir: PathBuf,
        /// Raise the revision by this number, and compact everything before it. Clients that have seen revisions after
        /// the snapshot then list again. 1000000000 is enough for any cluster.
        #[arg(long, default_value_t = 0)]
        bump_revision: u32,
        #[command(flatten)]
        member: MemberArgs,
    },
}

#[derive(Debug, Args)]
struct MemberArgs {
    /// This member's name.
    #[arg(long, default_value = "default")]
    name: String,
    /// The members of a new cluster, with the same list on each of them: name=https://host:port,… (http:// without
    /// certificates). A name may appear several times.
    #[arg(long, value_parser = parse_members)]
    initial_cluster: Option<Members>,
    /// Distinguishes clusters that have the same members.
    #[arg(long, default_value = "minipod-store")]
    initial_cluster_token: String,
    /// The addresses at which other members can reach this one: https://host:port. Default: --listen-peer.
    #[arg(long, value_delimiter = ',', value_parser = parse_url)]
    advertise_peer: Vec<String>,
}

#[derive(Debug, Args)]
struct Serve {
    #[command(flatten)]
    member: MemberArgs,
    /// The data directory.
    #[arg(long, default_value = "minipod-store.data")]
    data_dir: PathBuf,
    /// The address on which to serve clients: host:port.
    #[arg(long, default_value = "127.0.0.1:2379")]
    listen_client: SocketAddr,
    /// The PEM server certificate presented to clients. Clients must then present a certificate signed by the CA in
    /// --trusted-ca-file. Without --cert-file, --key-file and --trusted-ca-file, anyone who can reach --listen-client
    /// has full read and write access.
    #[arg(long)]
    cert_file: Option<PathBuf>,
    /// The PEM key of --cert-file.
    #[arg(long)]
    key_file: Option<PathBuf>,
    /// The PEM certificate of the CA that issues the clients' certificates.
    #[arg(long)]
    trusted_ca_file: Option<PathBuf>,
    /// The addresses at which clients can reach this member: http://host:port. Default: --listen-client, with https://
    /// if there is a --cert-file.
    #[arg(long, value_delimiter = ',', value_parser = parse_url)]
    advertise_client: Vec<String>,
    /// The address on which to serve other members: host:port. Needed with --initial-cluster and --join.
    #[arg(long)]
    listen_peer: Option<SocketAddr>,
    /// Join an existing cluster: the peer addresses of some of its members. Unless this member was added before
    /// (etcdctl member add), it joins as a learner and becomes a voter once it has caught up.
    #[arg(long, value_delimiter = ',', value_parser = parse_url, conflicts_with = "initial_cluster")]
    join: Vec<String>,
    /// This member's PEM certificate for the other members. Without --peer-cert-file, --peer-key-file and
    /// --peer-trusted-ca-file, members use unencrypted HTTP.
    #[arg(long)]
    peer_cert_file: Option<PathBuf>,
    /// The PEM key of --peer-cert-file.
    #[arg(long)]
    peer_key_file: Option<PathBuf>,
    /// The PEM certificate of the CA that issues the other members' certificates.
    #[arg(long)]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Number of log entries between snapshots.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    snapshot_count: u64,
    /// Storage quota, in bytes; 0 for no limit. At the quota, the datastore raises the NOSPACE alarm and rejects writes
    /// that add data.
    #[arg(long, default_value_t = 2 << 30)]
    quota_bytes: u64,
    /// Maximum request size, in bytes.
    #[arg(long, default_value_t = 3 << 19)]
    max_request_bytes: usize,
    /// Maximum number of operations in a transaction.
    #[arg(long, default_value_t = 128)]
    max_txn_ops: usize,
    /// How to interpret --auto-compaction-retention: periodic (a duration) or revision (a number of revisions).
    #[arg(long, default_value = "periodic", value_parser = ["periodic", "revision"])]
    auto_compaction_mode: String,
    /// Interval of progress notifications on idle watches that request them, such as 5s or 10m.
    #[arg(long, alias = "experimental-watch-progress-notify-interval", default_value = "10m", value_parser = parse_interval)]
    watch_progress_notify_interval: Duration,
    /// How much history to keep: a duration such as 10m or 1h (a number without a unit means hours), or a number of
    /// revisions. 0 keeps everything.
    #[arg(long, default_value = "0")]
    auto_compaction_retention: String,
    /// Raft heartbeat interval, in milliseconds.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(5..=10_000))]
    heartbeat_interval: u64,
    /// The time without a heartbeat after which a member starts an election, in milliseconds. It must be at least five
    /// heartbeats.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(25..=100_000))]
    election_timeout: u64,
    /// The address on which to serve /healthz and /metrics: host:port.
    #[arg(long)]
    listen_metrics: Option<SocketAddr>,
}

fn parse_retention(mode: &str, text: &str) -> Result<Retention, String> {
    let invalid = |expected: &str| {
        format!("--auto-compaction-retention {text:?}: with --auto-compaction-mode {mode} it must be {expected}")
    };
    if text == "0" {
        return Ok(Retention::All);
    }
    if mode == "revision" {
        let revisions = text.parse::<i64>().ok().filter(|revisions| *revisions > 0);
        return revisions.map(Retention::Revisions).ok_or_else(|| invalid("a number of revisions, such as 1000"));
    }

    // As in etcd, a number without a unit means hours.
    let has_unit = text.contains(|letter: char| letter.is_ascii_alphabetic());
    let time = if has_unit { parse_interval(text) } else { parse_interval(&format!("{text}h")) };
    time.map(Retention::Time).map_err(|_| invalid("a time, such as 10m or 1h"))
}

/// Parses a duration of at least one second. As in etcd, it may begin with `+`.
fn parse_interval(text: &str) -> Result<Duration, String> {
    minipod_proto::duration::parse(text.strip_prefix('+').unwrap_or(text))
        .ok()
        .filter(|time| time.as_secs() > 0)
        .ok_or_else(|| "it must be a time of at least one second, such as 5s or 10m".to_owned())
}

impl MemberArgs {
    fn cluster(&self, join: &[String], listen_peer: Option<SocketAddr>, scheme: &str) -> Result<Cluster, String> {
        let mut own_urls = self.advertise_peer.clone();
        if own_urls.is_empty() {
            own_urls.extend(listen_peer.map(|address| format!("{scheme}://{address}")));
        }

        if !join.is_empty() {
            if own_urls.is_empty() {
                return Err("--join: the other members must find this one; add --listen-peer host:port".to_owned());
            }
            return Ok(Cluster::Join { at: join.to_vec(), own_urls });
        }

        match &self.initial_cluster {
            Some(members) => Ok(Cluster::New { members: members.clone(), token: self.initial_cluster_token.clone() }),
            None => Ok(Cluster::SingleMember { peer_urls: own_urls }),
        }
    }
}

impl Serve {
    /// The TLS configuration for clients, if there is one.
    fn client_tls(&self) -> Result<Option<PeerTls>, String> {
        let flags = ["--cert-file", "--key-file", "--trusted-ca-file"];
        let cert = self.cert_file.clone();
        let key = self.key_file.clone();
        let trusted_ca = self.trusted_ca_file.clone();
        let files = TlsFiles::from_named_flags(flags, cert, key, trusted_ca).map_err(|error| with_causes(&error))?;
        files.as_ref().map(PeerTls::load).transpose().map_err(|error| with_causes(&error))
    }

    fn config(&self) -> Result<Config, String> {
        let files = TlsFiles::from_flags(
            self.peer_cert_file.clone(),
            self.peer_key_file.clone(),
            self.peer_trusted_ca_file.clone(),
        );
        let files = files.map_err(|error| with_causes(&error))?;
        let peer_tls = files.as_ref().map(PeerTls::load).transpose().map_err(|error| with_causes(&error))?;
        let scheme = if peer_tls.is_some() { "https" } else { "http" };
        let cluster = self.member.cluster(&self.join, self.listen_peer, scheme)?;
        let peer_urls: Vec<&String> = match &cluster {
            Cluster::SingleMember { peer_urls } => peer_urls.iter().collect(),
            Cluster::New { members, .. } => members.values().flatten().collect(),
            Cluster::Join { at, own_urls } => at.iter().chain(own_urls).collect(),
        };
        check_urls(peer_urls, peer_tls.is_some()).map_err(|error| with_causes(&error))?;
        if matches!(&cluster, Cluster::New { members, .. } if members.len() > 1) && self.listen_peer.is_none() {
            return Err(
                "--initial-cluster: the other members must reach this one; add --listen-peer host:port".to_owned()
            );
        }

        let election_ticks = self.election_timeout / self.heartbeat_interval;
        if election_ticks < 5 {
            return Err(format!(
                "--election-timeout {}: it must be at least five times --heartbeat-interval, which is {}",
                self.election_timeout, self.heartbeat_interval
            ));
        }

        let mut client_urls = self.advertise_client.clone();
        if client_urls.is_empty() {
            let scheme = if self.cert_file.is_some() { "https" } else { "http" };
            client_urls.push(format!("{scheme}://{}", self.listen_client));
        }

        Ok(Config {
            data_dir: self.data_dir.clone(),
            name: self.member.name.clone(),
            cluster,
            peer_tls,
            client_urls,
            timing: RaftTiming {
                tick: Duration::from_millis(self.heartbeat_interval),
                election_ticks: usize::try_from(election_ticks).unwrap_or(usize::MAX),
            },
            snapshot_entries: self.snapshot_count,
            retention: parse_retention(&self.auto_compaction_mode, &self.auto_compaction_retention)?,
            metrics: StoreMetrics::default(),
            etcd_api: EtcdApiConfig {
                max_request_bytes: self.max_request_bytes,
                max_txn_ops: self.max_txn_ops,
                quota_bytes: self.quota_bytes,
                watch: WatchConfig {
                    progress_interval: self.watch_progress_notify_interval,
                    ..EtcdApiConfig::default().watch
                },
            },
        })
    }
}

/// The clap command definition.
#[must_use]
pub fn command() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}

/// Runs `minipod-store` with these arguments.
pub fn main(argv: Vec<OsString>) -> ExitCode {
    let cli = Cli::parse_from(argv);
    let result = match cli.command {
        None => serve(&cli.serve),
        Some(Command::Verify { snapshot: Some(file), .. }) => {
            admin::verify_snapshot(&file).map(|report| println!("{report}")).map_err(|error| with_causes(&error))
        }
        Some(Command::Verify { data_dir, snapshot: None }) => {
            admin::verify(&data_dir).map(|report| println!("{report}")).map_err(|error| with_causes(&error))
        }
        Some(Command::Dump { data_dir }) => {
            admin::dump(&data_dir, &mut |line| println!("{line}")).map_err(|error| with_causes(&error))
        }
        Some(Command::Certs { dir, members, days }) => {
            certs::generate(&dir, &members, days).map_err(|error| with_causes(&error))
        }
        Some(Command::Restore { snapshot, data_dir, bump_revision, member }) => {
            member.cluster(&[], None, "http").and_then(|cluster| {
                let restored = admin::restore(&snapshot, &data_dir, &member.name, &cluster, bump_revision);
                let revision = restored.map_err(|error| with_causes(&error))?;
                eprintln!(
                    "restored revision {revision}; start it with: minipod-store --data-dir {}",
                    data_dir.display()
                );
                Ok(())
            })
        }
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("minipod-store: {problem}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn serve(args: &Serve) -> Result<(), String> {
    minipod_component_base::panics::abort_on_panic();
    minipod_component_base::telemetry::init().map_err(|error| with_causes(&error))?;
    minipod_component_base::open_file_limit::raise_open_files();
    let metrics = Arc::new(Registry::default());
    let config = Config { metrics: StoreMetrics::of(&metrics), ..args.config()? };
    let client_tls = args.client_tls()?;
    let shutdown = Shutdown::on_signals().map_err(|error| format!("signal handlers: {error}"))?;

    // The addresses are bound first, so that an unusable address is reported immediately. Clients get no response until
    // the state is ready.
    let clients = bind("--listen-client", args.listen_client).await?;
    let peers = match args.listen_peer {
        Some(address) => Some(bind("--listen-peer", address).await?),
        None => None,
    };

    let started_at = std::time::Instant::now();
    let mut store = Store::open(config).await.map_err(|error| with_advice(&error, &args.data_dir))?;
    if let Some(peers) = peers {
        store.serve_peers(peers);
    }

    store.register_gauges(&metrics);
    let replica = store.replica().clone();
    if let Some(address) = args.listen_metrics {
        let replica = replica.clone();
        let health = Arc::new(move || {
            let status = crate::machine::Replicator::status(&replica);
            if status.leader_id == 0 { Err("there is no leader".to_owned()) } else { Ok(()) }
        });
        minipod_component_base::http::serve(address, metrics, health, shutdown.clone())
            .await
            .map_err(|error| format!("--listen-metrics {address}: {error}"))?;
    }

    store.serve_clients(clients, client_tls.as_ref());
    let identity = replica.identity();
    tracing::info!(
        cluster = format!("{:x}", identity.cluster_id),
        member = format!("{:x}", identity.member_id),
        clients = %args.listen_client,
        took_ms = started_at.elapsed().as_millis(),
        "serving"
    );

    let targets: Vec<Arc<dyn ScrubTarget>> = vec![store.files(), Arc::new(ProtectedFiles::all(Area::Records))];
    tokio::spawn(async move { Scrubber::load(None).run(targets, 1).await });

    // Cancel safe: both branches only wait.
    let ended = tokio::select! {
        () = shutdown.requested() => store.shutdown().await,
        ended = store.ended() => ended,
    };

    match ended {
        ReplicaExit::Stopped => Ok(()),
        ReplicaExit::Removed => {
            tracing::warn!("this member was removed from the cluster; its data directory is of no more use");
            Ok(())
        }
        ReplicaExit::DiskFailed(text) | ReplicaExit::Failed(text) => Err(text.to_string()),
    }
}

/// The error of a failed start, with the ways out if the data is damaged.
fn with_advice(error: &StoreError, data_dir: &Path) -> String {
    let text = with_causes(error);
    if !matches!(error, StoreError::Replica(error) if error.is_damage()) {
        return text;
    }

    let dir = data_dir.display();
    format!(
        "{text}\nMove {dir} away. If other members have the data, start this one again, and it fetches a copy. \
         Otherwise restore a saved snapshot: minipod-store restore FILE --data-dir {dir}"
    )
}

async fn bind(flag: &str, address: SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|error| format!("{flag} {address}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retentions_are_read_as_etcd_does() {
        let hour = Duration::from_secs(3_600);
        for (mode, text, expected) in [
            ("periodic", "0", Some(Retention::All)),
            ("periodic", "1", Some(Retention::Time(hour))),
            ("periodic", "60m", Some(Retention::Time(hour))),
            ("periodic", "5s", Some(Retention::Time(Duration::from_secs(5)))),
            ("periodic", "5x", None),
            ("periodic", "1h30", None),
            ("periodic", "-5", None),
            ("revision", "1000", Some(Retention::Revisions(1_000))),
            ("revision", "10m", None),
        ] {
            assert_eq!(parse_retention(mode, text).ok(), expected, "{mode} {text}");
        }
    }

    #[test]
    fn intervals_must_be_at_least_one_second() {
        for (text, seconds) in
            [("5s", 5), ("10m", 600), ("1h", 3_600), ("+5s", 5), ("5", 5), ("1m30s", 90), ("5d", 432_000)]
        {
            assert_eq!(parse_interval(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for bad in ["", "s", "0s", "-1s", "0.5s", "1m30", "99999999999999999999h", "18446744073709551615h"] {
            assert!(parse_interval(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn flag_combinations_are_validated() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
    }
}
