//! Generates the load of a chaos run: it keeps creating and deleting pods and ConfigMaps. It records each response as
//! an *expectation*, the state that the object must have from then on.

use super::super::Cluster;
use super::history::{Expectation, Expectations, Listed, MOVABLE};
use super::processes::{NAME_VARIABLE, SLEEP_SECONDS};
use super::random::Random;
use super::{Shared, lock};
use crate::run;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The load keeps about this many objects. With this number, each node has both ordinary pods and movable ones (which
/// fail over when their node is lost), and a pod lives for several rounds of faults.
pub const OBJECTS: usize = 40;
/// The delay before each deletion, and after a failed call.
const PAUSE: Duration = Duration::from_millis(700);

/// Makes calls until the run ends.
pub fn run(cluster: &Cluster, shared: &Shared, seed: u64) {
    let mut random = Random(!seed);
    for number in 0.. {
        if shared.is_over.load(Ordering::Relaxed) {
            return;
        }

        let existing: Vec<String> = names(&lock(&shared.expectations), Expectation::Exists);
        let (name, expectation, outcome) = if existing.len() < OBJECTS {
            let (name, manifest) = object(number, random.below(5));
            (name.clone(), Expectation::Exists, apply(cluster, &manifest))
        } else {
            std::thread::sleep(PAUSE);
            let name = existing[random.below(existing.len())].clone();
            lock(&shared.expectations).insert(name.clone(), Expectation::Nothing);
            (name.clone(), Expectation::Deleted, cluster.minictl(&["delete", &name, "--wait=false"]).map(drop))
        };
        if outcome.is_err() {
            shared.note(&format!("no answer for {name}"));
            std::thread::sleep(PAUSE);
        }
        lock(&shared.expectations).insert(name, if outcome.is_ok() { expectation } else { Expectation::Nothing });
    }
}

/// The objects with this expected state.
pub fn names(expectations: &Expectations, wanted: Expectation) -> Vec<String> {
    expectations.iter().filter(|(_, expectation)| **expectation == wanted).map(|(name, _)| name.clone()).collect()
}

/// The name and manifest of a new object. `choice` is 0 for a ConfigMap, 1 or 2 for a movable pod, and 3 or 4 for an
/// ordinary pod. A pod's app container ignores SIGTERM, because the kernel does not deliver it to a container's first
/// process unless that process has a handler.
fn object(number: u64, choice: usize) -> (String, String) {
    let (name, annotations) = match choice {
        0 => {
            let manifest = format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: map-{number}}}}}");
            return (format!("configmap/map-{number}"), manifest);
        }
        1 | 2 => (format!("{MOVABLE}{number}"), "minipod.dev/on-node-loss: Move"),
        _ => (format!("stay-{number}"), ""),
    };

    let image = "image: minipod.local/busybox, imagePullPolicy: IfNotPresent";
    // The init container has the pull policy `Always`, so every start of a pod needs the registry.
    let manifest = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\nspec:\n  \
         terminationGracePeriodSeconds: 1\n  volumes: [{{name: memory, emptyDir: {{medium: Memory}}}}]\n  \
         initContainers: [{{name: init, image: minipod.local/busybox, imagePullPolicy: Always, command: ['true']}}]\n  \
         containers:\n  - {{name: app, {image}, command: [sleep, '{SLEEP_SECONDS}'],\n     \
         env: [{{name: {NAME_VARIABLE}, value: {name}}}], resources: {{requests: {{cpu: 20m, memory: 16Mi}}}},\n     \
         volumeMounts: [{{name: memory, mountPath: /memory}}]}}\n"
    );
    (format!("pod/{name}"), manifest)
}

fn apply(cluster: &Cluster, manifest: &str) -> Result<(), String> {
    let file = run::target().join("compose/load.yaml");
    std::fs::write(&file, manifest).map_err(|e| format!("write {}: {e}", file.display()))?;
    cluster.minictl(&["apply", "-f", &file.to_string_lossy()]).map(drop)
}

/// Lists the pods and ConfigMaps.
pub fn list(cluster: &Cluster) -> Result<BTreeMap<String, Listed>, String> {
    let template = r#"jsonpath={range .items[*]}{.metadata.name},{.metadata.deletionTimestamp},{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}"#;
    let mut all = BTreeMap::new();
    for kind in ["pod", "configmap"] {
        for line in cluster.minictl(&["get", kind, "-o", template])?.lines() {
            let [name, deletion, ready] = line.split(',').collect::<Vec<_>>()[..] else {
                return Err(format!("minictl get {kind} has printed {line:?}"));
            };
            let object = Listed { is_terminating: !deletion.is_empty(), is_ready: kind != "pod" || ready == "True" };
            all.insert(format!("{kind}/{name}"), object);
        }
    }

    Ok(all)
}
