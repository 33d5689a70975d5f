//! Upgrades from version 0.1.1 while Deployments, StatefulSets with data and Services answer requests. No container may
//! restart, no workload may roll, no request may fail, and a NetworkPolicy must hold all the time.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use minipod_tests::cluster::{bin_dir, example, image};
use tempfile::TempDir;

use crate::daemons::{Daemons, NODES, SERVERS, minictl, old_programs};
use crate::support::{planted, temporary, until};
use crate::{dormant, pod_defaults};

/// The manifests beside the example shop.
const OBJECTS: &str = include_str!("second_release.yaml");
const CUSTOM_RESOURCES: &str = include_str!("../../../deploy/extensions/backups.yaml");
const WORKLOADS: [&str; 5] =
    ["deployment/shop", "deployment/stranger", "statefulset/db", "statefulset/archive", "daemonset/client"];
const PODS_WITH_DATA: [&str; 2] = ["db-0", "archive-0"];
/// A pod in the scope of the quota `no-affinity`.
const POD_WITH_AFFINITY: &str = "{apiVersion: v1, kind: Pod, metadata: {name: apart}, spec: {containers: [{name: main, \
    image: minipod.local/busybox}], affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
    [{topologyKey: kubernetes.io/hostname, namespaces: [other], labelSelector: {}}]}}}}";

/// Kinds, and the fields of their objects that an upgrade must leave as they are.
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

/// A user who keeps the minictl of version 0.1.1.
pub struct OldUser {
    bin: PathBuf,
    pub home: TempDir,
}

impl OldUser {
    fn try_once(&self, arguments: &[&str]) -> Result<String, String> {
        minictl(&self.bin, &self.home, arguments)
    }

    /// Runs minictl until it succeeds.
    pub fn run(&self, arguments: &[&str]) -> String {
        until(&format!("minictl {arguments:?}"), || self.try_once(arguments))
    }

    /// Starts a cluster, and makes it the current context.
    fn start_cluster(&self, store: &str) -> Daemons {
        let message = self.try_once(&["up", "--isolated", "--apiservers=3", "--store", store]).expect("a cluster");
        let servers = message.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER=")).expect("addresses");
        self.run(&["config", "set-context", "old", "--server", servers]);
        self.run(&["config", "use-context", "old"]);
        Daemons::find(&self.run(&["get", "node", NODES[0], "-o", "jsonpath={.status.addresses[0].address}"]))
    }

    fn create_workloads(&self, evidence: &Path) {
        self.run(&["image", "load", &image("busybox").to_string_lossy()]);
        self.run(&["create", "namespace", "probes"]);
        let objects = OBJECTS.replace("EVIDENCE", &evidence.to_string_lossy());
        for manifest in [&planted::secret("one"), &example("shop.yaml"), CUSTOM_RESOURCES, &objects] {
            planted::apply(manifest, |apply| self.run(apply));
        }
        // The example's backup must not begin during the test, whatever the time of day.
        self.run(&["patch", "cronjob", "backup", "-p", r#"{"spec":{"suspend":true}}"#]);
        for workload in WORKLOADS {
            self.run(&["rollout", "status", workload]);
        }
        for pod in PODS_WITH_DATA {
            self.run(&["exec", pod, "--", "sh", "-c", "echo $HOSTNAME >/data/mark"]);
        }
    }

    /// Proves that controllers, scheduler and agents have done their work: a new DaemonSet gets a ready pod on each
    /// node.
    fn await_a_round_of_work(&self, name: &str) {
        let manifest = format!(
            "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: {name}, namespace: probes}}, spec: {{selector: \
             {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{containers: \
             [{{name: main, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '3600']}}]}}}}}}}}"
        );
        planted::apply(&manifest, |apply| self.run(apply));
        let ready = ["get", "daemonset", name, "-n", "probes", "-o", "jsonpath={.status.numberReady}"];
        until("a pod on each node", || match self.try_once(&ready)? {
            count if count.trim() == NODES.len().to_string() => Ok(()),
            count => Err(format!("{count} are ready")),
        });
    }

    /// One line for each object, with the fields of [`UNCHANGED`].
    fn state(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, fields) in UNCHANGED {
            let format =
                format!(r#"jsonpath={{range .items[*]}}{{.metadata.name}} {{.metadata.uid}} {fields}{{"\n"}}{{end}}"#);
            let objects = self.run(&["get", kind, "-o", &format]);
            assert!(!objects.trim().is_empty(), "there are no {kind}");
            lines.extend(objects.lines().map(|object| format!("{kind} {object}")));
        }
        lines
    }
}

/// The lines that a pod has written so far.
fn lines_of(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
}

/// Waits for more requests of the clients and of the stranger, and checks all that they have made so far.
fn assert_served(evidence: &Path, after: &str) {
    let is_right = |writer: &str, line: &str| match writer {
        "stranger" => line == "denied",
        _ => line == "tea" || line == "version 1 sells tea",
    };
    for (writer, more) in [(NODES[0], 20), (NODES[1], 20), ("stranger", 2)] {
        let file = evidence.join(writer);
        let wanted = lines_of(&file).len() + more;
        let lines = until("more requests", || {
            Some(lines_of(&file)).filter(|lines| lines.len() >= wanted).ok_or_else(|| format!("{writer} makes none"))
        });
        let wrong: Vec<_> = lines.iter().filter(|line| !is_right(writer, line)).collect();
        assert!(wrong.is_empty(), "{writer} after {after}: {wrong:?}");
    }
}

/// Replaces all daemons in the documented order, and checks the cluster after each.
fn upgrade_all(user: &OldUser, daemons: &mut Daemons, evidence: &Path) {
    let before = user.state();
    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        let line = daemons.command_line(name);
        daemons.replace(name, line.clone());
        if let Some(port) = line.iter().find_map(|word| word.strip_prefix("--local-port=")) {
            user.run(&["--server", &format!("http://127.0.0.1:{port}"), "get", "secrets"]);
        }
        user.await_a_round_of_work(name);
        if name == scheduler {
            pod_defaults::with_old_agents(user);
        }
        assert_served(evidence, name);
        let now = user.state();
        let gone: Vec<_> = before.iter().filter(|line| !now.contains(line)).collect();
        let new: Vec<_> = now.iter().filter(|line| !before.contains(line)).collect();
        assert!(gone.is_empty() && new.is_empty(), "after {name}, {gone:#?} became {new:#?}");
    }
}

#[test]
#[ignore = "needs the programs of version 0.1.1: cargo xtask upgrade-test"]
fn a_rolling_upgrade_rolls_no_workload_and_loses_no_request() {
    for store in ["embedded", "etcd"] {
        let user = OldUser { bin: old_programs("MINIPOD_SECOND_RELEASE_BIN"), home: temporary() };
        let evidence = temporary();
        let mut daemons = user.start_cluster(store);
        user.create_workloads(evidence.path());
        dormant::store(&user, &daemons);
        user.await_a_round_of_work("start");
        fs::write(evidence.path().join("go"), "").expect("written");
        assert_served(evidence.path(), "the start");

        let refused = std::thread::scope(|scope| {
            // The reader ends when `running` is dropped, which a panic does too.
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
        dormant::wake(&user);

        // The upgrade denies nothing that was allowed.
        user.run(&["get", "clusterrolebinding", "minipod:external-ips"]);
        planted::apply(POD_WITH_AFFINITY, |apply| user.try_once(apply))
            .expect("the stored quota and policy have no effect");
        user.run(&["delete", "namespace", "finalized"]);

        // A pod that the new programs create finds the data of the old one.
        for pod in PODS_WITH_DATA {
            user.run(&["delete", "pod", pod]);
            assert_eq!(user.run(&["exec", pod, "--", "cat", "/data/mark"]).trim(), pod, "{store}");
        }
    }
}
