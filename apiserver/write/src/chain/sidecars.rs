//! Adds, replaces and removes the injected sidecars of an existing pod, for the Sidecar controller. The API types call
//! an injected sidecar a `helper`.
//!
//! Many policies check only pod creation. So a new sidecar version passes admission as the dry-run creation of a pod,
//! called a *trial*. Removals and rollbacks need no trial, so that a broken webhook cannot block them.

use futures_util::future::BoxFuture;
use minipod_apiserver_kinds::pod::as_new;
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_decisions::{
    ObjectRef,
    sidecar::{
        FailedSidecarChange, TemplateTrial,
        versions::{self, BlockerReason, InjectionBlocker, SidecarChange},
    },
};
use minipod_proto::{
    Kind, Resource,
    error_reason::ErrorReason,
    injected_sidecars::Role,
    v1::{Object, Pod, PodSidecar},
};

use super::{WriteChain, run_steps::Admission};
use crate::{
    admission::quota,
    registry::UpdateDecision,
    request::{Operation, Origin, WriteRequest},
};

impl WriteChain {
    /// Applies a change, unless the pod has terminated meanwhile. A dry run only runs admission.
    ///
    /// # Errors
    /// When admission refuses a new version, the node or a disruption budget has no capacity, or the datastore fails.
    pub fn change_sidecar<'a>(
        &'a self,
        target: &'a ObjectRef,
        mut change: SidecarChange,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<(), FailedSidecarChange>> {
        Box::pin(async move {
            let registry = &*self.registry;

            let cached = registry.cache.get(Kind::Pod, &target.key);
            let Some(pod) =
                cached.as_ref().and_then(|entry| entry.object.as_pod()).filter(|pod| is_active_target(pod, target))
            else {
                return Ok(());
            };

            let revision = change.revision(pod);
            if let SidecarChange::Install(version) = &mut change {
                match self.admit_version(pod, version).await {
                    Ok(admitted) => **version = admitted,
                    Err(blocker) => {
                        // The pod may predate the rule that rejects it. The revision is to blame only if the pod is
                        // admitted without it.
                        let blames_revision =
                            blocker.reason == BlockerReason::Refused && self.trial(as_new(pod), "").await.is_ok();
                        return Err(FailedSidecarChange { revision, blocker, blames_revision, at: registry.now() });
                    }
                }

                if let Err(blocker) = self.charge_change(pod, &change, dry_run).await {
                    let blames_revision = blocker.reason == BlockerReason::Refused;
                    return Err(FailedSidecarChange { revision, blocker, blames_revision, at: registry.now() });
                }
            }

            if dry_run {
                return Ok(());
            }

            let changed = |stored: &Object| self.apply_change(&change, target, pod, stored);
            let written = if change.starts_observation() {
                registry.disrupt(pod.namespace(), &target.key, changed).await
            } else {
                let decide = |stored: &Object| Ok(changed(stored)?.map_or(UpdateDecision::Keep, UpdateDecision::put));
                registry.modify_without_admission(Kind::Pod, &target.key, decide).await.map(drop)
            };

            ignore_not_found(written).map_err(|error| FailedSidecarChange {
                revision,
                blocker: blocker_of(&error),
                blames_revision: false,
                at: registry.now(),
            })
        })
    }

    /// Applies a change that was planned for the `cached` pod to the `stored` one. `None` if there is nothing to write.
    fn apply_change(
        &self,
        change: &SidecarChange,
        target: &ObjectRef,
        cached: &Pod,
        stored: &Object,
    ) -> Result<Option<Pod>, ApiError> {
        let Some(old) = stored.as_pod().filter(|pod| is_active_target(pod, target)) else { return Ok(None) };

        // If the stored sidecars differ from the cached ones, the controller's next reconcile pass decides again.
        if !change.source_versions(old).eq(change.source_versions(cached)) {
            return Ok(None);
        }

        let new =
            change.apply(old, self.registry.now()).map_err(|blocker| ApiError::invalid_request(blocker.message))?;
        Ok((new != *old).then_some(new))
    }

    /// The error with which admission rejects a workload's new pod, if the sidecar revision is to blame.
    pub fn try_template<'a>(&'a self, trial: &'a TemplateTrial) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let refusal = blocker_of(&self.try_new_pod(&trial.with).await.err()?);
            let otherwise = self.try_new_pod(&trial.without).await.err().map(|error| blocker_of(&error).reason);

            let is_to_blame = match refusal.reason {
                BlockerReason::Refused | BlockerReason::Invalid => {
                    matches!(otherwise, None | Some(BlockerReason::NoRoom))
                }
                BlockerReason::NoRoom => trial.needs_quota && otherwise.is_none(),
                _ => false,
            };
            is_to_blame.then_some(refusal.message)
        })
    }

    /// Dry-runs the creation of a pod with the sidecars that it already has. Unlike for a running pod, all of
    /// admission's changes apply.
    async fn try_new_pod(&self, pod: &Pod) -> Result<(), ApiError> {
        let request = trial_request();
        let mut object = Object::from(as_new(pod));
        let mut admission = Admission::begin(self, &request).await?;
        Box::pin(admission.run_steps(None, &mut object)).await?;

        let quotas = quota::quotas_for(&self.registry.cache, Kind::Pod, pod.namespace());
        quota::charge(&self.registry, quotas, None, &object.into(), true).await
    }

    /// The version as admission leaves it.
    async fn admit_version(&self, pod: &Pod, version: &PodSidecar) -> Result<PodSidecar, InjectionBlocker> {
        let candidate = versions::new_pod_with(&as_new(pod), version.clone())?;
        let admitted = self.trial(candidate, &version.source).await.map_err(|error| blocker_of(&error))?;

        admitted
            .as_pod()
            .and_then(|pod| pod.spec().helper_from(&version.source, Role::Current))
            .cloned()
            .ok_or_else(|| BlockerReason::Refused.because("admission has removed the sidecar"))
    }

    /// Runs the steps of a creation. Of their changes, only those to the injected sidecar from `source` count.
    pub(super) async fn trial(&self, pod: Pod, source: &str) -> Result<Object, ApiError> {
        let request = trial_request();
        let mut object = Object::from(pod.clone());
        let mut admission = Admission::begin(self, &request).await?;
        admission.trial = Some((&pod, source));
        Box::pin(admission.run_steps(None, &mut object)).await?;
        Ok(object)
    }

    /// Charges the quotas for what the new version needs beyond the old one.
    async fn charge_change(&self, pod: &Pod, change: &SidecarChange, dry_run: bool) -> Result<(), InjectionBlocker> {
        let quotas = quota::quotas_for(&self.registry.cache, Kind::Pod, pod.namespace());
        if quotas.is_empty() {
            return Ok(());
        }

        let old = Object::from(pod.clone());
        let new = Object::from(change.apply(pod, self.registry.now())?);

        // Without this check, each attempt on a full node would use up quota until the next recount.
        self.registry.check_node_capacity(&old, &new).await.map_err(|error| blocker_of(&error))?;

        let old = old.into();
        let new = new.into();
        quota::charge(&self.registry, quotas, Some(&old), &new, dry_run).await.map_err(|error| blocker_of(&error))
    }
}

/// Whether `pod` is the one that `target` refers to, and has neither finished nor been deleted.
pub(super) fn is_active_target(pod: &Pod, target: &ObjectRef) -> bool {
    pod.meta().uid == target.uid && !pod.is_terminal() && !pod.is_terminating()
}

fn trial_request() -> WriteRequest<'static> {
    let request = WriteRequest::by_controller(Operation::Create, Kind::Pod).with_dry_run(true);
    WriteRequest { origin: Origin::Trial, ..request }
}

fn blocker_of(error: &ApiError) -> InjectionBlocker {
    let reason = match error {
        ApiError::Budget { detail, .. } => return BlockerReason::DisruptionBudget.because(detail),
        ApiError::NoRoom { .. } => BlockerReason::NoRoom,
        ApiError::ForbiddenBecause { reason: ErrorReason::QuotaExceeded, .. } => BlockerReason::NoRoom,
        ApiError::Forbidden(_) | ApiError::ForbiddenBecause { .. } | ApiError::Refused { code: ..500, .. } => {
            BlockerReason::Refused
        }
        ApiError::Denied(denial) if denial.code < 500 => BlockerReason::Refused,
        ApiError::Invalid(_) | ApiError::TooLarge(_) => BlockerReason::Invalid,
        _ => BlockerReason::Delayed,
    };
    reason.because(error.to_string())
}
