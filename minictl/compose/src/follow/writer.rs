//! Writes the objects of `minictl compose up`, one by one or for one group of services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minictl_core::commands::apply::{self, Applied, ApplyOptions};
use minictl_core::connection::Connection;
use minictl_core::console::print_progress;
use minictl_core::error::{CliError, if_found};
use minictl_core::objects;
use minipod_api_types::HorizontalPodAutoscaler;
use minipod_api_types::revision_record::{REQUEST, RevisionRequest};
use minipod_client::Query;
use minipod_proto::Kind;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::v1::{Object, Pod};

use super::super::changes::{ServiceGroup, find_by_kind_and_name, has_other_content, needs_new_service};
use super::super::closing::PortClosing;
use super::super::context::UpContext;
use super::super::handover::Handover;
use super::super::pins::WorkloadPins;
use super::super::restart::{restart_patch, runs_earlier_content, updates_in_place};
use super::super::stages::{AppliedGroup, WatchedProject};
use super::super::{daily, exits, stored};

/// Writes the objects of one `up`.
pub struct ProjectWriter<'a> {
    pub connection: &'a Connection,
    pub namespace: &'a str,
    /// The project's objects from before `up`.
    pub stored: &'a [Object],
    /// The namespace's ReplicaSets from before `up`.
    pub sets: Vec<Object>,
    /// The names of the Deployments that have an autoscaler.
    autoscaled: BTreeSet<String>,
    /// The versions of the registry images, by workload name.
    pub pins: BTreeMap<String, WorkloadPins>,
    /// Whether unchanged Deployments get new pods too.
    is_forced: bool,
    /// The containers of the services that the command line specifies.
    named_containers: BTreeSet<String>,
    pub timeout: Duration,
}

impl<'a> ProjectWriter<'a> {
    pub async fn new(context: &UpContext<'a>, pins: BTreeMap<String, WorkloadPins>) -> Result<Self, CliError> {
        let UpContext { connection, namespace, stored, is_forced, timeout, .. } = *context;
        let (sets, autoscaled) =
            tokio::join!(stored::replica_sets(connection, namespace), autoscaled(connection, namespace));

        let sets = sets?;
        let named_containers = context.choice.named_containers();

        Ok(ProjectWriter {
            connection,
            namespace,
            stored,
            sets,
            autoscaled,
            pins,
            is_forced,
            named_containers,
            timeout,
        })
    }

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

    fn has_new_content(&self, applied: &Applied) -> bool {
        let new = &applied.object;
        applied.has_changed() && find_by_kind_and_name(self.stored, new).is_none_or(|old| has_other_content(old, new))
    }

    /// Writes a group's objects, and starts what is stopped, has exited or has failed.
    pub(super) async fn apply_group(
        &self,
        group: &ServiceGroup<'_>,
        handover: &Handover<'_>,
        project: &WatchedProject,
    ) -> Result<AppliedGroup, CliError> {
        let mut needs = Vec::new();
        let mut has_new_sources = false;
        for object in group.needs.iter().filter_map(|planned| handover.before_rollout(planned)) {
            let applied = self.apply(object).await?;
            has_new_sources |=
                self.has_new_content(&applied) && matches!(object.kind_of(), Some(Kind::ConfigMap | Kind::Secret));
            needs.push(applied.object);
        }

        let applied = self.apply(group.workload).await?;
        let is_same = !has_new_sources && !self.has_new_content(&applied) && !group.is_job();
        let mut workload = daily::resume(self.connection, group.workload, applied.object).await?;

        let chosen = self.pins.get(&workload.meta().name).filter(|chosen| !chosen.pins.is_empty());
        let has_new_versions = chosen.is_some_and(|chosen| chosen.are_new);
        // The cause of a failure may be outside the file, so the same rollout is retried.
        let is_retry = !has_new_versions
            && (project.has_failed(&workload)
                || (is_same && runs_earlier_content(self.connection, &workload, &self.sets, &needs).await?));

        let mut started = Vec::new();
        // In place, a change alone would leave some of the forced containers running.
        if (is_same && (self.is_forced || is_retry)) || (self.is_forced && updates_in_place(&workload)) {
            workload = self.restart(&workload, chosen).await?;
        } else if is_same && !has_new_versions {
            let pods: Vec<&Pod> = project.pods_of(&workload).collect();
            started = exits::start_exited(self.connection, &pods).await?;
            started.extend(daily::restart_with_replaced_directories(self.connection, &pods).await?);
        }

        Ok(AppliedGroup { workload, needs, started })
    }

    /// Gives a Deployment a new revision with the chosen image versions.
    async fn restart(&self, deployment: &Object, chosen: Option<&WorkloadPins>) -> Result<Object, CliError> {
        let forced = self.is_forced.then_some(&self.named_containers);
        let mut patch = serde_json::json!({"spec": restart_patch(deployment, forced)});
        if let Some(chosen) = chosen {
            let request = RevisionRequest::for_pins(chosen.pins.clone());
            patch["metadata"]["annotations"][REQUEST] = request.to_annotation().into();
        }

        let name = &deployment.meta().name;
        let patch = patch.to_string();
        let restarted = self.connection.client.patch_object(Kind::Deployment, self.namespace, name, &patch).await?;

        print_progress!("{} restarted", objects::name(&restarted));
        Ok(restarted)
    }

    /// Gives the held objects their planned content.
    pub(super) async fn complete(&self, handover: Handover<'_>) -> Result<(), CliError> {
        for held in handover.held {
            self.apply(held.planned).await?;
        }
        Ok(())
    }
}

/// The names of the Deployments that have an autoscaler. Empty if the user may not list autoscalers.
async fn autoscaled(connection: &Connection, namespace: &str) -> BTreeSet<String> {
    let listed = connection.client.list_objects(Kind::HorizontalPodAutoscaler, &Query::namespace(namespace)).await;
    let scalers = listed.into_iter().flat_map(|list| list.items);
    let targets = scalers.map(|scaler| HorizontalPodAutoscaler::of(&scaler).spec.scale_target_ref);
    targets.filter(|target| target.kind == Kind::Deployment.name()).map(|target| target.name).collect()
}
