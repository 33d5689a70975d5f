//! Computes an autoscaler's replica count from `Resource` and `ContainerResource` metrics: the CPU and memory usage
//! that the nodes measure.

use minipod_api_types::MetricValueStatus;
use minipod_proto::{
    Resource,
    quantity::Quantity,
    resources::{self, CPU, MEMORY},
};

use super::{
    PERIOD_S,
    meter::AveragedUsage,
    metric::ResourceSource,
    proposal::{MetricError, Proposal, WorkloadState},
};
use crate::{owner::count, pods};

pub(super) fn propose(
    source: &ResourceSource,
    usage: &[AveragedUsage],
    situation: &WorkloadState,
) -> Result<Proposal, MetricError> {
    let present = situation.scale.replicas;
    let target = source.target;
    let resource = source.name;
    if ![CPU, MEMORY].contains(&resource) {
        return Err(MetricError::Failed("minipod measures only the resources cpu and memory".to_owned()));
    }

    let amount =
        |quantity: Quantity| if resource == CPU { quantity.milli_value_ceil() } else { quantity.value_ceil() } as f64;
    let mut used = 0.0;
    let mut target_value = 0.0;
    let mut requested = 0.0;
    let mut measured = 0;

    // The targets of the pods that do not count as measured: pods that are not ready, and ready pods without
    // measurements.
    let mut unready = Vec::new();
    let mut missing = Vec::new();
    for pod in &situation.pods {
        // An injected sidecar (`helper` in the API) counts only if the metric names it, so that another team's rollout
        // does not scale the app.
        let is_meant = |container: &str| match source.container {
            Some(name) => name == container,
            None => pod.spec().helpers.iter().all(|helper| helper.name() != container),
        };

        let sidecars = pod.spec().init_containers.iter().filter(|init| init.is_sidecar());
        let meant = pod.spec().containers.iter().chain(sidecars).filter(|container| is_meant(&container.name));
        let requests =
            meant.map(|container| resources::container_requests(container).map_or(0, |all| all.get(resource)));
        let request = requests.map(|request| (request > 0).then_some(request as f64)).sum::<Option<f64>>();
        let pod_target = match target.average_utilization {
            Some(percent) => {
                request.ok_or_else(|| {
                    MetricError::Failed(format!("a container of pod {} requests no {resource}", pod.name()))
                })? * percent as f64
                    / 100.0
            }
            None => target.average_value().parse().map(amount).unwrap_or_default(),
        };

        let measurements =
            usage.iter().filter(|measurement| measurement.pod == pod.name() && is_meant(measurement.container));
        let measurements = measurements
            .map(|measurement| if resource == CPU { measurement.cpu_milli } else { Some(measurement.memory_bytes) });

        // A pod counts as measured only if all its measured containers have a value.
        match measurements.reduce(|a, b| Some(a? + b?)).flatten() {
            _ if !pods::is_ready(pod) => unready.push(pod_target),
            None => missing.push(pod_target),
            Some(own) => {
                (used, target_value, requested, measured) =
                    (used + own, target_value + pod_target, requested + request.unwrap_or(0.0), measured + 1)
            }
        }
    }

    if target_value <= 0.0 {
        let delay = if resource == CPU { format!("; an average takes {PERIOD_S} s") } else { String::new() };
        return Err(MetricError::NotMeasuredYet(format!("no ready pod has figures of its {resource}{delay}")));
    }

    let current = MetricValueStatus {
        average_value: Some(resources::amount_text(resource, (used / measured as f64) as i64)),
        average_utilization: target.average_utilization.map(|_| i64::from((used * 100.0 / requested) as i32)),
        ..MetricValueStatus::default()
    };

    // Unmeasured pods dampen the change. For scaling up, they count as idle. For scaling down, ready pods count as
    // exactly on target, and pods that are not ready are ignored.
    let goes_up = used > target_value;
    let assumed: Vec<f64> = missing.into_iter().chain(unready.into_iter().filter(|_| goes_up)).collect();
    let assumed_target: f64 = assumed.iter().sum();
    let ratio = (used + if goes_up { 0.0 } else { assumed_target }) / (target_value + assumed_target);
    let replicas = (ratio * (measured + count(&assumed)) as f64).ceil().min(i32::MAX.into()) as i64;
    let stays = situation.tolerates(ratio) || (ratio > 1.0) != goes_up || (replicas > present) != goes_up;
    Ok(Proposal { replicas: if stays { present } else { replicas }, current })
}
