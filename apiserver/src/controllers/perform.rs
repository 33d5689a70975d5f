//! Performs the writes of a plan. They pass webhooks, quotas and Pod Security like those of any client.

use futures_util::{StreamExt, stream};
use minipod_controllers::{Plan, Target, Task, Write};
use minipod_proto::{
    Kind,
    v1::{CreateRequest, Object},
};

use super::{Controllers, queue::Outcome};
use crate::{
    error::ApiError,
    extensions::{Attempt, Operation},
    registry::{ANY_WRITE, Changed, delete::Deletion},
    services::writes::Creator,
};

/// Maximum number of concurrent writes for one plan.
const WRITES_AT_ONCE: usize = 128;

impl Controllers {
    /// Performs a plan and records its events.
    pub(super) async fn perform(&self, task: &Task, plan: Plan) -> Result<(), Outcome> {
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
        let mut failed = self.write_all(first).await;
        if !failed.iter().any(|(is_creation, _)| *is_creation) {
            failed.extend(self.write_all(creations).await);
        }
        // The deletions run even if a creation was refused, because they may free the quota or space that it needs.
        if failed.iter().all(|(is_creation, error)| *is_creation && !is_outdated(error)) {
            failed.extend(self.write_all(deletions).await);
        }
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
    async fn write_all(&self, writes: Vec<Write>) -> Vec<(bool, ApiError)> {
        let one = |write: Write| async move {
            let is_creation = matches!(write, Write::Create(_));
            let error = self.write(write).await.err()?;
            (is_creation || !matches!(error, ApiError::NotFound { .. })).then_some((is_creation, error))
        };
        stream::iter(writes).map(one).buffer_unordered(WRITES_AT_ONCE).filter_map(std::future::ready).collect().await
    }

    async fn write(&self, write: Write) -> Result<(), ApiError> {
        let registry = &self.writes.registry;
        match write {
            Write::Create(object) => {
                let creator = Creator::new(self.user.clone(), &Default::default());
                self.writes.create(CreateRequest { object: Some(object), dry_run: false }, &creator).await.map(drop)
            }
            Write::Update(object) => self.replace(object, "").await,
            Write::Status(object) => self.replace(object, "status").await,
            Write::Change(Target { kind, key, uid, resource_version }, change) => {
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
            Write::Delete(Target { kind, key, uid, resource_version }, propagation) => {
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

    async fn replace(&self, object: Object, subresource: &'static str) -> Result<(), ApiError> {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let attempt = Attempt { subresource, ..Attempt::new(&self.user, Operation::Update, kind) };
        self.writes.update(&attempt, &object.key(), None, |_| Ok(object.clone())).await.map(drop)
    }
}

/// Whether the error means that the object was changed or created after the plan was made.
fn is_outdated(error: &ApiError) -> bool {
    matches!(error, ApiError::Stale { .. } | ApiError::Exists { .. })
}
