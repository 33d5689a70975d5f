//! Lists the ports that the cluster opens on its machines. The list is computed from the objects and the nodes'
//! reports; no node is contacted.
//!
//! | module | purpose |
//! |---|---|
//! | `opening` | a requested port |
//! | `services`, `pods`, `daemons` | who requests which ports |
//! | `list` | matches them with the nodes' addresses |
//! | `level_changes`, `route_changes` | what `minictl upgrade finish` changes for clients |
//! | `preview` | the ports of a machine that has not joined yet |
//!
//! All of these modules are pure.

mod daemons;
mod level_changes;
mod list;
mod opening;
mod pods;
mod preview;
mod route_changes;
mod services;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_cache::{Cache, ObservedReplica};
use minipod_apiserver_members::{Members, joining::MemberAdmission};
use minipod_apiserver_nodes::encryption_stage;
use minipod_apiserver_problem_rules::data::AccessChange;
use minipod_apiserver_tunnels::{servers::others_running, sessions::Identity};
use minipod_apiserver_write::{chain::WriteChain, editors, registry::Registry};
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    publishing::{POLICY_LABEL, POLICY_REQUESTED, needs_requested_policy},
    v1::{JoinPreview, JoiningMachine, ListOpenPortsRequest, Node, OpenPortList, Pod},
};
use tonic::Status;

use self::{
    daemons::ServerAddresses, list::ClusterPorts, opening::Opening, preview::NewMachine, services::ServicePorts,
};

/// The label that carries a joining node's name.
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

const CLOSED_AFTER_RESTORE: &str =
    "the cluster is closed after a restore, and this list shows what is open after `minictl store reopen`";

/// Answers `Network.ListOpenPorts`.
pub(crate) struct OpenPorts {
    /// The cluster's objects and roles.
    pub chain: Arc<WriteChain>,
    /// The identity of this API server.
    pub own: Identity,
    /// The datastore's members.
    pub members: Members,
}

impl OpenPorts {
    pub async fn list(&self, user: &User, request: ListOpenPortsRequest) -> Result<OpenPortList, Status> {
        let shows_pod_names = self.chain.access.check(user, &[Permission::new("list", "", "pods")]).is_ok();

        let cache = Arc::clone(&self.chain.registry.cache);
        cache.wait_until_loaded().await?;
        if !request.node.is_empty() && !cache.has(Kind::Node, &request.node) {
            return Err(Status::not_found(format!("there is no node {:?}; see: minictl get nodes", request.node)));
        }

        let peer_urls = self.members.member_admission().map(MemberAdmission::open_peer_urls).unwrap_or_default();
        let servers = daemons::of_servers(&self.servers(), &peer_urls);
        let list = run_blocking(move || {
            let view: &dyn ClusterView = &*cache;
            let nodes = view.list(Kind::Node, "");
            let cluster = ClusterPorts {
                nodes: nodes.iter().filter_map(|node| node.as_node()).collect(),
                services: ServicePorts::read(view),
                pods: read_pods(&cache, &request.node, shows_pod_names),
                servers,
            };
            cluster.list(&request)
        });

        let mut list = list.await?;
        if self.chain.registry.cache.is_closed_after_restore() {
            list.warnings.push(CLOSED_AFTER_RESTORE.to_owned());
        }
        Ok(list)
    }

    fn servers(&self) -> Vec<ServerAddresses> {
        let Identity { address, secure, second, relay, .. } = self.own.clone();
        let mut servers = vec![ServerAddresses { address, secure, second, relay }];

        for other in others_running(&self.own, &self.chain.registry.cache) {
            let ObservedReplica { address, secure, second, relay, .. } = other;
            servers.push(ServerAddresses { address, secure, second, relay });
        }
        servers
    }
}

/// What raising the cluster's level will change for its clients. The work grows with the cluster.
#[must_use]
pub fn changes_of_finish(registry: &Registry) -> BTreeSet<AccessChange> {
    let cache = &*registry.cache;
    if cache.is_closed_by_default() {
        return BTreeSet::new();
    }

    let mut changes = changes_in(cache, &read_pods(cache, "", false));
    for (namespace, refusal) in editors::new_refusals(registry) {
        changes.insert(level_changes::of_namespace(&namespace, refusal));
    }

    let has_agents = cache.all(Kind::Node).iter().any(|entry| entry.object.as_node().is_some_and(Node::has_agent));
    if has_agents && cache.is_unencrypted_without_consent() {
        changes.insert(level_changes::of_encryption());
    }
    changes
}

fn changes_in(view: &dyn ClusterView, pods: &BTreeMap<String, Vec<Opening>>) -> BTreeSet<AccessChange> {
    let nodes = view.list(Kind::Node, "");
    let [before, after] = [view, &level_changes::Finished(view)].map(|view| {
        let mut labelled = Vec::from_iter(nodes.iter().filter_map(|node| node.as_node()).cloned());
        labelled.iter_mut().for_each(|node| apply_default_policy(node, &nodes, view));

        let nodes = labelled.iter().collect();
        let cluster =
            ClusterPorts { nodes, services: ServicePorts::read(view), pods: pods.clone(), servers: Vec::new() };
        cluster.list(&ListOpenPortsRequest::default()).ports
    });

    let mut changes = level_changes::between(&before, &after, view);
    changes.extend(route_changes::all(view));
    changes
}

/// Gives a node the policy that the API server would give it.
fn apply_default_policy(node: &mut Node, nodes: &[SharedObject], view: &dyn ClusterView) {
    if view.is_closed_by_default() && needs_requested_policy(node, nodes.iter().filter_map(|other| other.as_node())) {
        node.meta_mut().labels.insert(POLICY_LABEL.to_owned(), POLICY_REQUESTED.to_owned());
    }
}

/// The ports of the pods on one node, or on all if `node` is empty. Decodes one pod at a time, and keeps none.
fn read_pods(cache: &Cache, node: &str, shows_names: bool) -> BTreeMap<String, Vec<Opening>> {
    let entries = if node.is_empty() { cache.all(Kind::Pod) } else { cache.pods_of(node) };
    let mut by_node = BTreeMap::new();
    for entry in entries {
        if let Some(pod) = entry.object.peek().as_pod() {
            add_pod(&mut by_node, pod, shows_names);
        }
    }
    by_node
}

fn add_pod(by_node: &mut BTreeMap<String, Vec<Opening>>, pod: &Pod, shows_name: bool) {
    let Some(node) = pod.node_name() else { return };
    if pod.is_terminal() {
        return;
    }

    let owner = if shows_name { format!("{}/{}", pod.namespace(), pod.name()) } else { String::new() };
    let openings = pods::openings(pod, Kind::Pod.name(), &owner);
    if !openings.is_empty() {
        by_node.entry(node.to_owned()).or_default().extend(openings);
    }
}

/// What a machine would open as a node. The caller has checked its join token.
///
/// # Errors
/// When the datastore is unavailable.
pub async fn join_preview(
    registry: &Registry,
    joining: JoiningMachine,
    has_api_server: bool,
) -> Result<JoinPreview, Status> {
    let cache = Arc::clone(&registry.cache);
    cache.wait_until_loaded().await?;
    let mut labels = joining.node_labels;
    let name = labels.get(HOSTNAME_LABEL).cloned().unwrap_or_default();

    // A node that joins again keeps the labels that an administrator has given it.
    let is_same_machine =
        !joining.node_machine.is_empty() && cache.node_identity(&name).machine == joining.node_machine;
    if is_same_machine && let Some(stored) = cache.get(Kind::Node, &name) {
        labels.extend(stored.object.meta().labels.clone());
    }

    let machine = NewMachine {
        name,
        labels,
        addresses: joining.hosts.iter().filter_map(|host| host.parse().ok()).collect(),
        has_api_server,
        stage: encryption_stage::read(&registry.storage).await?.stage,
    };
    let ports = run_blocking(move || preview::ports(&machine, &*cache)).await?;
    Ok(JoinPreview { ports })
}

/// The work grows with the cluster, so it must not hold up other requests.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(format!("list open ports: {error}")))
}
