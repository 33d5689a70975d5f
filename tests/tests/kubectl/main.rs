//! Runs real Kubernetes clients, kubectl and the Python library, against a real cluster.
//!
//! `cargo xtask test` uses Debian's kubectl 1.20. `cargo xtask judge`, which tests against upstream Kubernetes tools,
//! points `MINIPOD_JUDGES` at a directory of newer binaries.

mod differential;
mod scenarios;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minictl_machine::local::{NodeOptions, Options};
use minipod_tests::cluster::{Cluster, bin_dir, text};
use minipod_tests::manual::with_checkout_paths;
use minipod_tests::port::free_port;

/// The documentation pages whose commands must work as written.
const PAGES: [&str; 4] = [
    include_str!("../../../docs/guides/kubectl.md"),
    include_str!("../../../docs/guides/admission-policies.md"),
    include_str!("../../../docs/guides/services.md"),
    include_str!("../../../docs/guides/workloads.md"),
];

/// A shell with kubectl and the administrator's kubeconfig.
struct Shell {
    cluster: Cluster,
    home: tempfile::TempDir,
    ports: [u16; 2],
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository")
}

/// The directory with kubectl.
fn clients() -> PathBuf {
    let dir = std::env::var_os("MINIPOD_JUDGES").map_or_else(|| bin_dir().join("../../kubectl/usr/bin"), PathBuf::from);
    assert!(dir.join("kubectl").exists(), "{} lacks kubectl: run `cargo xtask images`", dir.display());
    dir
}

impl Shell {
    async fn start() -> Shell {
        Shell::start_with(&[]).await
    }

    /// Starts a cluster of the nodes `a` and `b`, whose API server gets these flags.
    async fn start_with(flags: &[&str]) -> Shell {
        Shell::start_changed(|options| options.apiserver_flags.extend(flags.iter().map(|flag| (*flag).to_owned())))
            .await
    }

    /// Starts a cluster in which only node `a` serves the kubelet port, 10250.
    async fn start_with_kubelet_port() -> Shell {
        Shell::start_changed(|options| options.nodes[0].flags.push("--kubelet-listen=0.0.0.0:10250".to_owned())).await
    }

    async fn start_changed(change: impl FnOnce(&mut Options)) -> Shell {
        let mut options = Options::new(bin_dir(), ["a", "b"].map(|name| NodeOptions::with_memory(name, "1Gi")).into());
        change(&mut options);
        let cluster = Cluster::start_with(options).await;
        let home = tempfile::tempdir().expect("a directory");
        for (name, target) in [("deploy", "deploy"), ("files", "tests/tests/kubectl")] {
            std::os::unix::fs::symlink(repository().join(target), home.path().join(name)).expect("a link");
        }
        Shell { cluster, home, ports: [free_port(), free_port()] }
    }

    /// Runs a script, and returns whether it has succeeded, and its output with single spaces between the words.
    fn run(&self, script: &str) -> (bool, String) {
        let path = std::env::var("PATH").expect("a path");
        let mut shell = Command::new("timeout");
        shell
            .args(["300", "bash", "-o", "pipefail", "-c", &format!("exec 2>&1; . files/functions.sh; {script}")])
            .current_dir(&self.home);
        shell
            .env("PATH", format!("{}:{}:{path}", clients().display(), bin_dir().display()))
            .env("HOME", self.home.path());
        shell.env("KUBECONFIG", self.cluster.local.admin_kubeconfig());
        shell.env("MINIPOD_SERVER", self.cluster.local.server());
        shell.env("PORT", self.ports[0].to_string()).env("OTHER_PORT", self.ports[1].to_string());
        let output = shell.stdin(Stdio::null()).output().expect("run bash");
        (output.status.success(), text(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Runs the commands of a scenario. `$` begins a command that must succeed, and `!` one that must fail. The lines
    /// that follow must be in its output, in their order. A line that begins with `#` is a comment.
    ///
    /// The commands can use the functions of `functions.sh`.
    fn play(self, scenario: &str) {
        let lines: Vec<&str> = scenario.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let mut wrong = Vec::new();
        for step in lines.chunk_by(|_, next| !next.starts_with(['$', '!'])) {
            let (sign, script) = step[0].split_at(1);
            let start = std::time::Instant::now();
            let (has_succeeded, output) = self.run(script);
            eprintln!("{:.1?}{script}", start.elapsed());
            let rest = step[1..].iter().try_fold(output.as_str(), |rest, wanted| Some(rest.split_once(wanted)?.1));
            if has_succeeded != (sign == "$") || rest.is_none() {
                wrong.push(format!("{}\n  succeeded: {has_succeeded}, output: {output:.1500}", step.join("\n")));
            }
        }

        // A scenario records the PID of each process that it starts in the background.
        self.run("cat *.pid | xargs kill");
        assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
        self.cluster.local.stop().expect("taken down");
    }
}

#[tokio::test]
async fn kubectl_works_with_objects() {
    Shell::start().await.play(include_str!("objects.txt"));
}

#[tokio::test]
async fn kubectl_works_with_running_pods() {
    Shell::start().await.play(include_str!("pods.txt"));
}

#[tokio::test]
async fn volumes_are_provisioned_for_the_nodes_of_their_pods() {
    Shell::start().await.play(include_str!("volumes.txt"));
}

#[tokio::test]
async fn the_documented_kubectl_commands_work() {
    let commands = PAGES
        .iter()
        .flat_map(|page| page.lines())
        .filter(|line| line.starts_with("kubectl ") || line.starts_with("minictl "))
        .map(|line| format!("$ {}\n", with_checkout_paths(line)));
    let scenario: String = commands.collect();
    assert!(scenario.lines().count() > 5, "{scenario}");
    Shell::start().await.play(&scenario);
}

#[tokio::test]
async fn the_python_client_works() {
    Shell::start().await.play("$ /usr/bin/python3 files/client.py\nall is well");
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn new_clients_work() {
    Shell::start().await.play(include_str!("new.txt"));
}

#[tokio::test]
async fn kubectl_and_minictl_work_with_all_kinds() {
    Shell::start().await.play(include_str!("kinds.txt"));
}

#[tokio::test]
async fn minictl_writes_as_kubectl_does() {
    Shell::start().await.play(include_str!("apply.txt"));
}

#[tokio::test]
async fn a_policy_applies_throughout_the_pod_lifecycle() {
    Shell::start().await.play(include_str!("policies.txt"));
}

#[tokio::test]
async fn webhooks_in_a_pod_mutate_and_reject_writes() {
    Shell::start().await.play(include_str!("webhooks.txt"));
}

#[tokio::test]
async fn a_proxied_request_is_closed_when_its_permission_is_revoked() {
    Shell::start().await.play(include_str!("proxy.txt"));
}

#[tokio::test]
async fn kubelet_endpoints_need_credentials_and_a_role() {
    Shell::start_with_kubelet_port().await.play(include_str!("kubelet-port.txt"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn prometheus_reads_nodes_and_agrees_with_the_cgroups() {
    Shell::start_with_kubelet_port().await.play(include_str!("prometheus.txt"));
}

#[tokio::test]
async fn a_server_in_a_pod_adds_an_api_group() {
    Shell::start().await.play(include_str!("api-services.txt"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn the_controllers_of_kubernetes_work() {
    Shell::start_with(&["--controllers=none"]).await.play(include_str!("controllers.txt"));
}

#[tokio::test]
async fn workloads_run_and_report_their_state() {
    Shell::start().await.play(include_str!("workloads.txt"));
}

#[tokio::test]
async fn services_names_and_policies_work() {
    Shell::start().await.play(include_str!("services.txt"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn helm_traefik_and_prometheus_work() {
    Shell::start().await.play(include_str!("programs.txt"));
}

#[tokio::test]
async fn no_pod_update_changes_an_injected_sidecar() {
    Shell::start().await.play(include_str!("sidecars.txt"));
}

#[tokio::test]
async fn commands_wake_the_stopped_apps_that_they_need() {
    Shell::start_with(&["--problem-haste=600"]).await.play(include_str!("sleep.txt"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn helm_rolls_out_a_sidecar() {
    Shell::start().await.play(include_str!("sidecar-chart.txt"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn helm_sees_the_result_of_a_guarded_rollout() {
    Shell::start().await.play(include_str!("release-chart.txt"));
}
