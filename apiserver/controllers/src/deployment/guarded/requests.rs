//! Lets real requests take part in the verdict of a guarded rollout. While a step is observed, it polls the gateways for
//! their samples, and assigns these to the new and the old pods. Nothing of the samples is stored.

use std::{collections::HashMap, net::IpAddr};

use minipod_api_types::Service;
use minipod_decisions::{
    node_queries::{NodeRequest, NodeResponse, SampledRequests},
    service_selection::selects_pod,
};
use minipod_proto::{
    Kind, Resource,
    guarded_rollouts::{FailureKind, RolloutWait},
    v1::Pod,
};

use super::{
    evaluation::{EvaluationResult, ReplicaSetEvaluation, RolloutFailure},
    outages::has_outage_beside,
    phases::PhaseInputs,
    record::{RolloutRecord, timer_start},
    request_rule::{MAX_AGE_MS, RequestEvidence, RequestVerdict},
    unproved_periods::UnprovedPeriods,
};
use crate::{ControllerPlan, owner::count, pods};

/// The time between two polls.
const POLL_INTERVAL_S: u32 = 2;
/// The same after a failure, which may last for days.
const FAILED_POLL_INTERVAL_S: u32 = 10;
/// Samples from before the step's pods have been ready for this long say nothing about them. It is the shortest
/// observation period.
const FIRST_POLL_S: u32 = 1;

impl PhaseInputs<'_> {
    /// Fails or prolongs a step that the pods' statuses alone would not.
    pub(super) fn check_requests(
        &self,
        by_status: EvaluationResult,
        evaluation: &ReplicaSetEvaluation,
        record: &mut RolloutRecord,
        plan: &mut ControllerPlan,
    ) -> EvaluationResult {
        let has_unverified_pod = count(evaluation.ready()) > record.progress.proved;
        if !has_unverified_pod || matches!(by_status, EvaluationResult::Failed(_)) {
            return by_status;
        }

        let old_pods = self.old_pods(record);
        // The revision has served well, and no old pod could show that a later failure is its own.
        if record.progress.has_served_well && old_pods.is_empty() {
            return by_status;
        }

        let verdict = match self.request_verdict(evaluation, &old_pods, record, plan) {
            RequestVerdict::Worse(_) if old_pods.is_empty() && self.awaits_end_of_outage(evaluation, record) => {
                // The pods of other Services trigger no reconcile pass.
                plan.wake_at(self.context.now.plus_seconds(1));
                RequestVerdict::Wait
            }
            verdict => verdict,
        };
        record.progress.has_served_well |= verdict == RequestVerdict::Good;
        match (verdict, by_status) {
            (RequestVerdict::Worse(cause), _) => {
                let newest = evaluation.ready().max_by_key(|seen| seen.since_ms);
                EvaluationResult::Failed(RolloutFailure::new(FailureKind::WorseResponses, &cause, newest))
            }
            (RequestVerdict::Wait, EvaluationResult::Passed) => EvaluationResult::Open(Some(RolloutWait::Requests)),
            (_, by_status) => by_status,
        }
    }

    /// Whether the requests allow a failed rollout with healthy pods to resume. Silence does not refute bad responses.
    pub(super) fn may_resume(
        &self,
        evaluation: &ReplicaSetEvaluation,
        record: &RolloutRecord,
        plan: &mut ControllerPlan,
    ) -> bool {
        match self.request_verdict(evaluation, &self.old_pods(record), record, plan) {
            RequestVerdict::Good => true,
            RequestVerdict::Inconclusive => record.verdict.cause_kind != Some(FailureKind::WorseResponses),
            RequestVerdict::Wait | RequestVerdict::Worse(_) => false,
        }
    }

    /// The wait has a deadline, because the other Service may be down as a result of the new version.
    fn awaits_end_of_outage(&self, evaluation: &ReplicaSetEvaluation, record: &RolloutRecord) -> bool {
        let context = self.context;
        let deadline = timer_start(record.progress.ready_since_ms, context).plus_seconds(evaluation.rules.deadline_s);
        let since_ms = record.progress.since_ms.saturating_sub_unsigned(MAX_AGE_MS);

        context.now.unix_ms() < deadline.unix_ms()
            && evaluation.ready().next().is_some_and(|seen| has_outage_beside(seen.pod, since_ms, context))
    }

    fn old_pods(&self, record: &RolloutRecord) -> PodAddresses {
        let stable = self.find(&record.verdict.stable);
        let owned = stable.map(|(set, _)| set.children(self.context.view, Kind::Pod)).unwrap_or_default();
        PodAddresses::new(pods::pods(&owned).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod)))
    }

    fn request_verdict(
        &self,
        evaluation: &ReplicaSetEvaluation,
        old_pods: &PodAddresses,
        record: &RolloutRecord,
        plan: &mut ControllerPlan,
    ) -> RequestVerdict {
        let new_pods = PodAddresses::new(evaluation.pods.iter().map(|seen| seen.pod));
        let Some(request) = self.sampling_request(evaluation, &new_pods, record) else {
            return RequestVerdict::Inconclusive;
        };

        let interval_s = if record.verdict.phase.has_failed() { FAILED_POLL_INTERVAL_S } else { POLL_INTERVAL_S };
        let outcome = self.context.poll_node(
            "",
            &request,
            |polls, _| Some(if polls == 1 { FIRST_POLL_S } else { interval_s }),
            plan,
        );
        let sampled = match outcome {
            None => return RequestVerdict::Wait,
            Some(Ok(NodeResponse::Requests(sampled))) if !sampled.endpoints.is_empty() => sampled,
            Some(_) => return RequestVerdict::Inconclusive,
        };

        let ready_since = timer_start(record.progress.ready_since_ms, self.context);
        let observed_ms = u64::try_from(sampled.taken_ms - ready_since.unix_ms()).unwrap_or(0);
        if observed_ms < u64::from(FIRST_POLL_S) * 1000 {
            return RequestVerdict::Wait;
        }

        let mut evidence = RequestEvidence {
            new: Vec::new(),
            old: Vec::new(),
            has_old_pods: !old_pods.is_empty(),
            observed_ms,
            warm_up_ms: u64::from(self.settings.watch_s) * 1000,
        };
        assign_samples(sampled, &new_pods, old_pods, &record.unproved_periods, &mut evidence);
        evidence.verdict()
    }

    /// `None` for a first rollout, and for pods without a Service.
    fn sampling_request(
        &self,
        evaluation: &ReplicaSetEvaluation,
        new_pods: &PodAddresses,
        record: &RolloutRecord,
    ) -> Option<NodeRequest> {
        self.find(&record.verdict.stable)?;
        let since_ms = new_pods.created_ms.values().min()?.saturating_sub_unsigned(MAX_AGE_MS);
        let pod = evaluation.ready().next()?.pod;
        let services: Vec<String> = self
            .context
            .view
            .list_typed::<Service>(pod.namespace())
            .iter()
            .filter(|service| selects_pod(service, pod))
            .map(|service| service.object().key())
            .collect();

        (!services.is_empty()).then_some(NodeRequest::SampleRequests { services, since_ms })
    }
}

/// The IPs of some pods.
struct PodAddresses {
    /// When each pod was created, or updated in place. Its IP may have belonged to another revision before.
    created_ms: HashMap<IpAddr, i64>,
}

impl PodAddresses {
    fn new<'p>(pods: impl Iterator<Item = &'p Pod>) -> PodAddresses {
        let addresses = pods.filter_map(|pod| {
            let updated = pod.spec().in_place_update().and_then(|update| update.time);
            Some((pod.status().pod_ip.parse().ok()?, updated.or(pod.meta().creation_timestamp)?.unix_ms()))
        });
        PodAddresses { created_ms: addresses.collect() }
    }

    fn is_empty(&self) -> bool {
        self.created_ms.is_empty()
    }

    fn has(&self, address: IpAddr, time_ms: i64) -> bool {
        self.created_ms.get(&address).is_some_and(|created_ms| *created_ms <= time_ms)
    }
}

/// Once the old pods are gone, their IPs are unknown, so all other endpoints of the Services count as theirs, except
/// while another revision has served.
fn assign_samples(
    sampled: &SampledRequests,
    new_pods: &PodAddresses,
    old_pods: &PodAddresses,
    unproved: &UnprovedPeriods,
    evidence: &mut RequestEvidence,
) {
    for endpoint in &sampled.endpoints {
        for sample in &endpoint.samples {
            let time_ms = sampled.taken_ms.saturating_sub_unsigned(sample.age_ms);
            if new_pods.has(endpoint.address, time_ms) {
                evidence.new.push(*sample);
            } else if (old_pods.is_empty() && !unproved.contains(time_ms)) || old_pods.has(endpoint.address, time_ms) {
                evidence.old.push(*sample);
            }
        }
    }

    evidence.new.sort_by_key(|sample| sample.age_ms);
    evidence.old.sort_by_key(|sample| sample.age_ms);
}
