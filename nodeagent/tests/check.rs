//! Tests `minipod-nodeagent --check`: its findings, and that it leaves the machine and a running agent alone.

use std::path::Path;
use std::process::{Command, Stdio};

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::cleanup::saved_state;
use minipod_podshim::protocol::{MIN_FEATURE_LEVEL, State, files};
use minipod_preflight::{Check, DaemonReport};
use nix::sys::signal::Signal;
use prost::Message as _;

use crate::support::*;

fn command(dir: &Path, cgroup_root: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_minipod-nodeagent"));
    command.env_clear().args(["--check", "--cgroup-root", cgroup_root]).stdout(Stdio::piped());
    command.arg("--run-dir").arg(dir.join("run")).arg("--data-dir").arg(dir.join("data"));
    command
}

fn report_of(command: &mut Command) -> DaemonReport {
    let output = command.output().expect("the agent runs");
    let report: DaemonReport = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));

    assert_eq!(output.status.success(), report.findings.is_empty(), "{output:?}");
    report
}

fn has_cgroup(name: &str) -> bool {
    !Cgroups::detect().expect("cgroups").root(name).directories().is_empty()
}

#[test]
fn the_check_reports_all_problems_and_leaves_a_new_machine_empty() {
    let dir = tempfile::tempdir().expect("a directory");
    let cgroup_root = format!("minipod-test-{}-fresh", std::process::id());

    for (flags, expected) in [
        ("--kubelet-listen=127.0.0.1:1", &[][..]),
        ("--podshim=/bin/false", &[(Check::Container, "a trial container does not work")]),
        // The container's root lacks the libraries of this binary.
        ("--pause=/bin/cat", &[(Check::Container, "a trial container does not work")]),
        (
            "--image-gc-low-threshold=90 --registry-credentials=/nowhere --pause=/nowhere",
            &[(Check::Options, "--image-gc-low"), (Check::Options, "--registry-cred"), (Check::Binary, "is missing")],
        ),
    ] {
        let findings = report_of(command(dir.path(), &cgroup_root).args(flags.split(' '))).findings;

        assert_eq!(findings.len(), expected.len(), "{flags}: {findings:?}");
        for (finding, (check, words)) in findings.iter().zip(expected) {
            assert!(finding.check == *check && finding.message.contains(words), "{flags}: {finding:?}");
        }
        assert_eq!(entries(dir.path()), Vec::<std::path::PathBuf>::new(), "{flags}");
        assert!(!has_cgroup(&cgroup_root) && !has_cgroup(&format!("{cgroup_root}-check")), "{flags}");
    }
}

#[test]
fn concurrent_checks_do_not_disturb_a_running_agent() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        node.api.put(scripts("uid-beside-the-check", "Always", 0, &[("a:app", "exec sleep 1000")])).await;
        node.wait_running("uid-beside-the-check").await;
        let processes = node.processes("uid-beside-the-check");

        let data_dir = node.data_dir();
        let dir = data_dir.parent().expect("a parent");
        let leftover = data_dir.join(".run-check-root");
        std::fs::create_dir_all(leftover.join("lower")).expect("the directory of a killed check");

        let checks = [(); 3].map(|()| command(dir, &node.cgroup_root).spawn().expect("the agent runs"));
        for check in checks {
            let output = check.wait_with_output().expect("its output");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        }

        assert_eq!(node.processes("uid-beside-the-check"), processes);
        assert!(!leftover.exists() && !dir.join(".run-check").exists());
        assert!(!has_cgroup(&format!("{}-check", node.cgroup_root)));
    });
}

#[test]
fn the_check_fails_while_a_supervisor_below_the_lowest_level_runs() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-of-a-low-level";
        let pod = scripts(uid, "Always", 0, &[("a:app", "exec sleep 1000")]);
        let name = minipod_proto::Resource::key(&pod);
        node.api.put(pod).await;
        node.wait_running(uid).await;
        let processes = node.processes(uid);

        // Without an agent, the supervisor has no reason to save its state again.
        node.end(Signal::SIGTERM);
        let pod_dir = node.run_dir().join("pods").join(uid);
        let state = State { version: MIN_FEATURE_LEVEL - 1, ..saved_state(&pod_dir).expect("a state") };
        std::fs::write(pod_dir.join(files::STATE), state.encode_to_vec()).expect("written");

        let data_dir = node.data_dir();
        let findings = report_of(&mut command(data_dir.parent().expect("a parent"), &node.cgroup_root)).findings;
        assert!(matches!(&findings[..], [finding] if finding.message.ends_with(&name)), "{findings:?}");
        assert_eq!(node.processes(uid), processes);
    });
}
