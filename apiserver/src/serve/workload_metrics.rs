//! Metrics about sleeping (scaled-to-zero or frozen) workloads and sidecar rollouts. They are derived from stored
//! objects, so every API server exports them.

use minipod_api_types::ClusterView;
use minipod_component_base::metrics::Registry;
use minipod_proto::{
    sidecars::{self, Phase, Sidecar},
    sleep::{AFTER, CannotWake, Sleeping},
    templates::SLEEPING_KINDS,
    v1::Object,
};

/// The name, the help text and the value of a gauge.
type Gauge = (&'static str, &'static str, usize);

/// Adds the metrics to the registry of one scrape.
pub(super) fn add(registry: &Registry, view: &dyn ClusterView) {
    for kind in SLEEPING_KINDS.into_iter().chain(sidecars::KINDS) {
        for object in view.list(kind, "") {
            let meta = object.meta();
            let labels = [("kind", kind.name()), ("namespace", &meta.namespace), ("name", &meta.name)];
            let gauges = if SLEEPING_KINDS.contains(&kind) { sleep_gauges(&object) } else { rollout_gauges(&object) };
            for (name, help, value) in gauges {
                registry.gauge(name, &labels, help).set(value.try_into().unwrap_or(i64::MAX));
            }
        }
    }
}

fn sleep_gauges(workload: &Object) -> Vec<Gauge> {
    if !workload.meta().annotations.contains_key(AFTER) {
        return Vec::new();
    }

    let status = &workload.to_json()["status"];
    let sleeps = Sleeping::of(status).is_some_and(|it| it.state.is_asleep());
    let is_down = CannotWake::while_down(status).is_some();
    vec![
        ("minipod_workload_sleeping", "1 while the workload is frozen or stopped.", sleeps.into()),
        ("minipod_workload_cannot_wake", "1 if the workload has stopped, and can get no ready pod.", is_down.into()),
    ]
}

fn rollout_gauges(object: &Object) -> Vec<Gauge> {
    let Some(Sidecar { status, .. }) = object.as_document().and_then(Sidecar::read) else { return Vec::new() };
    let has_failed = matches!(status.phase, Phase::RollingBack | Phase::RolledBack | Phase::Failed);
    vec![
        ("minipod_sidecar_release_failed", "1 if the rollout of the newest revision has failed.", has_failed.into()),
        ("minipod_sidecar_waiting_pods", "Pods whose change waits, for example for a budget.", status.waiting_pods),
        ("minipod_sidecar_skipped_pods", "Selected pods that cannot get the sidecar.", status.skipped_pods),
        ("minipod_sidecar_left_out_pods", "Selected pods that are too old for attach: NewPods.", status.left_out_pods),
    ]
}
