//! Tests of in-place pod resize, with a real etcd. A request changes the CPU or memory in the pod's spec. If the node
//! has capacity, the API server *grants* it by allocating the new amounts in the node's resource ledger (the
//! datastore's record of its capacity and usage). Otherwise the request stays pending.

use crate::support::*;
use minipod_proto::Resource as _;
use minipod_proto::resize::{DEFERRED, IN_PROGRESS, PENDING};
use minipod_proto::v1::{
    AgentHello, AgentMessage, BindBatchRequest, Pod, PodCondition, PodStatus, ResizeRequest, ResourceRequirements,
    UpdateRequest, agent_message, bind_batch_request::Item, bind_result::Code, resize_request,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code as Grpc;

async fn bind(server: &Server, pod: &Pod, node: &str) -> (Code, String) {
    let meta = pod.metadata.clone().expect("metadata");
    let item = Item {
        namespace: meta.namespace,
        pod: meta.name,
        uid: meta.uid,
        revision: meta.resource_version.parse().expect("a revision"),
        node: node.into(),
    };
    let request = BindBatchRequest { items: vec![item], ..BindBatchRequest::default() };
    let mut response = server.scheduling().await.bind_batch(request).await.expect("an answer").into_inner();
    let result = response.results.remove(0);
    (result.code(), result.message)
}

fn cpu_resize(name: &str, cpu: &str) -> ResizeRequest {
    let requests = [("cpu".to_owned(), cpu.to_owned())].into();
    let resources = Some(ResourceRequirements { requests, ..ResourceRequirements::default() });
    ResizeRequest {
        namespace: "default".into(),
        name: name.into(),
        containers: vec![resize_request::Container { name: "app".into(), resources }],
        ..ResizeRequest::default()
    }
}

async fn resize(server: &Server, name: &str, cpu: &str) -> Pod {
    let resized = server.objects().await.resize(cpu_resize(name, cpu)).await.expect("resized").into_inner();
    Pod::try_from(resized).expect("a pod")
}

/// Three strings about a pod's resize: why it is pending (empty if it is not), the CPU in the spec, and the allocated
/// CPU.
fn resize_state(pod: &Pod) -> (String, String, String) {
    let reason = pod.condition(PENDING).map(|condition| condition.reason.clone()).unwrap_or_default();
    let wanted = pod.spec().containers[0].resources.as_ref().map(|all| all.requests["cpu"].clone());
    let status = pod.status().container_statuses.first();
    let allocated = status.and_then(|status| status.allocated_resources.get("cpu")).cloned();
    (reason, wanted.unwrap_or_default(), allocated.unwrap_or_default())
}

fn strings(a: &str, b: &str, c: &str) -> (String, String, String) {
    (a.to_owned(), b.to_owned(), c.to_owned())
}

/// Whether the node has this much free CPU. It tries to bind a pod and deletes it again.
async fn fits(server: &Server, name: &str, cpu: &str) -> bool {
    let probe = create_pod(server, pod(name, cpu, "1Mi")).await;
    let (code, message) = bind(server, &probe, "n").await;
    let mut objects = server.objects().await;
    let force = minipod_proto::v1::DeleteRequest { grace_period_seconds: Some(0), ..delete("Pod", "default", name) };
    objects.delete(force).await.expect("deleted");
    assert!(matches!(code, Code::Bound | Code::NoFit), "{message}");
    code == Code::Bound
}

/// Reports that the container now runs with this much CPU, as the node's agent does after a resize.
async fn report_applied(server: &Server, name: &str, cpu: &str) {
    let mut objects = server.objects().await;
    let object = objects.get(get("Pod", "default", name)).await.expect("there").into_inner();
    let mut pod = Pod::try_from(object).expect("a pod");
    pod.metadata.get_or_insert_default().resource_version.clear();
    let condition = PodCondition { r#type: PENDING.into(), status: "True".into(), ..PodCondition::default() };
    let status: &mut PodStatus = pod.status_mut();

    // An agent that does not know the server's latest decision repeats outdated values. The server must ignore them.
    status.conditions.push(condition);
    let one = &mut status.container_statuses[0];
    one.allocated_resources = [("cpu".to_owned(), "77".to_owned())].into();
    let requests = [("cpu".to_owned(), cpu.to_owned()), ("memory".to_owned(), "1Mi".to_owned())].into();
    one.resources = Some(ResourceRequirements { requests, ..ResourceRequirements::default() });
    let request = UpdateRequest { object: Some(pod.into()), dry_run: false };
    objects.update_status(request).await.expect("a report is stored");
}

#[tokio::test]
async fn a_resize_is_granted_deferred_or_infeasible() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n", "4", "1Gi", "110")).await;
    let a = create_pod(server, pod("a", "1", "1Mi")).await;
    let b = create_pod(server, pod("b", "1500m", "1Mi")).await;

    // Before the pod is bound, a resize changes only the spec.
    let a2 = resize(server, "a", "500m").await;
    assert_eq!(resize_state(&a2), strings("", "500m", ""));
    assert_eq!((a2.meta().generation, bind(server, &a, "n").await.0), (2, Code::PodChanged), "decided on another spec");
    let a = resize(server, "a", "1").await;
    for pod in [&a, &b] {
        assert_eq!(bind(server, pod, "n").await.0, Code::Bound);
    }
    // The pods now use 2.5 of 4 CPUs.
    let grown = resize(server, "a", "2").await;
    assert_eq!(resize_state(&grown), strings("", "2", "1"), "the status shows a grant with the next report");
    assert_eq!(grown.meta().generation, a.meta().generation + 1);
    for (kind, generation) in [("PodScheduled", a.meta().generation), (IN_PROGRESS, grown.meta().generation)] {
        assert_eq!(grown.condition(kind).map(|condition| condition.observed_generation), Some(generation), "{kind}");
    }
    assert!(!fits(server, "x1", "600m").await && fits(server, "x2", "500m").await);

    // When the resources shrink, the server must not free them until the node reports that it has reduced the
    // container's limits.
    report_applied(server, "a", "2").await;
    assert_eq!(resize_state(&resize(server, "a", "1").await), strings("", "1", "2"));
    assert!(!fits(server, "x3", "600m").await);
    report_applied(server, "a", "1").await;
    assert!(fits(server, "x4", "1500m").await && !fits(server, "x5", "1600m").await);

    // The first request must wait, and the second is refused. The ledger must keep the old value, whatever the agent
    // reports.
    let waits = resize(server, "a", "3").await;
    assert_eq!(resize_state(&waits), strings(DEFERRED, "3", "1"));
    let condition = waits.condition(PENDING).expect("pending");
    assert_eq!(condition.message, "node n has no room now: cpu short by 500m");
    assert_eq!(condition.observed_generation, waits.meta().generation);
    report_applied(server, "a", "1").await;
    let object = server.objects().await.get(get("Pod", "default", "a")).await.expect("there").into_inner();
    assert_eq!(resize_state(&Pod::try_from(object).expect("a pod")), strings(DEFERRED, "3", "1"));
    assert!(fits(server, "x6", "1500m").await);
    for dry_run in [true, false] {
        let never =
            server.objects().await.resize(ResizeRequest { dry_run, ..cpu_resize("a", "5") }).await.expect_err("large");
        assert_eq!(never.code(), Grpc::PermissionDenied, "{never}");
        assert!(never.message().contains("node didn't have enough allocatable resources: cpu"), "{never}");
    }
    // Return to the allocated value.
    assert_eq!(resize_state(&resize(server, "a", "1").await), strings("", "1", "1"));
    assert!(fits(server, "x7", "1500m").await && !fits(server, "x8", "1600m").await);
    pod_level_resources_are_granted_alike(server).await;
}

/// Continues with the pod `a`, which has 1 CPU on a node with 1.5 free CPUs.
async fn pod_level_resources_are_granted_alike(server: &Server) {
    let resize = async |cpu: &str| {
        let mut request = cpu_resize("a", cpu);
        request.resources = request.containers.remove(0).resources;
        let pod = Pod::try_from(server.objects().await.resize(request).await?.into_inner()).expect("a pod");
        let reason = pod.condition(PENDING).map(|condition| condition.reason.clone()).unwrap_or_default();
        Ok::<_, tonic::Status>(format!("{reason} {}", pod.status().allocated_resources["cpu"]))
    };
    let report = async |cpu: &str| {
        let mut objects = server.objects().await;
        let object = objects.get(get("Pod", "default", "a")).await.expect("there").into_inner();
        let mut pod = Pod::try_from(object).expect("a pod");
        pod.status_mut().resources.get_or_insert_default().requests.insert("cpu".into(), cpu.into());
        objects.update_status(UpdateRequest { object: Some(pod.into()), dry_run: false }).await.expect("stored");
    };

    assert_eq!(resize("3").await.expect("stored"), "Deferred 1");
    assert!(fits(server, "y1", "1500m").await);
    assert_eq!(resize("2").await.expect("stored"), " 2");
    assert!(!fits(server, "y2", "600m").await);
    report("2").await;
    assert_eq!(resize("1200m").await.expect("stored"), " 2");
    assert!(!fits(server, "y3", "600m").await, "the node has not reported the smaller amount");
    report("1200m").await;
    assert!(fits(server, "y4", "1300m").await && !fits(server, "y5", "1400m").await);
}

/// A request that was not granted must not use the node's resources, even if the container had no requests before.
#[tokio::test]
async fn a_pending_resize_of_a_container_without_requests_uses_no_capacity() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n", "14", "1Gi", "110")).await;
    assert_eq!(bind(server, &create_pod(server, pod("other", "10", "1Mi")).await, "n").await.0, Code::Bound);

    let mut two = pod("two", "1", "1Mi");
    let idle =
        minipod_proto::v1::Container { name: "idle".into(), resources: None, ..two.spec().containers[0].clone() };
    two.spec_mut().containers.push(idle);
    let two = create_pod(server, two).await;
    assert_eq!(bind(server, &two, "n").await.0, Code::Bound);
    assert_eq!(resize_state(&resize(server, "two", "9").await), strings(DEFERRED, "9", "1"));

    let mut second = cpu_resize("two", "3");
    second.containers[0].name = "idle".into();
    let wished = server.objects().await.resize(second).await.expect("resized").into_inner();
    assert_eq!(resize_state(&Pod::try_from(wished).expect("a pod")), strings(DEFERRED, "9", "1"));
    assert!(fits(server, "x1", "3").await);

    report_applied(server, "two", "1").await;
    assert!(fits(server, "x2", "3").await && !fits(server, "x3", "3100m").await);

    // Replace the waiting request with one that fits.
    resize(server, "two", "1").await;
    assert!(!fits(server, "x4", "100m").await, "both containers have what they wished for");
}

#[tokio::test]
async fn a_deferred_resize_is_granted_when_capacity_is_freed() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n", "4", "1Gi", "110")).await;
    let (send, messages) = mpsc::channel(16);
    let hello = AgentHello { node: "n".into(), boot_id: "b".into(), ..AgentHello::default() };
    send.send(AgentMessage { message: Some(agent_message::Message::Hello(hello)) }).await.expect("room");

    let _session = server.nodes().await.session(ReceiverStream::new(messages)).await.expect("a session");
    let mut low = pod("low", "1", "1Mi");
    low.metadata.get_or_insert_default().labels.insert("app".into(), "low".into());
    let mut pods = Vec::new();
    for pod in [low, pod("high", "1", "1Mi"), pod("other", "2", "1Mi")] {
        let pod = create_pod(server, pod).await;
        assert_eq!(bind(server, &pod, "n").await.0, Code::Bound);
        pods.push(pod);
    }

    assert_eq!(resize_state(&resize(server, "low", "3").await), strings(DEFERRED, "3", "1"));
    let mut objects = server.objects().await;
    let force = minipod_proto::v1::DeleteRequest { grace_period_seconds: Some(0), ..delete("Pod", "default", "other") };
    objects.delete(force).await.expect("deleted");
    eventually("the wish is granted", || {
        let mut objects = objects.clone();
        async move {
            let object = objects.get(get("Pod", "default", "low")).await.expect("there").into_inner();
            let pod = Pod::try_from(object).expect("a pod");
            assert!(pod.condition_true(PENDING) || pod.condition_true(IN_PROGRESS), "the old CPU is still in force");
            let resize_state = resize_state(&pod);
            if resize_state == strings("", "3", "3") { Ok(()) } else { Err(format!("{resize_state:?}")) }
        }
    })
    .await;
    assert!(!fits(server, "x", "100m").await, "1 of 4 was left, and 2 are taken");
}

#[tokio::test]
async fn invalid_resizes_are_refused() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let made = create_pod(server, pod("a", "1", "1Mi")).await;
    let mut objects = server.objects().await;
    let uid = ResizeRequest { uid: "another".into(), ..cpu_resize("a", "2") };
    let stale = ResizeRequest { resource_version: "1".into(), ..cpu_resize("a", "2") };
    let nobody = ResizeRequest { containers: Vec::new(), ..cpu_resize("a", "2") };

    for (request, code, part) in [
        (cpu_resize("b", "2"), Grpc::NotFound, "default/b"),
        (uid, Grpc::FailedPrecondition, "uid"),
        (stale, Grpc::Aborted, "revision"),
        (nobody, Grpc::InvalidArgument, "containers: Required value"),
        (cpu_resize("a", "-2"), Grpc::InvalidArgument, "spec.containers[0].resources.requests.cpu"),
    ] {
        let status = objects.resize(request).await.expect_err(part);
        assert_eq!(status.code(), code, "{status}");
        assert!(status.message().contains(part), "{status}");
    }

    let dry = ResizeRequest { dry_run: true, ..cpu_resize("a", "2") };
    let response = Pod::try_from(objects.resize(dry).await.expect("fine").into_inner()).expect("a pod");
    assert_eq!(resize_state(&response).1, "2");

    let object = objects.get(get("Pod", "default", "a")).await.expect("there").into_inner();
    assert_eq!(object.meta().resource_version, made.meta().resource_version, "nothing was stored");

    // A normal update cannot change the resources, and the error mentions the command that can.
    let mut changed = made.clone();
    changed.spec_mut().containers[0].resources.get_or_insert_default().requests.insert("cpu".into(), "2".into());
    let request = UpdateRequest { object: Some(changed.into()), dry_run: false };
    let status = objects.update(request).await.expect_err("refused");
    assert!(status.message().contains("minictl resize"), "{status}");
    assert_eq!(made.condition(IN_PROGRESS), None);
}
