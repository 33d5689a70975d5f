//! Tests attach in the pod supervisor (shim), with real containers. `pod.agent` plays the node agent.

use std::time::Duration;

use minipod_podshim::protocol::{Attach, Empty, Fault, Input, SandboxSpec, Window};

use crate::support::{Pod, alive, until};

const WINDOW: Window = Window { rows: 24, columns: 80 };

#[test]
fn attach_streams_new_output_and_the_exit_code() {
    let mut pod = Pod::new();
    let script =
        "echo before; while read line; do echo got $line; echo err >&2; [ $line = bye ] && exit 6; done; exit 9";
    let mut spec = pod.spec("a", script);
    spec.stdin = true;
    pod.start(spec);
    until("the first line", || pod.output("a", 0), |output| output == "before\n");

    let mut one = pod.attach("a", true, None).expect("attached");
    let mut other = pod.attach("a", false, None).expect("attached");
    one.input(Input::Stdin(b"x\n".to_vec()));
    assert_eq!(one.read_until("got x"), "got x\n");

    // Without `stdin_once`, the input stays open when a user disconnects.
    one.input(Input::StdinClosed(Empty {}));
    drop(one);
    let mut two = pod.attach("a", true, None).expect("attached");
    two.input(Input::Stdin(b"bye\n".to_vec()));

    let (out, err, code) = two.finish();
    assert_eq!((String::from_utf8_lossy(&out).as_ref(), code), ("got bye\n", 6));
    assert!(err == b"err\n" || err == b"err\nerr\n", "{err:?}");

    let (out, err, code) = other.finish();
    assert_eq!(
        (String::from_utf8_lossy(&out).as_ref(), err.as_slice(), code),
        ("got x\ngot bye\n", &b"err\nerr\n"[..], 6)
    );
    assert_eq!(pod.agent.ended("a").exit_code, 6);

    let mut lines: Vec<String> = pod.output("a", 0).lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["before", "err", "err", "got bye", "got x"], "the log has it all the same");

    let refused = pod.attach("a", false, None).err().expect("refused");
    assert_eq!((refused.fault(), refused.detail.as_str()), (Fault::Request, "it is not running"));
    pod.stop();
}

#[test]
fn the_first_client_gets_all_output_since_the_start() {
    let mut pod = Pod::new();
    let from_start = |name: &str| Attach { name: name.into(), stdin: true, from_start: true, ..Attach::default() };
    let numbers: String = (1..=200_000).map(|number| format!("{number}\n")).collect();
    // This is far more than the pipes can hold. A container with `stdin_once` must wait for its client.
    let mut spec = pod.spec("once", "echo err >&2; seq 1 200000");
    (spec.stdin, spec.stdin_once) = (true, true);
    pod.start(spec);
    until("some output", || pod.output("once", 0).len(), |length| *length > 50_000);
    // This is longer than a container waits for a slow client that is already attached.
    std::thread::sleep(Duration::from_millis(400));
    let (out, err, code) = pod.attach_as(from_start("once")).expect("attached").finish();
    assert!(out == numbers.as_bytes() && err == b"err\n" && code == 0, "{} bytes, {err:?}, {code}", out.len());
    assert_eq!(pod.output("once", 0).len(), numbers.len() + 4, "the log has it too");

    // The container may also exit before its client attaches.
    for (name, is_attached) in [("brief", true), ("alone", false)] {
        let mut spec = pod.spec(name, "echo out; echo err >&2; exit 3");
        (spec.stdin, spec.stdin_once) = (true, true);
        let pid = pod.start(spec).pid;
        until("its end", || alive(pid), |alive| !alive);
        if is_attached {
            let mut user = pod.attach_as(from_start(name)).expect("attached");
            assert_eq!(user.finish(), (b"out\n".to_vec(), b"err\n".to_vec(), 3));
        }

        assert_eq!(pod.agent.ended(name).exit_code, 3);
        assert!(pod.attach_as(from_start(name)).is_err(), "its end was told");
    }

    let mut spec = pod.spec("shell", "printf '$ '; read line; echo got $line");
    (spec.stdin, spec.terminal) = (true, Some(WINDOW));
    pod.start(spec);
    let mut user = pod.attach_as(from_start("shell")).expect("attached");
    assert_eq!(user.read_until("$ "), "$ ", "a prompt has no end of a line");
    user.input(Input::Stdin(b"x\n".to_vec()));
    assert!(user.finish().0.ends_with(b"got x\r\n"));

    // A container without `stdin_once` must not wait for a client.
    let mut spec = pod.spec("server", "seq 1 200000; read line");
    spec.stdin = true;
    pod.start(spec);
    until("all output", || pod.output("server", 0), |output| output == &numbers);
    let mut user = pod.attach_as(from_start("server")).expect("attached");
    user.input(Input::Stdin(b"x\n".to_vec()));
    assert_eq!(user.finish(), (Vec::new(), Vec::new(), 0), "output with a hole would be worse than that from now on");
    pod.stop();
}

#[test]
fn stdin_once_closes_when_the_first_client_disconnects() {
    let mut pod = Pod::new();
    for (name, goes) in [("closes", false), ("goes", true)] {
        let mut spec = pod.spec(name, "cat; echo end");
        (spec.stdin, spec.stdin_once) = (true, true);
        pod.start(spec);
        let mut user = pod.attach(name, true, None).expect("attached");
        user.input(Input::Stdin(b"one\n".to_vec()));
        assert_eq!(user.read_until("one"), "one\n");

        if goes {
            drop(user);
        } else {
            user.input(Input::StdinClosed(Empty {}));
            assert_eq!(user.finish().2, 0);
        }

        assert_eq!(pod.agent.ended(name).exit_code, 0);
        assert_eq!(pod.output(name, 0), "one\nend\n");
    }

    pod.stop();
}

#[test]
fn a_container_with_a_terminal() {
    let mut pod = Pod::new();
    let script = "trap 'stty size' WINCH; tty; [ -t 0 ] && [ -t 1 ] && [ -t 2 ] && echo all; echo $TERM; \
                  while [ \"$line\" != bye ]; do read line; echo got $line; done; stty size; exit 5";
    let mut spec = pod.spec("a", script);
    (spec.stdin, spec.terminal) = (true, Some(WINDOW));
    pod.start(spec);
    until("the first lines", || pod.output("a", 0), |output| output == "/dev/pts/0\nall\nxterm\n");
    let log = std::fs::read_to_string(pod.data.path().join("a.0.log")).expect("log");
    assert!(
        log.lines().next().is_some_and(|line| line.ends_with(" stdout F /dev/pts/0")) && log.contains("all\r\n"),
        "{log:?}"
    );
    let mut user = pod.attach("a", true, Some(Window { rows: 33, columns: 44 })).expect("attached");
    // busybox runs the signal's trap only after it has read a line.
    user.input(Input::Stdin(b"\n".to_vec()));
    user.read_until("33 44\r\n");
    user.input(Input::Resize(Window { rows: 50, columns: 132 }));
    user.input(Input::Stdin(b"\n".to_vec()));
    user.read_until("50 132\r\n");
    // After the user detaches and attaches again, the container must still be running.
    drop(user);
    let mut user = pod.attach("a", true, Some(Window { rows: 50, columns: 132 })).expect("attached");
    user.input(Input::Stdin(b"bye\n".to_vec()));
    let (out, err, code) = user.finish();
    let out = String::from_utf8_lossy(&out);
    assert!(out.ends_with("got bye\r\n50 132\r\n") && err.is_empty() && code == 5, "{code} {out:?}");
    assert_eq!(pod.agent.ended("a").exit_code, 5);

    let mut spec = pod.spec("once", "cat; echo end; exit 3");
    (spec.stdin, spec.stdin_once, spec.terminal) = (true, true, Some(WINDOW));
    pod.start(spec);
    let mut user = pod.attach("once", true, Some(WINDOW)).expect("attached");
    user.input(Input::Stdin(b"one\n".to_vec()));
    user.input(Input::StdinClosed(Empty {}));
    let (out, _, code) = user.finish();
    assert!(out.ends_with(b"end\r\n") && code == 3, "{code} {:?}", String::from_utf8_lossy(&out));

    // Without `stdin`, users can watch the terminal but not type.
    let mut spec = pod.spec("shows", "echo up; read line; echo got $line");
    spec.terminal = Some(WINDOW);
    pod.start(spec);
    until("the first line", || pod.output("shows", 0), |output| output == "up\n");
    let mut user = pod.attach("shows", true, Some(WINDOW)).expect("attached");
    user.input(Input::Stdin(b"one\n".to_vec()));
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(pod.output("shows", 0), "up\n");
    pod.stop();
}

#[test]
fn a_terminals_last_output_comes_whole() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "read go; stty -opost; head -c 3000000 /dev/zero | tr '\\0' x; echo end");
    (spec.stdin, spec.terminal) = (true, Some(WINDOW));
    pod.start(spec);
    let mut user = pod.attach("a", true, Some(WINDOW)).expect("attached");
    user.input(Input::Stdin(b"\n".to_vec()));

    let (out, _, code) = user.finish();
    // The output consists of the echo of the first line and the container's own output.
    assert_eq!((out.len(), code), (2 + 3_000_000 + 4, 0));

    pod.agent.ended("a");
    // The test reads the log by lines, which removes the carriage return of the echo.
    assert_eq!(pod.output("a", 0).len(), 1 + 3_000_000 + 4);
    pod.stop();
}

#[test]
fn an_attached_client_that_does_not_read_blocks_nothing() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "read go; head -c 50000000 /dev/zero | tr '\\0' x; echo end");
    spec.stdin = true;
    pod.start(spec);
    let mut user = pod.attach("a", true, None).expect("attached");
    user.input(Input::Stdin(b"\n".to_vec()));

    // The user does not read. The container must still exit, and its log must be complete.
    assert_eq!(pod.agent.ended("a").exit_code, 0);
    let output = pod.output("a", 0);
    assert!(output.len() == 50_000_004 && output.ends_with("xend\n"), "{} bytes", output.len());

    let (out, _, code) = user.finish();
    assert!(out.len() < 50_000_000 && code == 0, "{} bytes", out.len());
    pod.stop();
}

#[test]
fn an_attached_client_that_reads_gets_all_output() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "read go; seq 1 1000000");
    spec.stdin = true;
    pod.start(spec);
    let mut user = pod.attach("a", true, None).expect("attached");
    user.input(Input::Stdin(b"\n".to_vec()));

    let (out, _, code) = user.finish();
    let expected: String = (1..=1_000_000).map(|number| format!("{number}\n")).collect();
    assert!(out == expected.as_bytes() && code == 0, "{} of {} bytes, {code}", out.len(), expected.len());
    pod.stop();
}

#[test]
fn a_client_that_disconnects_with_pending_input_leaks_nothing() {
    let mut pod = Pod::new();
    let mut spec = pod.spec("a", "until [ -e /go ]; do sleep 0.02; done; read line; echo got $line; cat >/dev/null");
    spec.stdin = true;
    pod.start(spec);
    let mut user = pod.attach("a", true, None).expect("attached");
    user.input(Input::Stdin(b"one\n".to_vec()));

    // More than the pipe can hold, but not enough to block this test.
    for _ in 0..4 {
        user.input(Input::Stdin(vec![b'x'; 60_000]));
    }

    std::thread::sleep(Duration::from_millis(100));
    drop(user);

    // The container starts reading its input, so the pipe is writable, but the user has disconnected.
    assert_eq!(pod.exec("a", &["touch", "/go"], false).expect("runs").finish().2, 0);
    until("the first line", || pod.output("a", 0), |output| output == "got one\n");
    assert!(!pod.is_busy_looping(), "the supervisor spins");
    pod.stop();
}

#[test]
fn a_client_of_a_previous_run_does_not_close_stdin_of_the_next() {
    let mut pod = Pod::new();
    // This is more than all buffers can hold. So the user has not received the exit code of the first run when the next
    // one begins.
    let mut spec = pod.spec("a", "read go; head -c 2000000 /dev/zero");
    (spec.stdin, spec.stdin_once) = (true, true);
    pod.start(spec);

    let mut user = pod.attach("a", true, None).expect("attached");
    user.input(Input::Stdin(b"\n".to_vec()));
    assert_eq!(pod.agent.ended("a").exit_code, 0);

    let mut spec = pod.spec_of("a", 1, &["sh", "-c", "read line; echo over; sleep 1000"]);
    (spec.stdin, spec.stdin_once) = (true, true);
    pod.start(spec);
    drop(user);
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(pod.output("a", 1), "", "its input has ended");
    pod.stop();
}

#[test]
fn the_process_outlives_its_clients_and_they_are_notified_of_its_exit() {
    let mut pod = Pod::new();
    pod.start(pod.spec("a", "sleep 1000"));
    let mut users: Vec<_> = (0..8).map(|_| pod.attach("a", true, None).expect("attached")).collect();
    assert!(pod.attach("a", false, None).is_err(), "there is an end to how many");

    let pid = users[0].pid;
    // This container has no stdin. The supervisor must discard what is sent.
    users[0].input(Input::Stdin(vec![b'x'; 60_000]));
    users[0].input(Input::Signal(libc::SIGKILL));
    drop(users.pop());
    std::thread::sleep(Duration::from_millis(100));
    assert!(alive(pid));

    pod.kill("a", 0, libc::SIGTERM, 0);
    for mut user in users {
        assert_eq!(user.finish().2, 137);
    }
    pod.stop();
}

#[test]
fn a_container_can_join_the_pid_namespace_of_another() {
    let mut pod = Pod::new();
    pod.start(pod.spec("target", "sleep 1234"));
    let mut spec =
        pod.spec("guest", "cat /proc/1/cmdline | tr '\\0' ' '; echo; ls /proc/1/root/bin/busybox; sleep 1000");
    spec.pid_of = "target".into();
    pod.start(spec);
    let seen = until("the guest's words", || pod.output("guest", 0), |output| output.lines().count() > 0);
    assert!(seen.starts_with("sh -c sleep 1234") || seen.starts_with("sleep 1234"), "{seen}");
    let mut nobody = pod.spec("lost", "true");
    nobody.pid_of = "nobody".into();
    let refused = pod.try_start(nobody).expect_err("refused");
    assert_eq!(
        (refused.step.as_str(), refused.detail.as_str()),
        ("enter the processes of container", "it is not running")
    );
    // When the target exits, the container in its PID namespace must exit too.
    pod.kill("target", 0, libc::SIGKILL, 0);
    assert_eq!(pod.agent.ended("guest").exit_code, 137);
    assert_eq!(pod.agent.ended("target").exit_code, 137);
    pod.stop();

    // With a shared PID namespace, `pid_of` has no effect.
    let mut pod = Pod::with(SandboxSpec { share_pid: true, ..SandboxSpec::default() });
    pod.start(pod.spec("target", "sleep 1234"));
    let mut spec = pod.spec("guest", "cat /proc/1/comm");
    spec.pid_of = "target".into();
    let (_, output) = pod.run_spec(spec);
    assert!(output.contains("pause"), "{output}");
    pod.stop();
}
