//! Records the stages of a pod's first start, such as an image pull, with their times. `minictl timeline` shows them,
//! and each becomes a span in the pod's trace. This module does no I/O.
//!
//! A stage begins with its first step (one operation of the node agent), and continues through all failed attempts.
//! Recording stops (the record is "closed") when the pod is ready or terminates, so later restarts add nothing. All
//! times are microseconds since the Unix epoch.

use minipod_podshim::protocol::Timing;
use minipod_proto::v1::pod_stage::Kind;
use minipod_proto::v1::{PodStage, Time};
use serde::{Deserialize, Serialize};

use crate::pod::plan::model::{Kind as ContainerKind, ObservedPod, PodSpecView, SandboxState, Step};
use crate::pod::plan::view::{PodView, StateView};

/// The maximum length of a stage's error message, in bytes. The pod's events have the full message.
const MAX_DETAIL_BYTES: usize = 300;

/// A part of a pod's start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stage {
    /// The [`Kind`] as a number, so that a record with unknown kinds stays readable after a downgrade.
    kind: i32,
    /// The container; empty for a stage of the whole pod.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub container: String,
    /// The beginning of the first attempt.
    pub began_us: u64,
    /// The end; `None` while the stage is in progress.
    pub ended_us: Option<u64>,
    /// Number of failed attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub failures: u32,
    /// A description of the result, or the last attempt's error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// Whether the stage ended only because the pod terminated.
    #[serde(skip_serializing_if = "is_default")]
    pub is_aborted: bool,
    /// When the pod supervisor (shim) started and finished its part of the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub supervisor_us: Option<(u64, u64)>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Stage {
    /// The kind of the stage.
    #[must_use]
    pub fn kind(&self) -> Kind {
        Kind::try_from(self.kind).unwrap_or(Kind::Unknown)
    }

    /// Finishes the stage. Its end time is never before its start time, even if the clock was set back.
    fn end(&mut self, at_us: u64, detail: &str) -> Stage {
        let supervisor_us = self.supervisor_us.map_or(0, |(_, ended_us)| ended_us);
        self.ended_us = Some(at_us.max(self.began_us).max(supervisor_us));
        detail.clone_into(&mut self.detail);
        self.detail.shrink_to_fit();
        self.clone()
    }
}

/// The stages of a pod's first start. The default is a closed record without stages, for a pod whose first start this
/// node has not recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stages {
    is_open: bool,
    list: Vec<Stage>,
}

/// The pod state from which [`Stages::update`] detects finished stages.
#[derive(Debug, Clone, Copy)]
pub struct Progress<'a> {
    /// The pod's spec.
    pub spec: &'a PodSpecView,
    /// The parts of the pod that exist.
    pub observed: &'a ObservedPod,
    /// The states of the containers.
    pub view: &'a PodView,
    /// Whether the pod is ready, taking its readiness gates into account.
    pub is_ready: bool,
}

impl Stages {
    /// The record of a pod that has just arrived.
    #[must_use]
    pub fn new(now_us: u64) -> Stages {
        let mut stages = Stages { is_open: true, list: Vec::new() };
        stages.begin((Kind::Received, ""), now_us);
        stages
    }

    /// Whether the pod's first start is still in progress.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Records that a step begins.
    pub fn step_began(&mut self, step: &Step, spec: &PodSpecView, now_us: u64) {
        if let Some(key) = stage_of(step, spec) {
            self.begin(key, now_us);
        }
    }

    /// Records that a step has failed.
    pub fn step_failed(&mut self, step: &Step, spec: &PodSpecView, error: &str) {
        if let Some(stage) = self.running(step, spec) {
            stage.failures = stage.failures.saturating_add(1);
            error[..error.floor_char_boundary(MAX_DETAIL_BYTES)].clone_into(&mut stage.detail);
        }
    }

    /// Records the times that the supervisor has reported for its part of a step.
    pub fn record_supervisor_timing(&mut self, step: &Step, spec: &PodSpecView, timing: Timing) {
        if let Some(stage) = self.running(step, spec) {
            stage.supervisor_us = Some((timing.began_wall_us, timing.ended_wall_us));
        }
    }

    /// Records that a step has obtained an image, and returns the stage that ends with it. `origin` says how the node
    /// got the image.
    pub fn image_found(&mut self, step: &Step, spec: &PodSpecView, origin: &str, now_us: u64) -> Option<Stage> {
        self.running(step, spec).map(|stage| stage.end(now_us, origin))
    }

    /// Finishes the stages whose goal the pod has reached, and returns them. This function checks the pod's state
    /// rather than step outcomes, because a container may start or exit while no agent runs.
    pub fn update(&mut self, progress: Progress<'_>, now_us: u64) -> Vec<Stage> {
        let mut ended = Vec::new();
        if !self.is_open {
            return ended;
        }

        let Progress { spec, observed, is_ready, .. } = progress;
        for stage in self.list.iter_mut().filter(|stage| stage.ended_us.is_none()) {
            // The stage stays open while one of its steps runs, because that step may still report the supervisor's
            // times.
            let key = Some((stage.kind(), stage.container.as_str()));
            if !observed.in_flight.iter().any(|step| stage_of(step, spec) == key)
                && let Some(at_us) = reached(stage, progress, now_us)
            {
                ended.push(stage.end(at_us, ""));
            }
        }

        let started_us = |name: &str| self.find((Kind::Started, name))?.ended_us;
        let apps = spec.containers.iter().filter(|container| container.kind == ContainerKind::App);
        let all_started_us = apps.map(|container| started_us(&container.name)).collect::<Option<Vec<u64>>>();
        if let Some(last_us) = all_started_us.and_then(|times| times.into_iter().max()) {
            self.begin((Kind::Ready, ""), last_us);
            if is_ready {
                ended.extend(self.open_stage((Kind::Ready, "")).map(|stage| stage.end(now_us, "")));
                self.is_open = false;
            }
        }

        // A short job can exit before its `StartContainer` step returns. The record stays open until the step has
        // returned.
        let is_starting = observed.in_flight.iter().any(|step| matches!(step, Step::StartContainer { .. }));
        if (spec.deletion.is_some() || observed.terminal.is_some()) && !is_starting {
            self.is_open = false;
        }

        if !self.is_open {
            // A job that has succeeded need not have been ready.
            let has_succeeded = observed.terminal.as_ref().is_some_and(|terminal| terminal.succeeded);
            self.list.retain(|stage| !(has_succeeded && stage.kind() == Kind::Ready && stage.ended_us.is_none()));
            for stage in self.list.iter_mut().filter(|stage| stage.ended_us.is_none()) {
                stage.is_aborted = true;
                let last_error = std::mem::take(&mut stage.detail);
                ended.push(stage.end(now_us, &last_error));
            }
            self.list.shrink_to_fit();
        }

        ended
    }

    /// Converts the stages to the API's type.
    #[must_use]
    pub fn to_api(&self) -> Vec<PodStage> {
        let one = |stage: &Stage| PodStage {
            kind: stage.kind,
            container: stage.container.clone(),
            began: Some(Time::from(system_time(stage.began_us))),
            ended: stage.ended_us.map(|ended_us| Time::from(system_time(ended_us))),
            failures: stage.failures,
            detail: stage.detail.clone(),
            is_aborted: stage.is_aborted,
        };
        self.list.iter().map(one).collect()
    }

    fn begin(&mut self, key: (Kind, &str), now_us: u64) {
        if self.is_open && self.find(key).is_none() {
            let kind = key.0.into();
            let container = key.1.to_owned();
            self.list.push(Stage { kind, container, began_us: now_us, ..Stage::default() });
        }
    }

    fn find(&self, key: (Kind, &str)) -> Option<&Stage> {
        self.list.iter().find(|stage| (stage.kind(), stage.container.as_str()) == key)
    }

    fn open_stage(&mut self, key: (Kind, &str)) -> Option<&mut Stage> {
        self.list.iter_mut().find(|stage| (stage.kind(), stage.container.as_str()) == key && stage.ended_us.is_none())
    }

    /// The stage of a step, if that stage is in progress.
    fn running(&mut self, step: &Step, spec: &PodSpecView) -> Option<&mut Stage> {
        self.open_stage(stage_of(step, spec)?)
    }
}

/// Converts a time of a [`Stage`], in microseconds since 1970, to a `SystemTime`.
#[must_use]
pub fn system_time(wall_us: u64) -> std::time::SystemTime {
    std::time::UNIX_EPOCH + std::time::Duration::from_micros(wall_us)
}

/// The kind and the container of the stage that a step belongs to. Debug containers have no stages.
fn stage_of<'a>(step: &'a Step, spec: &PodSpecView) -> Option<(Kind, &'a str)> {
    let kind_of =
        |name: &str| spec.container(name).map(|container| container.kind).filter(|kind| *kind != ContainerKind::Debug);
    Some(match step {
        Step::EnsurePodDir => (Kind::Received, ""),
        Step::PrepareVolumes => (Kind::Volumes, ""),
        Step::SpawnShim | Step::CreateSandbox { .. } | Step::AttachNetwork { .. } | Step::WriteEtcFiles { .. } => {
            (Kind::Sandbox, "")
        }
        Step::PrepareImage { name, .. } => kind_of(name).map(|_| (Kind::Image, name.as_str()))?,
        Step::StartContainer { name, .. } if kind_of(name)? == ContainerKind::App => (Kind::Started, name.as_str()),
        Step::StartContainer { name, .. } => (Kind::Init, name.as_str()),
        _ => return None,
    })
}

/// The time at which the pod reached the goal of a stage; `None` if it has not.
fn reached(stage: &Stage, Progress { spec, observed, view, .. }: Progress<'_>, now_us: u64) -> Option<u64> {
    let us = |wall_ms: u64| wall_ms.saturating_mul(1000);
    match stage.kind() {
        Kind::Received => observed.dir.then_some(now_us),
        Kind::Volumes => observed.volumes.then_some(now_us),
        Kind::Sandbox => {
            let attempt = observed.sandbox_attempt;
            let has_network = spec.host_network || observed.network_attempt == attempt;
            (observed.sandbox == SandboxState::Up && has_network && observed.etc_attempt == attempt).then_some(now_us)
        }
        Kind::Init => {
            let container = view.containers.iter().find(|container| container.name == stage.container)?;
            match (container.kind, &container.state) {
                (ContainerKind::Sidecar, _) => container.started.then_some(now_us),
                (_, StateView::Terminated(ended)) if ended.exit_code == 0 => Some(us(ended.finished_wall_ms)),
                _ => None,
            }
        }
        // A run whose process could not be started has no start time.
        Kind::Started => {
            Some(us(observed.container(&stage.container).run.as_ref()?.started_wall_ms)).filter(|us| *us > 0)
        }
        Kind::Image | Kind::Ready | Kind::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Pod;

    use super::*;
    use crate::pod::plan::model::{Ended, Run, RunState, Terminal};
    use crate::pod::plan::plan;
    use crate::pod::spec_view::pod_spec_view;

    /// A pod with the init container `prepare` and the app container `main`.
    struct Start {
        spec: PodSpecView,
        observed: ObservedPod,
        stages: Stages,
    }

    impl Start {
        fn new() -> Start {
            let text = "{apiVersion: v1, kind: Pod, metadata: {name: p}, \
                spec: {initContainers: [{name: prepare, image: a}], containers: [{name: main, image: a}]}}";
            let object = minipod_proto::manifest::parse(text).expect("a manifest").remove(0);
            let spec = pod_spec_view(&Pod::try_from(object).expect("a pod"));
            Start { spec, observed: ObservedPod { dir: true, ..ObservedPod::default() }, stages: Stages::new(1_000) }
        }

        fn start(&mut self, name: &str, now_us: u64, state: RunState) -> Step {
            let step = Step::StartContainer { name: name.into(), attempt: 0 };
            self.stages.step_began(&step, &self.spec, now_us);
            let run = Run { attempt: 0, sandbox: 1, started_wall_ms: now_us / 1000 + 1, state };
            self.observed.containers.entry(name.into()).or_default().run = Some(run);
            step
        }

        /// The stages that end now, as `KIND CONTAINER BEGAN-ENDED`.
        fn update(&mut self, is_ready: bool, now_us: u64) -> Vec<String> {
            let view = plan(&self.spec, &self.observed, 0).view;
            let progress = Progress { spec: &self.spec, observed: &self.observed, view: &view, is_ready };
            let shown = |stage: Stage| {
                let ended_us = stage.ended_us.expect("ended");
                let aborted = if stage.is_aborted { "!" } else { "" };
                format!("{:?} {} {}-{ended_us}{aborted}{}", stage.kind(), stage.container, stage.began_us, stage.detail)
            };
            self.stages.update(progress, now_us).into_iter().map(shown).collect()
        }
    }

    fn exit(exit_code: i32, finished_wall_ms: u64) -> RunState {
        RunState::Ended(Ended { exit_code, finished_wall_ms, ..Ended::default() })
    }

    #[test]
    fn each_stage_finishes_once_when_its_goal_is_reached() {
        let mut pod = Start::new();
        assert_eq!(pod.update(false, 2_000), ["Received  1000-2000"]);
        pod.start("prepare", 10_000, exit(1, 12));
        assert!(pod.update(false, 13_000).is_empty(), "a failed init container goes on");

        // The agent sees the exit much later, as it would after its own restart.
        pod.start("prepare", 20_000, exit(0, 25));
        assert_eq!(pod.update(false, 90_000), ["Init prepare 10000-25000"]);

        let step = pod.start("main", 100_000, RunState::Running);
        pod.observed.in_flight.insert(step.clone());
        assert!(pod.update(false, 102_000).is_empty(), "the step still brings the supervisor's times");

        pod.stages.record_supervisor_timing(
            &step,
            &pod.spec,
            Timing { began_wall_us: 100_500, ended_wall_us: 101_700 },
        );
        pod.observed.in_flight.clear();
        assert_eq!(pod.update(false, 103_000), ["Started main 100000-101700"]);
        assert_eq!(pod.update(true, 500_000), ["Ready  101700-500000"]);

        let closed = pod.stages.clone();
        pod.stages.step_began(&Step::SpawnShim, &pod.spec, 600_000);
        assert!(pod.update(true, 700_000).is_empty() && pod.stages == closed && !closed.is_open());
    }

    #[test]
    fn pod_termination_aborts_unfinished_stages() {
        let terminal = |succeeded| Terminal {
            succeeded,
            reason: String::new(),
            message: String::new(),
            since_ms: 0,
            grace_ms: None,
            is_rejection: false,
        };
        let mut pod = Start::new();
        pod.update(false, 2_000);
        let pull = Step::PrepareImage { name: "main".into(), image: "a".into() };
        for now_us in [3_000, 4_000] {
            pod.stages.step_began(&pull, &pod.spec, now_us);
            pod.stages.step_failed(&pull, &pod.spec, "no such image");
        }
        assert_eq!(pod.stages.to_api().last().map(|stage| (stage.failures, stage.ended)), Some((2, None)));
        pod.observed.terminal = Some(terminal(false));
        assert_eq!(pod.update(false, 9_000), ["Image main 3000-9000!no such image"]);

        let mut job = Start::new();
        job.update(false, 2_000);
        job.start("main", 10_000, exit(0, 12));
        job.observed.terminal = Some(terminal(true));
        assert_eq!(job.update(false, 13_000), ["Started main 10000-11000"], "a job need not be ready");
    }
}
