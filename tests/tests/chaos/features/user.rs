//! Runs the real minictl in the namespace of the all-features chaos test.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use minipod_client::KUBECONFIG_VARIABLE;
use minipod_tests::cluster::{bin_dir, text};
use minipod_tests::wait;
use tokio::process::Command;

use super::apps::{APPS, NAMESPACE};
use crate::run::Run;

/// The timeout for each command of [`User::state`], because the cluster may be down.
const STATE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct User {
    server: String,
    kubeconfig: PathBuf,
    manifest: PathBuf,
}

impl User {
    pub fn of(run: &Run) -> User {
        let kubeconfig = run.cluster.local.admin_kubeconfig();
        User {
            server: run.cluster.local.server().to_owned(),
            kubeconfig,
            manifest: run.slot().data().join("shop.yaml"),
        }
    }

    /// Runs minictl once, and returns all its output. Spaces separate the arguments. Panics if the command hangs.
    pub async fn once(&self, line: &str) -> Result<String, String> {
        let mut command = Command::new(bin_dir().join("minictl"));
        command.env("MINIPOD_SERVER", &self.server).env(KUBECONFIG_VARIABLE, &self.kubeconfig);
        command.args(line.split(' ')).args(["-n", NAMESPACE]).stdin(Stdio::null()).kill_on_drop(true);
        let ended = tokio::time::timeout(wait::WAIT_TIMEOUT, command.output()).await;
        let output = ended.unwrap_or_else(|_| panic!("C: minictl {line} does not end")).expect("minictl starts");
        let said = text(&[output.stdout, output.stderr].concat());
        if output.status.success() { Ok(said) } else { Err(format!("minictl {line}: {said}")) }
    }

    /// Repeats a command until it succeeds.
    pub async fn run(&self, line: &str) -> String {
        wait::until("a command", || self.once(line)).await
    }

    pub async fn apply(&self, manifest: &str) {
        std::fs::write(&self.manifest, manifest).expect("written");
        self.run(&format!("apply -f {}", self.manifest.display())).await;
    }

    /// Checks that one line of a command's output contains all `parts`, regardless of the exit code.
    pub async fn reads(&self, line: &str, parts: &[&str]) -> Result<(), String> {
        let (Ok(said) | Err(said)) = self.once(line).await;
        let is_found = said.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        if is_found { Ok(()) } else { Err(format!("minictl {line} does not say {parts:?}:\n{said}")) }
    }

    /// Dumps the namespace's state for a failure report.
    pub async fn state(&self) -> String {
        let tables =
            "nodes deployments statefulsets pods endpointslices pdb volumemoves volumerestores backupplans events";
        let mut lines: Vec<String> = tables.split(' ').map(|kind| format!("get {kind} -o wide")).collect();
        lines.extend(APPS.map(|app| format!("why {}", app.argument())));
        lines.extend(["volume list", "why sidecar/proxy", "rollout history sidecar/proxy"].map(str::to_owned));

        let mut state = String::new();
        for line in lines {
            let Ok(Ok(said) | Err(said)) = tokio::time::timeout(STATE_TIMEOUT, self.once(&line)).await else { break };
            state += &format!("$ minictl {line}\n{said}\n");
        }
        state
    }
}
