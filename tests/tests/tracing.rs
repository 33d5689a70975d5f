//! Traces and `minictl timeline` on a real cluster. The test is the cluster's OpenTelemetry collector.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::Resource;
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::manual::with_checkout_paths;
use minipod_tests::wait;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::Value;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::gateway::client::{Client, until_response};
use crate::gateway::site::ingress;

const PAGE: &str = include_str!("../../docs/guides/tracing.md");
/// The trace and span IDs of the process that invokes minictl.
const CALLER_TRACE: &str = "11112222333344445555666677778888";
const CALLER_SPAN: &str = "aaaabbbbccccdddd";

/// A pod that becomes ready when the test creates the file /go.
const WEB: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 0
  initContainers:
  - {name: prepare, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '0.2']}
  - {name: side, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '999'], restartPolicy: Always}
  containers:
  - name: main
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sleep, '999']
    readinessProbe: {exec: {command: [cat, /go]}, periodSeconds: 1, timeoutSeconds: 30}
";

/// The trace of [`WEB`] until it is ready. Each span is prefixed with its ancestors.
const WEB_TRACE: [&str; 17] = [
    "apiserver create pod",
    "apiserver create pod > apiserver bind",
    "apiserver create pod > apiserver commit",
    "apiserver create pod > nodeagent image main",
    "apiserver create pod > nodeagent image prepare",
    "apiserver create pod > nodeagent image side",
    "apiserver create pod > nodeagent init container prepare",
    "apiserver create pod > nodeagent init container prepare > podshim start process prepare",
    "apiserver create pod > nodeagent init container side",
    "apiserver create pod > nodeagent init container side > podshim start process side",
    "apiserver create pod > nodeagent receive",
    "apiserver create pod > nodeagent sandbox",
    "apiserver create pod > nodeagent sandbox > podshim create namespaces",
    "apiserver create pod > nodeagent start container main",
    "apiserver create pod > nodeagent start container main > podshim start process main",
    "apiserver create pod > nodeagent volumes",
    "apiserver create pod > scheduler schedule",
];

/// The spans that the collector has received, each with its service.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_service in request.into_inner().resource_spans {
            let service = attribute(&of_service.resource.unwrap_or_default().attributes, "service.name");
            let spans = of_service.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().expect("no panic").extend(spans.map(|span| (service.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// The spans of a trace, sorted, each with its parents up to the span `root`. A failed span has a `!`, and a span
    /// whose parent is missing has a `?`.
    fn trace(&self, id: &str, root: &str) -> Vec<String> {
        let all = self.0.lock().expect("no panic");
        let spans = || all.iter().filter(|(_, span)| hex(&span.trace_id) == id);
        let by_id: BTreeMap<&[u8], _> = spans().map(|one| (one.1.span_id.as_slice(), one)).collect();
        let path = |leaf: &(String, Span)| {
            let mut one = leaf;
            let mut names = Vec::new();
            loop {
                let (service, span) = one;
                assert!(span.start_time_unix_nano <= span.end_time_unix_nano, "{span:?}");
                let service = service.replace("minipod-", "");
                let container = attribute(&span.attributes, "k8s.container.name");
                let has_failed = span.status.as_ref().is_some_and(|status| !status.message.is_empty());
                let name = format!("{service} {} {container}", span.name);
                names.insert(0, format!("{}{}", name.trim_end(), if has_failed { "!" } else { "" }));
                match by_id.get(span.parent_span_id.as_slice()) {
                    Some(parent) => one = parent,
                    None if hex(&span.parent_span_id) == root => return names.join(" > "),
                    None => return format!("? > {}", names.join(" > ")),
                }
            }
        };
        let mut paths: Vec<String> = by_id.values().map(|one| path(one)).collect();
        paths.sort();
        paths
    }

    async fn until_trace(&self, (id, root): (&str, &str), want: &[&str]) {
        let mut want = want.to_vec();
        want.sort_unstable();
        wait::until(&format!("the spans {want:#?}"), || async {
            let got = self.trace(id, root);
            if got == want { Ok(()) } else { Err(format!("{got:#?}")) }
        })
        .await;
    }
}

fn attribute(attributes: &[KeyValue], key: &str) -> String {
    let value = attributes.iter().find(|one| one.key == key).and_then(|one| one.value.clone()?.value);
    if let Some(any_value::Value::StringValue(text)) = value { text } else { String::new() }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Writes a script for each daemon that starts it with the environment variables in the file `environment`. The
/// collector's address is known only when the cluster's network exists, so the test cannot set the variables in
/// advance.
fn write_starters(dir: &Path) {
    std::fs::write(dir.join("environment"), "").expect("written");
    for name in ["minipod-apiserver", "minipod-scheduler", "minipod-nodeagent"] {
        let environment = dir.join("environment");
        let program = bin_dir().join(name);
        let script = format!("#!/bin/sh\nset -a\n. '{}'\nexec '{}' \"$@\"\n", environment.display(), program.display());
        std::fs::write(dir.join(name), script).expect("written");
        std::fs::set_permissions(dir.join(name), std::fs::Permissions::from_mode(0o755)).expect("permitted");
    }
}

/// Runs a shell command that must succeed, and returns its output and its errors.
fn shell(cluster: &Cluster, script: &str) -> String {
    let mut shell = Command::new("bash");
    shell
        .args(["-c", &with_checkout_paths(script)])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .stdin(Stdio::null());
    shell.env_clear().env("PATH", format!("{}:/usr/bin:/bin", bin_dir().display()));
    let output = shell.env("MINIPOD_SERVER", cluster.local.server()).output().expect("a shell");
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success(), "$ {script}\n{printed}");
    printed
}

/// Waits until the pod's timeline has a stage in this state, with all stages from the node's record.
async fn until_stage(cluster: &Cluster, pod: &str, (name, state): (&str, &str)) -> Value {
    wait::until(&format!("the stage {name} of {pod} to be {state}"), || async {
        let output = cluster.minictl(&["timeline", pod, "-o", "json"]);
        let timeline: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_reached = stages(&timeline).iter().any(|stage| stage["stage"] == name && stage["state"] == state);
        if is_reached && output.stderr.is_empty() {
            Ok(timeline)
        } else {
            Err(text(&output.stderr) + &text(&output.stdout))
        }
    })
    .await
}

fn stages(timeline: &Value) -> &[Value] {
    timeline["stages"].as_array().map_or(&[], Vec::as_slice)
}

fn stage<'a>(timeline: &'a Value, name: &str) -> &'a Value {
    stages(timeline).iter().find(|stage| stage["stage"] == name).unwrap_or_else(|| panic!("no {name} in {timeline:#}"))
}

fn small_pod(name: &str, image: &str, more: &str) -> minipod_proto::v1::Pod {
    pod(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 1, {more} \
         containers: [{{name: main, image: minipod.local/{image}, imagePullPolicy: Never, \
         command: [sleep, '999']}}]}}}}"
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_has_one_trace_and_a_timeline() {
    let starters = tempfile::tempdir().expect("a directory");
    write_starters(starters.path());
    let nodes = vec![NodeOptions::with_memory("node", "8Gi")];
    let mut cluster = Cluster::start_with(Options::new(starters.path(), nodes)).await;
    the_timeline_needs_no_collector(&cluster).await;

    let gateway = cluster.local.names().gateway();
    let listener = tokio::net::TcpListener::bind((gateway, 0)).await.expect("a port in the cluster's network");
    let address = listener.local_addr().expect("bound");
    let collector = Collector::default();
    let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(collector.clone()));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    // The log level must not affect the traces.
    let variables =
        format!("OTEL_EXPORTER_OTLP_ENDPOINT=http://{address}\nOTEL_BSP_SCHEDULE_DELAY=50\nRUST_LOG=warn\n");
    std::fs::write(starters.path().join("environment"), variables).expect("written");
    for daemon in ["apiserver", "scheduler-0", "node"] {
        cluster.local.restart(daemon).expect("it starts again");
    }
    let quiet = until_stage(&cluster, "quiet", ("ready", "Done")).await;
    assert_eq!(stage(&quiet, "committed")["ended"], Value::Null, "a new API server must not invent the time");

    the_trace_goes_on_after_a_restart_of_the_agent(&mut cluster, &collector).await;
    the_trace_is_no_part_of_the_manifest(&cluster).await;
    a_pod_that_never_starts_has_a_trace_of_its_own(&cluster, &collector).await;
    a_request_through_the_gateway_joins_the_trace_of_its_client(&cluster, &collector).await;
    let commands = PAGE.split("```\n").skip(1).step_by(2).flat_map(str::lines).filter(|line| line.contains("minictl "));
    let outputs: Vec<String> = commands.map(|command| shell(&cluster, command)).collect();
    assert!(outputs.iter().any(|output| output.contains("STAGE")), "the page's commands are not found");
    the_status_replaces_a_silent_node(&mut cluster).await;
    cluster.local.stop().expect("taken down");
}

async fn a_request_through_the_gateway_joins_the_trace_of_its_client(cluster: &Cluster, collector: &Collector) {
    let trace = "99998888777766665555444433332222";
    let span = CALLER_SPAN;
    cluster.create_all(&ingress("web", "web.localhost")).await;
    let node = cluster.local.names().node_ip(0);
    // The Ingress has no Service, which does not matter here.
    until_response(node, "web.localhost", "/", "503");
    let mut client = Client::new(node).with_header(&format!("traceparent: 00-{trace}-{span}-01"));
    client.get("web.localhost", "/").expect("an answer");
    collector.until_trace((trace, span), &["gateway gateway.request"]).await;
}

async fn the_timeline_needs_no_collector(cluster: &Cluster) {
    cluster.create(small_pod("quiet", "busybox", "")).await;
    let timeline = until_stage(cluster, "quiet", ("ready", "Done")).await;
    assert_eq!(timeline["traceID"], Value::Null);

    let at = |name: &str| stage(&timeline, name)["atMs"].as_f64().unwrap_or_else(|| panic!("{name} in {timeline:#}"));
    for order in [
        ["accepted", "committed", "bound", "received", "image", "started", "ready"],
        ["accepted", "committed", "bound", "received", "sandbox", "started", "ready"],
    ] {
        assert!(order.map(at).is_sorted() && at("committed") > 0.0, "{timeline:#}");
    }

    cluster.create(small_pod("nowhere", "busybox", "nodeSelector: {disk: none},")).await;
    let timeline = until_stage(cluster, "nowhere", ("bound", "Running")).await;
    assert_eq!(stage(&timeline, "ready")["state"], "Ahead");

    let printed = shell(cluster, "TRACEPARENT=nonsense minictl timeline nowhere");
    assert!(printed.contains("goes on") && printed.contains("TRACEPARENT \"nonsense\" is ignored"), "{printed}");
}

async fn the_trace_goes_on_after_a_restart_of_the_agent(cluster: &mut Cluster, collector: &Collector) {
    let trace = CALLER_TRACE;
    let span = CALLER_SPAN;
    shell(cluster, &format!("TRACEPARENT=00-{trace}-{span}-01 minictl apply -f - <<'END'\n{WEB}\nEND"));
    let before = until_stage(cluster, "web", ("ready", "Running")).await;
    assert_eq!(before["traceID"], trace);
    assert!(stage(&before, "init")["tookMs"].as_f64() >= Some(200.0), "it sleeps: {before:#}");
    collector.until_trace((CALLER_TRACE, CALLER_SPAN), &WEB_TRACE).await;

    cluster.local.restart("node").expect("it starts again");
    wait::until("the file", || cluster.exec("web", "main", &["touch", "/go"])).await;
    let after = until_stage(cluster, "web", ("ready", "Done")).await;
    let but_ready = |timeline| stages(timeline).split_last().map(|(_, others)| others);
    assert_eq!(but_ready(&after), but_ready(&before));
    collector
        .until_trace(
            (CALLER_TRACE, CALLER_SPAN),
            &[&WEB_TRACE[..], &["apiserver create pod > nodeagent ready"]].concat(),
        )
        .await;
}

async fn the_trace_is_no_part_of_the_manifest(cluster: &Cluster) {
    let trace = CALLER_TRACE;
    assert_eq!(shell(cluster, &format!("minictl apply -f - <<'END'\n{WEB}\nEND")), "pod/web unchanged\n");
    let exported = shell(cluster, "minictl label pod/web a=b && minictl get pod web -o yaml");
    assert!(!exported.contains(trace) && !exported.contains("traceparent"), "{exported}");

    let mut copy = cluster.pod("web").await.expect("the pod");
    assert!(copy.meta().traceparent.contains(trace), "a change of the pod keeps its trace");
    (copy.meta_mut().name, copy.meta_mut().resource_version) = ("copy".into(), String::new());
    let copy = cluster.create(copy).await.meta().traceparent.clone();
    assert!(!copy.is_empty() && !copy.contains(trace), "a copy gets a new trace: {copy}");

    let manifest = WEB.replace("name: web", "name: unsampled");
    shell(cluster, &format!("TRACEPARENT=00-{trace}-{CALLER_SPAN}-00 minictl apply -f - <<'END'\n{manifest}\nEND"));
    assert_eq!(cluster.pod("unsampled").await.expect("the pod").meta().traceparent, "");
}

async fn a_pod_that_never_starts_has_a_trace_of_its_own(cluster: &Cluster, collector: &Collector) {
    cluster.create(small_pod("stuck", "missing", "nodeName: node,")).await;
    until_stage(cluster, "stuck", ("volumes", "Done")).await;
    let timeline = until_stage(cluster, "stuck", ("sandbox", "Done")).await;
    wait::until("the image's error", || async {
        let printed = shell(cluster, "minictl timeline stuck");
        if printed.contains("failed attempt") && printed.contains("minipod.local/missing") {
            Ok(())
        } else {
            Err(printed)
        }
    })
    .await;
    cluster.delete("stuck").await;

    let want = [
        "apiserver create pod",
        "apiserver create pod > apiserver bind",
        "apiserver create pod > nodeagent image main!",
        "apiserver create pod > nodeagent receive",
        "apiserver create pod > nodeagent sandbox",
        "apiserver create pod > nodeagent sandbox > podshim create namespaces",
        "apiserver create pod > nodeagent volumes",
    ];
    collector.until_trace((timeline["traceID"].as_str().expect("a trace"), ""), &want).await;
}

async fn the_status_replaces_a_silent_node(cluster: &mut Cluster) {
    cluster.local.daemon("node").expect("it runs").kill();
    let output = cluster.minictl(&["timeline", "web", "-o", "json"]);
    assert!(text(&output.stderr).contains("from the pod's status"), "{}", text(&output.stderr));
    let timeline: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(stage(&timeline, "init")["tookMs"].as_f64() >= Some(199.0), "{timeline:#}");
    assert!(stage(&timeline, "started")["atMs"].as_f64() > stage(&timeline, "bound")["atMs"].as_f64(), "{timeline:#}");
}
