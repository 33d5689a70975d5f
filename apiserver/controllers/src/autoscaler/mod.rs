//! The HorizontalPodAutoscaler: sets the replicas of a workload according to the CPU and memory that its pods use.

mod meter;

use meter::{Figure, Meter};
use minipod_kube_schema::rules::pod_selector;
use minipod_proto::{
    Kind, Resource,
    quantity::Quantity,
    resources::{self, CPU, MEMORY},
    v1::{ContainerUsage, Pod, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    Context, ObjectRef, Plan, View, Write,
    conditions::Conditions,
    kinds::autoscaler::{Autoscaler, Behavior, Metric, Policy, PolicyType, Scalable, SelectPolicy},
    owner::{Owner, count},
    pods,
};

/// Pause between two decisions.
const PERIOD_S: i64 = 15;
/// The replicas change only if the usage differs from the target by more than this fraction.
const TOLERANCE: f64 = 0.1;
/// The default stabilization window for scaling down. The replicas do not fall below the highest number that the
/// metrics have asked for within this window.
const DOWN_WINDOW_S: i64 = 300;
/// How long `History` keeps its entries. This is the longest window or period that `behavior` may have.
const MEMORY_S: i64 = 3_600;

/// The earlier decisions of one autoscaler. They exist only in memory, as in Kubernetes.
#[derive(Debug, Default)]
pub struct History {
    /// The *wishes*: the numbers of replicas that the metrics have asked for, each with its time.
    wishes: Vec<(Time, i64)>,
    /// The time of each scaling, and the number of replicas before it.
    changes: Vec<(Time, i64)>,
    meter: Meter,
}

/// The autoscaler, and its workload if that exists. If one of them cannot be read, this plans a warning.
fn find(key: &str, view: &dyn View, plan: &mut Plan) -> Option<(Autoscaler, Option<Scalable>)> {
    let scaler = Autoscaler::read(view.get(Kind::HorizontalPodAutoscaler, key).and_then(Owner::of)?, plan)?;
    let target = &scaler.spec.scale_target_ref;
    let kind = Kind::from_name(&target.kind).filter(|kind| kind.has_scale());
    let workload = match kind.and_then(|kind| view.get(kind, &scaler.key_of(&target.name))).and_then(Owner::of) {
        Some(owner) => Some(Scalable::read(owner, plan)?),
        None => None,
    };
    Some((scaler, workload))
}

/// The label selector of the pods that must be measured for an autoscaler.
#[must_use]
pub fn selector(key: &str, view: &dyn View) -> Option<String> {
    let workload = find(key, view, &mut Plan::default())?.1?;
    Some(pod_selector(workload.kind, workload.spec()).ok()?.to_string())
}

/// Plans the next step of an autoscaler, and records the decision in `history`. `usage` has the measurements for the
/// containers of the pods that [`selector`] selects.
#[must_use]
pub fn plan(key: &str, (usage, history): (&[ContainerUsage], &mut History), context: &Context) -> Plan {
    let mut plan = Plan::default();
    let Some((scaler, workload)) = find(key, context.view, &mut plan) else {
        // A correction of the workload triggers no plan of its autoscaler.
        if plan.warning.is_some() {
            plan.wake_at(context.now.plus_seconds(PERIOD_S));
        }
        return plan;
    };
    plan.wake_at(context.now.plus_seconds(PERIOD_S));
    let mut conditions = Conditions::of(scaler.status(), context.now, None);
    let mut status = json!({"lastScaleTime": scaler.status()["lastScaleTime"]});
    if let Some(workload) = workload {
        conditions.set("AbleToScale", "True", "ReadyForNewScale", "the workload exists");
        let present = workload.spec.replicas;
        let least = scaler.spec.min_replicas.unwrap_or(1);
        let most = scaler.spec.max_replicas;
        // The work of a pod's start is no load, so the readings begin when the pod is ready.
        let is_ready = |name: &str| {
            let pod = context.view.get(Kind::Pod, &scaler.key_of(name));
            pod.is_some_and(|pod| pod.as_pod().is_some_and(pods::is_ready))
        };
        let figures = history.meter.read(usage.iter().filter(|it| is_ready(&it.pod)), context.now);
        let (wish, metrics) = measure(&scaler, &workload, &figures, &mut conditions, context);
        let steady =
            wish.map_or(present, |wish| history.steady(scaler.spec.behavior.as_ref(), present, wish, context.now));
        let wanted = if present == 0 { 0 } else { steady.max(least).min(most) };
        match steady {
            _ if steady > most => {
                conditions.set("ScalingLimited", "True", "TooManyReplicas", "the load needs more than maxReplicas")
            }
            _ if steady < least => {
                conditions.set("ScalingLimited", "True", "TooFewReplicas", "the load needs fewer than minReplicas")
            }
            _ => {
                conditions.set("ScalingLimited", "False", "DesiredWithinRange", "the replicas are within their bounds")
            }
        }
        if wanted != present {
            history.changes.push((context.now, present));
            status["lastScaleTime"] = json!(context.now);
            plan.events.push(("SuccessfulRescale", format!("scaled {} from {present} to {wanted}", workload.name())));
            let replicas = i32::try_from(wanted).unwrap_or(i32::MAX);
            plan.writes.push(Write::Scale(ObjectRef::unchanged(&workload.object), replicas));
        }
        (status["currentReplicas"], status["desiredReplicas"], status["currentMetrics"]) =
            (present.into(), wanted.into(), metrics);
    } else {
        let message =
            "scaleTargetRef names no Deployment, StatefulSet, ReplicaSet or ReplicationController that exists";
        conditions.set("AbleToScale", "False", "FailedGetScale", message);
    }
    status["conditions"] = conditions.into_json();
    scaler.set_status(status, &mut plan);
    plan
}

/// The replicas that the metrics ask for, and the metrics for the status. The replicas are `None` if the metrics allow
/// no decision. Also sets the condition `ScalingActive`.
fn measure(
    scaler: &Autoscaler,
    workload: &Scalable,
    usage: &[Figure],
    conditions: &mut Conditions,
    context: &Context,
) -> (Option<i64>, Json) {
    let present = workload.spec.replicas;
    if present == 0 {
        conditions.set("ScalingActive", "False", "ScalingDisabled", "the workload has 0 replicas");
        return (None, Json::Null);
    }
    let selector = pod_selector(workload.kind, workload.spec()).unwrap_or_default();
    let selected = context.view.select(Kind::Pod, &scaler.meta().namespace, &selector);
    let complete: Vec<_> = selected.iter().filter_map(|pod| context.view.get(Kind::Pod, &pod.key())).collect();
    let active: Vec<&Pod> = pods::pods(&complete).map(|(_, pod)| pod).filter(|pod| pods::is_active(pod)).collect();
    let results: Vec<_> = scaler.spec.metrics.iter().map(|metric| wish(metric, &active, usage, present)).collect();
    let problem = results.iter().find_map(|result| result.as_ref().err());
    // If a metric has no measurements, it might need all current pods. So the other metrics may not scale down.
    let most =
        results.iter().flatten().map(|(wish, _)| *wish).max().filter(|most| problem.is_none() || *most >= present);
    match problem.filter(|_| most.is_none()) {
        Some(problem) => conditions.set("ScalingActive", "False", "FailedGetResourceMetric", problem),
        None => conditions.set("ScalingActive", "True", "ValidMetricFound", "the replicas follow the measurements"),
    }
    (most, results.into_iter().flatten().map(|(_, status)| status).collect())
}

/// The replicas that one metric asks for, and its entry for the status.
fn wish(metric: &Metric, pods: &[&Pod], usage: &[Figure], present: i64) -> Result<(i64, Json), String> {
    let (field, source) = match metric.r#type.as_deref() {
        Some("ContainerResource") => ("containerResource", &metric.container_resource),
        _ => ("resource", &metric.resource),
    };
    let target = &source.target;
    let resource = source.name.as_str();
    if ![CPU, MEMORY].contains(&resource) {
        return Err("minipod measures only the resources cpu and memory".to_owned());
    }
    let amount =
        |quantity: Quantity| if resource == CPU { quantity.milli_value_ceil() } else { quantity.value_ceil() } as f64;
    let (mut used, mut aim, mut requested, mut measured) = (0.0, 0.0, 0.0, 0);
    // The targets of the pods that do not count as measured: pods that are not ready, and ready pods without
    // measurements.
    let (mut unready, mut missing) = (Vec::new(), Vec::new());
    for pod in pods {
        // Helpers count only by name, so that another team's release does not scale the app.
        let is_meant = |container: &str| match &source.container {
            Some(name) => name == container,
            None => pod.spec().helpers.iter().all(|helper| helper.name() != container),
        };
        let running =
            pod.spec().containers.iter().chain(pod.spec().init_containers.iter().filter(|it| it.is_sidecar()));
        let requests = running
            .filter(|it| is_meant(&it.name))
            .map(|it| resources::container_requests(it).map_or(0, |it| it.get(resource)));
        let request = requests.map(|request| (request > 0).then_some(request as f64)).sum::<Option<f64>>();
        let own_aim = match target.average_utilization {
            Some(percent) => {
                request.ok_or_else(|| format!("a container of pod {} requests no {resource}", pod.name()))? * percent
                    / 100.0
            }
            None => target.average_value.parse().map(amount).unwrap_or_default(),
        };
        let figures = usage.iter().filter(|it| it.pod == pod.name() && is_meant(it.container));
        let figures = figures.map(|it| if resource == CPU { it.cpu_milli } else { Some(it.memory_bytes) });
        // A pod counts as measured only if all its measured containers have a figure.
        match figures.reduce(|a, b| Some(a? + b?)).flatten() {
            _ if !pods::is_ready(pod) => unready.push(own_aim),
            None => missing.push(own_aim),
            Some(own) => {
                (used, aim, requested, measured) =
                    (used + own, aim + own_aim, requested + request.unwrap_or(0.0), measured + 1)
            }
        }
    }
    if aim <= 0.0 {
        let delay = if resource == CPU { format!("; an average takes {PERIOD_S} s") } else { String::new() };
        return Err(format!("no ready pod has figures of its {resource}{delay}"));
    }
    let current = json!({
        "averageValue": resources::amount_text(resource, (used / measured as f64) as i64),
        "averageUtilization": target.average_utilization.map(|_| (used * 100.0 / requested) as i32),
    });
    let mut status = json!({"type": metric.r#type, field: {"name": resource, "current": current}});
    if let Some(container) = &source.container {
        status[field]["container"] = container.as_str().into();
    }
    // Unmeasured pods dampen the change. For scaling up, they count as idle. For scaling down, ready pods count as
    // exactly on target, and pods that are not ready are ignored.
    let goes_up = used > aim;
    let assumed: Vec<f64> = missing.into_iter().chain(unready.into_iter().filter(|_| goes_up)).collect();
    let assumed_aim: f64 = assumed.iter().sum();
    let ratio = (used + if goes_up { 0.0 } else { assumed_aim }) / (aim + assumed_aim);
    let replicas = (ratio * (measured + count(&assumed)) as f64).ceil().min(i32::MAX.into()) as i64;
    let stays = (ratio - 1.0).abs() <= TOLERANCE || (ratio > 1.0) != goes_up || (replicas > present) != goes_up;
    Ok((if stays { present } else { replicas }, status))
}

impl History {
    /// Records `wish`, and returns the number of replicas that the stabilization windows and the rate limits of
    /// `behavior` allow for it.
    fn steady(&mut self, behavior: Option<&Behavior>, present: i64, wish: i64, now: Time) -> i64 {
        let within = |list: &[(Time, i64)], seconds: i64| -> Vec<(Time, i64)> {
            list.iter().filter(|(time, _)| (0..seconds).contains(&(now.seconds - time.seconds))).copied().collect()
        };
        // Without recent wishes, another API server may have run this autoscaler until now. So the current number of
        // replicas counts as a wish.
        if within(&self.wishes, 4 * PERIOD_S).is_empty() {
            self.wishes.push((now, present));
        }
        (self.wishes, self.changes) = (within(&self.wishes, MEMORY_S), within(&self.changes, MEMORY_S));
        let up_window_s = behavior.and_then(|it| it.scale_up.stabilization_window_seconds).unwrap_or(0);
        let down_window_s = behavior.and_then(|it| it.scale_down.stabilization_window_seconds).unwrap_or(DOWN_WINDOW_S);
        let wishes = |seconds: i64| within(&self.wishes, seconds).into_iter().map(|(_, wish)| wish);
        let floor = wishes(up_window_s).fold(wish, i64::min);
        let ceiling = wishes(down_window_s).fold(wish, i64::max);
        let steady = present.max(floor).min(ceiling);
        self.wishes.push((now, wish));
        let Some(behavior) = behavior else { return steady.min((2 * present).max(4)) };
        let (rules, sign) = if steady > present { (&behavior.scale_up, 1) } else { (&behavior.scale_down, -1) };
        let step = |policy: &Policy| {
            let start = within(&self.changes, policy.period_seconds).first().map_or(present, |(_, before)| *before);
            let allowed =
                if policy.r#type == PolicyType::Pods { policy.value } else { (start * policy.value + 99) / 100 };
            (allowed - sign * (present - start)).max(0)
        };
        let steps = rules.policies.iter().map(step);
        let step = match rules.select_policy {
            SelectPolicy::Disabled => Some(0),
            SelectPolicy::Min => steps.min(),
            SelectPolicy::Max => steps.max(),
        };
        present + sign * (steady - present).abs().min(step.unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Amounts, CpuCounter};

    use super::*;
    use crate::fake::{Cluster, TEMPLATE};

    /// The replicas after each period. In each period the ready pods share one of the `loads`, given in millicores.
    fn replicas(fields: &str, loads: &[u64]) -> String {
        let template = TEMPLATE.replace("image: old", "image: old, resources: {requests: {cpu: 125m}}");
        let mut cluster = Cluster::with(&format!(
            "kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{replicas: 2, {template}}}\n---\n\
             kind: HorizontalPodAutoscaler\nmetadata: {{name: h}}\n\
             spec: {{scaleTargetRef: {{kind: ReplicaSet, name: a}}, maxReplicas: 9, {fields}}}"
        ));
        let (mut history, mut seen) = (History::default(), Vec::new());
        let mut counter = CpuCounter::default();
        for load in loads {
            let names = cluster.set_phase("", "Ready").names("Pod");
            // The sample of the moment says that the pods are idle. Only their counters show the load.
            let usage = |counter: &CpuCounter| -> Vec<_> {
                let of_pod = |pod: &str| ContainerUsage {
                    pod: pod.into(),
                    container: "c".into(),
                    used: Some(Amounts::default()),
                    cpu_counter: Some(counter.clone()),
                    ..Default::default()
                };
                names.split(' ').map(of_pod).collect()
            };
            // New pods get their first reading at the beginning of the period.
            history.meter.read(usage(&counter).iter(), cluster.context().now);
            counter.clock_micros += 15_000_000;
            counter.used_micros += load * 15_000 / names.split(' ').count() as u64;
            let plan = plan("default/h", (&usage(&counter), &mut history), &cluster.pass(PERIOD_S).context());
            seen.push(cluster.perform(plan).column("ReplicaSet", "/spec/replicas"));
        }
        seen.join(" ")
    }

    #[test]
    fn replicas_follow_the_load() {
        let slowly = "behavior: {scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 30}]}}";
        for (fields, loads, want) in [
            ("", &[200, 215, 300][..], "2 2 3"),
            ("", &[5_000, 5_000, 5_000], "4 8 9"),
            ("", &[400, 10, 10], "4 4 4"),
            ("minReplicas: 3", &[10], "3"),
            ("behavior: {scaleDown: {stabilizationWindowSeconds: 20}}", &[400, 10, 10], "4 4 1"),
            ("behavior: {scaleDown: {stabilizationWindowSeconds: 0, selectPolicy: Disabled}}", &[10, 10], "2 2"),
            (slowly, &[900, 900, 900, 900], "3 3 4 4"),
            (
                "metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 50m}}}]",
                &[200],
                "4",
            ),
            ("metrics: [{type: External}]", &[900], "2"),
        ] {
            assert_eq!(replicas(fields, loads), want, "{fields} {loads:?}");
        }
    }
}
