//! The StatefulSet controller: manages the numbered pods and their PVCs.
//!
//! A pod's name is its identity. A new pod can reuse the name only when the old one is gone, so no pod exists twice.

use std::{collections::BTreeMap, ops::Range};

use minipod_api_types::{
    ClaimRetention, PodManagementPolicy, StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy,
    StatefulSetStatus, UpdateStrategyType, template,
};
use minipod_kube_schema::selection::{POD_INDEX, POD_NAME};
use minipod_proto::{
    Kind, Phase, Resource, manifest,
    sleep::State,
    v1::{Container, ContainerStatus, Object, ObjectMeta, PersistentVolumeClaimVolumeSource, Pod, Volume},
};
use serde_json::{Value as Json, json};

use crate::{
    Conditions, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, Propagation, SharedObject,
    owner::{count, reference_to},
    pods::{self, BURST, is_active, is_available, is_ready},
    revisions::{LABEL, Revisions},
    sleep::{self, Rollout, SleepEffect},
    workload::{ReconciledObject, with_conditions},
};

/// A StatefulSet with its pods.
struct Set<'a> {
    owner: &'a ReconciledObject<StatefulSet>,
    context: &'a PlanContext<'a>,
    /// The pod numbers (ordinals) that should have a pod.
    wanted: Range<i64>,
    pods: BTreeMap<i64, (&'a Object, &'a Pod)>,
    revisions: &'a Revisions,
    /// The revision that all pods had before the update.
    current: &'a str,
    /// Pods below this number keep the current revision.
    partition: i64,
    /// What sleep (pause or scale to zero) requires of the set. It does not change `wanted`, because that decides which
    /// PVCs are deleted.
    order: SleepEffect,
}

pub(crate) fn plan(owner: &ReconciledObject<StatefulSet>, context: &PlanContext, plan: &mut ControllerPlan) {
    let number = |pod: &Object| {
        let digits = pod.meta().name.strip_prefix(owner.name())?.strip_prefix('-')?;
        digits.parse::<u32>().ok().filter(|number| number.to_string() == digits).map(i64::from)
    };
    let Some(owned) = owner.adopt_children((context.view, Kind::Pod), |pod| number(pod).is_some(), plan) else {
        return;
    };

    let Some(revisions) = Revisions::of(owner, context, plan) else { return };
    let set = Set {
        pods: pods::pods(&owned).filter_map(|pod| Some((number(pod.0)?, pod))).collect(),
        order: SleepEffect::of(owner, context.view),
        ..Set::without_pods(owner, &revisions, context)
    };
    set.write_status(&owned, plan);
    if owner.is_terminating() {
        return;
    }

    revisions.trim(owner.spec().revision_history_limit(), &owned, set.current, plan);
    // A PVC must have the right owner before its pod is deleted.
    if set.release_retained_claims(plan) && set.own_claims(plan) {
        pods::delete_terminated_pods(&owned, context, plan);
        set.order.mark_all(&owned, plan);
        set.restore_claims(plan);
        if set.order.is_stopped {
            set.delete_in_order(set.pods.values().rev().copied().collect(), "the set sleeps", plan);
        } else if !set.delete_abandoned(plan) && set.grow(plan) && set.shrink(plan) {
            set.update(plan);
        }
    }
}

/// The pods with the lowest numbers, as the controller would create them.
pub(crate) fn first_pods(owner: &ReconciledObject<StatefulSet>, limit: usize, context: &PlanContext) -> Vec<Pod> {
    let unused = &mut ControllerPlan::default();
    let Some(revisions) = Revisions::of(owner, context, unused) else { return Vec::new() };
    let set = Set::without_pods(owner, &revisions, context);
    set.wanted.clone().take(limit).filter_map(|number| Pod::try_from(set.new_pod(number, unused)?).ok()).collect()
}

impl<'a> Set<'a> {
    fn without_pods(
        owner: &'a ReconciledObject<StatefulSet>,
        revisions: &'a Revisions,
        context: &'a PlanContext<'a>,
    ) -> Set<'a> {
        let spec = owner.spec();
        let current = owner.status().current_revision.as_str();
        let start = spec.ordinals().start;
        Set {
            owner,
            context,
            wanted: start..start + spec.replicas,
            pods: BTreeMap::new(),
            revisions,
            current: if revisions.template(current).is_some() { current } else { revisions.newest() },
            partition: start + spec.update_strategy.rolling_update().partition,
            order: SleepEffect::default(),
        }
    }

    fn is_ordered(&self) -> bool {
        self.owner.spec().pod_management_policy != PodManagementPolicy::Parallel
    }

    fn is_rolling(&self) -> bool {
        self.owner.spec().update_strategy.r#type != UpdateStrategyType::OnDelete
    }

    fn is_healthy(&self, pod: &Pod, plan: &mut ControllerPlan) -> bool {
        is_active(pod) && is_available(pod, self.owner.spec().min_ready_seconds, self.context, plan)
    }

    fn write_status(&self, owned: &[SharedObject], plan: &mut ControllerPlan) {
        let all = || self.pods.values().map(|(_, pod)| *pod);
        let with = |revision: &str| count(all().filter(|pod| !pod.is_terminating() && revision_of(pod) == revision));
        let newest = self.revisions.newest();
        let replicas = self.wanted.end - self.wanted.start;
        let ready = count(all().filter(|pod| is_ready(pod)));
        let min_ready_s = self.owner.spec().min_ready_seconds;
        let is_done = self.is_rolling() && [count(all()), ready, with(newest)].iter().all(|count| *count == replicas);
        let current = if is_done { newest } else { self.current };
        let mut status = StatefulSetStatus {
            observed_generation: self.owner.meta().generation,
            replicas: count(all()),
            ready_replicas: ready,
            available_replicas: count(all().filter(|pod| is_available(pod, min_ready_s, self.context, plan))),
            current_replicas: with(current),
            updated_replicas: with(newest),
            current_revision: current.to_owned(),
            update_revision: newest.to_owned(),
            collision_count: Some(0),
            ..StatefulSetStatus::default()
        };

        let is_old = |(_, (_, pod)): (_, &(_, &Pod))| revision_of(pod) != newest;
        let rollout = Rollout {
            replicas,
            is_outdated: self.owner.status().update_revision != newest || self.pods.range(self.partition..).any(is_old),
            is_complete: status.replicas == replicas && status.available_replicas == replicas,
        };
        let of_sleep = sleep::next_status(self.owner, rollout, || owned.to_vec(), self.context, plan);

        if of_sleep.state() == Some(State::Stopped) {
            let updated = (self.wanted.end - self.partition).clamp(0, replicas);
            let ready = if of_sleep.cannot_wake.is_some() { 0 } else { replicas };
            (status.replicas, status.ready_replicas, status.available_replicas) = (replicas, ready, ready);
            status.updated_replicas = if current == newest { replicas } else { updated };
            status.current_replicas = if current == newest { replicas } else { replicas - updated };
        }

        if of_sleep.sleeping.is_none() {
            return self.owner.set_status(json!(status), plan);
        }

        let mut conditions = Conditions::of(self.owner.status_json(), self.context.now, None);
        of_sleep.write(&mut conditions);
        self.owner.set_status(with_conditions(&status, conditions), plan);
    }

    /// The name and template of each of a pod's PVCs.
    fn claims(&self, number: i64) -> impl Iterator<Item = (String, &Json)> {
        let name = move |claim: &Json| format!("{}-{}-{number}", template::name(claim), self.owner.name());
        self.owner.spec().volume_claim_templates.iter().map(move |claim| (name(claim), claim))
    }

    fn stored_claim(&self, name: &str) -> Option<SharedObject> {
        self.context.view.get(Kind::PersistentVolumeClaim, &self.owner.key_of(name))
    }

    fn retention(&self) -> &StatefulSetPersistentVolumeClaimRetentionPolicy {
        &self.owner.spec().persistent_volume_claim_retention_policy
    }

    /// With `whenDeleted: Retain`, plans to disown the PVCs that the StatefulSet owns because of an earlier policy.
    /// This includes PVCs without a pod, as after a scale-down. Returns true if no PVC needs a change.
    fn release_retained_claims(&self, plan: &mut ControllerPlan) -> bool {
        let has_templates = !self.owner.spec().volume_claim_templates.is_empty();
        if !has_templates || self.retention().when_deleted == ClaimRetention::Delete {
            return true;
        }

        let mut owned = self.owner.children(self.context.view, Kind::PersistentVolumeClaim);
        owned.retain(|claim| self.is_from_template(&claim.meta().name));

        for claim in &owned {
            plan.change(claim, MetadataChange::RemoveOwner(self.owner.meta().uid.clone()));
        }
        owned.is_empty()
    }

    fn is_from_template(&self, claim_name: &str) -> bool {
        let number = claim_name.rsplit_once('-').and_then(|(_, digits)| digits.parse().ok());
        number.is_some_and(|number| self.claims(number).any(|(name, _)| name == claim_name))
    }

    /// Plans to give each PVC the owner whose deletion should also delete the PVC: its pod, the StatefulSet, or none.
    /// Returns true if no PVC needs a change.
    fn own_claims(&self, plan: &mut ControllerPlan) -> bool {
        let planned = plan.writes.len();
        // A set that is scaled to zero or waking lacks pods, but its retention policy may still change.
        let can_sleep = sleep::settings_of(self.owner.meta()).is_some();
        let numbers = self.wanted.clone().take(if can_sleep { BURST } else { 0 });
        let absent = numbers.filter(|number| !self.pods.contains_key(number));
        let present = self.pods.iter().map(|(number, (pod, _))| (*number, Some(*pod)));

        for (number, pod) in present.chain(absent.map(|number| (number, None))) {
            let goes_with_pod =
                !self.wanted.contains(&number) && self.retention().when_scaled == ClaimRetention::Delete;
            let of_set =
                (&*self.owner.object, !goes_with_pod && self.retention().when_deleted == ClaimRetention::Delete);
            let owners: Vec<_> = pod.map(|pod| (pod, goes_with_pod)).into_iter().chain([of_set]).collect();

            for (name, _) in self.claims(number) {
                let Some(claim) = self.stored_claim(&name) else { continue };
                let named = &claim.meta().owner_references;
                let has = |owner: &Object| named.iter().any(|reference| reference.uid == owner.meta().uid);

                // An object has only one controller, so the wrong owner must be removed first.
                if let Some((wrong, _)) = owners.iter().find(|(owner, is_wanted)| !is_wanted && has(owner)) {
                    plan.change(&claim, MetadataChange::RemoveOwner(wrong.meta().uid.clone()));
                } else if let Some((missing, _)) = owners.iter().find(|(_, is_wanted)| *is_wanted)
                    && claim.meta().controller().is_none()
                {
                    plan.change(&claim, MetadataChange::AddOwner(reference_to(missing)));
                }
            }
        }

        plan.writes.len() == planned
    }

    /// Recreates the missing PVCs of pending pods. A user deletes such a PVC to let its pod move off a node.
    fn restore_claims(&self, plan: &mut ControllerPlan) {
        let waits = |pod: &Pod| is_active(pod) && pod.node_name().is_none();
        for (number, _) in self.pods.range(self.wanted.clone()).filter(|(_, (_, pod))| waits(pod)) {
            for (name, template) in self.claims(*number) {
                if self.stored_claim(&name).is_none() {
                    self.create_claim(name, template, plan);
                }
            }
        }
    }

    /// Deletes the pods of an abandoned update that have never been ready or only crash, and returns whether there are
    /// any. They would hold up all other steps. Any other pod may be recovering its data, so it waits for its turn.
    fn delete_abandoned(&self, plan: &mut ControllerPlan) -> bool {
        if !self.is_rolling() {
            return false;
        }

        let is_abandoned = |pod: &Pod| {
            // An adopted pod may have no revision.
            !["", self.current, self.revisions.newest()].contains(&revision_of(pod))
                && is_active(pod)
                && (has_never_been_ready(pod) || only_crashes(pod))
        };

        let wanted = self.pods.range(self.wanted.clone()).map(|(_, pod)| pod);
        let abandoned: Vec<&Object> = wanted.filter(|(_, pod)| is_abandoned(pod)).map(|(object, _)| *object).collect();
        for pod in &abandoned {
            // The deletion fails if the pod has become ready meanwhile.
            plan.writes.push(PlannedWrite::Delete(ObjectRef::unchanged(pod), Propagation::Background));
            let message = format!("deleted pod {}: it does not start, and its template is outdated", pod.meta().name);
            plan.events.push(("SuccessfulDelete", message));
        }

        !abandoned.is_empty()
    }

    /// Creates the missing pods. Returns whether the next steps may follow.
    fn grow(&self, plan: &mut ControllerPlan) -> bool {
        let mut new = Vec::new();
        let mut missing = 0;
        let mut may_follow = true;
        for number in self.wanted.clone() {
            let pod = self.pods.get(&number);
            if pod.is_none() {
                missing += 1;
                if self.has_claims(number, plan) {
                    new.extend(self.new_pod(number, plan));
                }
            }

            if missing == BURST || (self.is_ordered() && !pod.is_some_and(|(_, pod)| self.is_healthy(pod, plan))) {
                may_follow = false;
                break;
            }
        }

        plan.create_pods(new, "a number had no pod");
        may_follow
    }

    /// Creates the missing PVCs of a pod. Returns whether the pod can use all of its PVCs now.
    fn has_claims(&self, number: i64, plan: &mut ControllerPlan) -> bool {
        let mut has_all = true;
        for (name, template) in self.claims(number) {
            let Some(claim) = self.stored_claim(&name) else {
                self.create_claim(name, template, plan);
                has_all = false;
                continue;
            };

            // A PVC that a pod owns belongs to a former pod with this number, and is about to be deleted.
            let is_stale = claim.meta().owner_references.iter().any(|owner| owner.kind == Kind::Pod.name());
            if is_stale || claim.meta().deletion_timestamp.is_some() {
                plan.wake_at(self.context.now.plus_seconds(1));
                has_all = false;
            }
        }

        has_all
    }

    fn create_claim(&self, name: String, template: &Json, plan: &mut ControllerPlan) {
        let json = json!({"metadata": template["metadata"], "spec": template["spec"]});
        let mut claim = match manifest::from_value(Kind::PersistentVolumeClaim, json) {
            Ok(claim) => claim,
            Err(problems) => return plan.warning = Some(("FailedCreate", format!("claim {name}: {problems}"))),
        };
        let Some(meta) = claim.meta_mut() else { return };
        let template_meta = std::mem::replace(meta, ObjectMeta { name, ..self.owner.child_metadata() });
        (meta.labels, meta.annotations) = (template_meta.labels, template_meta.annotations);
        meta.labels.extend(self.owner.spec().selector().match_labels.clone());
        meta.owner_references.retain(|_| self.retention().when_deleted == ClaimRetention::Delete);
        minipod_proto::claim_class::adjust_for_set(self.owner.meta(), &mut claim);
        plan.writes.push(PlannedWrite::Create(claim));

        // A PVC without an owner triggers no reconcile pass, so requeue the set.
        plan.wake_at(self.context.now);
    }

    fn new_pod(&self, number: i64, plan: &mut ControllerPlan) -> Option<Object> {
        let revision = if number < self.partition { self.current } else { self.revisions.newest() };
        let mut pod = pods::from_template(self.owner, &self.revisions.template(revision)?, plan)?;
        let name = format!("{}-{number}", self.owner.name());
        let labels = [(LABEL, revision.to_owned()), (POD_NAME, name.clone()), (POD_INDEX, number.to_string())];
        pod.meta_mut().labels.extend(labels.map(|(label, value)| (label.to_owned(), value)));
        pod.meta_mut().name.clone_from(&name);

        let spec = pod.spec_mut();
        spec.hostname = name;
        spec.subdomain.clone_from(&self.owner.spec().service_name);
        for (claim_name, template) in self.claims(number) {
            let name = template::name(template).to_owned();
            let source = PersistentVolumeClaimVolumeSource { claim_name, ..Default::default() };
            spec.volumes.retain(|volume| volume.name != name);
            spec.volumes.push(Volume { name, persistent_volume_claim: Some(source), ..Volume::default() });
        }

        Some(self.order.mark(pod).into())
    }

    /// Deletes the pods with unwanted numbers, the highest first. Returns whether the next step may follow.
    fn shrink(&self, plan: &mut ControllerPlan) -> bool {
        let surplus = self.pods.iter().rev().filter(|(number, _)| !self.wanted.contains(number));
        self.delete_in_order(surplus.map(|(_, pod)| *pod).collect(), "the set has become smaller", plan)
    }

    /// Deletes pods one at a time, or all at once if the set is unordered (`Parallel`). Returns whether the next step
    /// may follow.
    fn delete_in_order(&self, surplus: Vec<(&Object, &Pod)>, why: &str, plan: &mut ControllerPlan) -> bool {
        if !self.is_ordered() {
            plan.delete_pods(surplus.iter().map(|(object, _)| *object), why);
            return true;
        }

        let Some(((object, highest), lower)) = surplus.split_first() else { return true };
        // As in Kubernetes, an unhealthy pod is deleted only if it is the only one: the app may need it to recover.
        if self.is_healthy(highest, plan) || lower.iter().all(|(_, pod)| self.is_healthy(pod, plan)) {
            plan.delete_pods([*object], why);
        }
        false
    }

    /// Deletes the pod with the highest number that has an old template, if all pods above it are available.
    fn update(&self, plan: &mut ControllerPlan) {
        if !self.is_rolling() {
            return;
        }

        for number in (self.partition.max(self.wanted.start)..self.wanted.end).rev() {
            let Some((object, pod)) = self.pods.get(&number) else { return };
            if revision_of(pod) != self.revisions.newest() {
                return plan.delete_pods([*object], "the template has changed");
            } else if !self.is_healthy(pod, plan) {
                return;
            }
        }
    }
}

/// Whether the condition `Ready` has been false since the node's first report. When in doubt, returns false.
///
/// No other pod condition that the node sets is older than that report. A reboot resets all conditions together, but it
/// comes long after the pod's start. All these times are from the node's clock.
fn has_never_been_ready(pod: &Pod) -> bool {
    const FIRST_REPORT_WITHIN_S: i64 = 30;
    let since_ms = |kind: &str| Some(pod.condition(kind)?.last_transition_time?.unix_ms());
    let Some(start) = pod.status().start_time else { return !is_ready(pod) && pod.phase() != Phase::Running };
    let others_ms = ["PodReadyToStartContainers", "Initialized"].into_iter().filter_map(since_ms).min();
    let first_ms = others_ms.unwrap_or(start.unix_ms()).min(start.plus_seconds(FIRST_REPORT_WITHIN_S).unix_ms());
    !is_ready(pod) && since_ms("Ready").is_some_and(|ready_ms| ready_ms <= first_ms)
}

/// Whether no process of the pod runs, because each container has exited right after its start. Without a probe, such a
/// container is ready for a moment at each start, so the condition `Ready` does not show whether the pod has worked.
fn only_crashes(pod: &Pod) -> bool {
    const LONGEST_RUN_MS: i64 = 2_000;
    let runs = |status: &ContainerStatus| status.state.as_ref().is_some_and(|state| state.running.is_some());
    let last_run_ms = |status: &ContainerStatus| {
        let run = status.last_state.as_ref()?.terminated.as_ref()?;
        Some(run.finished_at?.unix_ms() - run.started_at?.unix_ms())
    };
    let crashes = |container: &Container| {
        let status = pod.status().container_statuses.iter().find(|status| status.name == container.name);
        let waiting = status.filter(|status| status.state.as_ref().is_some_and(|state| state.waiting.is_some()));
        container.readiness_probe.is_none()
            && container.startup_probe.is_none()
            && waiting.and_then(last_run_ms).is_some_and(|run_ms| run_ms <= LONGEST_RUN_MS)
    };
    // Ignore injected sidecars (`helper` in the API).
    let mut own = pod.status().init_container_statuses.iter().filter(|init| pod.spec().helper(&init.name).is_none());
    pod.spec().containers.iter().all(crashes) && !own.any(runs)
}

fn revision_of(pod: &Pod) -> &str {
    pod.meta().labels.get(LABEL).map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use minipod_proto::{
        Kind,
        v1::{Object, Pod, Time},
    };
    use serde_json::json;

    use crate::{
        ControllerPlan, PlannedWrite,
        fake::{Cluster, TEMPLATE},
    };

    #[test]
    fn a_terminating_pod_blocks_its_name_and_lower_ordinals() {
        let mut cluster =
            Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{replicas: 3, {TEMPLATE}}}"));
        for names in ["a-0", "a-0 a-1", "a-0 a-1 a-2"] {
            assert_eq!(cluster.names("Pod"), names);
            cluster.set_phase("", "Ready");
        }
        cluster.patch("Pod a-2", "metadata: {finalizers: [a/b]}").patch("StatefulSet a", "spec: {replicas: 1}");
        assert_eq!(cluster.names("Pod"), "a-0 a-1 a-2");
        assert_eq!(cluster.patch("Pod a-2", "metadata: {finalizers: null}").names("Pod"), "a-0");
    }

    #[test]
    fn an_ordered_set_does_not_shrink_while_several_pods_are_unhealthy() {
        for (unready, left) in [
            (&["a-2"][..], ""),
            (&["a-1"], ""),
            (&["a-0", "a-1"], "a-0 a-1"),
            (&["a-0", "a-2"], "a-0 a-1 a-2"),
            (&["a-0", "a-1", "a-2"], "a-0 a-1 a-2"),
        ] {
            let mut cluster =
                Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{replicas: 3, {TEMPLATE}}}"));
            cluster.set_phase("", "Ready").set_phase("", "Ready").set_phase("", "Ready");
            for pod in unready {
                cluster.set_phase(pod, "Running");
            }

            assert_eq!(cluster.patch("StatefulSet a", "spec: {replicas: 0}").names("Pod"), left, "{unready:?}");
            for pod in unready {
                cluster.set_phase(pod, "Ready");
            }
            assert_eq!(cluster.names("Pod"), "", "{unready:?}");
        }
    }

    fn image(name: &str) -> String {
        format!("spec: {{template: {{spec: {{containers: [{{name: c, image: {name}}}]}}}}}}")
    }

    #[test]
    fn only_a_pod_that_has_never_been_ready_is_replaced_out_of_order() {
        for (fields, phases, next, want) in [
            ("", &[][..], "old", "old old"),
            ("", &["Running", "Running"], "old", "old old"),
            ("", &["Running"], "mended", "old mended"),
            ("podManagementPolicy: Parallel,", &["Running"], "old", "old old"),
            ("updateStrategy: {rollingUpdate: {partition: 1}},", &["Running"], "old", "old old"),
            ("updateStrategy: {rollingUpdate: {partition: 1}},", &["Running", "Ready", "Running"], "old", "old bad"),
            ("", &["Running"], "bad", "old bad"),
        ] {
            let spec = format!("{{replicas: 2, {fields} {TEMPLATE}}}");
            let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {spec}"));
            cluster.set_phase("", "Ready").set_phase("", "Ready").patch("StatefulSet a", &image("bad"));
            for phase in phases {
                cluster.pass(5).set_phase("a-1", phase);
            }

            let before = cluster.column("Pod", "/metadata/uid");
            let images = cluster.patch("StatefulSet a", &image(next)).column("Pod", "/spec/containers/0/image");
            assert_eq!(images, want, "{fields} {phases:?} {next}");
            assert_eq!(cluster.column("Pod", "/metadata/uid") == before, want == "old bad", "{phases:?} {next}");
        }
    }

    #[test]
    fn a_pod_that_is_ready_only_for_the_moment_before_each_crash_is_replaced() {
        for (more, state, run_s, want) in [
            ("", "waiting", 0, "old old"),
            ("", "waiting", 30, "old bad"),
            ("", "running", 0, "old bad"),
            (", readinessProbe: {exec: {command: [a]}}", "waiting", 0, "old bad"),
            ("}, {name: other, image: other", "waiting", 0, "old bad"),
        ] {
            let spec = format!("{{replicas: 2, {TEMPLATE}}}");
            let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {spec}"));
            cluster.set_phase("", "Ready").set_phase("", "Ready").patch("StatefulSet a", &image(&format!("bad{more}")));

            // The first pod is not ready meanwhile, so that the update does not reach it.
            cluster.set_phase("a-0", "Running").set_phase("a-1", "Ready").pass(5).set_phase("a-1", "Running");
            let mut pod = cluster.set_phase("a-0", "Ready").all("Pod").remove(1);
            let run = json!({"startedAt": Time::from_unix(100, 0), "finishedAt": Time::from_unix(100 + run_s, 0)});
            pod["status"]["containerStatuses"] =
                json!([{"name": "c", "state": {state: {}}, "lastState": {"terminated": run}}]);

            let writes = vec![PlannedWrite::Status(Object::from_json(Kind::Pod, pod).expect("a pod"))];
            cluster
                .perform(ControllerPlan { writes, ..ControllerPlan::default() })
                .patch("StatefulSet a", &image("old"));
            assert_eq!(cluster.column("Pod", "/spec/containers/0/image"), want, "{more} {state} {run_s}");
        }
    }

    #[test]
    fn a_pod_of_the_current_revision_keeps_its_turn() {
        let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}"));
        cluster.set_phase("", "Running").patch("StatefulSet a", &image("new"));
        assert_eq!(cluster.column("Pod", "/spec/containers/0/image"), "old");
    }

    #[test]
    fn a_reboot_does_not_make_a_pod_look_new() {
        let mut pod = Pod::default();
        pod.status_mut().start_time = Some(Time::from_unix(0, 0));
        for kind in ["PodReadyToStartContainers", "Initialized", "Ready"] {
            pod.status_mut().set_condition(kind, "False", "", "", Time::from_unix(500, 0));
        }
        assert!(!super::has_never_been_ready(&pod));
        pod.status_mut().start_time = Some(Time::from_unix(499, 0));
        assert!(super::has_never_been_ready(&pod));
    }

    #[test]
    fn the_claim_of_a_waiting_pod_comes_back() {
        let claims = "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce]}}]";
        let spec = format!("{{replicas: 2, podManagementPolicy: Parallel, {claims}, {TEMPLATE}}}");
        let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {spec}"));
        cluster.patch("Pod a-0", "spec: {nodeName: n}");
        cluster.delete("PersistentVolumeClaim data-a-0").delete("PersistentVolumeClaim data-a-1");
        assert_eq!(cluster.names("PersistentVolumeClaim"), "data-a-1");
    }

    #[test]
    fn a_set_shrinks_and_grows_with_each_policy_for_its_claims() {
        for (scaled, deleted, left) in [
            ("Retain", "Retain", "d-a-0 d-a-1"),
            ("Retain", "Delete", "d-a-0 d-a-1"),
            ("Delete", "Retain", "d-a-0"),
            ("Delete", "Delete", "d-a-0"),
        ] {
            let policy = format!("{{whenScaled: {scaled}, whenDeleted: {deleted}}}");
            let claims = "volumeClaimTemplates: [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce]}}]";
            let spec = format!("{{replicas: 2, persistentVolumeClaimRetentionPolicy: {policy}, {claims}, {TEMPLATE}}}");
            let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {spec}"));
            cluster.set_phase("", "Ready").set_phase("", "Ready").patch("StatefulSet a", "spec: {replicas: 1}");
            assert_eq!([cluster.names("Pod"), cluster.names("PersistentVolumeClaim")], ["a-0", left], "{policy}");
            assert_eq!(cluster.patch("StatefulSet a", "spec: {replicas: 2}").names("Pod"), "a-0 a-1", "{policy}");
        }
    }

    #[test]
    fn the_set_takes_control_of_a_claim_that_it_only_owns() {
        let claims = "persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, volumeClaimTemplates: \
                      [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], \
                      resources: {requests: {storage: 1Gi}}}}]";
        let mut cluster =
            Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{{claims}, {TEMPLATE}}}"));
        let mut owners = cluster.all("PersistentVolumeClaim")[0]["metadata"]["ownerReferences"].clone();
        owners[0]["controller"] = false.into();
        cluster.patch("PersistentVolumeClaim d-a-0", &format!("metadata: {{ownerReferences: {owners}}}"));
        cluster.set_phase("", "Ready");
        assert_eq!(cluster.column("PersistentVolumeClaim", "/metadata/ownerReferences/0/controller"), "true");
    }
}
