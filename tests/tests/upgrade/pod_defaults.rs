//! Checks the three pod defaults that version 0.1.1 lacks: two tolerations, the ServiceAccount token volume, and the
//! Service environment variables.

use minipod_tests::cluster::bin_dir;

use crate::daemons::minictl;
use crate::old_user::OldUser;
use crate::support::{planted, until};

const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// A pod that version 0.1.1 has created.
const OLD_POD: &str = "archive-0";

fn manifest(namespace: &str, name: &str, label: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: {namespace}, labels: {{step: {label}}}}}, \
         spec: {{terminationGracePeriodSeconds: 0, tolerations: [{{key: own, operator: Exists}}], containers: \
         [{{name: main, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '3600']}}]}}}}"
    )
}

/// Starts a pod that has its token, and returns its environment.
fn run_pod(user: &OldUser, namespace: &str, name: &str) -> String {
    planted::apply(&manifest(namespace, name, "created"), |apply| user.run(apply));
    user.run(&["exec", "-n", namespace, name, "--", "test", "-s", TOKEN]);
    user.run(&["exec", "-n", namespace, name, "--", "env"])
}

/// The pod's generation, tolerations, volumes and mounts.
fn additions(user: &OldUser, namespace: &str, name: &str) -> String {
    let fields = "jsonpath={.metadata.generation} {.spec.tolerations[*].key} {.spec.volumes[*].name} \
                  {.spec.containers[*].volumeMounts[*].name}";
    until("the pod", || minictl(&bin_dir(), &user.home, &["get", "pod", "-n", namespace, name, "-o", fields]))
}

/// Call this when the API servers are upgraded and the agents are not.
pub fn with_old_agents(user: &OldUser) {
    // The last old API server still counts as running for a few seconds.
    let created = until("a pod with the defaults", || {
        run_pod(user, "probes", "new");
        let created = additions(user, "probes", "new");
        if created.contains("node.kubernetes.io/unreachable") && created.contains("kube-api-access-") {
            return Ok(created);
        }
        user.run(&["delete", "pod", "-n", "probes", "new"]);
        Err(created)
    });

    // The old minictl sends neither the volume nor the record of the tolerations.
    let replace = |apply: &[&str]| user.run(&[&["replace"], &apply[1..]].concat());
    planted::apply(&manifest("probes", "new", "applied"), |apply| user.run(apply));
    planted::apply(&manifest("probes", "new", "replaced"), replace);
    user.run(&["label", "pod", "-n", "probes", "new", "more=labels"]);
    let export = user.run(&["get", "pod", "-n", "probes", "new", "-o", "yaml"]).replace("replaced", "exported");
    let lines: Vec<&str> = export.lines().filter(|line| !line.starts_with("  resourceVersion:")).collect();
    planted::apply(&lines.join("\n"), replace);
    assert_eq!(additions(user, "probes", "new"), created);
}

/// Call this when all daemons are upgraded.
pub fn with_new_agents(user: &OldUser) {
    user.run(&["label", "pod", OLD_POD, "more=labels"]);
    let stored = additions(user, "default", OLD_POD);
    assert!(!stored.contains("node.kubernetes.io") && !stored.contains("kube-api-access-"), "{stored}");
    user.run(&["exec", OLD_POD, "--", "test", "-s", TOKEN]);
    user.run(&["exec", "-n", "probes", "new", "--", "test", "-s", TOKEN]);

    assert!(!run_pod(user, "default", "without-links").contains("SHOP_SERVICE_HOST="));
    user.run(&["annotate", "namespace", "default", "minipod.dev/service-links-"]);
    assert!(run_pod(user, "default", "with-links").contains("SHOP_SERVICE_HOST="));
}
