//! Renders the kubelet endpoint ("page") `/metrics/probes`.

use minipod_component_base::exposition::{Exposition, labels};
use minipod_proto::Resource;

use super::durations::add_histogram;
use crate::pod::host::PodHost;

pub(super) fn page(host: &PodHost) -> String {
    let probes = host.metrics.counts().probes.clone();
    let mut page = Exposition::default();
    let mut results = page.counter("prober_probe_total", "Probes by their result.");
    let mut durations = Vec::new();
    for (uid, of_pod) in &probes {
        let Some(state) = host.states.get(uid) else { continue };
        for probe in of_pod {
            let names = labels(&[
                ("container", &probe.container),
                ("namespace", state.pod.namespace()),
                ("pod", state.pod.name()),
                ("probe_type", probe.kind),
            ]);

            let failed = probe.performed.failed;
            let successful = probe.performed.count - failed;
            for (result, count) in [("successful", successful), ("failed", failed), ("unknown", probe.unknown)] {
                results.sample(&names.and(&[("pod_uid", &uid.0), ("result", result)]), count);
            }
            durations.push((names, probe.performed));
        }
    }

    add_histogram(&mut page, "prober_probe_duration_seconds", "Time that a probe takes.", &durations);
    page.finish()
}
