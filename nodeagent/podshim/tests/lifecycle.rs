//! Lifecycle tests of the pod supervisor (shim): the node agent disconnects and reconnects, and each kind of process
//! crashes. A pod's *deadline* is the time at which the supervisor fences it, unless the agent renews the deadline.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use minipod_podshim::cgroup::{Cgroups, thaw::V1_FREEZER};
use minipod_podshim::cleanup::{self, SupervisorLiveness};
use minipod_podshim::deadline::Deadline;
use minipod_podshim::protocol::{Empty, EventKind, Fault, RequestKind, ResponseKind, SandboxPhase, SandboxSpec};

use crate::support;
use crate::support::{Agent, Pod, alive, until};

#[test]
fn a_new_agent_receives_the_events_from_while_no_agent_ran() {
    let mut pod = Pod::new();
    let long = pod.start(pod.spec("long", "sleep 1000"));
    pod.start(pod.spec("short", "sleep 0.3; exit 6"));
    // Wait for both starts. Then the agent disconnects.
    assert!(matches!(pod.agent.event().kind, Some(EventKind::Started(_))));
    let seen = pod.agent.event().sequence;
    pod.agent.send(RequestKind::Acknowledge(seen));
    pod.agent.state();
    pod.agent = Agent::connect(pod.dir.path());
    until(
        "the short one's end",
        || pod.agent.state().runs.iter().filter(|run| run.ended.is_some()).count(),
        |ended| *ended == 1,
    );

    let mut agent = Agent::connect(pod.dir.path());
    let state = agent.subscribe();
    assert_eq!((state.phase(), state.acknowledged), (SandboxPhase::Up, seen));
    let run = state.runs.iter().find(|run| run.started.as_ref().is_some_and(|s| s.name == "long")).expect("run");
    assert_eq!((run.started.as_ref(), &run.ended), (Some(&long), &None));
    assert!(alive(long.pid));
    let event = agent.event();
    assert_eq!(event.sequence, seen + 1);
    assert!(matches!(event.kind, Some(EventKind::Ended(ended)) if ended.name == "short" && ended.exit_code == 6));

    // A new agent must get the event again if it was not acknowledged, and must not get it after that.
    let mut again = Agent::connect(pod.dir.path());
    again.subscribe();
    assert_eq!(again.event().sequence, seen + 1);
    again.send(RequestKind::Acknowledge(seen + 1));
    again.state();
    let mut last = Agent::connect(pod.dir.path());
    last.subscribe();
    let kept = cleanup::saved_events(pod.dir.path());
    assert!(kept.is_empty(), "{kept:?}");
    pod.agent = last;
    pod.kill("long", 0, libc::SIGKILL, 0);
    assert_eq!(pod.agent.ended("long").exit_code, 137);
    pod.stop();
}

#[test]
fn nothing_starts_after_the_deadline() {
    let mut pod = Pod::spawn();
    let spec = SandboxSpec { attempt: 1, hostname: "x".into(), has_deadline: true, ..SandboxSpec::default() };
    let without_file = pod.agent.request(RequestKind::CreateSandbox(spec.clone()));
    assert!(matches!(without_file, ResponseKind::Refused(refused) if refused.detail.contains("deadline")));

    Deadline { term_at_ms: 1 << 40, kill_at_ms: 1 << 40 }.save(pod.dir.path()).expect("saved");
    pod.create_sandbox(spec);
    assert!(pod.agent.state().has_deadline && !pod.run("early", "true").0.by_deadline);

    Deadline { term_at_ms: 1, kill_at_ms: 1 << 40 }.save(pod.dir.path()).expect("saved");
    let refused = pod.try_start(pod.spec("late", "true")).expect_err("it is too late");
    assert!(refused.detail.contains("deadline"), "{refused:?}");
    pod.stop();
}

#[test]
fn a_frozen_pod_ends_at_its_deadline_without_an_agent() {
    let mut pod = Pod::spawn();
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_BOOTTIME).expect("the time");
    let term_at_ms = u64::try_from(std::time::Duration::from(now).as_millis()).expect("a time") + 5_000;
    Deadline { term_at_ms, kill_at_ms: 1 << 40 }.save(pod.dir.path()).expect("saved");
    pod.create_sandbox(SandboxSpec { attempt: 1, hostname: "x".into(), has_deadline: true, ..SandboxSpec::default() });

    let started = pod.start(pod.spec("a", "trap 'exit 7' TERM; sleep 1000 & wait"));
    let cgroups = Cgroups::detect().expect("cgroups");
    let processes = || cgroups.pod(&pod.root, &pod.uid).processes();
    until("the shell's child", || processes().len(), |count| *count == 3);
    let of_version_1 = Path::new(V1_FREEZER).join(&pod.root).join(&pod.uid);

    if let Cgroups::V2(top) = &cgroups {
        fs::write(top.join(&pod.root).join(&pod.uid).join("cgroup.freeze"), "1").expect("frozen");
    } else {
        fs::create_dir_all(&of_version_1).expect("a cgroup");
        fs::write(of_version_1.join("cgroup.procs"), started.pid.to_string()).expect("moved");
        fs::write(of_version_1.join("freezer.state"), "FROZEN").expect("frozen");
    }

    let ended = pod.agent.ended("a");
    assert_eq!((ended.exit_code, ended.by_deadline), (7, true));
    pod.stop();
    for dir in of_version_1.ancestors().take(2) {
        // Cgroup v2 has no such directory.
        let _ = fs::remove_dir(dir);
    }
}

#[test]
fn events_are_persisted_before_they_are_delivered() {
    let mut pod = Pod::new();
    pod.run("a", "exit 3");
    pod.shim.kill().expect("kill");
    pod.shim.wait().expect("wait");
    let kept = cleanup::saved_events(pod.dir.path());
    let ends: Vec<i32> = kept
        .iter()
        .filter_map(|event| match &event.kind {
            Some(EventKind::Ended(ended)) => Some(ended.exit_code),
            _ => None,
        })
        .collect();
    assert_eq!(ends, [3]);
}

#[test]
fn no_process_outlives_its_supervisor() {
    for share_pid in [false, true] {
        let mut pod = Pod::with(SandboxSpec { share_pid, ..SandboxSpec::default() });
        let started = pod.start(pod.spec("a", "sleep 1000 & (setsid sleep 1001 &); sleep 1002"));
        let exec = pod.exec("a", &["sleep", "1003"], false).expect("runs");
        let state = pod.agent.state();
        pod.shim.kill().expect("kill");
        pod.shim.wait().expect("wait");
        assert_eq!(cleanup::liveness(pod.dir.path()).expect("look"), SupervisorLiveness::Dead);

        cleanup::clean_up(pod.dir.path(), &pod.root, &pod.uid).expect("clean up");
        for pid in [state.pause_pid, started.pid, exec.pid] {
            until("a process of the dead supervisor's pod", || alive(pid), |alive| !alive);
        }

        assert_eq!(cleanup::liveness(pod.dir.path()).expect("look"), SupervisorLiveness::Never);
        pod.check_nothing_left();
        cleanup::clean_up(pod.dir.path(), &pod.root, &pod.uid).expect("clean up what is clean");
    }
}

#[test]
fn a_supervisor_that_hangs_is_cleaned_up_too() {
    let mut pod = Pod::new();
    let started = pod.start(pod.spec("a", "sleep 1000"));
    let shim = minipod_podshim::process::Pidfd::open(pod.shim.id()).expect("pidfd");
    shim.signal(libc::SIGSTOP).expect("stop");
    assert_eq!(cleanup::liveness(pod.dir.path()).expect("look"), SupervisorLiveness::Live);
    cleanup::clean_up(pod.dir.path(), &pod.root, &pod.uid).expect("clean up");
    assert!(!alive(started.pid));
    pod.shim.wait().expect("wait");
    pod.check_nothing_left();
}

#[test]
fn the_sandbox_ends_with_its_infra_container_and_is_made_anew() {
    let mut pod = Pod::new();
    let started = pod.start(pod.spec("a", "sleep 1000"));
    let netns = |pid: u32| std::path::PathBuf::from(format!("/proc/{pid}/ns/net"));
    // Keep the namespace open, so that the kernel does not reuse its inode number.
    let _open_netns = std::fs::File::open(netns(started.pid)).expect("netns");
    let before = std::fs::read_link(netns(started.pid)).expect("netns");
    let pause = minipod_podshim::process::Pidfd::open(pod.agent.state().pause_pid).expect("pidfd");
    pause.signal(libc::SIGKILL).expect("kill pause");
    assert_eq!(pod.agent.ended("a").exit_code, 137);
    // The events of the container's start come first.
    let ended = loop {
        if let Some(EventKind::SandboxEnded(ended)) = pod.agent.event().kind {
            break ended;
        }
    };
    assert_eq!(ended.sandbox, 1);
    assert!(ended.message.contains("signal 9"), "{}", ended.message);
    let state = pod.agent.state();
    assert_eq!((state.phase(), state.pause_pid), (SandboxPhase::Ended, 0));
    let refused = pod.try_start(pod.spec_of("a", 1, &["true"])).expect_err("no sandbox");
    assert_eq!(refused.detail, "there is no sandbox");

    pod.create_sandbox(SandboxSpec { attempt: 2, hostname: "again".into(), ..SandboxSpec::default() });
    let started = pod.start(pod.spec_of("a", 1, &["sh", "-c", "hostname; sleep 1000"]));
    assert_eq!(started.sandbox, 2);
    until("its name", || pod.output("a", 1), |output| output == "again\n");
    let after = std::fs::read_link(netns(started.pid)).expect("netns");
    assert_ne!(before, after);
    pod.stop();
}

#[test]
fn invalid_requests_are_refused_without_side_effects() {
    let mut pod = Pod::spawn();
    let refused = pod.try_start(pod.spec("early", "true")).expect_err("no sandbox yet");
    assert_eq!(refused.fault(), Fault::Request);
    let spec = SandboxSpec { attempt: 1, hostname: "x".into(), ..SandboxSpec::default() };
    let first = pod.create_sandbox(spec.clone());
    assert_eq!(pod.create_sandbox(spec.clone()), first, "asked again, it is the same one");
    let other = pod.agent.request(RequestKind::CreateSandbox(SandboxSpec { attempt: 2, ..spec }));
    assert!(matches!(other, ResponseKind::Refused(refused) if refused.detail == "another one is up"));

    // Invalid data on a connection must close only that connection.
    use std::io::{Read as _, Write as _};
    let socket = pod.dir.path().join(minipod_podshim::protocol::files::SOCKET);
    for noise in
        [&b"GET / HTTP/1.1\r\n\r\n"[..], b"mp\x01\x00\xff\xff\xff\xff", b"mp\x01\x00\x04\x00\x00\x00\xff\xff\xff\xff"]
    {
        let mut stream = std::os::unix::net::UnixStream::connect(&socket).expect("connect");
        stream.write_all(noise).expect("write");
        let mut rest = Vec::new();
        assert_eq!(stream.read_to_end(&mut rest).unwrap_or(0), 0);
    }
    assert_eq!(pod.run("a", "echo fine").1, "fine\n");
    pod.stop();
}

#[test]
fn stop_cleans_up_the_whole_pod() {
    let mut pod = Pod::with(SandboxSpec { share_pid: true, ..SandboxSpec::default() });
    let mut pids = vec![pod.agent.state().pause_pid];
    for name in ["a", "b"] {
        pids.push(pod.start(pod.spec(name, "trap '' TERM; (setsid sleep 1000 &); sleep 1001 & wait")).pid);
    }
    pids.push(pod.exec("a", &["sleep", "1002"], false).expect("runs").pid);
    pod.stop();
    assert!(pids.iter().all(|pid| !alive(*pid)));
    assert_eq!(cleanup::liveness(pod.dir.path()).expect("look"), SupervisorLiveness::Never);

    let mut bare = Pod::spawn();
    bare.stop();
}

#[test]
fn concurrent_starts_during_sandbox_creation() {
    let mut pod = Pod::spawn();
    let spec = SandboxSpec {
        attempt: 1,
        hostname: "busy".into(),
        shared_memory: "mode=1777".into(),
        ..SandboxSpec::default()
    };
    pod.agent.send(RequestKind::CreateSandbox(spec));

    let names: BTreeSet<String> = (0..12).map(|number| format!("c{number}")).collect();
    for name in &names {
        let spec = pod.spec(name, "hostname; exit 1");
        pod.agent.send(RequestKind::Start(Box::new(spec)));
    }

    let mut ended = BTreeSet::new();
    while ended.len() < names.len() {
        match pod.agent.next().expect("the supervisor is there").kind {
            Some(ResponseKind::Event(event)) => {
                if let Some(EventKind::Ended(end)) = event.kind {
                    assert_eq!(end.exit_code, 1);
                    ended.insert(end.name);
                }
            }
            Some(ResponseKind::Refused(refused)) => panic!("{refused:?}"),
            _ => {}
        }
    }

    assert_eq!(ended, names);
    assert!(names.iter().all(|name| pod.output(name, 0) == "busy\n"));
    let group = Cgroups::detect().expect("cgroups").pod(&pod.root, &pod.uid).child("c1.0");
    assert!(group.directories().is_empty(), "groups of ended containers are gone");
    assert_eq!(pod.agent.request(RequestKind::Stop(Empty {})), ResponseKind::Done(Empty {}));

    pod.shim.wait().expect("wait");
    pod.check_nothing_left();
}

#[test]
fn the_binaries_describe_themselves_and_exit() {
    for (program, name) in
        [(env!("CARGO_BIN_EXE_minipod-podshim").into(), "minipod-podshim"), (support::pause(), "minipod-pause")]
    {
        let output = std::process::Command::new(program).arg("--version").output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        let wanted = format!("{name} {}", env!("CARGO_PKG_VERSION"));
        assert!(output.status.success() && text.starts_with(&wanted) && text.lines().count() == 1, "{text}");
    }
}
