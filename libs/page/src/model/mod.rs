//! The facts that the views show, as plain data.
//!
//! Any text may come from a user of the cluster, and needs no cleaning. An empty text is left out. An age is a text
//! such as `5m`, without "ago". Lists may have any length and any order, unless their field says otherwise.

mod app;
mod cluster;
mod pod;

pub use app::{AppAddress, AppClaim, AppView, DeletedPod};
pub use cluster::{AppRow, ClusterView, NodeBox, NodeGauge, PodTile, ProblemReport, ProblemRow};
pub use pod::{ContainerCard, LogExcerpt, PodView, StageProgress, StartStage, StartTimeline, UsageSample};

/// A part of a view that has its own source, and so can be missing alone.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum ViewPart<T> {
    /// The answer has not come yet.
    #[default]
    Loading,
    /// The answer.
    Shown(T),
    /// The user's login may not read this part.
    NotAllowed,
    /// The reason why the part could not be read.
    Failed(String),
}

impl<T> ViewPart<T> {
    /// The answer, if there is one.
    pub fn shown(&self) -> Option<&T> {
        match self {
            ViewPart::Shown(value) => Some(value),
            _ => None,
        }
    }
}

/// How well something is. Each value has its own sign and colour. The order is that of lists: the worst comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It does not work: a pod that crashes, a lost node, a critical problem.
    Failing,
    /// It needs a look: a pod that is not ready, an old backup, a cordoned node.
    Warning,
    /// It is on its way: a pod that starts, ends or waits for a node, a release that goes on.
    Changing,
    /// It works.
    Good,
    /// It sleeps.
    Asleep,
    /// It has ended well: a pod that has succeeded, a complete Job.
    Done,
    /// There is nothing to judge. The text gets no sign.
    #[default]
    Neutral,
}

/// A state in words, such as `CrashLoopBackOff` or `3h old`, and how well that is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateText {
    /// Chooses the sign and the colour.
    pub health: Health,
    /// The words. They must make sense without the sign.
    pub text: String,
}

impl StateText {
    /// Makes a state.
    pub fn new(health: Health, text: impl Into<String>) -> StateText {
        StateText { health, text: text.into() }
    }
}

/// A line with a title, such as "Standby copy: on node b, 4s old".
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabeledValue {
    /// The title, without a colon.
    pub title: String,
    /// The fact.
    pub value: StateText,
}

impl LabeledValue {
    /// Makes a fact.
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
    /// The kind as `minictl` takes it, such as `deployment`.
    pub kind: String,
}

/// The facts around each view.
#[derive(Debug, Clone, Default)]
pub struct PageFrame {
    /// The name of the context, or the address of the API server.
    pub cluster: String,
    /// The name of the login.
    pub user: String,
    /// Set while the view shows old data.
    pub outage: Option<DataOutage>,
    /// Sentences below the view. They name the facts that it lacks, and the flags that its commands need.
    pub footnotes: Vec<String>,
}

/// A time in which the cluster does not answer.
#[derive(Debug, Clone, Default)]
pub struct DataOutage {
    /// The age of the data in the view.
    pub age: String,
    /// The error of the last attempt.
    pub reason: String,
}
