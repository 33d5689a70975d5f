//! Tests of the API server as a process: its flags, its port file, its shutdown, and the endpoints for tools.

use std::{
    io::{Read, Write},
    net::TcpStream,
    process::{Child, Command, Output, Stdio},
};

use minipod_preflight::DaemonReport;
use tonic::transport::Channel;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use crate::support::*;

/// A running process. Dropping it kills the process, even if the test fails.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_minipod-apiserver"));
    command.env_clear().stdin(Stdio::null());
    command
}

fn run(flags: &[&str]) -> Output {
    command().args(flags).output().expect("the binary runs")
}

#[test]
fn bad_flags_are_refused_by_name() {
    for (flags, words) in [
        (&["--listen=127.0.0.1:0"][..], "--store"),
        (&["--store=http://x:1"], "etcd://127.0.0.1:2379"),
        (&["--store=etcd://127.0.0.1:1", "--cluster-cidr=10.0.0.1/16"], "10.42.0.0/16"),
        (&["--store=etcd://127.0.0.1:1", "--node-grace=15x"], "such as 500ms, 30s"),
        (&["--store=etcd://127.0.0.1:1", "--node-grace=1ms"], "--node-grace: at least 100ms"),
        (&["--store=etcd://127.0.0.1:1", "--peers=a=http://127.0.0.1:1", "--name=a"], "--peers: they are the members"),
        (&["--store=embedded", "--peers=a=http://127.0.0.1:1"], "--name"),
        (&["--store=embedded", "--peers=a=http://127.0.0.1:1", "--name=b"], "no such member, only a"),
        (
            &["--store=embedded", "--peers=a=http://127.0.0.1:1", "--name=a", "--peer-key-file=x"],
            "--peer-cert-file is missing",
        ),
        (
            &["--store=embedded", "--listen=127.0.0.1:0", "--peers=a=https://127.0.0.1:1", "--name=a"],
            "must begin with http://",
        ),
        (&["--store=embedded", "--listen=127.0.0.1:0", "--store-listen=0.0.0.0:2379"], "--store-cert-file"),
        (&["--store=embedded", "--store-listen=127.0.0.1:1", "--store-key-file=x"], "--store-cert-file is missing"),
        (&["--store=embedded", "--store-key-file=x"], "--store-listen"),
        (&["--store=etcd://127.0.0.1:1", "--store-listen=127.0.0.1:1"], "an etcd serves its clients itself"),
        (&["--store=embedded", "--etcd-cafile=x"], "are for --store=etcd://"),
        (&["--store=etcd://127.0.0.1:1", "--etcd-cafile=/nowhere"], "read /nowhere"),
        (&["--store=etcd://127.0.0.1:1", "--etcd-cafile=/dev/null"], "there is no PEM certificate"),
        (&["--store=etcd://127.0.0.1:1", "--etcd-cafile=x", "--etcd-certfile=x"], "--etcd-keyfile"),
        (&["--store=etcd://127.0.0.1:1", "--etcd-user=a"], "--etcd-password-file"),
        (&["--store=etcd://127.0.0.1:1", "--etcd-user=a", "--etcd-password-file=/dev/null"], "first line is empty"),
        (&["--store=embedded", "--join=x"], "minictl token create"),
        (&["--store=embedded", "--store-quota=2"], "at least 16Mi"),
        (&["--store=etcd://127.0.0.1:1", "--listen=off", "--secure-listen=192.0.2.1:1"], "listen on 192.0.2.1:1"),
        (&["--store=etcd://127.0.0.1:1", "--listen=0.0.0.0:7650"], "want 127.0.0.1:PORT or off"),
        (
            &["--store=etcd://127.0.0.1:1", "--listen=127.0.0.1:0", "--port-file=/nowhere/at/all"],
            "write --port-file /nowhere/at/all",
        ),
    ] {
        let output = run(flags);
        let error_output = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error_output.contains(words),
            "{flags:?}: {words} is not in: {error_output}"
        );
    }
}

#[test]
fn the_check_finds_what_would_stop_a_start_and_changes_nothing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let check = |flags: &str| {
        let mut command = command();
        command.current_dir(directory.path()).args(["--check", "--store=embedded", "--data-dir=store"]);
        let output = command.args(flags.split(' ')).output().expect("the binary runs");
        (output.status.success(), serde_json::from_slice::<DaemonReport>(&output.stdout).expect(flags))
    };

    for (flags, errors) in [
        ("--audit-log-path=audit.log --port-file=port", &[][..]),
        ("--node-grace=1ms", &["--node-grace"]),
        ("--listen=off --secure-listen=off --store-listen=0.0.0.0:2379", &["both off", "--store-cert-file"]),
        ("--audit-log-path=audit.log --audit-policy-file=none", &["--audit-policy-file"]),
        ("--peers=a=https://127.0.0.1:1 --name=a", &["must begin with http://"]),
        ("--ca-cert=none.pem --ca-key=none --secrets-key=none", &["none.pem"]),
    ] {
        let (passes, report) = check(flags);
        assert_eq!((passes, report.findings.len()), (errors.is_empty(), errors.len()), "{flags}: {report:?}");
        for (finding, words) in report.findings.iter().zip(errors) {
            assert!(finding.message.contains(words), "{flags}: {finding:?}");
        }
    }
    assert_eq!(directory.path().read_dir().expect("a directory").count(), 0);

    let ports =
        |report: &DaemonReport| Vec::from_iter(report.ports.iter().map(|port| (port.address.port(), port.is_required)));
    let (_, alone) = check("--listen=off --advertise=api.example:6443");
    assert_eq!(ports(&alone), [(6443, false), (7660, false)]);
    assert_eq!(alone.advertised.as_deref(), Some("api.example:6443"));

    let record = directory.path().join("store/member.json");
    std::fs::create_dir(directory.path().join("store")).expect("a directory");
    std::fs::write(&record, r#"{"name":"a","url":"https://a:7661"}"#).expect("a record");
    assert_eq!(ports(&check("--secure-listen=0.0.0.0:7443").1), [(7650, true), (7443, true), (7661, true)]);
    assert_eq!(directory.path().join("store").read_dir().expect("a directory").count(), 1);
}

fn http_get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("the metrics port is served");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").expect("asked");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("answered");
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn it_starts_before_its_store_and_without_a_collector_and_ends_on_term() {
    let mut etcd = Etcd::start();
    etcd.kill();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let port_file = directory.path().join("port");
    let metrics_port = free_port();
    let child = command()
        .arg(format!("--store=etcd://{}", etcd.address()))
        .arg(format!("--data-dir={}", directory.path().display()))
        .args(["--listen=127.0.0.1:0", &format!("--metrics-listen=127.0.0.1:{metrics_port}")])
        .arg(format!("--port-file={}", port_file.display()))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", "no address")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut process = Process(child.expect("the binary runs"));
    let port: u16 = eventually("the port file is written", || async {
        let text = std::fs::read_to_string(&port_file).map_err(|error| error.to_string())?;
        text.trim().parse().map_err(|error| format!("{text:?}: {error}"))
    })
    .await;
    let channel =
        Channel::from_shared(format!("http://127.0.0.1:{port}")).expect("an address").connect().await.expect("served");
    let mut objects = minipod_proto::v1::objects_client::ObjectsClient::new(channel.clone());
    let status = objects.get(get("Namespace", "", "default")).await.expect_err("no store");
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    for path in ["/healthz", "/readyz"] {
        assert!(http_get(metrics_port, path).starts_with("HTTP/1.1 503"), "{path}");
    }

    etcd.run();
    eventually("healthy", || async {
        let response = http_get(metrics_port, "/healthz");
        if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
    })
    .await;
    let health = HealthClient::new(channel.clone());
    eventually("the gRPC health service says so too", || {
        let mut health = health.clone();
        async move {
            let response = health.check(HealthCheckRequest::default()).await.map_err(|status| status.to_string())?;
            if response.get_ref().status == 1 { Ok(()) } else { Err(format!("{response:?}")) }
        }
    })
    .await;
    assert!(http_get(metrics_port, "/metrics").contains("minipod_cache_revision "));
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let responses = ServerReflectionClient::new(channel).server_reflection_info(tokio_stream::iter([request])).await;
    let response = responses.expect("reflected").into_inner().message().await.expect("answered").expect("an answer");
    let Some(MessageResponse::ListServicesResponse(list)) = response.message_response else { panic!("{response:?}") };
    let names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
    for service in ["Objects", "Scheduling", "Nodes", "PodAccess", "Images", "Stores"] {
        assert!(names.contains(&format!("minipod.v1.{service}")), "{names:?}");
    }

    let ended = Command::new("kill").args(["-TERM", &process.0.id().to_string()]).status().expect("kill runs");
    assert!(ended.success());
    let status = eventually("the process ends", || {
        let ended = process.0.try_wait().expect("it is ours");
        async move { ended.ok_or_else(|| "it still runs".to_owned()) }
    })
    .await;
    assert!(status.success(), "{status}");
    let mut stdout_text = String::new();
    process.0.stdout.take().expect("piped").read_to_string(&mut stdout_text).expect("readable");
    assert_eq!(stdout_text, format!("minipod-apiserver listens on 127.0.0.1:{port}\n"));
}
