//! The cluster state that `minictl check` has read. Each source's latest response replaces its previous one.

use std::collections::{BTreeMap, HashMap};

use minipod_proto::Kind;
use minipod_proto::v1::{
    AppRecovery, MembersInspection, Node, NodeInspection, Object, Pod, ProblemList, ServerFlags, SetAsideEntry,
    StoredLedger,
};

use super::params::{MissingParams, ParamRequirement};

/// Everything that is known about the cluster.
#[derive(Debug, Default)]
pub struct ClusterState {
    pub store: StoreSnapshot,
    /// The objects of other kinds. They come from ordinary lists, so they can be newer than `store`.
    pub objects: BTreeMap<Kind, Result<Vec<Object>, SourceError>>,
    /// The API server's list of the cluster's problems.
    pub problems: Option<Result<ProblemList, SourceError>>,
    /// The admission policy bindings whose parameters are missing.
    pub missing_params: Vec<(ParamRequirement, MissingParams)>,
    /// What migrations have set aside. `None` if the user may not list it.
    pub set_aside: Option<Result<Vec<SetAsideEntry>, SourceError>>,
    /// Whether each app would survive the loss of a machine. Empty if the API server cannot tell.
    pub recovery: Vec<AppRecovery>,
    /// The pods and nodes that each known API server lists, by the server's address.
    pub lists: BTreeMap<String, Result<ListedRevisions, SourceError>>,
    /// The revision at which minictl asked the datastore members to hash their data, and their response.
    pub members: Option<(i64, Result<MembersInspection, SourceError>)>,
    /// Each node's report on its kernel and disk, by node name.
    pub kernels: BTreeMap<String, Result<NodeInspection, SourceError>>,
}

impl ClusterState {
    /// The listed objects of a kind. There are none if the list has failed, which the report shows as a coverage gap.
    pub fn objects_of(&self, kind: Kind) -> &[Object] {
        match self.objects.get(&kind) {
            Some(Ok(objects)) => objects,
            Some(Err(_)) | None => &[],
        }
    }
}

/// The datastore's contents at one revision, including each node's ledger (the record of its capacity and its pods'
/// requests). Each object has its resourceVersion set.
#[derive(Debug, Default)]
pub struct StoreSnapshot {
    pub revision: i64,
    /// The API server's clock when it read the datastore, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    pub nodes: BTreeMap<String, Node>,
    pub pods: Vec<Pod>,
    pub ledgers: BTreeMap<String, StoredLedger>,
    /// The cluster settings, each as `--NAME=VALUE`.
    pub settings: Vec<String>,
    /// The running API servers.
    pub servers: Vec<ServerFlags>,
    /// The objects that cannot be decoded, each with its key and the reason.
    pub damaged: Vec<(Kind, String, String)>,
}

/// The revision of each pod and node that an API server lists, by kind and key. The checker requests the lists after it
/// has read the datastore.
pub type ListedRevisions = HashMap<(Kind, String), i64>;

/// Why a source could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceError {
    pub reason: String,
    /// Whether a retry may succeed soon.
    pub is_transient: bool,
}
