//! The facts of the cluster's view.

use super::{AppName, Health, StateText, ViewPart};
use crate::PageRoute;

/// Everything that the login may read. The views of a namespace and of a node pick their share from it.
#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    /// The list of `minictl problems`.
    pub problems: ViewPart<ProblemReport>,
    /// The nodes. Without them, the picture has a plain box for each node that a pod names.
    pub nodes: ViewPart<Vec<NodeBox>>,
    /// All pods.
    pub pods: ViewPart<Vec<PodTile>>,
    /// All apps.
    pub apps: ViewPart<Vec<AppRow>>,
    /// The namespaces that were read, if the login may not read all. Empty for the whole cluster.
    pub only_namespaces: Vec<String>,
}

/// The answer of `minictl problems`.
#[derive(Debug, Clone, Default)]
pub struct ProblemReport {
    /// The problems, the oldest first.
    pub rows: Vec<ProblemRow>,
    /// The number of further problems that the API server has not sent.
    pub left_out: usize,
    /// The reasons why the list may lack problems. With one of them, the view does not say that all is well.
    pub doubts: Vec<String>,
    /// Whether the cluster sends its alarms to nobody.
    pub lacks_alarm_target: bool,
}

/// A problem.
#[derive(Debug, Clone, Default)]
pub struct ProblemRow {
    /// Whether the problem is critical. Otherwise it is a warning.
    pub is_critical: bool,
    /// The kind of the problem, such as `NodeLost`.
    pub kind: String,
    /// The object's namespace. Empty for an object of the whole cluster.
    pub namespace: String,
    /// The object, such as `deployment/web`.
    pub object: String,
    /// The view that shows the object, if there is one.
    pub route: Option<PageRoute>,
    /// How long the problem has lasted.
    pub age: String,
    /// The cause, in one sentence.
    pub cause: String,
    /// The command that helps.
    pub command: String,
}

/// A node.
#[derive(Debug, Clone, Default)]
pub struct NodeBox {
    /// The node's name.
    pub name: String,
    /// The column STATUS of `get nodes`.
    pub state: StateText,
    /// Whether the gauges have the use of the node's pods. Otherwise they have the use of the whole machine.
    pub is_use_of_pods: bool,
    /// The CPU, in thousandths of a core.
    pub cpu_millis: NodeGauge,
    /// The memory.
    pub memory_bytes: NodeGauge,
}

/// One resource of a node.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeGauge {
    /// The amount that the node has. 0 if it is unknown.
    pub capacity: u64,
    /// The sum of the requests of the node's pods, if the login may read all of them.
    pub requested: Option<u64>,
    /// The amount in use, if the node has answered.
    pub used: Option<u64>,
}

/// A pod, as a tile of the picture or a row of a table.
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
    /// The column STATUS of `get pods`.
    pub state: StateText,
    /// The pod's size: the memory that it requests, or the memory that it uses if that is more. 0 if both are unknown.
    pub memory_bytes: u64,
    /// The number of restarts.
    pub restarts: u64,
    /// The pod's age.
    pub age: String,
}

/// An app in the list of apps.
#[derive(Debug, Clone, Default)]
pub struct AppRow {
    /// The app.
    pub name: AppName,
    /// How well the app is.
    pub health: Health,
    /// The state in a few words, such as `2 of 3 ready`, `asleep for 3h` or `complete`.
    pub state: String,
    /// The app's addresses. The list shows the first one.
    pub urls: Vec<String>,
    /// Whether the app can sleep, such as `after 15m`. Empty if it cannot.
    pub sleep: String,
    /// The oldest of the last backups of its claims, such as `3h old` or `none`. Empty for an app without claims.
    pub backup: StateText,
}
