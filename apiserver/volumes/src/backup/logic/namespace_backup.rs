//! Backs up the PVCs and API objects of one namespace. All PVCs are saved from one
//! instant. If that fails, each group is saved by itself, so that a failure affects only the PVCs involved.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use minipod_backup::{ClaimCopy, Manifest, Repository};
use minipod_proto::{Kind, Resource, error_reason::ErrorReason};

use super::{
    BackupProblem, JobError, JobErrorKind, JobResult, LockedRepository, SaveClaimsRequest, attempt::BackupAttempt,
    hooks::Hooks, report,
};
use crate::{
    RecordedClaim,
    decide::{
        content::BackupContent, group::ClaimGroup, lost_data::shrinkage_note, plan::AttemptOutcome,
        retention::is_damaged,
    },
    job_error::mebibytes,
};

const STILL_TOO_SLOW: &str = "its pods were frozen for longer than spec.maxPauseSeconds, so the backups of the next \
                              20 hours leave it out. Raise that limit to try again sooner";
const DEFAULT_MAX_PAUSE_SECONDS: u32 = 30;
/// How long the pods of several groups may be frozen together.
const MAX_APP_PAUSE_SECONDS: u32 = 5;

struct NamespaceBackup<'a> {
    attempt: &'a BackupAttempt,
    namespace: &'a str,
    /// The PVC copies saved by this attempt and by earlier ones.
    copies: Vec<ClaimCopy>,
    /// The PVCs that this attempt has tried, each with its error message, which is empty on success.
    results: BTreeMap<String, String>,
    is_over_limit: bool,
    /// Why the groups were not saved together.
    why_apart: Option<String>,
    outcome: AttemptOutcome,
}

/// Waits at most `timeout` for another job in the namespace's repository.
pub(super) async fn save(attempt: &Arc<BackupAttempt>, namespace: &str, timeout: Duration) -> AttemptOutcome {
    let (copies, results, outcome) = Default::default();
    let mut part =
        NamespaceBackup { attempt, namespace, copies, results, is_over_limit: false, why_apart: None, outcome };
    let mut hooks = Hooks::new(attempt, namespace);
    if let Err(error) = part.save(&mut hooks, timeout).await {
        part.fail_all_claims(error).await;
    }
    part.outcome.warnings.extend(hooks.after().await.into_iter().map(|sentence| ("BackupHookFailed", sentence)));
    part.outcome
}

impl NamespaceBackup<'_> {
    async fn save(&mut self, hooks: &mut Hooks, timeout: Duration) -> JobResult<()> {
        let BackupAttempt { destination, environment, plan, .. } = self.attempt;
        environment.permit(self.namespace)?;
        let mut locked = destination.lock(self.namespace, timeout).await?;
        let all = locked.call(|repository| repository.repair_index().and_then(|()| repository.backups())).await?;
        let mut content = BackupContent::of(destination.view(), &plan.spec, self.namespace);
        let earlier = self.attempt.earlier(&all);

        if let Some(earlier) = earlier {
            // Clear any failure recorded on these PVCs by an attempt that could not open the repository.
            self.results.extend(earlier.claims.iter().map(|copy| (copy.name.clone(), String::new())));
            self.outcome.manifest = Some(earlier.clone());
            // A second manifest would drop the damaged copies, whose files may be only temporarily unavailable.
            if is_damaged(earlier) {
                return Err(JobError::retry("this backup is damaged, and the next one begins anew".to_owned()));
            }
            self.copies.clone_from(&earlier.claims);
            content.retain_missing(earlier);
        }

        let settled = self.retain_pending(&mut content);
        if earlier.is_none() || !content.groups.is_empty() {
            check_limit(&locked).await.inspect_err(|error| self.is_over_limit = error.kind == JobErrorKind::Fail)?;
            hooks.arm(content.groups.iter().flat_map(ClaimGroup::names).collect(), settled);
            if hooks.has_pre_backup_hooks() {
                // A hook may be slow, and must not block other backup plans.
                drop(locked);
                let failed = hooks.before().await?;
                content.groups.retain(|group| {
                    let error = group.claims.iter().find_map(|claim| failed.get(claim.name()));
                    error.map(|error| self.fail(group, error.clone(), false)).is_none()
                });
                locked = destination.lock(self.namespace, timeout).await?;
            }

            let known = self.copies.len();
            self.save_groups(&locked, &content.groups, &all).await;
            for copy in &self.copies[known..] {
                let mut saved = content.groups.iter().flat_map(|group| &group.claims);
                let claim = saved.find(|claim| claim.name() == copy.name);
                content.notes.extend(claim.and_then(|claim| shrinkage_note(claim, copy, self.attempt.name(), &all)));
            }
        }

        let finished = self.finish(&locked, content).await;
        // Removes the snapshots that no manifest refers to. Daily maintenance does that too, and reports any failure.
        let _ = locked.call(|repository| repository.forget(&[])).await;
        locked.free_space().await;
        finished?;
        report::refresh(&**destination, &locked, self.namespace, &self.results).await
    }

    /// Retains only the groups that this attempt has to save. Returns the names of the other PVCs.
    fn retain_pending(&mut self, content: &mut BackupContent) -> BTreeSet<String> {
        let plan = &self.attempt.plan;
        if !plan.spec.claims.is_empty() {
            self.outcome.failures.extend(content.absent.values().cloned().map(JobError::fail));
        }
        // A retry would not help, so the backup ends, and its plan has a problem.
        self.outcome.tolerated.extend(content.unsupported.iter().cloned().map(JobError::fail));

        let is_too_slow = |claim: &RecordedClaim| plan.status.too_slow.contains(&claim.key());
        for group in content.groups.extract_if(.., |group| group.claims.iter().any(is_too_slow)) {
            self.fail(&group, JobError::fail(STILL_TOO_SLOW.to_owned()), true);
        }
        content.absent.keys().chain(self.results.keys()).cloned().collect()
    }

    async fn save_groups(&mut self, into: &LockedRepository, groups: &[ClaimGroup], earlier: &[Manifest]) {
        let mut pending = Vec::new();
        for group in groups {
            let usable = self.without_unusable_host_paths(group).await;
            pending.extend((!usable.claims.is_empty()).then_some(usable));
        }

        if pending.len() > 1 {
            pending = self.save_together(into, pending, earlier).await;
        }
        for group in &pending {
            self.save_group(into, group, earlier).await;
        }
    }

    /// Saves the groups whose nodes respond, as of one instant. Returns the groups that it has not saved.
    async fn save_together(
        &mut self,
        into: &LockedRepository,
        groups: Vec<ClaimGroup>,
        earlier: &[Manifest],
    ) -> Vec<ClaimGroup> {
        let environment = &self.attempt.environment;
        let mut present = Vec::new();
        let mut absent = Vec::new();
        for group in groups {
            // A PVC that stands for host paths may have no directory.
            let first = &group.claims[0];
            let is_present = first.record().host_paths.is_some() || environment.has_data(first).await;
            if is_present { &mut present } else { &mut absent }.push(group);
        }

        if present.len() > 1 {
            let claims: Vec<RecordedClaim> = present.iter().flat_map(|group| group.claims.clone()).collect();
            let max_pause_seconds = self.max_pause_seconds().min(MAX_APP_PAUSE_SECONDS);
            let backup = self.attempt.name();

            let request = SaveClaimsRequest { target: into, backup, claims: &claims, max_pause_seconds, earlier };
            match environment.save_claims(request).await {
                Ok(saved) => present.drain(..).for_each(|group| self.record_saved(&group, &saved)),
                Err(error) => {
                    self.why_apart = Some(match error.reason {
                        Some(ErrorReason::PauseExceeded) => {
                            format!("their pods would be frozen together for more than {max_pause_seconds} s")
                        }
                        _ => error.message().to_owned(),
                    });
                    into.free_space().await;
                }
            }
        }

        present.extend(absent);
        present
    }

    fn max_pause_seconds(&self) -> u32 {
        self.attempt.plan.spec.max_pause_seconds.unwrap_or(DEFAULT_MAX_PAUSE_SECONDS)
    }

    /// Takes the group's copies from `saved`. A restore keeps the PVCs with the same number on one node.
    fn record_saved(&mut self, group: &ClaimGroup, saved: &[ClaimCopy]) {
        let names = group.names();
        let number = self.copies.iter().map(|copy| copy.group + 1).max().unwrap_or(0);
        let own = saved.iter().filter(|copy| names.contains(&copy.name));

        self.copies.extend(own.map(|copy| ClaimCopy { group: number, ..copy.clone() }));
        self.results.extend(names.into_iter().map(|name| (name, String::new())));
    }

    async fn save_group(&mut self, into: &LockedRepository, group: &ClaimGroup, earlier: &[Manifest]) {
        let attempt = self.attempt;
        let request = SaveClaimsRequest {
            target: into,
            backup: attempt.name(),
            claims: &group.claims,
            max_pause_seconds: self.max_pause_seconds(),
            earlier,
        };

        match attempt.environment.save_claims(request).await {
            Ok(saved) => self.record_saved(group, &saved),
            Err(error) => {
                if error.reason == Some(ErrorReason::PauseExceeded) {
                    self.outcome.too_slow.extend(group.claims.iter().map(|claim| claim.key()));
                }
                let is_caused_by_claim = error.kind == JobErrorKind::Fail;
                self.fail(group, error, is_caused_by_claim);
                into.free_space().await;
            }
        }
    }

    /// A lasting problem with host paths must not cost the other PVCs of their pods all backups.
    async fn without_unusable_host_paths(&mut self, group: &ClaimGroup) -> ClaimGroup {
        let mut usable = ClaimGroup::default();
        for claim in &group.claims {
            match self.attempt.environment.check_host_paths(claim).await {
                Err(error) if error.kind == JobErrorKind::Fail => {
                    self.fail(&ClaimGroup::without_pods(vec![claim.clone()]), error, true);
                }
                // Saving the group checks again.
                _ => usable.claims.push(claim.clone()),
            }
        }

        usable
    }

    /// A persistent, tenant-caused failure is only a warning for a scheduled cluster backup. The PVCs report it.
    fn count(&mut self, error: JobError, is_caused_by_tenant: bool) {
        let plan = &self.attempt.plan;
        match is_caused_by_tenant && plan.metadata.namespace.is_empty() && !plan.spec.schedule.is_empty() {
            true => self.outcome.tolerated.push(error),
            false => self.outcome.failures.push(error),
        }
    }

    fn fail(&mut self, group: &ClaimGroup, error: JobError, is_caused_by_claim: bool) {
        let names = group.names();
        self.results.extend(names.iter().map(|name| (name.clone(), error.message().to_owned())));
        self.count(error.context(&format!("PVC {}", names.join(", "))), is_caused_by_claim);
    }

    /// Records the failure on each unsaved PVC, because its tenant may not be able to read the plan.
    async fn fail_all_claims(&mut self, error: JobError) {
        let BackupAttempt { destination, plan, .. } = self.attempt;
        let mut content = BackupContent::of(destination.view(), &plan.spec, self.namespace);
        if let Some(stored) = &self.outcome.manifest {
            content.retain_missing(stored);
        }

        let claims: Vec<RecordedClaim> = content.groups.into_iter().flat_map(|group| group.claims).collect();
        for claim in claims {
            destination
                .record_backup(
                    &claim,
                    claim.record().backup.clone(),
                    BackupProblem::failure(error.message().to_owned()),
                )
                .await;
        }
        self.count(error, self.is_over_limit);
    }

    /// Writes the backup's manifest, unless nothing has changed.
    async fn finish(&mut self, locked: &LockedRepository, mut content: BackupContent) -> JobResult<()> {
        content.note_instants(self.namespace, &self.copies, self.why_apart.as_deref());
        let mut lacks = content.absent;
        for (name, problem) in self.results.iter().filter(|(_, problem)| !problem.is_empty()) {
            lacks.insert(name.clone(), format!("PVC {}/{name} is not saved: {problem}", self.namespace));
        }

        // The remains of a terminating namespace must not be mistaken for its newest complete backup.
        let namespace = self.attempt.destination.view().get(Kind::Namespace, self.namespace);
        let is_going = namespace.is_none_or(|object| object.meta().deletion_timestamp.is_some());
        let is_chosen = !self.attempt.plan.spec.claims.is_empty();
        let manifest = Manifest {
            is_partial: self.outcome.manifest.as_ref().map_or(is_chosen || is_going, |earlier| earlier.is_partial),
            claims: std::mem::take(&mut self.copies),
            missing: lacks.keys().cloned().collect(),
            left_out: lacks.values().cloned().chain(content.notes).collect(),
            reasons: lacks,
            ..self.attempt.manifest(self.namespace)
        };
        let earlier = self.outcome.manifest.as_ref();
        let is_known = earlier.is_some_and(|old| old.claims == manifest.claims && old.missing == manifest.missing);
        let is_empty = is_chosen && manifest.claims.is_empty() && !manifest.missing.is_empty();
        if is_known || is_empty {
            return Ok(());
        }

        let expected = manifest.missing.clone();
        let written = match earlier {
            Some(old) => {
                let manifest = Manifest { objects: old.objects, lacks_kinds: old.lacks_kinds, ..manifest };
                locked.call(move |repository| repository.amend(&manifest)).await?
            }
            None => self.attempt.environment.finish(locked, manifest).await?,
        };
        for name in written.missing.iter().filter(|name| !expected.contains(name)) {
            let problem = "its snapshot names blocks that the repository lacks: run minictl backup verify";
            self.results.insert(name.clone(), problem.to_owned());
            self.outcome.failures.push(JobError::retry(format!("PVC {name}: {problem}")));
        }

        self.outcome.manifest = Some(written);
        Ok(())
    }
}

/// The size limit already blocks a node's writes. This check also blocks backups that contain only API objects.
async fn check_limit(locked: &LockedRepository) -> JobResult<()> {
    let Some(limit_bytes) = locked.limit_bytes else { return Ok(()) };
    if locked.used_bytes().await? < limit_bytes || locked.call(Repository::prune).await?.used_bytes < limit_bytes {
        return Ok(());
    }
    Err(JobError::fail(format!(
        "the namespace's backups have reached their limit of {}: delete some, or ask an administrator to raise the \
         destination's namespaceLimit",
        mebibytes(limit_bytes)
    )))
}
