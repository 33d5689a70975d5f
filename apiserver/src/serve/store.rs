//! Opens the datastore: connects to etcd, or opens the embedded datastore and serves it to its peers and clients.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_grpc::{inspections::scrubbing::ScrubPeersApi, upgrades::UpgradePeersApi};
use minipod_apiserver_members::{
    Members,
    joining::{self, MemberAdmission, MemberRecord, MemberSettings, MembershipError},
    peers::PeersApi,
};
use minipod_apiserver_storage::Storage;
use minipod_apiserver_tunnels::{
    Tunnels,
    relay::{Dialer, RelayApi},
    sessions::Identity,
};
use minipod_component_base::metrics::Registry as Metrics;
use minipod_proto::v1::{
    key_peers_server::KeyPeersServer, relays_server::RelaysServer, routing_peers_server::RoutingPeersServer,
    scrub_peers_server::ScrubPeersServer, store_peers_server::StorePeersServer,
    upgrade_peers_server::UpgradePeersServer,
};
use minipod_scrub::Scrubber;
use minipod_store::{
    admin,
    machine::Replicator as _,
    members::host_and_port,
    metrics::StoreMetrics,
    peer::tls::PeerTls,
    remote::MemberClient,
    replica::run::ReplicaExit,
    service::{Cluster, Store},
};
use tokio::net::TcpListener;
use tonic::service::Routes;

use super::{Config, Replica, StartError, StoreBackend, StoreListen, address_change, peer_list};

/// The default peer port of members that joined with a token.
const DEFAULT_PEER_PORT: u16 = 7660;
/// A server whose disk has failed keeps running at least this long, so that its alert is sent.
const ALERT_TIME: Duration = Duration::from_secs(30);

/// An opened embedded datastore, or a connection to etcd.
pub struct OpenStore {
    /// Key-value access to the datastore.
    pub storage: Storage,
    /// The datastore's members.
    pub members: Members,
    /// The datastore itself, if it is embedded.
    pub embedded: Option<Store>,
}

/// Opens the datastore. `dialer` connects to the API servers that run its other members. `tunnels` delivers the
/// requests that those servers relay to the node agents connected here.
pub async fn open(
    config: &Config,
    dialer: Dialer,
    tunnels: &Arc<Tunnels>,
    metrics: &Arc<Metrics>,
    scrubber: &Arc<Scrubber>,
) -> Result<OpenStore, StartError> {
    let (store, members) = match &config.store {
        StoreBackend::Etcd(addresses) => {
            let storage = Storage::connect(addresses, &config.etcd, config.max_txn_ops)?;
            return Ok(OpenStore { storage, members: Members::etcd(addresses, &config.etcd), embedded: None });
        }
        StoreBackend::Embedded(dir) => open_joinable(dir, config, dialer, tunnels.identity(), metrics).await?,
        StoreBackend::Replica(replica) => {
            let store = open_replica(replica, config, &dialer, tunnels, metrics, scrubber).await?;
            let members = Members::with_static_members(own_member(&store).await?, replica.members.clone(), dialer);
            (store, members)
        }
    };

    // The watch bypasses the client, so it needs none of its own.
    let client = store.client(None).await?;
    let storage = Storage::from_clients(&client, &client, config.max_txn_ops).with_embedded(store.transactor());
    Ok(OpenStore { storage, members, embedded: Some(store) })
}

/// Opens an embedded datastore without a static member list: as the only member, or as a joined one (see [`joining`]).
async fn open_joinable(
    dir: &Path,
    config: &Config,
    dialer: Dialer,
    identity: &Identity,
    metrics: &Arc<Metrics>,
) -> Result<(Store, Members), StartError> {
    let saved = MemberRecord::read(dir)?;
    let is_joined = saved.is_some();
    let seat = member_identity(dir, saved.unwrap_or_default(), config, identity);
    let mut options = minipod_store::service::Config::single_member(dir.to_owned());
    options.client_urls = config.store_listen.iter().map(StoreListen::url).collect();
    options.peer_tls = Some(seat.tls.clone());

    let mut listener = None;
    if is_joined {
        let lost = |what| MembershipError::Lost { dir: dir.to_owned(), what };
        let MemberRecord { name, url, join_at } = seat.record.clone();
        if !join_at.is_empty() {
            options.cluster = Cluster::Join { at: join_at, own_urls: vec![url] };
        } else if !joining::has_log(dir) {
            // Without this check the member would create a second, empty datastore with the cluster's keys.
            return Err(lost("log").into());
        }

        let keys = config.pki.shared_files().map_err(|error| MembershipError::Certificate(error.to_string()))?;
        listener = Some(seat.take(&keys.ok_or_else(|| lost("keys"))?.authority_key).await?);
        (options.name, options.client_urls) = (name, seat.client_urls.clone());
    }

    let store = open_embedded(options, config, metrics).await?;
    let own = own_member(&store).await?;
    let dialer = Dialer { tls: Some(seat.tls.clone()), ..dialer };
    let members = Members::joinable(own.clone(), MemberAdmission::new(seat, &store, own, listener), dialer);
    Ok((store, members))
}

/// This server's name and addresses as a joined member. A name and URL in `record` are kept, because the other members
/// know them. Only a sole member adopts a new machine address or `--advertise` value.
pub(super) fn member_identity(
    dir: &Path,
    mut record: MemberRecord,
    config: &Config,
    identity: &Identity,
) -> MemberSettings {
    let listen = peer_listen(&record, config);
    let api = if identity.secure.is_empty() { &identity.address } else { &identity.secure };
    let is_alone = joining::saved_peer_urls(dir).is_some_and(|others| others.is_empty());

    if record.url.is_empty() || (is_alone && address_change::is_outdated(&record.url, &config.advertise)) {
        let has_own_address = !listen.ip().is_unspecified() && config.advertise.is_empty();
        let host = api.rsplit_once(':').map_or("", |(host, _)| host);
        record.url =
            if has_own_address { format!("https://{listen}") } else { format!("https://{host}:{}", listen.port()) };
        let host_name = || nix::unistd::gethostname().unwrap_or_default().to_string_lossy().to_lowercase();
        record.name = config.member.name.clone().unwrap_or_else(host_name);
    }

    let client_urls = vec![config.store_listen.as_ref().map_or_else(|| format!("https://{api}"), StoreListen::url)];
    let takes_both_families = config.serves_both_families;
    MemberSettings { dir: dir.to_owned(), record, listen, takes_both_families, client_urls, tls: PeerTls::unset() }
}

/// The listen address of a joined member's peer port.
pub(super) fn peer_listen(record: &MemberRecord, config: &Config) -> SocketAddr {
    let own_ip = config.secure.map_or(IpAddr::from([0, 0, 0, 0]), |secure| secure.address.ip());
    let port = host_and_port(&record.url).map_or(DEFAULT_PEER_PORT, |(_, port)| port);

    config.member.listen.unwrap_or(SocketAddr::new(own_ip, port))
}

/// Loads the certificates of `--store-listen`. Every datastore client can read and write everything, so only a loopback
/// address may go without them.
pub(super) fn client_tls(wanted: &StoreListen) -> Result<Option<PeerTls>, StartError> {
    if wanted.tls.is_none() {
        if !wanted.address.ip().is_loopback() {
            return Err(StartError::Exposed { address: wanted.address });
        }
        tracing::warn!(
            address = %wanted.address,
            "--store-listen has no TLS: every user of this machine can read and write the datastore; give \
             --store-cert-file"
        );
    }

    wanted.tls.as_ref().map(PeerTls::load).transpose().map_err(StartError::StoreTls)
}

/// Opens an embedded datastore, and serves it to clients if configured.
async fn open_embedded(
    mut options: minipod_store::service::Config,
    config: &Config,
    metrics: &Arc<Metrics>,
) -> Result<Store, StartError> {
    // Bind the address first, so that an invalid one is reported before the directory is changed.
    let listener = match &config.store_listen {
        Some(wanted) => {
            let tls = client_tls(wanted)?;
            let bound = TcpListener::bind(wanted.address).await;
            Some((bound.map_err(|source| StartError::Listen { address: wanted.address, source })?, tls))
        }
        None => None,
    };

    options.etcd_api.max_txn_ops = config.max_txn_ops;
    options.etcd_api.quota_bytes = config.store_quota_bytes;
    options.metrics = StoreMetrics::of(metrics);
    let dir = options.data_dir.clone();
    let mut store = Store::open(options).await.map_err(|source| StartError::Embedded { dir, source })?;
    store.register_gauges(metrics);
    if let Some((listener, tls)) = listener {
        store.serve_clients(listener, tls.as_ref());
    }

    Ok(store)
}

/// Opens one member of a replicated datastore, and serves it to its peers. There need not be a leader yet.
async fn open_replica(
    replica: &Replica,
    config: &Config,
    dialer: &Dialer,
    tunnels: &Arc<Tunnels>,
    metrics: &Arc<Metrics>,
    scrubber: &Arc<Scrubber>,
) -> Result<Store, StartError> {
    for warning in peer_list::warnings(&replica.members) {
        tracing::warn!("{warning}");
    }

    let mut options = minipod_store::service::Config::single_member(replica.dir.clone());
    options.peer_tls = dialer.tls.clone();
    options.name = replica.name.clone();
    options.cluster = Cluster::New { members: replica.members.clone(), token: "minipod".to_owned() };
    // Each member publishes its client URLs when it runs. If a member that has published a URL starts with an empty
    // directory, the other members know that it has lost its data. So a member needs a URL even if the datastore serves
    // no clients. In that case it publishes the URL of the API.
    let api = || format!("http://{}", tunnels.identity().address);
    options.client_urls = vec![config.store_listen.as_ref().map_or_else(api, StoreListen::url)];
    // Bind the address first, so that an invalid one is reported before the directory is changed.
    let listener = TcpListener::bind(replica.listen).await;
    let listener = listener.map_err(|source| StartError::Listen { address: replica.listen, source })?;
    let mut store = open_embedded(options, config, metrics).await?;
    let relays = RelayApi::new(Arc::clone(tunnels), dialer.pki.clone());
    let status = PeersApi { member: own_member(&store).await?, replica: store.replica().clone() };
    let services = Routes::new(RelaysServer::new(relays.clone()))
        .add_service(RoutingPeersServer::new(relays.clone()))
        .add_service(KeyPeersServer::new(relays))
        .add_service(ScrubPeersServer::new(ScrubPeersApi(Arc::clone(scrubber))))
        .add_service(UpgradePeersServer::new(UpgradePeersApi))
        .add_service(StorePeersServer::new(status));
    store.serve_peers_with(listener, services);
    Ok(store)
}

/// A client for the embedded datastore's status and members.
async fn own_member(store: &Store) -> Result<MemberClient, StartError> {
    Ok(MemberClient::with(store.client(None).await?, "the datastore of this process"))
}

/// Waits until the server has to exit because its embedded datastore has stopped, and returns the reason. Never returns
/// with an external etcd.
///
/// After a disk failure, a restart could neither write nor keep what is in memory. So the server stays, reports the
/// failure through `cache`, and exits only when the disk works again.
pub async fn ended(store: Option<&Store>, cache: &Cache) -> String {
    let Some(store) = store else { return std::future::pending().await };

    match store.ended().await {
        ReplicaExit::DiskFailed(failure) => {
            let report = describe_disk_failure(&failure, store.replica().members().len());
            tracing::error!("{report}");
            cache.set_disk_failure(report);

            tokio::time::sleep(ALERT_TIME).await;
            admin::wait_until_usable(store.data_dir(), store.replica().status().applied_index).await;
            format!("{failure}; it takes writes again, so the server can be restarted")
        }
        ReplicaExit::Failed(how) => how.to_string(),
        ReplicaExit::Stopped => "it was stopped".to_owned(),
        ReplicaExit::Removed => {
            "this member was removed from the cluster; run `minictl join TOKEN` here to bring it back, or `minictl \
             uninstall`"
                .to_owned()
        }
    }
}

fn describe_disk_failure(failure: &str, member_count: usize) -> String {
    if member_count > 2 {
        return format!("{failure}. The other API servers have the data; repair or replace this disk");
    }

    format!(
        "{failure}. No change can be stored. Before you stop this server to repair the disk, save its data to another \
         disk with `minictl store snapshot FILE`"
    )
}
