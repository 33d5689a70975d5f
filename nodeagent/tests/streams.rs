//! Tests the streams for exec, attach, logs and port forwarding. Each uses a tunnel: a connection that the agent opens
//! to the API server for one request. The test acts as the API server.

use crate::support::fake_api::Tunnel;
use crate::support::*;
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    AttachStart, ExecFrame, ExecStart, ImageListRequest, LogsRequest, PortFrame, PortStart, TerminalSize, TunnelEnd,
    exec_frame, port_frame,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

fn exec_request(container: &str, command: &[&str], stdin: bool) -> Request {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    Request::Exec(ExecStart { container: container.into(), command, stdin, ..ExecStart::default() })
}

async fn input(tunnel: &Tunnel, frame: exec_frame::Frame) {
    tunnel.send(Frame::Exec(ExecFrame { frame: Some(frame) })).await;
}

/// Reads to the end. Returns stdout, stderr, and the exit code or error.
async fn output(tunnel: &mut Tunnel) -> (String, String, Result<i32, String>) {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let end = loop {
        match tunnel.next().await {
            Some(Frame::Exec(ExecFrame { frame: Some(frame) })) => match frame {
                exec_frame::Frame::Stdout(data) => stdout.extend_from_slice(&data),
                exec_frame::Frame::Stderr(data) => stderr.extend_from_slice(&data),
                exec_frame::Frame::ExitCode(code) => break Ok(code),
                exec_frame::Frame::Error(error) => break Err(error),
                other => panic!("{other:?}"),
            },
            Some(Frame::End(TunnelEnd { message, .. })) => break Err(message),
            Some(Frame::Taken(_)) => {}
            other => panic!("{other:?}"),
        }
    };
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("UTF-8");
    (text(stdout), text(stderr), end)
}

#[test]
fn exec_runs_commands_in_containers() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-exec";
        node.api.put(scripts(uid, "Always", 0, &[("a:one", "sleep 1000"), ("a:two", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let script = "echo out; echo err >&2; hostname; exit 7";
        let mut tunnel = node.api.open(uid, exec_request("one", &["sh", "-c", script], false)).await;
        assert_eq!(output(&mut tunnel).await, ("out\nuid-exec\n".into(), "err\n".into(), Ok(7)));

        let mut tunnel = node.api.open(uid, exec_request("two", &["cat"], true)).await;
        for text in ["a", "b\n"] {
            input(&tunnel, exec_frame::Frame::Stdin(text.as_bytes().to_vec().into())).await;
        }

        input(&tunnel, exec_frame::Frame::StdinClosed(true)).await;
        assert_eq!(output(&mut tunnel).await, ("ab\n".into(), String::new(), Ok(0)));

        // More output than all buffers can hold.
        let mut tunnel = node.api.open(uid, exec_request("one", &["sh", "-c", "yes | head -c 8000000"], false)).await;
        let (stdout, _, end) = output(&mut tunnel).await;
        assert_eq!((stdout.len(), end), (8_000_000, Ok(0)));

        // The exit codes are those of a shell.
        for (program, code, why) in [("/nonsense", 127, "No such file"), ("/etc", 126, "Permission denied")] {
            let mut tunnel = node.api.open(uid, exec_request("one", &[program], false)).await;
            let (_, stderr, end) = output(&mut tunnel).await;
            assert!(end == Ok(code) && stderr.starts_with("error: ") && stderr.contains(why), "{end:?} {stderr}");
        }

        for (container, command, part) in [
            ("three", &["true"][..], "no container \"three\""),
            ("", &["true"], "name one of the containers: one, two"),
            ("one", &[], "no command"),
        ] {
            let mut tunnel = node.api.open(uid, exec_request(container, command, false)).await;
            let (_, _, end) = output(&mut tunnel).await;
            assert!(end.as_ref().is_err_and(|error| error.contains(part)), "{command:?}: {end:?}");
        }

        // When the user disconnects, the agent must kill the process.
        let mut tunnel = node.api.open(uid, exec_request("one", &["sh", "-c", "echo $$; exec sleep 987"], false)).await;
        assert!(matches!(tunnel.next().await, Some(Frame::Exec(_))));

        drop(tunnel);
        let sleeps = || {
            let cmdline = |path: &std::path::Path| std::fs::read(path.join("cmdline")).unwrap_or_default();
            entries(std::path::Path::new("/proc")).iter().any(|path| cmdline(path) == b"sleep\x00987\x00")
        };
        node.api.wait_for("the end of the process", || (!sleeps()).then_some(()), || node.agent_log()).await;
    });
}

#[test]
fn exec_runs_commands_with_a_tty() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-terminal";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let on_terminal = |script: &str| {
            let command = ["sh", "-c", script].map(str::to_owned).to_vec();
            let size = Some(TerminalSize { rows: 30, columns: 90 });
            Request::Exec(ExecStart { command, stdin: true, tty: true, size, ..ExecStart::default() })
        };

        let script = "trap 'stty size; exit 6' WINCH; tty; stty size; echo also >&2; while :; do sleep 0.02; done";
        let mut tunnel = node.api.open(uid, on_terminal(script)).await;
        let mut screen = String::new();

        // The kernel writes the end of a line separately, so it can arrive in another frame.
        while !screen.contains("also\r\n") {
            match tunnel.next().await {
                Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdout(data)) })) => {
                    screen.push_str(&String::from_utf8_lossy(&data));
                }
                other => panic!("{other:?} after {screen}"),
            }
        }

        assert_eq!(screen, "/dev/pts/0\r\n30 90\r\nalso\r\n");
        input(&tunnel, exec_frame::Frame::Resize(TerminalSize { rows: 41, columns: 101 })).await;
        assert_eq!(output(&mut tunnel).await, ("41 101\r\n".into(), String::new(), Ok(6)));
    });
}

#[test]
fn users_attach_to_a_container() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-attach";
        let script = "echo begun; tty; while read line; do echo got $line; [ $line = bye ] && exit 6; done";
        let mut pod = scripts(uid, "Never", 0, &[("a:app", script)]);
        let app = &mut pod.spec.as_mut().expect("spec").containers[0];
        (app.stdin, app.tty) = (true, true);
        node.api.put(pod).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "/dev/pts/0").await;

        let size = Some(TerminalSize { rows: 30, columns: 90 });
        let attach = |stdin| Request::Attach(AttachStart { stdin, size, ..AttachStart::default() });
        let mut one = node.api.open(uid, attach(true)).await;
        input(&one, exec_frame::Frame::Stdin("x\n".into())).await;
        assert!(matches!(one.next().await, Some(Frame::Taken(2) | Frame::Exec(_))));

        let log = node.wait_log(uid, "app", "got x").await;
        assert!(!log.contains("got bye"), "{log}");

        // When a user disconnects, the container must keep running with its input open.
        drop(one);
        let mut two = node.api.open(uid, attach(true)).await;
        input(&two, exec_frame::Frame::Resize(TerminalSize { rows: 31, columns: 91 })).await;
        input(&two, exec_frame::Frame::Stdin("bye\n".into())).await;

        let (screen, _, end) = output(&mut two).await;
        assert!(screen.contains("got bye\r\n") && !screen.contains("begun") && end == Ok(6), "{end:?} {screen:?}");

        // The container has exited, so attaching must fail.
        node.wait(uid, "the end", |status| status.phase == "Failed").await;
        let mut late = node.api.open(uid, attach(false)).await;
        let (_, _, end) = output(&mut late).await;
        assert!(end.as_ref().is_err_and(|error| error.contains("not running")), "{end:?}");
    });
}

#[test]
fn a_request_waits_until_a_restarted_agent_has_adopted_the_pod() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-met";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let shim = Pid::from_raw(node.shim_pid(uid).cast_signed());
        node.end(Signal::SIGTERM);

        // Stop the pod's supervisor (shim), so that it does not respond to the restarted agent. Requests must wait
        // until it does.
        kill(shim, Signal::SIGSTOP).expect("stop the supervisor");
        node.start(&[]);
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;

        let mut requests = Vec::new();
        for word in ["one", "two"] {
            requests.push((word, node.api.open(uid, exec_request("app", &["echo", word], false)).await));
        }

        let waiting = "a request waits until the pod's supervisor has answered";
        let both = || (node.agent_log().matches(waiting).count() >= requests.len()).then_some(());
        node.api.wait_for("both requests to wait", both, || node.agent_log()).await;
        kill(shim, Signal::SIGCONT).expect("continue the supervisor");
        for (word, tunnel) in &mut requests {
            let (stdout, _, end) = output(tunnel).await;
            assert_eq!((stdout, end), (format!("{word}\n"), Ok(0)));
        }

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

/// Sends data to a process that reads nothing, until all buffers in between are full.
async fn fill_buffers(tunnel: &mut Tunnel, input: impl Fn(Vec<u8>) -> Frame) {
    // Like an API server, send only a limited number of unacknowledged bytes. Eventually the acknowledgements stop.
    let pause = std::time::Duration::from_millis(500);
    let mut sent = 0_u64;
    let mut confirmed = 0_u64;
    loop {
        while sent - confirmed <= 180_000 {
            tunnel.send(input(vec![b'x'; 60_000])).await;
            sent += 60_000;
        }
        match tokio::time::timeout(pause, tunnel.next()).await {
            Ok(Some(Frame::Taken(bytes))) => confirmed += bytes,
            Ok(other) => panic!("{other:?}"),
            Err(_) => break,
        }
    }

    assert!(confirmed < sent, "the program took all of {sent} bytes");
}

#[test]
fn an_exec_process_that_ignores_stdin_exits_when_the_client_disconnects() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-full";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let command = ["sh", "-c", "echo go; exec sleep 986"];
        let mut tunnel = node.api.open(uid, exec_request("app", &command, true)).await;
        assert!(matches!(tunnel.next().await, Some(Frame::Exec(_))));

        fill_buffers(&mut tunnel, |data| Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdin(data.into())) }))
            .await;
        drop(tunnel);
        let lives = || {
            let cmdline = |path: &std::path::Path| std::fs::read(path.join("cmdline")).unwrap_or_default();
            entries(std::path::Path::new("/proc")).iter().any(|path| cmdline(path) == b"sleep\x00986\x00")
        };
        node.api.wait_for("the end of the process", || (!lives()).then_some(()), || node.agent_log()).await;

        let is_logged = || node.agent_log().contains("a user has gone").then_some(());
        node.api.wait_for("a word on the user's end", is_logged, || node.agent_log()).await;
        assert!(!node.agent_log().contains("a tunnel broke"), "{}", node.agent_log());
    });
}

#[test]
fn logs_are_read_and_followed_to_the_end() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-logs";
        let script = "for n in 1 2 3; do echo line $n; done; until [ -e /v/go ]; do sleep 0.02; done; echo bye >&2";
        node.api.put(scripts(uid, "Never", 0, &[("a:app", script)])).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "line 3").await;

        let tail = LogsRequest { tail_lines: Some(2), ..LogsRequest::default() };
        assert_eq!(node.api.logs(uid, tail).await, ("line 2\nline 3\n".into(), String::new()));
        let follow = LogsRequest { container: "app".into(), follow: true, ..LogsRequest::default() };
        let mut tunnel = node.api.open(uid, Request::Logs(follow)).await;
        assert!(matches!(tunnel.next().await, Some(Frame::Data(data)) if data.starts_with(b"line 1\n")));

        std::fs::write(node.data_dir().join("pods").join(uid).join("volumes/v/go"), b"").expect("tell it");
        let mut rest = Vec::new();
        let end = loop {
            match tunnel.next().await {
                Some(Frame::Data(data)) => rest.extend_from_slice(&data),
                other => break other,
            }
        };

        assert!(rest.ends_with(b"bye\n"), "{}", String::from_utf8_lossy(&rest));
        assert!(matches!(end, Some(Frame::End(TunnelEnd { code: 0, .. }))), "{end:?}");
        for (request, part) in [
            (LogsRequest { container: "x".into(), ..LogsRequest::default() }, "no container"),
            (LogsRequest { previous: true, ..LogsRequest::default() }, "no previous run"),
        ] {
            let (_, error) = node.api.logs(uid, request).await;
            assert!(error.contains(part), "{error}");
        }

        assert!(node.api.logs("uid-none", LogsRequest::default()).await.1.contains("not on its node"));
        let mut tunnel = node.api.open("", Request::ImageList(ImageListRequest::default())).await;
        match tunnel.next().await {
            Some(Frame::Images(list)) => assert_eq!(list.images.len(), 2),
            other => panic!("{other:?}"),
        }
    });
}

async fn port(node: &Node, uid: &str, port: u32) -> Tunnel {
    node.api.open(uid, Request::Port(PortStart { port, ..PortStart::default() })).await
}

fn port_frame(frame: port_frame::Frame) -> Frame {
    Frame::Port(PortFrame { frame: Some(frame) })
}

/// Reads data until the server closes its write side.
async fn received(tunnel: &mut Tunnel) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        match tunnel.next().await {
            Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Data(data)) })) => {
                bytes.extend_from_slice(&data)
            }
            Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Closed(_)) })) => return bytes,
            Some(Frame::Taken(_)) => {}
            other => panic!("{other:?} after {:?}", String::from_utf8_lossy(&bytes)),
        }
    }
}

fn count_and_answer(mut connection: std::net::TcpStream) {
    let mut all = Vec::new();
    std::io::Read::read_to_end(&mut connection, &mut all).expect("read to its end");
    std::io::Write::write_all(&mut connection, format!("{}\n", all.len()).as_bytes()).expect("answer");
}

#[test]
fn concurrent_execs_work_and_finish_when_the_container_dies() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-storm";
        node.api.put(scripts(uid, "Never", 0, &[("a:app", "sleep 1000"), ("a:other", "sleep 1000")])).await;
        node.wait_running(uid).await;

        // Run nearly as many commands concurrently as a node allows. No output may be lost or mixed up.
        for round in 0..3 {
            let mut tunnels = Vec::new();
            for number in 0..60 {
                let script = format!("echo {number}; exit {}", number % 7);
                tunnels.push((number, node.api.open(uid, exec_request("app", &["sh", "-c", &script], false)).await));
            }
            for (number, mut tunnel) in tunnels {
                let (stdout, stderr, end) = output(&mut tunnel).await;
                assert_eq!((stdout, stderr, end), (format!("{number}\n"), String::new(), Ok(number % 7)), "{round}");
            }
        }

        // The agent must refuse more streams than allowed at once, with a clear message.
        let mut open_tunnels = Vec::new();
        for _ in 0..64 {
            open_tunnels
                .push(node.api.open(uid, exec_request("app", &["sh", "-c", "echo go; exec sleep 985"], true)).await);
        }
        for tunnel in &mut open_tunnels {
            assert!(matches!(tunnel.next().await, Some(Frame::Exec(_))));
        }

        let (_, _, end) = output(&mut node.api.open(uid, exec_request("app", &["true"], false)).await).await;
        assert!(end.as_ref().is_err_and(|error| error.contains("64 streams already")), "{end:?}");
        let mut of_another = node.api.open_for("user ann", uid, exec_request("app", &["true"], false)).await;
        assert_eq!(output(&mut of_another).await.2, Ok(0), "another party has places of its own");

        // When the container dies, each stream must report it. New requests must fail for this container and work for
        // the other one.
        kill_9(node.pid(uid, "app"));
        for mut tunnel in open_tunnels {
            assert_eq!(output(&mut tunnel).await.2, Ok(137));
        }

        let (_, _, end) = output(&mut node.api.open(uid, exec_request("app", &["true"], false)).await).await;
        assert!(end.is_err(), "{end:?}");
        let (stdout, _, end) =
            output(&mut node.api.open(uid, exec_request("other", &["echo", "fine"], false)).await).await;
        assert_eq!((stdout.as_str(), end), ("fine\n", Ok(0)));

        // Requests at the moment of the container's death must get a response, either an exit code or an error.
        let mut racing = Vec::new();
        for number in 0..30 {
            racing.push(node.api.open(uid, exec_request("other", &["sleep", "984"], false)).await);
            if number == 15 {
                kill_9(node.pid(uid, "other"));
            }
        }

        for mut tunnel in racing {
            let (_, _, end) = output(&mut tunnel).await;
            assert!(end == Ok(137) || end.is_err(), "{end:?}");
        }

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn connections_reach_the_pods_localhost() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-port";
        let script = "yes | head -c 3000000 >/v/big; httpd -p 127.0.0.1:8081 -h /v; \
                      nc -ll -p 8080 -e sh -c 'wc -c; echo bye' & \
                      until nc -w 1 127.0.0.1 8080 </dev/null; do sleep 0.02; done; echo up; wait";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", script)])).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "up").await;

        // The client half-closes the connection before the response arrives.
        let mut tunnel = port(&node, uid, 8080).await;
        tunnel.send(port_frame(port_frame::Frame::Data("xxx".into()))).await;
        tunnel.send(port_frame(port_frame::Frame::Closed(true))).await;
        assert_eq!(String::from_utf8_lossy(&received(&mut tunnel).await), "3\nbye\n");

        let end = tunnel.next().await;
        assert!(matches!(end, Some(Frame::End(TunnelEnd { code: 0, .. }))), "{end:?}");

        // Open many connections at the same time, several times. The server is in this test, because busybox' nc has a
        // listen backlog of one and forks between two accepts. The kernel would drop connections that arrive in
        // between, and reset those that have already sent everything.
        let pause = node.pause_pid(uid);
        let requests = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let netns = minipod_nodeagent::net::Netns::of_pid(pause).expect("the pod's network");
        let listener = netns.run(|| std::net::TcpListener::bind("127.0.0.1:8082")).expect("enter").expect("listen");
        let served = requests.clone();

        // This thread runs until the test process exits.
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                served.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                std::thread::spawn(move || count_and_answer(connection.expect("a connection")));
            }
        });

        for round in 0..5_usize {
            let mut tunnels = Vec::new();
            for count in 1..=20_usize {
                let tunnel = port(&node, uid, 8082).await;
                tunnel.send(port_frame(port_frame::Frame::Data(vec![b'x'; count * 1000].into()))).await;
                tunnels.push((count, tunnel));
            }

            for (count, mut tunnel) in tunnels {
                tunnel.send(port_frame(port_frame::Frame::Closed(true))).await;
                let response = received(&mut tunnel).await;
                assert_eq!(String::from_utf8_lossy(&response), format!("{}\n", count * 1000), "in round {round}");
                let end = tunnel.next().await;
                assert!(matches!(end, Some(Frame::End(TunnelEnd { code: 0, .. }))), "{end:?}");
            }
        }

        assert_eq!(requests.load(std::sync::atomic::Ordering::Relaxed), 100);
        // Connect to a server that listens only on localhost, and receive more than all buffers can hold.
        let mut tunnel = port(&node, uid, 8081).await;
        tunnel.send(port_frame(port_frame::Frame::Data("GET /big HTTP/1.0\r\n\r\n".into()))).await;
        let response = received(&mut tunnel).await;
        assert!(response.starts_with(b"HTTP/1.") && response.len() > 3_000_000, "{} bytes", response.len());

        for (number, part) in
            [(9, "nothing in the pod listens there"), (0, "not between 1 and 65535"), (65_536, "not between")]
        {
            let mut tunnel = port(&node, uid, number).await;
            match tunnel.next().await {
                Some(Frame::End(TunnelEnd { code, message, .. })) => {
                    assert!(code != 0 && message.contains(part), "{message}")
                }
                other => panic!("{other:?}"),
            }
        }

        // When the user disconnects, the server must see the connection close.
        let is_wc_running = || {
            let cmdline = |path: &std::path::Path| std::fs::read(path.join("cmdline")).unwrap_or_default();
            entries(std::path::Path::new("/proc")).iter().any(|path| cmdline(path) == b"wc\0-c\0")
        };

        let tunnel = port(&node, uid, 8080).await;
        node.api.wait_for("the program to serve", || is_wc_running().then_some(()), || node.agent_log()).await;
        drop(tunnel);
        node.api.wait_for("the program's end", || (!is_wc_running()).then_some(()), || node.agent_log()).await;
    });
}

#[test]
fn a_forwarded_connection_closes_with_its_client_even_if_the_app_does_no_io() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-deaf";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let pause = node.pause_pid(uid);
        let netns = minipod_nodeagent::net::Netns::of_pid(pause).expect("the pod's network");
        let listener = netns.run(|| std::net::TcpListener::bind("127.0.0.1:8083")).expect("enter").expect("listen");
        let mut tunnel = port(&node, uid, 8083).await;
        let accepted = tokio::task::spawn_blocking(move || listener.accept()).await.expect("not ended");
        let (program, _) = accepted.expect("a connection");
        program.shutdown(std::net::Shutdown::Write).expect("no more to say");
        assert_eq!(received(&mut tunnel).await, b"");

        fill_buffers(&mut tunnel, |data| port_frame(port_frame::Frame::Data(data.into()))).await;
        // Looks for the agent's side of the connection: a socket to this port that a process still holds. The tenth
        // column of /proc/net/tcp is its inode (proc_net(5)).
        let is_open = || {
            let table = std::fs::read_to_string(format!("/proc/{pause}/net/tcp")).expect("connections");
            let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
            rows.iter().any(|row| row[2].ends_with(":1F93") && row[9] != "0")
        };
        assert!(is_open());

        drop(tunnel);
        node.api.wait_for("the connection's end", || (!is_open()).then_some(()), || node.agent_log()).await;
        drop(program);
    });
}

/// The server reads the start of a long request, responds and closes the connection, like a web server that returns
/// status 413. The kernel then resets the connection, but the client must still get the response.
#[test]
fn a_response_arrives_despite_a_connection_reset() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-curt";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        let netns = minipod_nodeagent::net::Netns::of_pid(node.pause_pid(uid)).expect("the pod's network");
        let listener = netns.run(|| std::net::TcpListener::bind("127.0.0.1:8084")).expect("enter").expect("listen");

        // This thread runs until the test process exits.
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                let mut connection = connection.expect("a connection");
                std::io::Read::read_exact(&mut connection, &mut [0]).expect("the first byte");
                std::io::Write::write_all(&mut connection, b"too long").expect("answer");
            }
        });

        for round in 0..30 {
            let mut tunnel = port(&node, uid, 8084).await;
            for _ in 0..4 {
                tunnel.send(port_frame(port_frame::Frame::Data(vec![b'x'; 60_000].into()))).await;
            }

            let mut response = Vec::new();
            loop {
                match tunnel.next().await {
                    Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Data(data)) })) => {
                        response.extend_from_slice(&data);
                    }
                    Some(Frame::Port(_) | Frame::Taken(_)) => {}
                    // The final frame may or may not carry an error, depending on whether the agent notices the reset
                    // first.
                    Some(Frame::End(_)) => break,
                    other => panic!("{other:?} in round {round}"),
                }
            }
            assert_eq!(String::from_utf8_lossy(&response), "too long", "in round {round}");
        }
    });
}

#[test]
fn a_slow_log_follower_learns_how_much_it_missed() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.extend(["--container-log-max-size=128Ki", "--container-log-max-files=2"].map(str::to_owned));
        node.start(&[]);
        let uid = "uid-flood";
        let script = "echo 0; until [ -e /v/go ]; do sleep 0.02; done; seq 1 1000000";
        node.api.put(scripts(uid, "Never", 0, &[("a:app", script)])).await;
        node.wait_running(uid).await;

        let follow = LogsRequest { follow: true, ..LogsRequest::default() };
        let mut tunnel = node.api.open(uid, Request::Logs(follow)).await;
        assert!(matches!(tunnel.next().await, Some(Frame::Data(data)) if data == b"0\n"[..]));

        std::fs::write(node.data_dir().join("pods").join(uid).join("volumes/v/go"), b"").expect("tell it");
        // The client does not read while the container writes far more than the rotated log files and all buffers can
        // hold.
        node.wait(uid, "its end", |status| status.phase == "Succeeded").await;
        let mut text = Vec::new();
        let mut missed = 0;

        loop {
            match tunnel.next().await {
                Some(Frame::Data(data)) => text.extend_from_slice(&data),
                Some(Frame::MissedLines(lines)) => missed += lines,
                Some(Frame::End(end)) => break assert_eq!(end.code, 0, "{}", end.message),
                other => panic!("{other:?}"),
            }
        }

        let text = String::from_utf8(text).expect("UTF-8");
        let numbers: Vec<u64> = text.lines().map(|line| line.parse().expect("a whole line")).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b) && numbers.last() == Some(&1_000_000), "{:?}", numbers.last());
        assert!(missed > 0);
        assert_eq!(numbers.len() as u64 + missed, 1_000_000, "each line came or was counted");
    });
}

#[test]
fn many_port_and_log_streams_do_not_block_other_requests() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-crowd";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "echo up; sleep 1000")])).await;
        node.wait_running(uid).await;
        node.wait_log(uid, "app", "up").await;

        // The kernel completes connections to this socket even though nothing calls `accept`.
        let netns = minipod_nodeagent::net::Netns::of_pid(node.pause_pid(uid)).expect("the pod's network");
        let _listener = netns.run(|| std::net::TcpListener::bind("127.0.0.1:8080")).expect("enter").expect("listen");

        // Open more port and log streams than the limit for exec streams.
        let mut open_tunnels = Vec::new();
        for _ in 0..100 {
            open_tunnels.push(port(&node, uid, 8080).await);
            let follow = LogsRequest { follow: true, ..LogsRequest::default() };
            let mut log = node.api.open(uid, Request::Logs(follow)).await;
            let first = log.next().await;
            assert!(matches!(first, Some(Frame::Data(_))), "after {} tunnels: {first:?}", open_tunnels.len());
            open_tunnels.push(log);
        }

        let (stdout, _, end) = output(&mut node.api.open(uid, exec_request("app", &["echo", "in"], false)).await).await;
        assert_eq!((stdout.as_str(), end), ("in\n", Ok(0)));
        assert_eq!(node.api.logs(uid, LogsRequest::default()).await, ("up\n".into(), String::new()));
    });
}
