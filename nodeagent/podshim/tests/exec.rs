//! Tests exec in the pod supervisor (shim), with real containers. `pod.agent` plays the node agent.

use std::time::Duration;

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::process::ProcessInfo;
use minipod_podshim::protocol::{
    Capabilities, Empty, Fault, Input, Limits, Mount, MountKind, Output, RequestKind, SandboxSpec, User, Window,
};

use crate::support::{Pod, alive, until};

fn pod_with(script: &str) -> Pod {
    let mut pod = Pod::new();
    pod.start(pod.spec("a", script));
    pod
}

#[test]
fn output_and_exit_code() {
    let pod = pod_with("sleep 1000");
    let mut process = pod.exec("a", &["sh", "-c", "echo $GREETING; echo $$ >&2; exit 9"], false).expect("runs");
    let (out, err, code) = process.finish();
    assert_eq!((out.as_slice(), code), (&b"hello\n"[..], 9));
    assert_ne!(err, b"1\n", "it is in the container's PID namespace and not its first process");
    for (signal, wanted) in [("-9", 137), ("-64", 192)] {
        let (_, _, code) = pod.exec("a", &["sh", "-c", &format!("kill {signal} $$")], false).expect("runs").finish();
        assert_eq!(code, wanted);
    }
}

#[test]
fn exec_runs_inside_the_container_with_its_privileges() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "for n in net ipc uts pid mnt cgroup; do readlink /proc/self/ns/$n; done; sleep 1000");
    spec.user = Some(User { uid: 1000, gid: 1000, groups: vec![5] });
    spec.capabilities = Some(Capabilities::default());
    spec.no_new_privs = true;
    spec.cwd = "/home".into();
    pod.start(spec);

    let first = until("namespaces", || pod.output("a", 0), |output| output.lines().count() == 6);
    let script = "for n in net ipc uts pid mnt cgroup; do readlink /proc/self/ns/$n; done";
    let (out, _, _) = pod.exec("a", &["sh", "-c", script], false).expect("runs").finish();
    assert_eq!(String::from_utf8_lossy(&out), first);

    let script = "pwd; id -u; id -G; grep -E 'CapBnd|NoNewPrivs' /proc/self/status | cut -f2; ls /proc/self/fd | wc -l";
    let (out, _, _) = pod.exec("a", &["sh", "-c", script], false).expect("runs").finish();
    assert_eq!(String::from_utf8_lossy(&out), "/home\n1000\n1000 5\n0000000000000000\n1\n4\n");

    // The command must be in the container's cgroups, so that its memory and processes are charged to the container.
    let cgroup = |pid: &str| {
        let command = ["cat".to_owned(), format!("/proc/{pid}/cgroup")];
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        pod.exec("a", &words, false).expect("runs").finish().0
    };
    assert_eq!(cgroup("self"), cgroup("1"));
}

#[test]
fn exec_reports_a_container_at_its_pid_limit() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "sleep 1000 & sleep 1000 & echo full; wait");
    spec.limits = Some(Limits { pids_limit: Some(3), ..Limits::default() });
    pod.start(spec);
    until("its processes", || pod.output("a", 0), |output| output == "full\n");
    match pod.exec("a", &["true"], false) {
        // Cgroup v1 allows existing processes to join the cgroup beyond its limit.
        Ok(mut process) => assert_eq!(process.finish().2, 0),
        Err(refused) => assert!(refused.detail.contains("as many processes"), "{refused:?}"),
    }

    pod.stop();
}

/// The container's cgroup enables controllers for its children, and then accepts no processes itself. With cgroup v2,
/// containers with systemd, k3s or Docker do this.
#[test]
fn exec_works_when_a_container_moved_its_processes_to_a_child_cgroup() {
    let mut pod = Pod::new();
    let script = "cd /sys/fs/cgroup; if [ -e cgroup.subtree_control ]; then \
                  mkdir init && echo 1 >init/cgroup.procs && echo +pids >cgroup.subtree_control || exit 4; fi; \
                  cd /; echo ready; sleep 1000";
    let mut spec = pod.spec("a", script);
    spec.mounts.push(Mount { kind: MountKind::Cgroup.into(), target: "/sys/fs/cgroup".into(), ..Mount::default() });
    pod.start(spec);
    until("its groups", || pod.output("a", 0), |output| output == "ready\n");

    let script = "cmp /proc/self/cgroup /proc/1/cgroup && echo beside";
    let (out, err, code) = pod.exec("a", &["sh", "-c", script], false).expect("runs").finish();
    assert_eq!((String::from_utf8_lossy(&out).as_ref(), code), ("beside\n", 0), "{}", String::from_utf8_lossy(&err));
    pod.stop();
}

#[test]
fn input_flows_through_without_a_deadlock() {
    let pod = pod_with("sleep 1000");
    let mut process = pod.exec("a", &["cat"], true).expect("runs");
    let data: Vec<u8> = (0..8_000_000_u32).map(|number| (number % 251) as u8).collect();

    // This is more than all buffers can hold, so one thread writes while another one reads.
    let mut copy = process.agent.try_clone();
    let sent = data.clone();
    let writer = std::thread::spawn(move || {
        for chunk in sent.chunks(60_000) {
            copy.send_input(Input::Stdin(chunk.to_vec()));
        }
        copy.send_input(Input::StdinClosed(Empty {}));
    });

    let (out, _, code) = process.finish();
    writer.join().expect("writer");
    assert_eq!(code, 0);
    assert!(out == data, "{} of {} bytes came back", out.len(), data.len());
}

#[test]
fn without_input_stdin_is_empty_and_closing_ends_it() {
    let pod = pod_with("sleep 1000");
    let (out, _, code) = pod.exec("a", &["cat"], false).expect("runs").finish();
    assert_eq!((out.len(), code), (0, 0));
    let mut process = pod.exec("a", &["cat"], true).expect("runs");
    process.input(Input::Stdin(b"one".to_vec()));
    assert_eq!(process.next(), Output::Stdout(b"one".to_vec()));
    process.input(Input::StdinClosed(Empty {}));
    assert_eq!(process.finish().2, 0);
}

#[test]
fn a_refusal_names_the_reason() {
    let mut pod = pod_with("sleep 1000");
    let refused = pod.exec("a", &["/bin/nonsense"], false).err().expect("refused");
    assert_eq!(
        (refused.step.as_str(), refused.errno, refused.fault()),
        ("run the program", libc::ENOENT, Fault::Container)
    );

    let refused = pod.exec("nobody", &["true"], false).err().expect("refused");
    assert_eq!((refused.fault(), refused.detail.as_str()), (Fault::Request, "it is not running"));
    pod.kill("a", 0, libc::SIGKILL, 0);
    pod.agent.ended("a");
    assert!(pod.exec("a", &["true"], false).is_err());
}

#[test]
fn exec_terminates_with_its_client_and_with_its_container() {
    let mut pod = pod_with("sleep 1000");
    let process = pod.exec("a", &["sleep", "1001"], false).expect("runs");
    let pid = process.pid;
    assert!(alive(pid));
    drop(process);
    until("the process of a user who is gone", || alive(pid), |alive| !alive);

    let mut process = pod.exec("a", &["sleep", "1001"], false).expect("runs");
    pod.kill("a", 0, libc::SIGTERM, 0);
    assert_eq!(process.finish().2, 137);
    assert_eq!(pod.agent.ended("a").exit_code, 137);

    let pod = pod_with("sleep 1000");
    let mut process = pod.exec("a", &["sleep", "1001"], true).expect("runs");
    process.input(Input::Signal(libc::SIGTERM));
    assert_eq!(process.finish().2, 143);
}

/// Like most apps, the container's main process does not reap orphans.
#[test]
fn child_processes_terminate_with_the_exec_process() {
    let mut pod = Pod::new();
    let first = pod.start(pod.spec_of("a", 0, &["sleep", "1000"])).pid;
    let group = Cgroups::detect().expect("cgroups").pod(&pod.root, &pod.uid).child("a.0");
    let others = || group.processes().into_iter().filter(|pid| *pid != first).count();
    let orphans = || {
        let all = std::fs::read_dir("/proc").expect("procfs").flatten();
        let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter_map(ProcessInfo::of).filter(|kin| kin.parent == first).count()
    };

    // A pipeline, a process in its own session, and an orphan. The shell would run `touch` if it saw one of its
    // commands die.
    let script = "(sleep 1001 &); setsid sleep 1002 & sleep 1003 | sleep 1004 || touch /tmp/after; touch /tmp/after";
    for is_probe in [false, true] {
        let process = if is_probe { pod.probe("a", script) } else { pod.exec("a", &["sh", "-c", script], false) };
        let process = process.expect("runs");

        // The shell counts too, and so does the subreaper that runs as a probe's parent.
        until("all of it", others, |others| *others == 5 + usize::from(is_probe));
        if is_probe {
            let shown = std::fs::read_to_string(format!("/proc/{}/cmdline", process.pid)).expect("command line");
            assert!(shown.trim_end_matches('\0').ends_with("minipod-podshim\0probe"), "containers see it: {shown}");
        }

        drop(process);
        until("the end of all", others, |others| *others == 0);
        if is_probe {
            until("no zombies but those of the other program", orphans, |orphans| *orphans <= 4);
        }
        assert!(!pod.data.path().join("a.0.upper/tmp/after").exists());
    }

    // Everything that a probe leaves behind must be killed, except a daemon.
    let before = orphans();
    let script = "sleep 1005 & (setsid sleep 1006 >/dev/null 2>&1 &); sleep 0.3; exit 3";
    assert_eq!(pod.probe("a", script).expect("runs").finish().2, 3);

    until("what it has left", others, |others| *others == 1);
    assert_eq!(orphans(), before + 1);
    let (_, _, code) = pod.probe("a", "kill -9 $$").expect("runs").finish();
    assert_eq!(code, 137);
    pod.stop();
}

#[test]
fn a_slow_reader_blocks_only_its_own_process() {
    let mut pod = pod_with("sleep 1000");
    let mut flood = pod.exec("a", &["yes"], false).expect("runs");
    std::thread::sleep(Duration::from_millis(300));

    // The client does not read the output of `yes`. Everything else must still work.
    let (out, _, _) = pod.exec("a", &["echo", "quick"], false).expect("runs").finish();
    assert_eq!(out, b"quick\n");
    assert_eq!(pod.run("b", "echo also").1, "also\n");

    let rss = std::fs::read_to_string(format!("/proc/{}/statm", pod.shim.id())).expect("statm");
    let pages: u64 = rss.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("pages");
    assert!(pages * 4 < 8_192, "the supervisor holds {} kB", pages * 4);

    for _ in 0..200 {
        assert!(matches!(flood.next(), Output::Stdout(data) if data.starts_with(b"y\n") || data.starts_with(b"\n")));
    }
}

#[test]
fn output_held_open_by_other_processes_does_not_delay_the_exit() {
    let pod = pod_with("sleep 1000");
    let mut process = pod.exec("a", &["sh", "-c", "echo out; sleep 1000 & exit 4"], false).expect("runs");
    assert_eq!(process.finish().2, 4);
    // The supervisor must report the exit even if the other process continues to write.
    let script = "(while sleep 0.1; do echo more; done) & exit 5";
    let mut process = pod.exec("a", &["sh", "-c", script], false).expect("runs");
    assert_eq!(process.finish().2, 5);
}

#[test]
fn a_slow_reader_gets_what_was_written_before_the_end() {
    let pod = pod_with("sleep 1000");
    // All buffers together can hold this amount, so the command exits before the client reads anything.
    let mut process = pod.exec("a", &["sh", "-c", "head -c 400000 /dev/zero; exit 3"], false).expect("runs");
    let pid = process.pid;
    // Wait longer than the supervisor's idle timeout for output.
    std::thread::sleep(Duration::from_millis(1_500));
    let (out, _, code) = process.finish();
    assert_eq!((out.len(), code), (400_000, 3));
    assert!(!alive(pid));
}

#[test]
fn stopping_the_pod_waits_a_bounded_time_for_final_output() {
    let script = "head -c 400000 /dev/zero; exit 3";
    let mut pod = pod_with("sleep 1000");
    let mut slow = pod.exec("a", &["sh", "-c", script], false).expect("runs");
    let mut killed = pod.exec("a", &["sleep", "1001"], false).expect("runs");
    until("the program's end", || alive(slow.pid), |alive| !alive);
    pod.agent.send(RequestKind::Stop(Empty {}));
    let (out, _, code) = slow.finish();
    assert_eq!((out.len(), code), (400_000, 3));
    assert_eq!(killed.finish().2, 137);
    pod.shim.wait().expect("wait");
    pod.check_nothing_left();

    let mut pod = pod_with("sleep 1000");
    let _never_reads = pod.exec("a", &["sh", "-c", script], false).expect("runs");
    pod.stop();
}

#[test]
fn a_shared_pid_namespace_works_too() {
    let mut pod = Pod::with(SandboxSpec { share_pid: true, ..SandboxSpec::default() });
    pod.start(pod.spec("a", "sleep 1000"));
    let (out, _, code) = pod.exec("a", &["cat", "/proc/1/comm"], false).expect("runs").finish();
    assert!(code == 0 && String::from_utf8_lossy(&out).contains("pause"), "{out:?}");
    let mut host = Pod::with(SandboxSpec { host_pid: true, ..SandboxSpec::default() });
    host.start(host.spec("a", "sleep 1000"));
    let (out, _, _) = host.exec("a", &["sh", "-c", "echo $$"], false).expect("runs").finish();
    assert!(String::from_utf8_lossy(&out).trim().parse::<u32>().expect("a pid") > 1);
    host.stop();
}

#[test]
fn an_exec_terminal_belongs_to_the_container_and_has_the_requested_size() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "sleep 1000");
    spec.user = Some(User { uid: 1000, gid: 1000, groups: vec![] });
    pod.start(spec);
    let script = "trap 'stty size' WINCH; tty; stty size; echo $TERM; echo x >$(tty) && echo open; \
                  while [ \"$line\" != bye ]; do read line; echo got $line; done; echo end >&2; exit 5";
    let window = Window { rows: 33, columns: 44 };
    let mut process = pod.exec_on("a", &["sh", "-c", script], true, Some(window)).expect("runs");
    let begin = process.read_until("open");
    assert!(begin.contains("/dev/pts/0\r\n33 44\r\nxterm\r\n"), "{begin:?}");

    process.input(Input::Resize(Window { rows: 50, columns: 132 }));
    // The signal interrupts the shell's `read`. If `read` started just before the signal, the empty line makes it
    // return.
    process.input(Input::Stdin(b"\n".to_vec()));
    process.read_until("50 132\r\n");
    process.input(Input::Stdin(b"one\n".to_vec()));

    // The terminal echoes the input, and stdout and stderr are the same stream.
    let then = process.read_until("got one\r\n");
    assert_eq!(then.matches("one\r\n").count(), 2, "{then:?}");

    process.input(Input::Stdin(b"bye\n".to_vec()));
    let (out, err, code) = process.finish();
    let out = String::from_utf8_lossy(&out);
    assert!(out.ends_with("got bye\r\nend\r\n") && err.is_empty() && code == 5, "{code} {out:?}");
}

#[test]
fn control_keys_send_signals_and_disconnecting_kills_the_session() {
    let pod = pod_with("sleep 1000");
    let window = Window { rows: 24, columns: 80 };
    let mut process = pod.exec_on("a", &["sh", "-c", "echo go; exec sleep 1001"], true, Some(window)).expect("runs");
    process.read_until("go");
    process.input(Input::Stdin(vec![3]));
    assert_eq!(process.finish().2, 128 + libc::SIGINT);

    // When the user disconnects, no process of the session may remain.
    let script = "sleep 1002 & echo go; wait";
    let mut process = pod.exec_on("a", &["sh", "-c", script], false, Some(window)).expect("runs");
    process.read_until("go");
    let pid = process.pid;
    drop(process);
    until("the process of a user who is gone", || alive(pid), |alive| !alive);

    let (out, _, _) =
        pod.exec("a", &["sh", "-c", "for p in /proc/[0-9]*; do cat $p/cmdline; done"], false).expect("runs").finish();
    assert!(!String::from_utf8_lossy(&out).contains("sleep\x001002"), "{}", String::from_utf8_lossy(&out));

    // Even a large output must arrive completely, although the terminal closes when its command exits.
    let script = "stty -opost; head -c 3000000 /dev/zero | tr '\\0' x";
    let (out, _, code) = pod.exec_on("a", &["sh", "-c", script], false, Some(window)).expect("runs").finish();
    assert_eq!((out.len(), code), (3_000_000, 0));
}

/// Several commands run at the same time, so that the kernel is sometimes late to move data between the two sides of a
/// terminal.
#[test]
fn final_terminal_output_always_arrives() {
    let mut pod = Pod::new();
    pod.start(pod.spec("a", "sleep 1000"));

    // The second output is larger than the kernel's buffer for a terminal's reader (4 kB).
    let short = ("echo first; echo last >&2; exit 6", "first\r\nlast\r\n".to_owned());
    let long = ("seq 2000; echo last; exit 6", (1..=2000).map(|n| format!("{n}\r\n")).collect::<String>() + "last\r\n");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for round in 0..50 {
                    let (script, wanted) = if round % 5 == 4 { &long } else { &short };
                    let window = Some(Window { rows: 24, columns: 80 });
                    let (out, _, code) = pod.exec_on("a", &["sh", "-c", script], true, window).expect("runs").finish();
                    let out = String::from_utf8_lossy(&out);
                    assert!(out == *wanted && code == 6, "round {round}, code {code}: {} bytes: {out:?}", out.len());
                }
            });
        }
    });

    // For a container with a terminal, the log thread reads the output.
    for attempt in 0..20 {
        let mut spec = pod.spec_of("t", attempt, &["sh", "-c", long.0]);
        spec.terminal = Some(Window { rows: 24, columns: 80 });
        pod.run_spec(spec);
        let log = pod.output("t", attempt).replace('\r', "");
        assert_eq!(log, long.1.replace('\r', ""), "run {attempt}");
    }
}

#[test]
fn a_container_without_terminals_is_refused_one() {
    let mut pod = Pod::new();
    // A container that may mount replaces the terminal device with its own file.
    let mut spec = pod.spec("a", "mount -t tmpfs none /dev/pts; echo trap >/dev/pts/ptmx; sleep 1000");
    let all = (1 << 22) - 1;
    spec.capabilities = Some(Capabilities { bounding: all, permitted: all, effective: all, ..Capabilities::default() });
    pod.start(spec);

    let window = Window { rows: 24, columns: 80 };
    let refused = until(
        "the container to have no terminals",
        || pod.exec_on("a", &["true"], false, Some(window)).err(),
        Option::is_some,
    );
    let refused = refused.expect("refused");
    assert_eq!((refused.fault(), refused.object.as_str()), (Fault::Container, "/dev/pts/ptmx"));
}

#[test]
fn a_client_disconnect_is_detected_while_stdin_is_full() {
    let pod = pod_with("sleep 1000");
    let mut process = pod.exec("a", &["sleep", "1001"], true).expect("runs");
    let pid = process.pid;

    // More than the supervisor and the pipe can hold, but not enough to block this test.
    for _ in 0..6 {
        process.input(Input::Stdin(vec![b'x'; 60_000]));
    }

    std::thread::sleep(Duration::from_millis(100));
    assert!(alive(pid));
    drop(process);
    until("the process of a user who is gone", || alive(pid), |alive| !alive);
    assert!(!pod.is_busy_looping(), "the supervisor spins");
}
