//! Starts a cluster of the previous release, and uses it with the minictl that matches its API servers.

use std::cell::RefCell;
use std::path::PathBuf;

use minipod_tests::cluster::{bin_dir, image};
use tempfile::TempDir;

use super::daemons::{Daemons, NODES, SERVERS};
use crate::commands::minictl;
use crate::support::{planted, temporary, until};

/// The environment variable with the directory of the previous release's binaries.
const BINARIES: &str = "MINIPOD_PREVIOUS_RELEASE_BIN";

/// A user who upgrades minictl together with the last API server.
pub struct User {
    bin: RefCell<PathBuf>,
    pub home: TempDir,
}

impl User {
    pub fn of_previous_release() -> User {
        let bin = std::env::var_os(BINARIES);
        let bin = bin.unwrap_or_else(|| panic!("{BINARIES} is not set; run: cargo xtask upgrade-test"));
        User { bin: RefCell::new(bin.into()), home: temporary() }
    }

    /// Runs minictl once. Spaces separate the arguments.
    #[track_caller]
    pub fn minictl(&self, line: &str) -> String {
        match self.try_once(&Vec::from_iter(line.split(' '))) {
            Ok(output) => output.trim().to_owned(),
            Err(error) => panic!("{}/minictl {line}: {error}", self.bin.borrow().display()),
        }
    }

    /// Reruns a minictl command until its output satisfies `is_wanted`, and returns the output.
    pub fn await_output(&self, line: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        until(&format!("another output of minictl {line}"), || {
            let output = self.try_once(&Vec::from_iter(line.split(' ')))?.trim().to_owned();
            if is_wanted(&output) { Ok(output) } else { Err(output) }
        })
    }

    pub fn apply(&self, namespace: &str, manifest: &str) {
        planted::apply(manifest, |apply| self.run(&[apply, &["-n", namespace]].concat()));
    }

    pub fn try_once(&self, arguments: &[&str]) -> Result<String, String> {
        minictl(&self.bin.borrow(), &self.home, arguments)
    }

    /// Runs minictl until it succeeds.
    pub fn run(&self, arguments: &[&str]) -> String {
        until(&format!("minictl {arguments:?}"), || self.try_once(arguments))
    }

    /// Starts a cluster, and makes it the current context.
    pub fn start_cluster(&self) -> Daemons {
        let message = self.try_once(&["up", "--isolated", "--apiservers=3", "--store=embedded"]).expect("a cluster");
        let servers = message.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER=")).expect("addresses");
        self.run(&["config", "set-context", "old", "--server", servers]);
        self.run(&["config", "use-context", "old"]);
        let daemons =
            Daemons::find(&self.run(&["get", "node", NODES[0], "-o", "jsonpath={.status.addresses[0].address}"]));
        self.run(&["image", "load", &image("busybox").to_string_lossy()]);
        self.run(&["create", "namespace", "probes"]);
        daemons
    }

    /// Replaces one daemon, and waits until it works.
    pub fn upgrade(&self, daemons: &mut Daemons, name: &str) {
        let line = daemons.command_line(name);
        daemons.replace(name, line.clone());
        if SERVERS.last() == Some(&name) {
            self.bin.replace(bin_dir());
        }

        if let Some(port) = line.iter().find_map(|word| word.strip_prefix("--local-port=")) {
            self.run(&["--server", &format!("http://127.0.0.1:{port}"), "get", "secrets"]);
        }
        self.await_a_round_of_work(name);
    }

    /// Proves that controllers, scheduler and agents have done their work: a new DaemonSet gets a ready pod on each
    /// node.
    pub fn await_a_round_of_work(&self, name: &str) {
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

    /// One line per object of these kinds, showing the fields that are paired with each kind.
    pub fn state(&self, namespace: &str, kinds: &[(&str, &str)]) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, fields) in kinds {
            let format =
                format!(r#"jsonpath={{range .items[*]}}{{.metadata.name}} {{.metadata.uid}} {fields}{{"\n"}}{{end}}"#);
            let objects = self.run(&["get", kind, "-n", namespace, "-o", &format]);
            assert!(!objects.trim().is_empty(), "there are no {kind}");
            lines.extend(objects.lines().map(|object| format!("{kind} {object}")));
        }
        lines
    }
}
