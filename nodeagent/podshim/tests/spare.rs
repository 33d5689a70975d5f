//! A supervisor is the process that runs the containers of one pod. These tests cover *spares*: supervisors that start
//! before there is a pod, and prepare namespaces for it.

use std::os::unix::fs::MetadataExt as _;

use minipod_podshim::cleanup::{self, SupervisorLiveness};
use minipod_podshim::protocol::{EventKind, IdRange, SandboxSpec};

use crate::support::{Agent, Pod, Spare, pause, until};

fn run_dir() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("minipod-test-").tempdir_in("/run").expect("a directory in /run (needs root)")
}

#[test]
fn an_assigned_prestarted_supervisor_runs_the_pod() {
    let dir = run_dir();
    let mut spare = Spare::start();
    let command_line = || {
        let line = std::fs::read_to_string(format!("/proc/{}/cmdline", spare.process.id())).expect("command line");
        line.trim_end_matches('\0').split('\0').skip(1).map(str::to_owned).collect::<Vec<String>>()
    };

    // The reserved memory for a pod's command line must not be visible.
    assert_eq!(command_line(), ["--spare"]);
    let path = dir.path().to_string_lossy();
    let root = format!("minipod-test-spare-{}", std::process::id());
    let pause = pause();
    let words = ["--dir", &*path, "--uid", "pod-called", "--cgroup-root", &root, "--pause", &*pause.to_string_lossy()];
    spare.assign(dir.path(), &words);
    assert_eq!(cleanup::liveness(dir.path()).expect("look"), SupervisorLiveness::Live);

    let mut agent = Agent::connect(dir.path());
    let state = agent.subscribe();
    assert_eq!(state.shim_pid, spare.process.id());

    // The supervisor now belongs to the pod. It must not exit when the socket at its former stdin closes, and `ps` must
    // show the pod.
    drop(spare.socket);
    assert_eq!(command_line(), words);

    agent.state();
    spare.process.kill().expect("kill");
    spare.process.wait().expect("wait");
    assert_eq!(cleanup::liveness(dir.path()).expect("look"), SupervisorLiveness::Dead);
}

#[test]
fn a_prestarted_supervisor_exits_with_its_agent() {
    let mut spare = Spare::start();
    drop(spare.socket);
    let status = spare.process.wait().expect("wait");
    assert!(status.success(), "{status}");
}

#[test]
fn an_invalid_assignment_leaves_no_supervisor() {
    let dir = run_dir();
    let mut spare = Spare::start();
    spare.assign(dir.path(), &["--dir", "relative", "--uid", ".."]);
    assert!(!spare.process.wait().expect("wait").success());
    let error_log = std::fs::read_to_string(dir.path().join("shim.log")).expect("complaints");
    assert!(error_log.contains("it is started by minipod-nodeagent"), "{error_log}");
    until(
        "the lock is free",
        || cleanup::liveness(dir.path()).expect("look"),
        |seen| *seen == SupervisorLiveness::Dead,
    );
}

#[test]
fn a_prestarted_supervisor_that_dies_releases_its_unread_assignment() {
    let dir = run_dir();
    let mut spare = Spare::start();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(spare.process.id().cast_signed()), nix::sys::signal::SIGSTOP)
        .expect("stop");
    spare.assign(dir.path(), &["--dir", "/nowhere"]);

    // The message that assigns the pod holds the locked file. When the spare dies without reading it, the lock must
    // become free.
    assert_eq!(cleanup::liveness(dir.path()).expect("look"), SupervisorLiveness::Live);

    spare.process.kill().expect("kill");
    spare.process.wait().expect("wait");
    until(
        "the lock is free",
        || cleanup::liveness(dir.path()).expect("look"),
        |seen| *seen == SupervisorLiveness::Dead,
    );
}

/// The first sandbox must use the prepared network namespace, unless its spec requires another one.
#[test]
fn the_first_sandbox_uses_the_prepared_network_namespace() {
    let same = |spec: SandboxSpec| {
        let mut pod = Pod::of_spare();
        let prepared_netns = pod.network.take().expect("a spare has one").metadata().expect("stat").ino();
        let mut used = |spec| {
            let pause = pod.create_sandbox(spec);
            let network = std::fs::metadata(format!("/proc/{pause}/ns/net")).expect("its network").ino();
            (network == prepared_netns, pause)
        };
        let (first, pause) = used(SandboxSpec { attempt: 1, hostname: "first".into(), ..spec.clone() });
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pause.cast_signed()), nix::sys::signal::SIGKILL)
            .expect("kill");
        while !matches!(pod.agent.event().kind, Some(EventKind::SandboxEnded(_))) {}

        let pause = pod.create_sandbox(SandboxSpec { attempt: 2, hostname: "second".into(), ..spec });
        let again = std::fs::metadata(format!("/proc/{pause}/ns/net")).expect("its network").ino() == prepared_netns;
        assert_eq!(pod.run("a", "hostname").1, "second\n");

        pod.stop();
        (first, again)
    };
    assert_eq!(same(SandboxSpec::default()), (true, false));
    assert_eq!(same(SandboxSpec { share_pid: true, ..SandboxSpec::default() }), (true, false));

    let users = Some(IdRange { first: 1 << 20, count: 65_536 });
    assert_eq!(same(SandboxSpec { users, ..SandboxSpec::default() }), (false, false));
}

/// After a failed sandbox, the prepared resources are gone. The supervisor must then create everything itself.
#[test]
fn a_supervisor_can_create_a_sandbox_after_a_failed_attempt() {
    let mut pod = Pod::of_spare();
    let wrong = SandboxSpec { attempt: 1, hostname: "x".repeat(100), ..SandboxSpec::default() };
    pod.create_sandbox(wrong);
    while !matches!(pod.agent.event().kind, Some(EventKind::SandboxEnded(_))) {}
    pod.create_sandbox(SandboxSpec { attempt: 2, hostname: "fits".into(), ..SandboxSpec::default() });
    assert_eq!(pod.run("a", "hostname; ls /sys/class/net").1, "fits\nlo\n");
    pod.stop();
}
