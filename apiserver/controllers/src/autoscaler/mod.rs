//! The HorizontalPodAutoscaler: sets the replicas of a workload according to metrics.
//!
//! The API server calls [`custom_workload`] and [`needs`] to find out what to read, and gives the results to [`plan`].

mod adapter;
mod history;
mod meter;
mod metric;
mod proposal;
mod resource;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use adapter::AdapterResponses;
pub use history::ScalingHistory;
use history::Smoothed;
use metric::MetricSource;
use minipod_api_types::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus, MetricSpec};
use minipod_decisions::autoscaler::{MetricQuery, Reference, Scale};
use minipod_proto::{Kind, v1::ContainerUsage};
use proposal::{MetricError, Proposal, WorkloadState, tolerated_ratios};

use crate::{
    ClusterView, Conditions, ControllerPlan, PlanContext, PlannedWrite,
    owner::StoredDocument,
    pods,
    workload::{ReconciledObject, with_conditions},
};

type Autoscaler = ReconciledObject<HorizontalPodAutoscaler>;

/// The interval between decisions.
const PERIOD_S: i64 = 15;

/// The inputs to a decision that a [`ClusterView`] does not provide.
#[derive(Default)]
pub struct AutoscalerInputs {
    /// The scale of the [`custom_workload`], or the reason why it has none.
    pub custom_scale: Option<Result<Scale, String>>,
    /// The measurements of [`AutoscalerNeeds::measured_pods`].
    pub usage: Vec<ContainerUsage>,
    /// The responses to [`AutoscalerNeeds::queries`].
    pub answers: AdapterResponses,
}

/// The measurements that a decision needs.
#[derive(Default)]
pub struct AutoscalerNeeds {
    /// The label selector of the pods whose CPU or memory counts.
    pub measured_pods: Option<String>,
    /// The queries to send to metrics adapters.
    pub queries: BTreeSet<MetricQuery>,
}

fn read(key: &str, view: &dyn ClusterView, plan: &mut ControllerPlan) -> Option<Autoscaler> {
    Autoscaler::read(view.get(Kind::HorizontalPodAutoscaler, key).and_then(StoredDocument::of)?, plan)
}

/// The autoscaler's scale target, if it is a custom resource.
#[must_use]
pub fn custom_workload(key: &str, view: &dyn ClusterView) -> Option<Reference> {
    let scaler = read(key, view, &mut ControllerPlan::default())?;
    Some(Reference::from(&scaler.spec().scale_target_ref)).filter(|target| Kind::is_custom_group(target.group()))
}

fn scale_of(scaler: &Autoscaler, inputs: &AutoscalerInputs, view: &dyn ClusterView) -> Result<Scale, String> {
    if let Some(custom) = &inputs.custom_scale {
        return custom.clone();
    }

    let target = Reference::from(&scaler.spec().scale_target_ref);
    let kind = Kind::from_name(&target.kind).filter(|kind| kind.has_scale());
    let Some(owner) = kind.and_then(|kind| view.get(kind, &scaler.key_of(&target.name))).and_then(StoredDocument::of)
    else {
        let message =
            "scaleTargetRef names no Deployment, StatefulSet, ReplicaSet or ReplicationController that exists";
        return Err(message.to_owned());
    };
    Scale::of_built_in(&owner)
}

/// The measurements that an autoscaler's next decision needs. Reads only `inputs.custom_scale`.
#[must_use]
pub fn needs(key: &str, inputs: &AutoscalerInputs, view: &dyn ClusterView) -> AutoscalerNeeds {
    let mut needs = AutoscalerNeeds::default();
    let Some(scaler) = read(key, view, &mut ControllerPlan::default()) else { return needs };
    let Ok(Scale { selector: Ok(selector), replicas: 1.., is_asleep: false, .. }) = scale_of(&scaler, inputs, view)
    else {
        return needs;
    };

    for metric in &scaler.spec().metrics {
        match metric::source(metric) {
            MetricSource::Resource(_) => needs.measured_pods = Some(selector.to_string()),
            MetricSource::Adapter(source) => needs.queries.extend(adapter::query(&source, &selector)),
        }
    }

    needs
}

/// Plans the next step of an autoscaler, and records the decision in `history`.
#[must_use]
pub fn plan(
    key: &str,
    inputs: &AutoscalerInputs,
    history: &mut ScalingHistory,
    context: &PlanContext,
) -> ControllerPlan {
    let mut plan = ControllerPlan::default();
    let Some(scaler) = read(key, context.view, &mut plan) else { return plan };
    plan.wake_at(context.now.plus_seconds(PERIOD_S));
    let mut decision = Decision {
        scaler: &scaler,
        inputs,
        context,
        plan,
        status: HorizontalPodAutoscalerStatus {
            last_scale_time: scaler.status().last_scale_time,
            ..Default::default()
        },
        conditions: Conditions::of(scaler.status_json(), context.now, None),
    };
    match scale_of(&scaler, inputs, context.view) {
        Ok(scale) => decision.scale(&scale, history),
        Err(why) => decision.fail("AbleToScale", "FailedGetScale", why),
    }

    let Decision { mut plan, status, conditions, .. } = decision;
    scaler.set_status(with_conditions(&status, conditions), &mut plan);
    plan
}

/// A scaling decision in progress.
struct Decision<'a> {
    scaler: &'a Autoscaler,
    inputs: &'a AutoscalerInputs,
    context: &'a PlanContext<'a>,
    plan: ControllerPlan,
    status: HorizontalPodAutoscalerStatus,
    conditions: Conditions,
}

/// The highest replica count that any metric proposes.
struct Recommendation<'a> {
    replicas: i64,
    metric: &'a MetricSpec,
}

impl<'a> Decision<'a> {
    fn fail(&mut self, condition: &str, reason: &'static str, message: String) {
        self.conditions.set(condition, "False", reason, &message);
        self.plan.warning = Some((reason, message));
    }

    fn scale(&mut self, scale: &Scale, history: &mut ScalingHistory) {
        let spec = self.scaler.spec();
        let now = self.context.now;
        let present = scale.replicas;

        // Kubernetes lists this condition first.
        if self.conditions.get("AbleToScale").is_null() {
            self.conditions.set("AbleToScale", "True", "", "");
        }

        let recommendation = self.recommendation(scale, history);
        let smoothed = match &recommendation {
            Some(recommendation) => history.smooth(spec.behavior.as_ref(), present, recommendation.replicas, now),
            None => Smoothed { steady: present, allowed: present },
        };
        let wanted = if present == 0 { 0 } else { self.bound(smoothed) };
        let (status, reason, message) =
            match (self.context.last_refusal, recommendation.as_ref().map(|recommendation| recommendation.replicas)) {
                (Some(refusal), _) if wanted != present => ("False", "FailedUpdateScale", refusal),
                _ if wanted != present => ("True", "SucceededRescale", "the autoscaler has changed the replicas"),
                (_, None) => ("True", "SucceededGetScale", "the workload exists"),
                (_, Some(recommendation)) if recommendation < smoothed.steady => {
                    ("True", "ScaleDownStabilized", "the load was higher lately")
                }
                (_, Some(recommendation)) if recommendation > smoothed.steady => {
                    ("True", "ScaleUpStabilized", "the load was lower lately")
                }
                _ => ("True", "ReadyForNewScale", "no stabilization window holds the replicas"),
            };
        self.conditions.set("AbleToScale", status, reason, message);
        (self.status.current_replicas, self.status.desired_replicas) = (present, wanted);
        if wanted == present {
            return;
        }

        let cause = match recommendation {
            Some(recommendation) if wanted > present && recommendation.replicas >= wanted => {
                format!("{} above target", metric::title(recommendation.metric))
            }
            _ if wanted > present => "Current number of replicas below Spec.MinReplicas".to_owned(),
            _ if present > spec.max_replicas => "Current number of replicas above Spec.MaxReplicas".to_owned(),
            _ => "All metrics below target".to_owned(),
        };

        history.changes.push((now, present));
        self.status.last_scale_time = Some(now);
        self.plan.events.push(("SuccessfulRescale", format!("New size: {wanted}; reason: {cause}")));
        self.plan.writes.push(PlannedWrite::Scale(scale.workload.clone(), i32::try_from(wanted).unwrap_or(i32::MAX)));
    }

    /// Clamps the replica count to `minReplicas` and `maxReplicas`, and sets the `ScalingLimited` condition.
    fn bound(&mut self, Smoothed { steady, allowed }: Smoothed) -> i64 {
        let least = self.scaler.spec().min_replicas.unwrap_or(1);
        let most = self.scaler.spec().max_replicas;
        let bounded = allowed.max(least).min(most);
        let (reason, message) = match bounded {
            _ if bounded == steady => ("DesiredWithinRange", "the replicas are within their bounds"),
            _ if bounded == most && steady > most => ("TooManyReplicas", "the load needs more than maxReplicas"),
            _ if bounded == least && steady < least => ("TooFewReplicas", "the load needs fewer than minReplicas"),
            _ if bounded < steady => ("ScaleUpLimit", "the load rises faster than the replicas may"),
            _ => ("ScaleDownLimit", "the load falls faster than the replicas may"),
        };
        self.conditions.set("ScalingLimited", if bounded == steady { "False" } else { "True" }, reason, message);
        bounded
    }

    /// `None` if the metrics allow no decision. Also sets the condition `ScalingActive` and `currentMetrics`.
    fn recommendation(&mut self, scale: &Scale, history: &mut ScalingHistory) -> Option<Recommendation<'a>> {
        let scaler = self.scaler;
        let view = self.context.view;
        if scale.replicas == 0 {
            self.conditions.set("ScalingActive", "False", "ScalingDisabled", "the workload has 0 replicas");
            return None;
        }
        if scale.is_asleep {
            self.conditions.set("ScalingActive", "False", "TargetSleeping", "the workload sleeps");
            return None;
        }

        let selector = match &scale.selector {
            Ok(selector) => selector,
            Err(why) => {
                self.fail("ScalingActive", "InvalidSelector", why.clone());
                return None;
            }
        };
        let selected = view.select(Kind::Pod, &scaler.meta().namespace, selector);
        let complete: Vec<_> = selected.iter().filter_map(|pod| view.get(Kind::Pod, &pod.key())).collect();
        let situation = WorkloadState {
            scale,
            selector,
            pods: pods::pods(&complete).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod)).collect(),
            tolerated: tolerated_ratios(scaler.spec().behavior.as_ref()),
        };

        // Startup work must not count as load, so readings begin when the pod is ready.
        let is_ready = |name: &str| {
            view.get(Kind::Pod, &scaler.key_of(name)).is_some_and(|pod| pod.as_pod().is_some_and(pods::is_ready))
        };

        let inputs = self.inputs;
        let measurements =
            history.meter.read(inputs.usage.iter().filter(|usage| is_ready(&usage.pod)), self.context.now);
        self.highest(scale.replicas, |metric| match metric::source(metric) {
            MetricSource::Resource(source) => resource::propose(&source, &measurements, &situation),
            MetricSource::Adapter(source) => {
                adapter::propose(&source, &inputs.answers, &situation).map_err(MetricError::Failed)
            }
        })
    }

    fn highest(
        &mut self,
        present: i64,
        propose: impl Fn(&MetricSpec) -> Result<Proposal, MetricError>,
    ) -> Option<Recommendation<'a>> {
        let mut recommendations = Vec::new();
        let mut problem = None;

        // kubectl matches entries to metrics by position, so a failed metric gets an entry too.
        let mut entries = Vec::new();
        for metric in &self.scaler.spec().metrics {
            let mut measured = None;
            match propose(metric) {
                Ok(Proposal { replicas, current }) => {
                    measured = Some(current);
                    recommendations.push(Recommendation { replicas, metric });
                }
                Err(error) => {
                    let (MetricError::NotMeasuredYet(why) | MetricError::Failed(why)) = &error;
                    let message = format!("unable to get {}: {why}", metric::title(metric));
                    let failure = (metric::failure_reason(metric), message);
                    if matches!(error, MetricError::Failed(_)) {
                        self.plan.warning.get_or_insert_with(|| failure.clone());
                    }
                    problem.get_or_insert(failure);
                }
            }
            entries.push(metric::status(metric, measured));
        }

        if !recommendations.is_empty() {
            self.status.current_metrics = entries;
        }

        // A metric without a value might need all current pods, so the other metrics may not scale down.
        let highest = recommendations.into_iter().max_by_key(|recommendation| recommendation.replicas);
        let highest = highest.filter(|recommendation| problem.is_none() || recommendation.replicas >= present);
        match problem.filter(|_| highest.is_none()) {
            Some((reason, message)) => self.conditions.set("ScalingActive", "False", reason, &message),
            None => self.conditions.set("ScalingActive", "True", "ValidMetricFound", "the replicas follow the metrics"),
        }

        highest
    }
}
