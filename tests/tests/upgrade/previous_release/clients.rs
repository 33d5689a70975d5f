//! Clients that send requests throughout the upgrade, and never retry one. Pods and nodes call a ClusterIP across the
//! encrypted network. This machine, which is not a node, calls the compose project's published port on each node.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::daemons::NODES;
use super::evidence::await_more_lines;
use super::user::User;
use crate::support::{Process, temporary};

/// The name of each DaemonSet, and its `hostNetwork`.
const INTERNAL: [(&str, &str); 2] = [("pod-client", "false"), ("node-client", "true")];
/// Calls the published port at the address `$0`. A [`Process`] logs only its standard error.
const EXTERNAL_SCRIPT: &str = "while sleep 0.1; do timeout 20 busybox wget -Y off -qO- http://$0:8080/ \
    || echo FAILED at $(date +%T); done >&2";
const REQUESTS_PER_CHECK: usize = 10;

pub struct Clients {
    external: Vec<Process>,
    evidence: TempDir,
}

impl Clients {
    pub fn start(user: &User) -> Clients {
        let mut clients = Clients { external: Vec::new(), evidence: temporary() };

        for (name, host_network) in INTERNAL {
            let manifest = include_str!("clients.yaml")
                .replace("NAME", name)
                .replace("HOST_NETWORK", host_network)
                .replace("EVIDENCE", &clients.evidence.path().to_string_lossy());
            user.apply("default", &manifest);
            user.minictl(&format!("rollout status daemonset/{name}"));
        }

        for node in NODES {
            let address = user.minictl(&format!("get node {node} -o jsonpath={{.status.addresses[0].address}}"));
            let arguments = ["-c".to_owned(), EXTERNAL_SCRIPT.to_owned(), address];
            let process = Process::start(Path::new("sh"), &arguments, clients.log("external", node));
            clients.external.push(process);
        }

        clients.assert_served("the start");
        clients
    }

    /// Waits for more requests from each client, and checks all responses so far.
    pub fn assert_served(&self, after: &str) {
        for node in NODES {
            assert_responses(&self.log("external", node), &["shop"], after);
            for (name, _) in INTERNAL {
                assert_responses(&self.log(name, node), &["version 1", "version 2"], after);
            }
        }
    }

    fn log(&self, client: &str, node: &str) -> PathBuf {
        self.evidence.path().join(format!("{client}-{node}"))
    }
}

fn assert_responses(log: &Path, allowed: &[&str], after: &str) {
    let mut wrong = await_more_lines(log, REQUESTS_PER_CHECK);
    wrong.retain(|line| !allowed.contains(&line.as_str()));
    assert!(wrong.is_empty(), "{} after {after}: {wrong:?}", log.display());
}
