//! Applies the services of `minictl compose up` in dependency order, and watches each until it succeeds or fails. A
//! *group* is the set of services that share one workload.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use minipod_api_types::revision_record::{REQUEST, RevisionRequest};
use minipod_client::Query;
use minipod_compose::PlannedUpload;
use minipod_diagnosis::{Context, Diagnosis, diagnose};
use minipod_proto::v1::{LogsRequest, Object};
use minipod_proto::{Kind, Resource};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::changes::{ServiceGroup, find_by_kind_and_name, needs_new_service};
use super::closing::PortClosing;
use super::pins::WorkloadPins;
use super::stages::{self, AppliedGroup, GroupStage, WatchedProject};
use super::stored;
use crate::commands::apply::{self, Applied, ApplyOptions};
use crate::commands::{cp, rollout};
use crate::connection::Connection;
use crate::console::{ProgressLine, print_progress};
use crate::error::{CliError, if_found};
use crate::view::{guarded_rollout, text};
use crate::waiting::{self, WatchedObjects};
use crate::{objects, rollouts};

/// How many log lines `up` shows for a failed container.
const LAST_LINES: i64 = 20;
/// The maximum interval between checks of the groups. A deadline can pass without any object changing.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Writes the objects of one `up`.
pub struct ProjectWriter<'a> {
    pub connection: &'a Connection,
    pub namespace: &'a str,
    /// The project's objects from before `up`.
    pub stored: &'a [Object],
    /// The names of the Deployments that have an autoscaler.
    pub autoscaled: BTreeSet<String>,
    /// The versions of the registry images, by workload name.
    pub pins: BTreeMap<String, WorkloadPins>,
    /// Whether unchanged Deployments get new pods too.
    pub is_forced: bool,
    pub timeout: Duration,
}

impl ProjectWriter<'_> {
    pub fn apply_options(&self, object: &Object, dry_run: bool) -> ApplyOptions {
        let keeps_replicas =
            object.kind_of() == Some(Kind::Deployment) && self.autoscaled.contains(&object.meta().name);
        ApplyOptions { dry_run, keeps_replicas }
    }

    /// Applies an object, and prints a line if that has changed it.
    pub async fn apply(&self, object: &Object) -> Result<Applied, CliError> {
        if let Some(old) = find_by_kind_and_name(self.stored, object).filter(|old| needs_new_service(old, object)) {
            stored::remove(self.connection, &[old], self.timeout).await?;
        }
        let applied = apply::apply_built_in(self.connection, object, self.apply_options(object, false)).await?;
        if applied.has_changed() {
            print_progress!("{} {}", objects::name(object), applied.outcome);
        }
        Ok(applied)
    }

    /// Closes ports and routes.
    pub async fn close(&self, closing: &PortClosing<'_>) -> Result<(), CliError> {
        let object = closing.stored;
        let Some(patch) = &closing.patch else { return stored::remove(self.connection, &[object], self.timeout).await };

        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let patch = patch.to_string();
        if_found(self.connection.client.patch_object(kind, self.namespace, &object.meta().name, &patch).await)?;

        print_progress!("{} closed for what the files no longer publish", objects::name(object));
        Ok(())
    }

    /// Whether an apply has changed more than metadata. Changing the annotation that records the source Compose files
    /// starts no rollout.
    fn has_new_content(&self, applied: &Applied) -> bool {
        let new = &applied.object;
        applied.has_changed() && find_by_kind_and_name(self.stored, new).is_none_or(|old| content(old) != content(new))
    }

    async fn apply_group(&self, group: &ServiceGroup<'_>, project: &WatchedProject) -> Result<AppliedGroup, CliError> {
        let mut needs = Vec::new();
        let mut has_new_sources = false;
        for object in &group.needs {
            let applied = self.apply(object).await?;
            has_new_sources |=
                self.has_new_content(&applied) && matches!(object.kind_of(), Some(Kind::ConfigMap | Kind::Secret));
            needs.push(applied.object);
        }

        let applied = self.apply(group.workload).await?;
        let is_same =
            !has_new_sources && !self.has_new_content(&applied) && group.workload.kind_of() == Some(Kind::Deployment);
        let mut workload = applied.object;

        // The cause of a failure may be outside the file, so the same rollout is retried.
        let name = &group.workload.meta().name;
        let chosen = self.pins.get(name).filter(|chosen| !chosen.pins.is_empty());
        let is_retry = project.has_failed(&workload) && chosen.is_none_or(|chosen| !chosen.are_new);
        if is_same && (self.is_forced || is_retry) {
            let mut patch = serde_json::json!({"spec": rollout::restart_patch(Kind::Deployment)});
            if let Some(chosen) = chosen {
                let request = RevisionRequest::for_pins(chosen.pins.clone());
                patch["metadata"]["annotations"][REQUEST] = request.to_annotation().into();
            }

            let patch = patch.to_string();
            workload = self.connection.client.patch_object(Kind::Deployment, self.namespace, name, &patch).await?;
            print_progress!("{} restarted", objects::name(&workload));
        }

        Ok(AppliedGroup { workload, needs })
    }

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

        let mut applied: Vec<Option<(AppliedGroup, Instant)>> = groups.iter().map(|_| None).collect();
        let mut uploads = FuturesUnordered::new();
        let mut uploaded = BTreeSet::new();
        let mut deadline = waiting::deadline(self.timeout);
        loop {
            let project = watched.borrow_and_update().clone();
            let mut due = Vec::new();
            for (position, group) in groups.iter().enumerate() {
                let stage = match &applied[position] {
                    _ if stage_display.stages[position].is_final() => continue,
                    Some((applied, since)) => stages::after_apply(applied, since.elapsed(), &project),
                    None => stages::before_apply(group, groups, &stage_display.stages, &project),
                };

                if let Some((_, since)) = &mut applied[position]
                    && group.is_job()
                    && !matches!(stage, GroupStage::Blocked(_))
                {
                    *since = Instant::now();
                }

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

            let results = join_all(due.iter().map(|position| self.apply_group(&groups[*position], &project))).await;
            for (position, result) in due.iter().zip(results) {
                match result {
                    Ok(group) => applied[*position] = Some((group, Instant::now())),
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
            return rollouts::last_lines(self.connection, workload).await;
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
        rollouts::quoted_log(self.connection, request, &container).await
    }
}

/// An object without its metadata and status.
fn content(object: &Object) -> serde_json::Value {
    let mut json = objects::json(object);
    objects::remove_field(&mut json, &["metadata"]);
    objects::remove_field(&mut json, &["status"]);
    json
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
