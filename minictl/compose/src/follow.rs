//! Applies the services of `minictl compose up` in dependency order, and watches each until it succeeds or fails. A
//! *group* is the set of services that share one workload.

mod writer;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use minictl_core::commands::cp;
use minictl_core::console::{ProgressLine, print_progress};
use minictl_core::error::CliError;
use minictl_core::rollouts::tracking;
use minictl_core::rollouts::view::guarded_rollout;
use minictl_core::view::text;
use minictl_core::waiting::{self, WatchedObjects};
use minipod_client::Query;
use minipod_compose::PlannedUpload;
use minipod_diagnosis::{Context, Diagnosis, diagnose};
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::{LogsRequest, Object, Pod};
use minipod_proto::{Kind, Resource};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

pub use self::writer::ProjectWriter;
use super::changes::{ServiceGroup, has_no_replicas};
use super::handover::{Handover, last_good_revision};
use super::stages::{self, AppliedGroup, GroupStage, WatchedProject};
use super::{exits, stored};

/// How many log lines `up` shows for a failed container.
const LAST_LINES: i64 = 20;
/// The maximum interval between checks of the groups. A deadline can pass without any object changing.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The final stage of a Deployment that asks for no pods.
pub const NO_REPLICAS: &str = "has no replicas";

/// A group whose objects are written.
struct GroupInProgress<'a> {
    applied: AppliedGroup,
    /// When it was written. For a Job, since when it has been blocked.
    since: Instant,
    handover: Handover<'a>,
    /// The pods from before the write whose exited containers have not been started. A change may lead back to their
    /// revision, as when a broken file is fixed, and then no rollout starts them.
    earlier_pods: Vec<Pod>,
}

impl ProjectWriter<'_> {
    /// Starts all groups. Returns the final stage of each, and the state of the project at that time.
    pub async fn start(&self, groups: &[ServiceGroup<'_>]) -> Result<(Vec<GroupStage>, WatchedProject), CliError> {
        let (sender, receiver) = watch::channel(WatchedProject::default());
        let watch_events = async {
            if groups.iter().any(ServiceGroup::is_job) {
                self.watch(Kind::Event, &sender, |project| &mut project.events).await;
                // `up` works without events too, and old ones would mislead it.
                sender.send_modify(|project| project.events = WatchedObjects::default());
            }
            std::future::pending().await
        };
        tokio::select! {
            error = watch_events => Err(error),
            ended = self.drive(groups, receiver) => Ok(ended),
            error = self.watch(Kind::Deployment, &sender, |project| &mut project.deployments) => Err(error),
            error = self.watch(Kind::Job, &sender, |project| &mut project.jobs) => Err(error),
            error = self.watch(Kind::Pod, &sender, |project| &mut project.pods) => Err(error),
        }
    }

    async fn watch(
        &self,
        kind: Kind,
        sender: &watch::Sender<WatchedProject>,
        select_objects: fn(&mut WatchedProject) -> &mut WatchedObjects,
    ) -> CliError {
        let keep = |watched: &WatchedObjects| {
            sender.send_modify(|project| select_objects(project).clone_from(watched));
            None::<Infallible>
        };
        let query = if kind == Kind::Event { Query::namespace(self.namespace) } else { stored::query(self.namespace) };
        let Err(error) = waiting::until_all(self.connection, kind, &query, keep).await;
        error
    }

    async fn drive(
        &self,
        groups: &[ServiceGroup<'_>],
        mut watched: watch::Receiver<WatchedProject>,
    ) -> (Vec<GroupStage>, WatchedProject) {
        let is_listed = |project: &WatchedProject| {
            [&project.deployments, &project.jobs, &project.pods].iter().all(|objects| objects.revision > 0)
        };

        // The sender outlives this function, so the channel never fails.
        let _ = watched.wait_for(is_listed).await;
        let mut stage_display = StageDisplay {
            groups,
            stages: vec![GroupStage::Due; groups.len()],
            printed: vec![String::new(); groups.len()],
            began: Instant::now(),
            line: ProgressLine::default(),
        };

        let mut applied: Vec<Option<GroupInProgress>> = groups.iter().map(|_| None).collect();
        let mut uploads = FuturesUnordered::new();
        let mut uploaded = BTreeSet::new();
        let mut deadline = waiting::deadline(self.timeout);
        loop {
            let project = watched.borrow_and_update().clone();
            let mut due = Vec::new();
            for (position, group) in groups.iter().enumerate() {
                let stage = match &mut applied[position] {
                    _ if stage_display.stages[position].is_final() => continue,
                    Some(progress) => self.advance(group, progress, &project).await,
                    None => stages::before_apply(group, groups, &stage_display.stages, &project),
                };

                if stage == GroupStage::Due {
                    due.push(position);
                } else if let Some(pod) = project.awaiting_upload(group).filter(|_| applied[position].is_some()) {
                    let new = group.uploads.iter().filter(|upload| uploaded.insert(upload.volume.clone()));
                    uploads.extend(new.map(|upload| self.upload(position, pod.name().to_owned(), upload)));
                }
                stage_display.set(position, stage);
            }

            stage_display.line.clear();
            if stage_display.stages.iter().all(GroupStage::is_final) {
                return (stage_display.stages, project);
            }

            let results = join_all(due.iter().map(|position| self.begin(&groups[*position], &project))).await;
            for (position, result) in due.iter().zip(results) {
                match result {
                    Ok(progress) => applied[*position] = Some(progress),
                    Err(error) => stage_display.set(*position, GroupStage::Failed(error.message_with_causes())),
                }
            }

            if !due.is_empty() {
                continue;
            }

            stage_display.show_open();
            tokio::select! {
                _ = watched.changed() => {}
                () = sleep(MAX_CHECK_INTERVAL) => {}
                Some((position, result)) = uploads.next() => {
                    deadline = waiting::deadline(self.timeout);
                    if let Err(why) = result {
                        stage_display.set(position, GroupStage::Failed(why));
                    }
                }
                () = sleep_until(deadline), if uploads.is_empty() => {
                    stage_display.give_up(self.timeout, &self.with_events(project).await);
                }
            }
        }
    }

    async fn begin<'g>(
        &self,
        group: &ServiceGroup<'g>,
        project: &WatchedProject,
    ) -> Result<GroupInProgress<'g>, CliError> {
        // A first rollout may have become good while this group was waiting, so the stored Deployment is too old.
        let current = project.workloads(group.workload.kind_of()).by_name.get(&group.workload.meta().name);
        let last_good = current.map(|workload| last_good_revision(workload, &self.sets)).transpose()?.flatten();

        let handover = Handover::decide(group, last_good, self.stored)?;
        let applied = self.apply_group(group, &handover, project).await?;
        let is_open = !group.is_job() && applied.started.is_empty();
        let earlier_pods = if is_open { project.pods_of(&applied.workload).cloned().collect() } else { Vec::new() };
        Ok(GroupInProgress { applied, since: Instant::now(), handover, earlier_pods })
    }

    /// Returns the stage of a written group, and writes its held objects when their time has come.
    async fn advance(
        &self,
        group: &ServiceGroup<'_>,
        progress: &mut GroupInProgress<'_>,
        project: &WatchedProject,
    ) -> GroupStage {
        if let Err(error) = self.start_kept_pods(progress, project).await {
            return GroupStage::Failed(error.message_with_causes());
        }

        let stage = stages::after_apply(&progress.applied, progress.since.elapsed(), project);
        if group.is_job() && !matches!(stage, GroupStage::Blocked(_)) {
            progress.since = Instant::now();
        }

        let watched = project.workloads(group.workload.kind_of());
        let Some(workload) = watched.by_name.get(&group.workload.meta().name) else { return stage };

        if !progress.handover.held.is_empty()
            && is_time_for_handover(&progress.handover, &stage, workload)
            && let Err(error) = self.complete(std::mem::take(&mut progress.handover)).await
        {
            return GroupStage::Failed(error.message_with_causes());
        }

        match stage {
            GroupStage::Done(_) if has_no_replicas(workload) => GroupStage::Done(NO_REPLICAS),
            stage => stage,
        }
    }

    /// Starts the exited containers of the [earlier pods](GroupInProgress::earlier_pods) that the chosen revision keeps.
    async fn start_kept_pods(
        &self,
        progress: &mut GroupInProgress<'_>,
        project: &WatchedProject,
    ) -> Result<(), CliError> {
        if progress.earlier_pods.is_empty() {
            return Ok(());
        }
        let Some(set) = stages::chosen_set(&progress.applied, project) else { return Ok(()) };

        let earlier = std::mem::take(&mut progress.earlier_pods);
        let kept = earlier.iter().filter(|pod| pod.meta().controller().is_some_and(|owner| owner.name == set));
        progress.applied.started = exits::start_exited(self.connection, &Vec::from_iter(kept)).await?;
        Ok(())
    }

    /// Adds the current events, if they arrive quickly. Only events report a failed mount or probe.
    async fn with_events(&self, mut project: WatchedProject) -> WatchedProject {
        let query = Query::namespace(self.namespace);
        let listing = self.connection.client.list_objects(Kind::Event, &query);
        if let Ok(Ok(list)) = timeout_at(Instant::now() + MAX_CHECK_INTERVAL, listing).await {
            project.events.by_name =
                list.items.into_iter().map(|event| (event.meta().name.clone(), Arc::new(event))).collect();
        }
        project
    }

    async fn upload(&self, position: usize, pod: String, upload: &PlannedUpload) -> (usize, Result<(), String>) {
        let PlannedUpload { directory, volume } = upload;
        let sent = cp::upload_to_volume(&self.connection.client, self.namespace, &pod, volume, directory).await;
        (
            position,
            sent.map(drop)
                .map_err(|error| format!("has not got {}: {}", directory.display(), error.message_with_causes())),
        )
    }

    /// The last log lines of the container that caused a group to fail. Empty if there are none.
    pub async fn last_lines(&self, group: &ServiceGroup<'_>, project: &WatchedProject) -> Vec<String> {
        let watched = project.workloads(group.workload.kind_of());
        let Some(workload) = watched.by_name.get(&group.workload.meta().name) else { return Vec::new() };
        if guarded_rollout::failure(workload).is_some() {
            return tracking::last_lines(self.connection, workload).await;
        }

        let diagnoses = project.pods_of(workload).map(|pod| diagnose(pod, &Context::default()));
        let culprit = diagnoses.max_by_key(|diagnosis| (diagnosis.container.is_some(), diagnosis.is_fault()));
        let Some(Diagnosis { pod, container: Some(container), .. }) = culprit else { return Vec::new() };
        let request = LogsRequest {
            namespace: self.namespace.to_owned(),
            pod,
            container: container.clone(),
            tail_lines: Some(LAST_LINES),
            ..LogsRequest::default()
        };
        tracking::quoted_log(self.connection, request, &container).await
    }
}

/// Whether the old pods will not return, or the new ones cannot work without the held objects and will stay anyway.
fn is_time_for_handover(handover: &Handover, stage: &GroupStage, workload: &Object) -> bool {
    let Ok(verdict) = GuardVerdict::of(workload.meta()) else { return false };
    let phase = verdict.map(|verdict| verdict.phase);

    match stage {
        GroupStage::Done(_) => true,
        _ if !handover.hinders_new_pods => false,
        GroupStage::Started(_) | GroupStage::Healthy => !stages::may_roll_back(workload),
        GroupStage::Failed(_) => matches!(phase, Some(RolloutPhase::Held | RolloutPhase::Failed)),
        _ => false,
    }
}

/// Tracks and displays the stage of each group. On a terminal, one line for all pending groups is updated in place.
/// Otherwise each change is printed on its own line.
struct StageDisplay<'a> {
    groups: &'a [ServiceGroup<'a>],
    stages: Vec<GroupStage>,
    /// The last printed state of each group.
    printed: Vec<String>,
    began: Instant,
    line: ProgressLine,
}

impl StageDisplay<'_> {
    fn set(&mut self, position: usize, stage: GroupStage) {
        // The cause of a failure is left to the command's final error.
        let state = match (&self.stages[position], &stage) {
            (GroupStage::Waiting(_), GroupStage::Failed(_)) => "is left as it was",
            (_, GroupStage::Failed(_)) => "has failed",
            _ => stage.text(),
        };

        // An unchanged service passes through these stages too.
        let is_passing = state == GroupStage::Due.text()
            || (matches!(stage, GroupStage::Waiting(_)) && self.began.elapsed() < MAX_CHECK_INTERVAL);
        if state != self.printed[position] && !is_passing && (stage.is_final() || !ProgressLine::has_terminal()) {
            state.clone_into(&mut self.printed[position]);
            self.line.clear();
            print_progress!("{}: {}", text::line(&self.groups[position].title), text::line(state));
        }

        self.stages[position] = stage;
    }

    fn show_open(&mut self) {
        let open = self.groups.iter().zip(&self.stages).filter(|(_, stage)| !stage.is_final());
        let parts: Vec<String> = open.map(|(group, stage)| format!("{}: {}", group.title, stage.text())).collect();
        self.line.show(&text::line(&parts.join(" | ")));
    }

    fn give_up(&mut self, timeout: Duration, project: &WatchedProject) {
        for position in 0..self.stages.len() {
            let state = self.stages[position].text();
            let warning = project.warning_about(&self.groups[position]).filter(|warning| !state.contains(*warning));
            let warning = warning.map(|warning| format!("; last event: {warning}")).unwrap_or_default();
            let why = format!("is not ready after {} s: {state}{warning}", timeout.as_secs());
            if !self.stages[position].is_final() {
                self.set(position, GroupStage::Failed(why));
            }
        }
    }
}
