//! Tests the upgrade from version 0.1.1 while Deployments, StatefulSets with data and Services serve requests. No
//! container may restart, no workload may roll, no request may fail, and a NetworkPolicy must be enforced throughout.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use minipod_tests::cluster::{bin_dir, example};

use crate::daemons::{Daemons, NODES, SERVERS, minictl};
use crate::evidence::{assert_same, await_more_lines};
use crate::old_user::OldUser;
use crate::support::{planted, temporary};
use crate::{inactive_objects, pod_defaults};

/// The manifests to apply in addition to the `shop` example.
const OBJECTS: &str = include_str!("second_release.yaml");
const CUSTOM_RESOURCES: &str = include_str!("../../../deploy/extensions/backups.yaml");
const WORKLOADS: [&str; 5] =
    ["deployment/shop", "deployment/stranger", "statefulset/db", "statefulset/archive", "daemonset/client"];
const PODS_WITH_DATA: [&str; 2] = ["db-0", "archive-0"];
/// A pod in the scope of the quota `no-affinity`.
const POD_WITH_AFFINITY: &str = "{apiVersion: v1, kind: Pod, metadata: {name: apart}, spec: {containers: [{name: main, \
    image: minipod.local/busybox}], affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
    [{topologyKey: kubernetes.io/hostname, namespaces: [other], labelSelector: {}}]}}}}";

/// Kinds, and the fields of their objects that an upgrade must leave unchanged.
const UNCHANGED: [(&str, &str); 11] = [
    ("pods", "{.status.containerStatuses[*].restartCount} {.status.containerStatuses[*].state} {.status.podIP}"),
    ("deployments", "{.metadata.generation} {.spec} {.status.readyReplicas}"),
    ("replicasets", "{.metadata.generation} {.spec}"),
    ("statefulsets", "{.metadata.generation} {.spec} {.status.updateRevision} {.status.readyReplicas}"),
    ("daemonsets", "{.metadata.generation} {.spec} {.status.numberReady}"),
    ("controllerrevisions", "{.revision}"),
    ("cronjobs", "{.spec}"),
    ("services", "{.spec} {.status}"),
    ("persistentvolumeclaims", "{.spec} {.status.phase}"),
    ("secrets", "{.data}"),
    ("backups", "{.metadata.generation} {.spec}"),
];

fn create_workloads(user: &OldUser, evidence: &Path) {
    let objects = OBJECTS.replace("EVIDENCE", &evidence.to_string_lossy());
    for manifest in [&planted::secret("one"), &example("shop.yaml"), CUSTOM_RESOURCES, &objects] {
        planted::apply(manifest, |apply| user.run(apply));
    }

    // The example's backup must not begin during the test, whatever the time of day.
    user.run(&["patch", "cronjob", "backup", "-p", r#"{"spec":{"suspend":true}}"#]);
    for workload in WORKLOADS {
        user.run(&["rollout", "status", workload]);
    }
    for pod in PODS_WITH_DATA {
        user.run(&["exec", pod, "--", "sh", "-c", "echo $HOSTNAME >/data/mark"]);
    }
}

/// Waits for more requests from the allowed clients and from the blocked one ("stranger"), and checks all results so
/// far.
fn assert_served(evidence: &Path, after: &str) {
    let is_right = |writer: &str, line: &str| match writer {
        "stranger" => line == "denied",
        _ => line == "tea" || line == "version 1 sells tea",
    };
    for (writer, more) in [(NODES[0], 20), (NODES[1], 20), ("stranger", 2)] {
        let lines = await_more_lines(&evidence.join(writer), more);
        let wrong: Vec<_> = lines.iter().filter(|line| !is_right(writer, line)).collect();
        assert!(wrong.is_empty(), "{writer} after {after}: {wrong:?}");
    }
}

/// Replaces all daemons in the documented order, and checks the cluster after each.
fn upgrade_all(user: &OldUser, daemons: &mut Daemons, evidence: &Path) {
    let before = user.state("default", &UNCHANGED);
    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        user.upgrade(daemons, name);
        if name == scheduler {
            pod_defaults::with_old_agents(user);
        }
        assert_served(evidence, name);
        assert_same(&before, &user.state("default", &UNCHANGED), name);
    }
}

#[test]
#[ignore = "needs the programs of version 0.1.1: cargo xtask upgrade-test"]
fn a_rolling_upgrade_rolls_no_workload_and_loses_no_request() {
    for store in ["embedded", "etcd"] {
        let user = OldUser::of("MINIPOD_SECOND_RELEASE_BIN");
        let evidence = temporary();
        let mut daemons = user.start_cluster(store);
        create_workloads(&user, evidence.path());
        inactive_objects::store(&user, &daemons);
        user.await_a_round_of_work("start");
        fs::write(evidence.path().join("go"), "").expect("written");
        assert_served(evidence.path(), "the start");

        let refused = std::thread::scope(|scope| {
            // The reader stops when `running` is dropped, which also happens on a panic.
            let (running, ended) = mpsc::channel::<()>();
            let user = &user;
            let reader = scope.spawn(move || {
                let mut refused = Vec::new();
                while ended.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                    refused.extend(user.try_once(&["get", "secret", "one"]).err());
                    refused.extend(user.try_once(&["get", "backups", "nightly"]).err());
                }
                refused
            });

            upgrade_all(user, &mut daemons, evidence.path());
            drop(running);
            reader.join().expect("the reader")
        });
        assert!(refused.is_empty(), "{store}: requests to the API have failed: {refused:#?}");
        minictl(&bin_dir(), &user.home, &["check"]).expect("all invariants hold");

        pod_defaults::with_new_agents(&user);
        inactive_objects::wake(&user);

        // The upgrade denies nothing that was allowed.
        user.run(&["get", "clusterrolebinding", "minipod:external-ips"]);
        planted::apply(POD_WITH_AFFINITY, |apply| user.try_once(apply))
            .expect("the stored quota and policy have no effect");
        user.run(&["delete", "namespace", "finalized"]);

        // A pod that the new daemons create finds the data of the old one.
        for pod in PODS_WITH_DATA {
            user.run(&["delete", "pod", pod]);
            assert_eq!(user.run(&["exec", pod, "--", "cat", "/data/mark"]).trim(), pod, "{store}");
        }
    }
}
