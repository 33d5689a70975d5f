//! The data of the dashboard's pod view.

use super::{LabeledValue, PodTile, ProblemRow, StateText, ViewPart};

/// A pod.
#[derive(Debug, Clone, Default)]
pub struct PodView {
    /// The pod's name, node and state.
    pub pod: PodTile,
    /// The pod's uid if the pod is deleted. The view then has only the header and the log.
    pub deleted_uid: Option<String>,
    /// Additional details for the header, such as the pod's IP address.
    pub facts: Vec<LabeledValue>,
    /// The persistent failures (as in `minictl problems`) of the pod and of its top-level workload.
    pub problems: Vec<ProblemRow>,
    /// The output of `minictl why`, which explains the pod's state.
    pub why: ViewPart<String>,
    /// The pod's startup stages.
    pub start: ViewPart<StartTimeline>,
    /// The containers, in display order.
    pub containers: Vec<ContainerCard>,
    /// Whether CPU and memory usage can be read. The containers have the samples.
    pub usage: ViewPart<()>,
    /// The log that the route selects. The view links to the logs of the other containers.
    pub log: LogExcerpt,
}

/// The output of `minictl timeline`.
#[derive(Debug, Clone, Default)]
pub struct StartTimeline {
    /// The stages in their order.
    pub stages: Vec<StartStage>,
    /// Says why the stages are incomplete, if they are.
    pub note: String,
}

/// A pod startup stage. Its times are relative to when the API server accepted the pod.
#[derive(Debug, Clone, Default)]
pub struct StartStage {
    /// The stage, such as `image`.
    pub name: String,
    /// The container. Empty for a pod-level stage.
    pub container: String,
    /// The stage's progress.
    pub progress: StageProgress,
    /// The start time, if known.
    pub began_ms: Option<f64>,
    /// The end time, if known. For a running stage, this is the current time.
    pub ended_ms: Option<f64>,
    /// The DETAIL column of `minictl timeline`, without the progress text.
    pub detail: String,
}

/// The progress of a startup stage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StageProgress {
    /// The stage has not begun.
    #[default]
    Ahead,
    /// The stage is in progress.
    Running,
    /// The stage has finished.
    Done,
    /// The pod terminated during the stage.
    Aborted,
}

/// A container of a pod.
#[derive(Debug, Clone, Default)]
pub struct ContainerCard {
    /// The container's name.
    pub name: String,
    /// Such as `init` or, for an injected sidecar, `sidecar from sidecar/logs`. Empty for an app container.
    pub role: String,
    /// The image.
    pub image: String,
    /// The container's state.
    pub state: StateText,
    /// The number of restarts.
    pub restarts: u64,
    /// The CPU limit, in millicores.
    pub cpu_limit_millis: Option<u64>,
    /// The memory limit.
    pub memory_limit_bytes: Option<u64>,
    /// Resource usage since the dashboard was opened, oldest first.
    pub samples: Vec<UsageSample>,
}

/// A container's resource usage at one point in time.
#[derive(Debug, Clone, Copy, Default)]
pub struct UsageSample {
    /// The time on a monotonic clock with any origin.
    pub at_ms: u64,
    /// The CPU, in millicores.
    pub cpu_millis: u64,
    /// The memory.
    pub memory_bytes: u64,
}

/// The tail of a container's log.
#[derive(Debug, Clone, Default)]
pub struct LogExcerpt {
    /// The container's name. Empty if it is unknown.
    pub container: String,
    /// Whether this is the previous container instance's log, from before the last restart.
    pub is_previous: bool,
    /// The text. The view shows its last 200 lines.
    pub text: ViewPart<String>,
}
