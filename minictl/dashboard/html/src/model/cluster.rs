//! The data of the dashboard's cluster view: problems, apps (top-level workloads), and the node map, which draws each
//! node as a box with a tile for each pod.

use super::{AppName, Health, PortList, SiteList, StateText, ViewPart};
use crate::PageRoute;

/// Everything that the user may read. The namespace and node views filter it.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    /// The problems that `minictl problems` lists.
    pub problems: ViewPart<ProblemReport>,
    /// The nodes. If unavailable, the node map has a bare box for each node that a pod is assigned to.
    pub nodes: ViewPart<Vec<NodeBox>>,
    /// All pods.
    pub pods: ViewPart<Vec<PodTile>>,
    /// All apps.
    pub apps: ViewPart<Vec<AppRow>>,
    /// The status of each Compose project and namespace. Empty while the workloads or the pods are unknown.
    pub groups: Vec<AppGroup>,
    /// All Ingresses and routes.
    pub sites: SiteList,
    /// All PersistentVolumeClaims.
    pub volumes: Vec<VolumeRow>,
    /// The ports that the cluster opens on its machines.
    pub ports: ViewPart<PortList>,
    /// The namespaces that were read, if the user may not read all. Empty for the whole cluster.
    pub only_namespaces: Vec<String>,
}

/// The output of `minictl problems`.
#[derive(Debug, Clone, Default)]
pub struct ProblemReport {
    /// The problems, the oldest first.
    pub rows: Vec<ProblemRow>,
    /// The number of additional problems that the API server has not sent.
    pub left_out: usize,
    /// Reasons why the list may be incomplete. If there are any, the view does not claim that all is well.
    pub caveats: Vec<String>,
    /// Whether the cluster has no alert receiver.
    pub lacks_alert_target: bool,
}

/// A failure that the API server has detected.
#[derive(Debug, Clone, Default)]
pub struct ProblemRow {
    /// Whether the problem is critical. Otherwise it is a warning.
    pub is_critical: bool,
    /// The kind of the problem, such as `NodeLost`.
    pub kind: String,
    /// The object's namespace. Empty for a cluster-scoped object.
    pub namespace: String,
    /// The object, such as `deployment/web`, or `service web` in a Compose project.
    pub object: String,
    /// The view that shows the object, if there is one.
    pub route: Option<PageRoute>,
    /// How long the problem has lasted.
    pub age: String,
    /// The cause, in one sentence.
    pub cause: String,
    /// A suggested troubleshooting command.
    pub command: String,
    /// What to change, in one sentence.
    pub remedy: String,
    /// Whether the problem has not yet lasted long enough to alert.
    pub is_pending: bool,
    /// Describes the problem's silence, such as `for another 2h: new disk`.
    pub silence: Option<String>,
    /// The apps that have the problem, cause it or suffer from it.
    pub apps: Vec<AppName>,
}

/// A node.
#[derive(Debug, Clone, Default)]
pub struct NodeBox {
    /// The node's name.
    pub name: String,
    /// The STATUS column of `minictl get nodes`.
    pub state: StateText,
    /// Whether the CPU and memory gauges show the usage of the node's pods rather than of the whole machine.
    pub is_use_of_pods: bool,
    /// The CPU, in millicores.
    pub cpu_millis: NodeGauge,
    /// The memory.
    pub memory_bytes: NodeGauge,
    /// The file system of the node's data directory.
    pub disk_bytes: NodeGauge,
}

/// One resource of a node.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeGauge {
    /// The node's capacity, or 0 if unknown.
    pub capacity: u64,
    /// The total requested by the node's pods, if the user may read all of them.
    pub requested: Option<u64>,
    /// The amount in use, if the node has responded.
    pub used: Option<u64>,
}

/// A pod, as a tile in the node map or a row of a table.
#[derive(Debug, Clone, Default)]
pub struct PodTile {
    /// The namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's app. `None` for a pod without an owner.
    pub app: Option<AppName>,
    /// The pod's node. Empty if it has none.
    pub node: String,
    /// The STATUS column of `minictl get pods`.
    pub state: StateText,
    /// The pod's size: the memory that it requests, or the memory that it uses if that is more. 0 if both are unknown.
    pub memory_bytes: u64,
    /// The number of restarts.
    pub restarts: u64,
    /// The pod's age.
    pub age: String,
}

/// The line above the workloads of a Compose project, or above the other workloads of a namespace.
#[derive(Debug, Clone, Default)]
pub struct AppGroup {
    /// The namespace, which is also the project's name.
    pub namespace: String,
    /// Whether it is a project.
    pub is_project: bool,
    /// Whether it serves, such as `degraded (db: stopped)`.
    pub state: StateText,
    /// The images that run.
    pub versions: String,
    /// Whether it would survive the loss of a machine, such as `yes, 3h old`.
    pub recoverable: StateText,
}

/// An app in the list of apps.
#[derive(Debug, Clone, Default)]
pub struct AppRow {
    /// The app.
    pub name: AppName,
    /// Whether it is a service of a Compose project.
    pub is_service: bool,
    /// The app's health.
    pub health: Health,
    /// The state in a few words, such as `2 of 3 ready`, `asleep for 3h` or `complete`.
    pub state: String,
    /// The app's addresses. The list shows the first one.
    pub urls: Vec<String>,
    /// When the idle app is frozen or scaled to zero, such as `after 15m`. Empty if never.
    pub sleep: String,
    /// Whether the app would survive the loss of a machine, such as `yes, 3h old` or `no`. Empty if it is not known.
    pub recoverable: StateText,
}

/// A PersistentVolumeClaim (PVC) in the list of volumes.
#[derive(Debug, Clone, Default)]
pub struct VolumeRow {
    /// The namespace.
    pub namespace: String,
    /// The PVC's name.
    pub name: String,
    /// What its user knows the data as, such as `./photos of service web`. Empty if that is the PVC's name.
    pub title: String,
    /// Whether a Compose project has it.
    pub is_of_project: bool,
    /// The node that stores the data. Empty if none does.
    pub node: String,
    /// The app that uses the PVC.
    pub app: Option<AppName>,
    /// The PVC's worst problem. Empty if it has none.
    pub state: StateText,
    /// The bytes in use, if they are known.
    pub used_bytes: Option<u64>,
    /// The PVC's size. 0 if it is unknown, or limits nothing.
    pub size_bytes: u64,
}
