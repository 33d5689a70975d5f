//! The `Inspections` gRPC service: what the datastore, the nodes and their pods do now, and no stored object shows. The
//! API server only collects the data, and the client evaluates it.
//!
//! | module | serves |
//! |---|---|
//! | this one | `minictl check` and `minictl top` |
//! | `timelines` | the stages of a pod's start, and the clients of a pod that can sleep |
//! | [`scrubbing`] | `minictl scrub` |

pub mod scrubbing;
mod timelines;

use std::{sync::Arc, time::Duration};

use minipod_apiserver_members::Members;
use minipod_apiserver_storage::{
    self as storage, Item, Storage,
    error::ApiError,
    keys::{self, ParsedKey},
    ledger::Ledger,
};
use minipod_apiserver_tunnels::servers;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{
        InspectMembersRequest, InspectNodeRequest, InspectStoreRequest, ListScrubServersRequest, MembersInspection,
        NodeInspection, PodUse, PodUseRequest, ScrubRequest, ScrubServerList, ScrubStatus, StorePiece, StoredLedger,
        StoredObject, Timeline, TimelineRequest, UsageReport, UsageRequest, inspections_server::Inspections,
        stored_ledger,
    },
};
use minipod_scrub::Scrubber;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::daemons::Daemons;

/// Timeout for a node's response. The agent reads a few small files for each pod.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of keys per datastore read. The server holds one such page in memory for each request.
const PAGE_KEYS: i64 = 500;
/// A chunk (`StorePiece`) is sent once its values reach this size, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

type ChunkSender = mpsc::Sender<Result<StorePiece, Status>>;

/// The `Inspections` gRPC service.
pub struct InspectionsApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The datastore's members.
    pub members: Members,
    /// Reaches the agents and the other API servers.
    pub daemons: Daemons,
    /// This server's scrubber.
    pub scrubber: Arc<Scrubber>,
}

type StoreStream = ReceiverStream<Result<StorePiece, Status>>;

grpc_service! {
    impl Inspections for InspectionsApi {
        type StoreStream;
        fn store(InspectStoreRequest) -> StoreStream;
        fn members(InspectMembersRequest) -> MembersInspection;
        fn node(InspectNodeRequest) -> NodeInspection;
        fn node_usage(UsageRequest) -> UsageReport;
        fn pod_usage(UsageRequest) -> UsageReport;
        fn pod_timeline(TimelineRequest) -> Timeline;
        fn get_pod_use(PodUseRequest) -> PodUse;
        fn list_scrub_servers(ListScrubServersRequest) -> ScrubServerList;
        fn scrub(ScrubRequest) -> ScrubStatus;
    }
}

impl InspectionsApi {
    async fn store(&self, _: Request<InspectStoreRequest>) -> Result<Response<StoreStream>, Status> {
        let storage = self.registry.storage.clone();
        let revision = storage.revision().await.map_err(ApiError::from)?;
        let empty = StorePiece {
            revision,
            now_ms: self.registry.now().unix_ms(),
            settings: self.registry.settings.known().await?.flags(),
            servers: servers::flags_of_running(self.daemons.tunnels.identity(), &self.registry.cache),
            ..StorePiece::default()
        };

        // The channel holds one chunk, so the task can read the next chunk while the previous one is sent.
        let (sender, chunks) = mpsc::channel(1);
        tokio::spawn(async move {
            if let Err(error) = send_store(&storage, &empty, &sender).await {
                let _ = sender.send(Err(error.into())).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(chunks)))
    }

    async fn members(&self, request: Request<InspectMembersRequest>) -> Result<Response<MembersInspection>, Status> {
        let revision = request.into_inner().revision;
        if revision < 0 {
            return Err(ApiError::invalid_field(
                "revision",
                format!("{revision} is negative; 0 means the present one"),
            )
            .into());
        }
        let members = self.members.report().await?;
        let hashes = self.members.hashes(&members, revision).await;
        Ok(Response::new(MembersInspection { members, hashes }))
    }

    async fn node(&self, request: Request<InspectNodeRequest>) -> Result<Response<NodeInspection>, Status> {
        let request = request.into_inner();
        let node = request.node.clone();
        self.daemons.call_agent(&node, request, NODE_TIMEOUT).await.map(Response::new)
    }

    async fn node_usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        Ok(Response::new(self.daemons.tunnels.usage_of_nodes(&self.registry.storage, request.get_ref()).await?))
    }

    async fn pod_usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageReport>, Status> {
        Ok(Response::new(self.daemons.tunnels.usage_of_pods(&self.registry.storage, request.get_ref()).await?))
    }
}

/// Sends all nodes, pods and node resource ledgers (each node's capacity and its pods' requests) in chunks. `empty` is
/// the template for each chunk, and has the revision to read at. Returns early if the client has disconnected.
async fn send_store(storage: &Storage, empty: &StorePiece, sender: &ChunkSender) -> Result<(), ApiError> {
    let mut chunk = empty.clone();
    let mut bytes = 0;
    for prefix in [keys::kind_prefix(Kind::Node), keys::kind_prefix(Kind::Pod), keys::ledger_prefix()] {
        let mut from = prefix.as_bytes().to_vec();
        let end = storage::prefix_end(&prefix);
        loop {
            let page = storage.page(from, end.clone(), PAGE_KEYS, empty.revision).await?;
            let next = page.items.last().filter(|_| page.more).map(|last| storage::after(&last.key));
            for item in page.items {
                bytes += item.value.len();
                add(&mut chunk, item);
                if bytes >= CHUNK_BYTES {
                    bytes = 0;
                    if sender.send(Ok(std::mem::replace(&mut chunk, empty.clone()))).await.is_err() {
                        return Ok(());
                    }
                }
            }

            let Some(next) = next else { break };
            from = next;
        }
    }

    let _ = sender.send(Ok(chunk)).await;
    Ok(())
}

fn add(chunk: &mut StorePiece, Item { key, value, revision }: Item) {
    match keys::parse(&key) {
        ParsedKey::Object(kind, key) => {
            let list = if kind == Kind::Node { &mut chunk.nodes } else { &mut chunk.pods };
            list.push(StoredObject { key: key.to_owned(), value: value.into(), revision });
        }
        ParsedKey::Ledger(node) => chunk.ledgers.push(stored_ledger(node.to_owned(), &value)),
        _ => {}
    }
}

fn stored_ledger(node: String, value: &[u8]) -> StoredLedger {
    let ledger = match Ledger::decode(value) {
        Ok(ledger) => ledger,
        Err(error) => return StoredLedger { node, problem: error.to_string(), ..StoredLedger::default() },
    };
    let ports = ledger.ports.into_iter().map(|taken| stored_ledger::Port {
        port: taken.port,
        protocol: taken.protocol,
        host_ip: taken.host_ip,
        pod_uid: taken.pod_uid,
    });
    let Ledger { allocatable, used, .. } = ledger;
    StoredLedger { node, allocatable, used, ports: ports.collect(), problem: String::new() }
}
