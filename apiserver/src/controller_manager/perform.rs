//! Executes the writes that a controller has planned. Like any client's writes, they pass through the write chain
//! (defaulting, admission and validation).

use std::sync::Mutex;

use futures_util::{StreamExt, stream};
use minipod_apiserver_kinds::{Subresource, kind_of, with_stored_metadata};
use minipod_apiserver_runtime::TaskOutcome;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    extensions::scale,
    registry::delete::DeleteOptions,
    request::{Operation, Origin, WriteRequest},
};
use minipod_component_base::lock;
use minipod_controllers::{
    ControllerTask,
    throttle::{OwnershipCheck, WriteEffect, WriteThrottle},
    without_pinned_digests,
};
use minipod_decisions::{ControllerPlan, ObjectRef, PlannedWrite};
use minipod_proto::{Kind, v1::Object};

use super::Controllers;

/// Maximum number of concurrent writes for one plan.
pub(super) const WRITES_AT_ONCE: usize = 128;

/// Collects the effects of one plan's writes for the throttle, which delays writes that repeatedly have no effect.
struct Observer {
    counting: OwnershipCheck,
    needs_dry_run: bool,
    effects: Mutex<Vec<WriteEffect>>,
}

impl Controllers {
    /// Executes a plan, records its events, and reports the effects to the throttle.
    pub(super) async fn perform(
        &self,
        task: &ControllerTask,
        plan: ControllerPlan,
        throttle: &mut WriteThrottle,
    ) -> Result<(), TaskOutcome> {
        let (ControllerTask::Control(kind, key)
        | ControllerTask::Collect(kind, key)
        | ControllerTask::UpdateImages(kind, key)) = task;
        let subject = match task {
            ControllerTask::Collect(..) => None,
            _ => self.cache().get(*kind, key),
        };
        let tell = |what| {
            if let Some(subject) = &subject {
                self.chain.recorder.of_controlled(*kind, subject.object.meta(), what);
            }
        };
        plan.warning.into_iter().for_each(|(reason, message)| tell(("Warning", reason, message)));

        let mut first = Vec::new();
        let mut creations = Vec::new();
        let mut deletions = Vec::new();
        let scales = plan.writes.iter().any(|write| matches!(write, PlannedWrite::Scale(..)));
        let mut has_trial = false;
        for write in plan.writes {
            match write {
                // Create one object first and let the others wait for the result: if one pod is rejected, usually all
                // are.
                PlannedWrite::Create(_) if std::mem::replace(&mut has_trial, true) => creations.push(write),
                PlannedWrite::Delete(..) => deletions.push(write),
                _ => first.push(write),
            }
        }
        let creator = subject.as_ref().filter(|_| has_trial);
        let counting = creator.map(|creator| OwnershipCheck::of(creator.object.decoded())).unwrap_or_default();
        let observer = Observer { counting, needs_dry_run: throttle.needs_dry_run(), effects: Mutex::default() };
        let mut failed = self.write_all(first, &observer).await;
        if !failed.iter().any(|(is_creation, _)| *is_creation) {
            failed.extend(self.write_all(creations, &observer).await);
        }
        // The deletions run even if a creation was refused, because they may free the quota or space that it needs.
        if failed.iter().all(|(is_creation, error)| *is_creation && !is_outdated(error)) {
            failed.extend(self.write_all(deletions, &observer).await);
        }
        throttle.learn(std::mem::take(&mut *lock(&observer.effects)), self.chain.registry.now());
        match failed.iter().find(|(is_creation, error)| !is_outdated(error) || *is_creation) {
            Some((is_creation, error)) => {
                tracing::debug!(?task, %error, "a controller's write has failed");
                let is_refused =
                    !matches!(error, ApiError::Exists { .. } | ApiError::Store(_) | ApiError::Unavailable(_));
                if is_refused && let Some(subject) = &subject {
                    let (reason, start) = match (*is_creation, scales) {
                        (true, _) if *kind == Kind::CronJob => ("FailedCreate", "Error creating job: "),
                        (true, _) => ("FailedCreate", "Error creating: "),
                        (false, true) => ("FailedRescale", ""),
                        (false, false) => ("FailedUpdate", ""),
                    };
                    self.chain.recorder.rejected_write(*kind, subject.object.meta(), reason, start, error);
                }

                Err(TaskOutcome::Failed {
                    refusal: (is_refused && (*is_creation || scales)).then(|| error.to_string()),
                })
            }
            None if failed.is_empty() => {
                plan.events.into_iter().for_each(|(reason, message)| tell(("Normal", reason, message)));
                Ok(())
            }
            None => Err(TaskOutcome::Outdated),
        }
    }

    /// Performs the writes concurrently. Returns the errors, each with a flag that is true if the write was a creation.
    /// `NotFound` counts as an error only for a creation.
    async fn write_all(&self, writes: Vec<PlannedWrite>, observer: &Observer) -> Vec<(bool, ApiError)> {
        let one = |write: PlannedWrite| async move {
            let is_creation = matches!(write, PlannedWrite::Create(_) | PlannedWrite::Revise(_));
            let error = self.write(write, observer).await.err()?;
            (is_creation || !matches!(error, ApiError::NotFound { .. })).then_some((is_creation, error))
        };
        stream::iter(writes).map(one).buffer_unordered(WRITES_AT_ONCE).filter_map(std::future::ready).collect().await
    }

    async fn write(&self, write: PlannedWrite, observer: &Observer) -> Result<(), ApiError> {
        match write {
            PlannedWrite::Create(object) => self.create(object, observer).await,
            PlannedWrite::Update(object) => self.replace(object, Subresource::None, observer).await,
            PlannedWrite::Status(object) => self.replace(object, Subresource::Status, observer).await,
            PlannedWrite::Revise(revision) => Box::pin(self.revise_pod(&revision)).await,
            PlannedWrite::Scale(workload, replicas) => {
                let resource =
                    self.chain.extensions.scalable(workload.kind, &workload.key).map_err(ApiError::invalid_request)?;
                let request =
                    WriteRequest::by_controller(Operation::Update, resource).with_subresource(Subresource::Scale);
                let edit = |old: &Object| {
                    Ok(with_preconditions(scale::with_replicas(old, &request.resource, replicas), &workload))
                };
                let stored = self.chain.update(&request, &workload.key, &edit).await?;
                let stored_replicas = scale::replicas(&scale::of(&stored, &request.resource))?;
                lock(&observer.effects).push(WriteEffect::of_scale(&workload, replicas, stored_replicas));
                Ok(())
            }
            PlannedWrite::Change(target, change) => {
                let edit = |old: &Object| {
                    let mut new = with_preconditions(old.clone(), &target);
                    if let Some(meta) = new.meta_mut() {
                        change.apply(meta);
                    }
                    Ok(new)
                };
                let request = WriteRequest { origin: Origin::Bookkeeping, ..self.request(Operation::Update, &target) };
                self.chain.update(&request, &target.key, &edit).await.map(drop)
            }
            PlannedWrite::Delete(target, propagation) => {
                let request = self.request(Operation::Delete, &target);
                let ObjectRef { key, uid, resource_version, .. } = target;
                let options = DeleteOptions { uid, resource_version, propagation, ..DeleteOptions::default() };
                self.chain.delete(&request, &key, &options).await.map(drop)
            }
        }
    }

    fn request(&self, operation: Operation, target: &ObjectRef) -> WriteRequest<'static> {
        WriteRequest::by_controller(operation, self.chain.extensions.resource_of(target.kind, &target.key))
    }

    /// Creates an object. Treats it as rejected if admission changed it so that its controller would not recognize it.
    async fn create(&self, wanted: Object, observer: &Observer) -> Result<(), ApiError> {
        observer.counting.check(&wanted, &wanted).map_err(ApiError::Forbidden)?;
        let request = WriteRequest::by_controller(Operation::Create, kind_of(&wanted)?);

        // Only a webhook can alter the object. Without one, skip copying and decoding each pod.
        if !self.chain.extensions.has_rules_for(&request) {
            self.chain.create(&request, wanted).await?;
            lock(&observer.effects).push(WriteEffect::Created { is_altered: false, is_counted: true });
            return Ok(());
        }

        let result = self.create_with_rules(&request, &wanted, observer).await;
        // A list of exact image names admits the user's template, but not the digests that its pins have added.
        if matches!(result, Err(ApiError::Denied(_)))
            && let Some(by_tag) = wanted.as_pod().and_then(without_pinned_digests).map(Object::from)
        {
            return self.create_with_rules(&request, &by_tag, observer).await;
        }

        result
    }

    async fn create_with_rules(
        &self,
        request: &WriteRequest<'static>,
        wanted: &Object,
        observer: &Observer,
    ) -> Result<(), ApiError> {
        let check = |stored: &Object| observer.counting.check(wanted, stored).map_err(ApiError::Forbidden);
        if observer.needs_dry_run {
            let dry_run = request.clone().with_dry_run(true);
            check(&self.chain.create(&dry_run, wanted.clone()).await?.object()?)?;
        }

        let stored = self.chain.create(request, wanted.clone()).await?.object()?;
        lock(&observer.effects).push(WriteEffect::of_creation(wanted, &stored, &observer.counting));
        check(&stored)
    }

    async fn replace(&self, wanted: Object, subresource: Subresource, observer: &Observer) -> Result<(), ApiError> {
        let kind = kind_of(&wanted)?;
        let key = wanted.key();
        let request = WriteRequest::by_controller(Operation::Update, kind).with_subresource(subresource);

        // Only a webhook can undo the change.
        let old = self.cache().get(kind, &key).filter(|_| self.chain.extensions.has_rules_for(&request));
        let edit = |old: &Object| match subresource {
            Subresource::Status => Ok(with_stored_metadata(old, wanted.clone())),
            _ => Ok(wanted.clone()),
        };
        let stored = self.chain.update(&request, &key, &edit).await?;
        let effect = match old {
            Some(old) => WriteEffect::of_update(&old.object, &wanted, &stored),
            None => WriteEffect::Updated { target: (kind, key), undone: None },
        };
        lock(&observer.effects).push(effect);
        Ok(())
    }
}

/// Adds preconditions, so that the update fails unless the stored object is the one that the plan was based on.
fn with_preconditions(mut object: Object, seen: &ObjectRef) -> Object {
    if let Some(meta) = object.meta_mut() {
        meta.uid.clone_from(&seen.uid);
        meta.resource_version.clone_from(&seen.resource_version);
    }
    object
}

/// Whether the error means that the object was changed or created after the plan was made.
fn is_outdated(error: &ApiError) -> bool {
    matches!(error, ApiError::Stale { .. } | ApiError::Exists { .. })
}
