//! The data that the dashboard views display.
//!
//! Any string may come from a cluster user; callers need not sanitize it. Empty strings are omitted. An age is a string
//! such as `5m`, without "ago". Lists may have any length and order, unless their field says otherwise.

mod app;
mod cluster;
mod pod;
mod port;
mod site;

pub use app::{AppAddress, AppClaim, AppView, DeletedPod, RecoveryItem};
pub use cluster::{AppGroup, AppRow, ClusterView, NodeBox, NodeGauge, PodTile, ProblemReport, ProblemRow, VolumeRow};
pub use pod::{ContainerCard, LogExcerpt, PodView, StageProgress, StartStage, StartTimeline, UsageSample};
pub use port::{PortList, PortRow};
pub use site::{SiteList, SiteMinute, SiteRow};

/// A section of a view that loads, and can fail, independently.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum ViewPart<T> {
    /// The data has not arrived yet.
    #[default]
    Loading,
    /// The loaded data.
    Shown(T),
    /// The user is not permitted to read this section.
    NotAllowed,
    /// Why the section could not be read.
    Failed(String),
}

impl<T> ViewPart<T> {
    /// The data, if it has loaded.
    pub fn shown(&self) -> Option<&T> {
        match self {
            ViewPart::Shown(value) => Some(value),
            _ => None,
        }
    }
}

/// A health level, each with its own icon and colour. The worst sorts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Broken: a crashing pod, an unreachable node, a critical problem.
    Failing,
    /// It needs attention: a pod that is not ready, an old backup, a cordoned node.
    Warning,
    /// In transition: a starting or terminating pod, a rollout in progress.
    Changing,
    /// It works.
    Good,
    /// Frozen or scaled to zero because it is idle.
    Asleep,
    /// It has finished successfully: a pod that has succeeded, a complete Job.
    Done,
    /// Health does not apply. The text gets no icon.
    #[default]
    Neutral,
}

/// A status string, such as `CrashLoopBackOff` or `3h old`, with its health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateText {
    /// Chooses the icon and the colour.
    pub health: Health,
    /// The status string. It must make sense without the icon.
    pub text: String,
}

impl StateText {
    /// Creates a status.
    pub fn new(health: Health, text: impl Into<String>) -> StateText {
        StateText { health, text: text.into() }
    }
}

/// A line with a title, such as "Last backup: 3h old".
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabeledValue {
    /// The title, without a colon.
    pub title: String,
    /// The value.
    pub value: StateText,
}

impl LabeledValue {
    /// Creates a labeled value.
    pub fn new(title: impl Into<String>, health: Health, text: impl Into<String>) -> LabeledValue {
        LabeledValue { title: title.into(), value: StateText::new(health, text) }
    }
}

/// The name of an app. An app is a workload that no other workload owns.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppName {
    /// The namespace.
    pub namespace: String,
    /// The workload's name.
    pub name: String,
    /// The kind as `minictl` accepts it, such as `deployment`.
    pub kind: String,
}

/// The header and footer data shared by all views.
#[derive(Debug, Clone, Default)]
pub struct PageFrame {
    /// The context name or the API server address.
    pub cluster: String,
    /// The authenticated user's name.
    pub user: String,
    /// Set while the view shows stale data.
    pub outage: Option<DataOutage>,
    /// Notes below the view about missing data, and about flags that its commands need.
    pub footnotes: Vec<String>,
    /// The count for the tab's title.
    pub problem_count: ProblemCount,
}

/// How many problems the user can see in the whole cluster, without the silenced ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProblemCount {
    /// The problems could not be read.
    #[default]
    Unknown,
    /// The problems have been read.
    Known {
        /// Those that have lasted long enough to alert.
        lasting: usize,
        /// The others.
        pending: usize,
    },
}

impl ProblemCount {
    /// The start of the tab's title, such as `(2)`. Empty if there is no problem.
    #[must_use]
    pub fn title_prefix(self) -> String {
        match self {
            ProblemCount::Unknown => "(?)".to_owned(),
            ProblemCount::Known { lasting: 0, pending: 0 } => String::new(),
            ProblemCount::Known { lasting, pending: 0 } => format!("({lasting})"),
            ProblemCount::Known { lasting: 0, pending } => format!("({pending} pending)"),
            ProblemCount::Known { lasting, pending } => format!("({lasting} + {pending} pending)"),
        }
    }
}

/// A period during which the cluster is unreachable.
#[derive(Debug, Clone, Default)]
pub struct DataOutage {
    /// The age of the data in the view.
    pub age: String,
    /// The error of the last attempt.
    pub reason: String,
}
