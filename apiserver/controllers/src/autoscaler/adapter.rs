//! Computes replica counts from `Pods`, `Object` and `External` metrics, which a metrics adapter such as KEDA provides.

use std::collections::{BTreeMap, HashMap};

use minipod_api_types::{MetricSourceType, MetricTargetType, MetricValueStatus};
use minipod_decisions::autoscaler::{MetricQuery, MetricSubject, Sample};
use minipod_proto::{Resource, quantity::Quantity, selector::LabelSelector, v1::Pod};

use super::{
    metric::AdapterSource,
    proposal::{Proposal, WorkloadState},
};
use crate::{owner::count, pods};

/// The response to each query, or its error.
pub type AdapterResponses = BTreeMap<MetricQuery, Result<Vec<Sample>, String>>;

pub(super) fn query(source: &AdapterSource, pods: &LabelSelector) -> Result<MetricQuery, String> {
    let selector = source.metric.selector.as_ref().map(LabelSelector::from_message).transpose();
    let selector = selector.map_err(|why| format!("metric.selector: {why}"))?.unwrap_or_default();
    let subject = match source.kind {
        MetricSourceType::Pods => MetricSubject::Pods(pods.to_string()),
        MetricSourceType::Object => MetricSubject::Object(source.described_object.into()),
        _ => MetricSubject::External,
    };
    Ok(MetricQuery { metric: source.metric.name.clone(), selector: selector.to_string(), subject })
}

pub(super) fn propose(
    source: &AdapterSource,
    responses: &AdapterResponses,
    situation: &WorkloadState,
) -> Result<Proposal, String> {
    let kind = source.kind;
    let response = responses.get(&query(source, situation.selector)?);
    let samples = response.ok_or("the autoscaler has changed during the measurement")?.as_ref()?;
    if samples.is_empty() {
        return Err("no metrics returned from the adapter".to_owned());
    }
    if *kind == MetricSourceType::Object && samples.len() > 1 {
        return Err(format!("the adapter returns {} values for the object: want one", samples.len()));
    }

    let target = source.target;
    let is_average = match kind {
        MetricSourceType::Pods => true,
        MetricSourceType::Object => target.r#type == MetricTargetType::AverageValue,
        _ => !target.average_value().is_empty(),
    };
    let (field, target_value) =
        if is_average { ("averageValue", target.average_value()) } else { ("value", target.value()) };
    let target_milli = target_value.parse().map(Quantity::milli_value_ceil).ok().filter(|milli| *milli > 0);
    let target_milli =
        target_milli.ok_or_else(|| format!("target.{field}: found {target_value:?}: want a positive quantity"))? as f64;
    let total_milli = samples.iter().map(|sample| sample.milli as f64).sum();
    let Estimate { replicas, shown_milli } = match kind {
        MetricSourceType::Pods => of_each_pod(samples, target_milli, situation)?,
        _ if is_average => shared_by_pods(total_milli, target_milli, situation),
        _ => of_whole(total_milli, target_milli, situation)?,
    };
    let shown = Some(Quantity::from_milli(shown_milli as i64).to_string());
    let (average_value, value) = if is_average { (shown, None) } else { (None, shown) };
    Ok(Proposal { replicas, current: MetricValueStatus { value, average_value, ..MetricValueStatus::default() } })
}

struct Estimate {
    replicas: i64,
    /// The value for the status.
    shown_milli: f64,
}

fn rounded_up(replicas: f64) -> i64 {
    replicas.ceil().clamp(0.0, i32::MAX.into()) as i64
}

/// For a per-replica target (`AverageValue`), such as a queue length.
fn shared_by_pods(total_milli: f64, target_milli: f64, situation: &WorkloadState) -> Estimate {
    let existing = situation.scale.status_replicas;
    let stays = situation.tolerates(total_milli / (target_milli * existing as f64));
    Estimate {
        replicas: if stays { existing } else { rounded_up(total_milli / target_milli) },
        shown_milli: (total_milli / existing.max(1) as f64).ceil(),
    }
}

/// For a target on the value itself (`Value`), which more ready pods would lower.
fn of_whole(total_milli: f64, target_milli: f64, situation: &WorkloadState) -> Result<Estimate, String> {
    let ratio = total_milli / target_milli;
    let ready = count(situation.pods.iter().filter(|pod| pods::is_ready(pod)));
    let replicas = match situation.tolerates(ratio) {
        true => situation.scale.replicas,
        false if situation.pods.is_empty() => return Err("no pods returned by selector".to_owned()),
        false => rounded_up(ratio * ready as f64),
    };
    Ok(Estimate { replicas, shown_milli: total_milli })
}

/// The target is for the mean of the pods' values.
fn of_each_pod(samples: &[Sample], target_milli: f64, situation: &WorkloadState) -> Result<Estimate, String> {
    let values: HashMap<&str, f64> = samples.iter().map(|sample| (&*sample.object, sample.milli as f64)).collect();
    let started: Vec<&&Pod> = situation.pods.iter().filter(|pod| pod.status().phase == "Running").collect();
    let measured: Vec<f64> = started.iter().filter_map(|pod| values.get(pod.name()).copied()).collect();
    if measured.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
    }

    let sum_milli: f64 = measured.iter().sum();
    let mean_milli = (sum_milli / measured.len() as f64).trunc();

    // Pods without a value dampen the change. When scaling up they count as idle. When scaling down, the running ones
    // count as exactly on target.
    let goes_up = mean_milli > target_milli;
    let counted = if goes_up { situation.pods.len() } else { started.len() };
    let assumed_milli = if goes_up { 0.0 } else { (counted - measured.len()) as f64 * target_milli };
    let ratio = ((sum_milli + assumed_milli) / counted as f64).trunc() / target_milli;
    let replicas = rounded_up(ratio * counted as f64);
    let present = situation.scale.replicas;
    let turns = (ratio > 1.0) != goes_up || (replicas > present) != goes_up;
    let stays = situation.tolerates(ratio) || (counted > measured.len() && turns);
    Ok(Estimate { replicas: if stays { present } else { replicas }, shown_milli: mean_milli })
}
