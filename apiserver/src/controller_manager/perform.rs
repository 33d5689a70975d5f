//! Performs the writes of a plan. They pass webhooks, quotas and Pod Security like those of any client.

use std::sync::{Mutex, PoisonError};

use futures_util::{StreamExt, stream};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::Creator,
    extensions::{Attempt, Operation},
    registry::{ANY_WRITE, Changed, delete::Deletion},
};
use minipod_controllers::{
    ObjectRef, Plan, Task, Write,
    brake::{Brake, Counting, Effect},
};
use minipod_proto::{
    Kind,
    v1::{CreateRequest, Object},
};

use super::{Controllers, queue::Outcome};

/// Maximum number of concurrent writes for one plan.
const WRITES_AT_ONCE: usize = 128;

/// The name under which the autoscaler owns fields, as in Kubernetes.
const FIELD_MANAGER: &str = "kube-controller-manager";

/// Collects the effects of one plan's writes for its brake.
struct Observer {
    counting: Counting,
    needs_dry_run: bool,
    effects: Mutex<Vec<Effect>>,
}

impl Observer {
    fn note(&self, effect: Effect) {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner).push(effect);
    }
}

impl Controllers {
    /// Performs a plan, records its events, and tells the brake the effects.
    pub(super) async fn perform(&self, task: &Task, plan: Plan, brake: &mut Brake) -> Result<(), Outcome> {
        let (Task::Control(kind, key) | Task::Collect(kind, key)) = task;
        let subject = self.cache().get(*kind, key).filter(|_| matches!(task, Task::Control(..)));
        let tell = |what| {
            subject
                .iter()
                .zip(Some(what))
                .for_each(|(it, what)| self.writes.recorder.of_controlled(*kind, it.object.meta(), what))
        };
        plan.warning.into_iter().for_each(|(reason, message)| tell(("Warning", reason, message)));

        let (mut first, mut creations, mut deletions) = (Vec::new(), Vec::new(), Vec::new());
        let mut has_trial = false;
        for write in plan.writes {
            match write {
                // The first creation is a trial, and the others wait for its result. A reason to refuse one pod usually
                // holds for all.
                Write::Create(_) if std::mem::replace(&mut has_trial, true) => creations.push(write),
                Write::Delete(..) => deletions.push(write),
                _ => first.push(write),
            }
        }
        let counting = subject.as_ref().filter(|_| has_trial).map(|it| Counting::of(&it.object)).unwrap_or_default();
        let observer = Observer { counting, needs_dry_run: brake.needs_dry_run(), effects: Mutex::default() };
        let mut failed = self.write_all(first, &observer).await;
        if !failed.iter().any(|(is_creation, _)| *is_creation) {
            failed.extend(self.write_all(creations, &observer).await);
        }
        // The deletions run even if a creation was refused, because they may free the quota or space that it needs.
        if failed.iter().all(|(is_creation, error)| *is_creation && !is_outdated(error)) {
            failed.extend(self.write_all(deletions, &observer).await);
        }
        brake.learn(observer.effects.into_inner().unwrap_or_else(PoisonError::into_inner), self.writes.registry.now());
        match failed.iter().find(|(is_creation, error)| !is_outdated(error) || *is_creation) {
            Some((is_creation, error)) => {
                tracing::debug!(?task, %error, "a controller's write has failed");
                let is_refused =
                    !matches!(error, ApiError::Exists { .. } | ApiError::Store(_) | ApiError::Unavailable(_));
                if is_refused {
                    tell(("Warning", if *is_creation { "FailedCreate" } else { "FailedUpdate" }, error.to_string()));
                }
                Err(Outcome::Failed { refusal: (is_refused && *is_creation).then(|| error.to_string()) })
            }
            None if failed.is_empty() => {
                plan.events.into_iter().for_each(|(reason, message)| tell(("Normal", reason, message)));
                Ok(())
            }
            None => Err(Outcome::Outdated),
        }
    }

    /// Performs the writes concurrently. Returns the errors, each with a flag that is true if the write was a creation.
    /// `NotFound` counts as an error only for a creation.
    async fn write_all(&self, writes: Vec<Write>, observer: &Observer) -> Vec<(bool, ApiError)> {
        let one = |write: Write| async move {
            let is_creation = matches!(write, Write::Create(_));
            let error = self.write(write, observer).await.err()?;
            (is_creation || !matches!(error, ApiError::NotFound { .. })).then_some((is_creation, error))
        };
        stream::iter(writes).map(one).buffer_unordered(WRITES_AT_ONCE).filter_map(std::future::ready).collect().await
    }

    async fn write(&self, write: Write, observer: &Observer) -> Result<(), ApiError> {
        let registry = &self.writes.registry;
        match write {
            Write::Create(object) => self.create(object, observer).await,
            Write::Update(object) => self.replace(object, "", observer).await,
            Write::Status(object) => self.replace(object, "status", observer).await,
            Write::Scale(workload, replicas) => self.scale(workload, replicas, observer).await,
            Write::Change(ObjectRef { kind, key, uid, resource_version }, change) => {
                let edit = |old: &Object| {
                    let mut new = old.clone();
                    if let Some(meta) = new.meta_mut() {
                        change.apply(meta);
                        (meta.uid, meta.resource_version) = (uid.clone(), resource_version.clone());
                    }
                    Ok(new)
                };
                registry.rewrite((kind, &key, Changed::Spec), (false, ANY_WRITE), edit).await.map(drop)
            }
            Write::Delete(ObjectRef { kind, key, uid, resource_version }, propagation) => {
                let how = Deletion { uid, resource_version, propagation, ..Deletion::default() };
                match kind {
                    Kind::Custom => registry.delete_by_key(kind, &key, &how).await.map(drop),
                    _ => self
                        .writes
                        .delete(&Attempt::new(&self.user, Operation::Delete, kind), &key, &how)
                        .await
                        .map(drop),
                }
            }
        }
    }

    /// Creates an object. It counts as refused if its controller would not count it.
    async fn create(&self, wanted: Object, observer: &Observer) -> Result<(), ApiError> {
        let creator = Creator::new(self.user.clone(), &Default::default());
        let send = |object: Object, dry_run: bool| {
            self.writes.create(CreateRequest { object: Some(object), dry_run }, &creator)
        };
        let check = |stored: &Object| observer.counting.check(&wanted, stored).map_err(ApiError::Forbidden);
        check(&wanted)?;
        let attempt = Attempt::new(&self.user, Operation::Create, wanted.kind_of().unwrap_or(Kind::Custom));
        // Only a webhook can alter the object. Without one, the copy and the decoding of each pod are saved.
        if !self.writes.extensions.concern(&attempt) {
            send(wanted, false).await?;
            observer.note(Effect::Created { is_altered: false, is_counted: true });
            return Ok(());
        }
        if observer.needs_dry_run {
            check(&Box::pin(send(wanted.clone(), true)).await?.object()?)?;
        }
        let stored = Box::pin(send(wanted.clone(), false)).await?.object()?;
        observer.note(Effect::of_creation(&wanted, &stored, &observer.counting));
        check(&stored)
    }

    /// Sets the replicas of a workload. The controllers take the field from its former owner, so that an apply without
    /// `replicas` keeps the number.
    async fn scale(&self, workload: ObjectRef, replicas: i32, observer: &Observer) -> Result<(), ApiError> {
        let ObjectRef { kind, key, uid, resource_version } = workload;
        let attempt = Attempt { subresource: "scale", ..Attempt::new(&self.user, Operation::Update, kind) };
        let edit = |old: &Object| {
            let mut new = old.clone();
            if let Some(document) = new.as_document_mut() {
                let mut json = document.to_json();
                json["spec"]["replicas"] = replicas.into();
                document.set_content(json);
                document.meta_mut().uid.clone_from(&uid);
                document.meta_mut().resource_version.clone_from(&resource_version);
            }
            Ok(new)
        };
        let stored = self.writes.update(&attempt, &key, Some(FIELD_MANAGER), edit).await?;
        observer.note(Effect::of_scale(replicas, &stored));
        Ok(())
    }

    async fn replace(&self, wanted: Object, subresource: &'static str, observer: &Observer) -> Result<(), ApiError> {
        let kind = wanted.kind_of().unwrap_or(Kind::Custom);
        let key = wanted.key();
        let attempt = Attempt { subresource, ..Attempt::new(&self.user, Operation::Update, kind) };
        // Only a webhook can undo the change.
        let old = self.cache().get(kind, &key).filter(|_| self.writes.extensions.concern(&attempt));
        let stored = self.writes.update(&attempt, &key, None, |_| Ok(wanted.clone())).await?;
        observer.note(match old {
            Some(old) => Effect::of_update(&old.object, &wanted, &stored),
            None => Effect::Updated { target: (kind, key), undone: None },
        });
        Ok(())
    }
}

/// Whether the error means that the object was changed or created after the plan was made.
fn is_outdated(error: &ApiError) -> bool {
    matches!(error, ApiError::Stale { .. } | ApiError::Exists { .. })
}
