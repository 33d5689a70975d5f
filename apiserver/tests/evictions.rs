//! Evictions, with a real etcd. However many clients evict pods concurrently and through different servers, a
//! disruption budget must never be exceeded.

use crate::support::*;
use minipod_proto::{
    Resource,
    v1::{
        DeleteRequest, Document, EvictRequest, LabelSelector, Object, OwnerReference, Pod, PodDisruptionBudget,
        PodDisruptionBudgetSpec, PreemptRequest, ReportUnschedulableRequest, UpdateRequest, object,
        preempt_request::{Nominee, Victim},
        report_unschedulable_request,
    },
};
use serde_json::json;
use tonic::Code;

const PODS: usize = 12;
const LEAST: i32 = 7;

fn budget(name: &str, least: i32) -> PodDisruptionBudget {
    let mut budget = PodDisruptionBudget::default();
    let meta = budget.meta_mut();
    (meta.name, meta.namespace) = (name.into(), "default".into());
    let selector = LabelSelector { match_labels: [("app".to_owned(), "web".to_owned())].into(), ..Default::default() };
    budget.spec = Some(PodDisruptionBudgetSpec {
        min_available: Some(least.into()),
        selector: Some(selector),
        ..Default::default()
    });
    budget
}

fn evict(pod: &str) -> EvictRequest {
    EvictRequest { namespace: "default".into(), pod: pod.into(), ..EvictRequest::default() }
}

/// Creates a pod, binds it and reports it as running and ready.
async fn running(server: &Server, name: &str) -> Pod {
    let mut made = pod(name, "10m", "1Mi");
    made.meta_mut().labels.insert("app".into(), "web".into());
    made.spec_mut().node_name = "n".into();
    let mut objects = server.objects().await;

    // A scheduler binds the pod later, so it is created without a node.
    made.spec_mut().node_name.clear();
    let made = Pod::try_from(objects.create(create(made)).await.expect("created").into_inner()).expect("a pod");
    let item = minipod_proto::v1::bind_batch_request::Item {
        namespace: "default".into(),
        pod: name.into(),
        uid: made.uid().into(),
        revision: 0,
        node: "n".into(),
    };
    let request = minipod_proto::v1::BindBatchRequest { items: vec![item], ..Default::default() };
    let bound = server.scheduling().await.bind_batch(request).await.expect("bound").into_inner();
    assert_eq!(bound.results[0].code, 0, "{bound:?}");
    set_ready(server, name, true).await
}

async fn set_ready(server: &Server, name: &str, ready: bool) -> Pod {
    let mut objects = server.objects().await;
    let now = objects.get(get("Pod", "default", name)).await.expect("it is there").into_inner();
    let mut pod = Pod::try_from(now).expect("a pod");
    pod.meta_mut().resource_version.clear();
    pod.status_mut().phase = "Running".into();
    let at = minipod_proto::v1::Time::from_unix(1, 0);
    pod.status_mut().set_condition("Ready", if ready { "True" } else { "False" }, "", "", at);
    let request = UpdateRequest { object: Some(pod.into()), dry_run: false };
    Pod::try_from(objects.update_status(request).await.expect("written").into_inner()).expect("a pod")
}

async fn allowed(server: &Server, name: &str, want: i32) -> PodDisruptionBudget {
    eventually(&format!("the budget {name} allows {want}"), || async {
        let object = server.objects().await.get(get("PodDisruptionBudget", "default", name)).await;
        let object = object.map_err(|status| status.to_string())?.into_inner();
        match object.kind {
            Some(object::Kind::PodDisruptionBudget(budget))
                if budget.status.as_ref().is_some_and(|status| status.disruptions_allowed == want) =>
            {
                Ok(budget)
            }
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn evictions_at_once_never_overdraw_a_budget() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let second = Server::start(config(&cluster.etcd)).await;
    register(server, node("n", "4", "4Gi", "100")).await;
    for at in 0..PODS {
        running(server, &format!("p{at}")).await;
    }
    server.objects().await.create(create(budget("web", LEAST))).await.expect("created");
    let seen = allowed(server, "web", PODS as i32 - LEAST).await;
    let status = seen.status.expect("a status");
    assert_eq!((status.expected_pods, status.current_healthy, status.desired_healthy), (12, 12, 7));
    assert_eq!(status.conditions[0].reason, "SufficientPods");

    let all = (0..PODS).map(|at| {
        let server = if at % 2 == 0 { server } else { &second };
        async move { server.objects().await.evict(evict(&format!("p{at}"))).await }
    });
    let responses = futures_util::future::join_all(all).await;
    let refused: Vec<_> = responses.iter().filter_map(|response| response.as_ref().err()).collect();
    assert_eq!(refused.len(), LEAST as usize, "{responses:?}");
    for status in refused {
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        let want = "the disruption budget web needs 7 healthy pods and has 7 currently";
        assert!(status.message().contains(want), "{}", status.message());
    }
    let evicted: Vec<Object> =
        responses.into_iter().flatten().filter_map(|response| response.into_inner().object).collect();
    for object in &evicted {
        let pod = object.as_pod().expect("a pod");
        assert!(pod.is_terminating(), "it gets its grace: {pod:?}");
        let target = pod.condition("DisruptionTarget").expect("the condition");
        assert_eq!((target.status.as_str(), target.reason.as_str()), ("True", "EvictionByEvictionAPI"));
    }
    allowed(server, "web", 0).await;

    // A later status report from the node must not remove the evicted pod's condition `DisruptionTarget`.
    let ending = evicted[0].meta().name.clone();
    let updated = set_ready(server, &ending, false).await;
    assert!(updated.condition_true("DisruptionTarget"));
    // A pod that is already terminating may be evicted again. This must not count against the budget again.
    server.objects().await.evict(evict(&ending)).await.expect("it goes anyway");
    second.stop().await;
}

/// No controller runs here, so an evicted pod stays missing.
#[tokio::test(flavor = "multi_thread")]
async fn a_budget_counts_the_replicas_of_a_deployment() {
    let cluster = Cluster::with(|config| config.settings.values.has_controllers = false).await;
    let server = &cluster.server;
    let mut objects = cluster.server.objects().await;
    register(server, node("n", "4", "4Gi", "100")).await;
    let mut workload = async |kind: &str, name: &str, replicas: i32, owners: &[OwnerReference]| {
        let labels = json!({"app": "web"});
        let containers = json!([{"name": "c", "image": "minipod.local/busybox"}]);
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        let json = json!({"kind": kind, "metadata": {"namespace": "default", "name": name}, "spec": spec});
        let mut document = Document::from_json(json).expect("an object");
        document.meta_mut().owner_references = owners.to_vec();

        let uid = objects.create(create(document)).await.expect("created").into_inner().meta().uid.clone();
        let api_version = "apps/v1".to_owned();
        let controller = Some(true);
        [OwnerReference { api_version, kind: kind.into(), name: name.into(), uid, controller, ..Default::default() }]
    };
    let deployment = workload("Deployment", "web", 3, &[]).await;
    let old = workload("ReplicaSet", "old", 2, &deployment).await;
    let new = workload("ReplicaSet", "new", 2, &deployment).await;
    for (name, owners) in [("a", &old), ("b", &old), ("c", &new)] {
        let mut pod = running(server, name).await;
        pod.meta_mut().owner_references = owners.to_vec();
        objects.update(UpdateRequest { object: Some(pod.into()), dry_run: false }).await.expect("adopted");
    }
    let mut one_at_a_time = budget("web", 0);
    (one_at_a_time.spec_mut().min_available, one_at_a_time.spec_mut().max_unavailable) = (None, Some(1.into()));
    objects.create(create(one_at_a_time)).await.expect("created");
    assert_eq!(allowed(server, "web", 1).await.status.expect("a status").expected_pods, 3);

    objects.evict(evict("a")).await.expect("one may go");
    let at_once = DeleteRequest { grace_period_seconds: Some(0), ..delete("Pod", "default", "a") };
    objects.delete(at_once).await.expect("deleted");
    until_deleted(server, "Pod", "default", "a").await;
    let refused = objects.evict(evict("b")).await.expect_err("the first one is not replaced yet");
    assert!(refused.message().contains("needs 2 healthy pods and has 2 currently"), "{}", refused.message());
}

#[tokio::test(flavor = "multi_thread")]
async fn disruption_budgets_handle_unready_pods() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n", "4", "4Gi", "100")).await;
    for name in ["a", "b", "c"] {
        running(server, name).await;
    }
    let mut objects = server.objects().await;
    objects.create(create(budget("web", 2))).await.expect("created");
    allowed(server, "web", 1).await;
    let dry = EvictRequest { dry_run: true, ..evict("a") };
    objects.evict(dry).await.expect("it would be allowed");
    allowed(server, "web", 1).await;

    // The budget has enough healthy pods even without the one that is not ready.
    set_ready(server, "c", false).await;
    allowed(server, "web", 0).await;
    let refused = objects.evict(evict("a")).await.expect_err("two must stay ready");
    assert_eq!(refused.code(), Code::ResourceExhausted);
    // Now the budget lacks healthy pods. Even a pod that is not ready must stay, because it could soon be healthy.
    set_ready(server, "b", false).await;
    let refused = objects.evict(evict("c")).await.expect_err("it is missing already");
    assert!(refused.message().contains("needs 2 healthy pods and has 1 currently"), "{}", refused.message());
    let mut always = budget("web", 2);
    always.spec_mut().unhealthy_pod_eviction_policy = "AlwaysAllow".into();
    let request = UpdateRequest { object: Some(always.into()), dry_run: false };
    objects.update(request).await.expect("changed");
    objects.evict(evict("c")).await.expect("whatever the budget has");

    let wrong = EvictRequest { uid: "another".into(), ..evict("a") };
    assert_eq!(objects.evict(wrong).await.expect_err("another pod is meant").code(), Code::FailedPrecondition);
    assert_eq!(objects.evict(evict("nobody")).await.expect_err("there is none").code(), Code::NotFound);
    // A normal deletion ignores budgets.
    objects.delete(delete("Pod", "default", "a")).await.expect("deleted");
    let mut both = budget("both", 1);
    both.spec_mut().max_unavailable = Some(1.into());
    let refused = objects.create(create(both)).await.expect_err("one of them");
    assert!(refused.message().contains("spec.maxUnavailable"), "{}", refused.message());
}

#[tokio::test(flavor = "multi_thread")]
async fn preemption_deletes_gracefully_and_records_the_reason() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n", "4", "4Gi", "100")).await;
    let victim = running(server, "low").await;
    let victims = vec![
        Victim { namespace: "default".into(), pod: "low".into(), uid: victim.uid().into() },
        Victim { namespace: "default".into(), pod: "gone".into(), uid: "gone".into() },
    ];

    let high = server.objects().await.create(create(pod("high", "4", "1Mi"))).await.expect("created").into_inner();
    let nominee = |node: &str, seen: &str| Nominee {
        namespace: "default".into(),
        pod: "high".into(),
        uid: high.meta().uid.clone(),
        node: node.into(),
        seen: seen.into(),
    };
    let request = PreemptRequest {
        victims,
        nominees: vec![nominee("n", "")],
        preemptor: "default/high".into(),
        scheduler: "default-scheduler".into(),
    };

    let mut scheduling = server.scheduling().await;
    let response = scheduling.preempt(request.clone()).await.expect("done").into_inner();
    assert!(response.failures.is_empty(), "{response:?}");

    let now = server.objects().await.get(get("Pod", "default", "low")).await.expect("it has its grace").into_inner();
    let pod = now.as_pod().expect("a pod");
    assert_eq!(pod.meta().deletion_grace_period_seconds, Some(30));

    let target = pod.condition("DisruptionTarget").expect("the condition");
    assert_eq!(target.reason, "PreemptionByScheduler");
    assert!(target.message.contains("default/high"), "{}", target.message);

    let nominated = || async {
        let high = server.objects().await.get(get("Pod", "default", "high")).await.expect("it waits").into_inner();
        high.as_pod().expect("a pod").status().nominated_node_name.clone()
    };
    assert_eq!(nominated().await, "n");

    // The preemption has nominated the node `n` for the waiting pod. Another scheduler does not know this, and preempts
    // for the same pod on `m`. The server must refuse this request and must not evict its victim.
    let other = running(server, "other").await;
    let victims = vec![Victim { namespace: "default".into(), pod: "other".into(), uid: other.uid().into() }];
    let late = PreemptRequest { victims: victims.clone(), nominees: vec![nominee("m", "")], ..request.clone() };
    let response = scheduling.preempt(late).await.expect("answered").into_inner();
    assert!(response.failures[0].message.contains("it is n"), "{response:?}");

    let now = server.objects().await.get(get("Pod", "default", "other")).await.expect("it runs on").into_inner();
    assert!(now.meta().deletion_timestamp.is_none());

    // A scheduler that knows the nomination may change it or remove it.
    let better = PreemptRequest { victims: vec![], nominees: vec![nominee("m", "n")], ..request.clone() };
    assert!(scheduling.preempt(better).await.expect("answered").into_inner().failures.is_empty());

    for (outdated, left) in [("n", "m"), ("m", "")] {
        let item = report_unschedulable_request::Item {
            namespace: "default".into(),
            pod: "high".into(),
            uid: high.meta().uid.clone(),
            reason: "Unschedulable".into(),
            message: "waits".into(),
            outdated_nomination: outdated.into(),
        };
        let report = ReportUnschedulableRequest { items: vec![item], scheduler: "s".into() };
        scheduling.report_unschedulable(report).await.expect("reported");
        assert_eq!(nominated().await, left, "{outdated}");
    }

    // A victim that is already terminating is not an error.
    let again = PreemptRequest { nominees: vec![], ..request };
    assert!(scheduling.preempt(again).await.expect("done").into_inner().failures.is_empty());

    eventually("an event says so", || async {
        let events =
            server.objects().await.list(list("Event")).await.map_err(|status| status.to_string())?.into_inner();
        let pod_events = events.items.iter().filter_map(|object| match &object.kind {
            Some(object::Kind::Event(event)) => Some(event),
            _ => None,
        });
        let pod_events: Vec<_> = pod_events.filter(|event| event.reason == "Preempted").collect();
        match pod_events.as_slice() {
            [one] if one.count == 1 && one.r#type == "Normal" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecar_rollouts_and_evictions_share_a_budget() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let second = Server::start(config(&cluster.etcd)).await;
    register(server, node("n", "4", "4Gi", "100")).await;
    let mut ready = node("n", "4", "4Gi", "100");
    ready.status_mut().set_condition("Ready", "True", "", "", minipod_proto::v1::Time::from_unix(1, 0));
    let request = UpdateRequest { object: Some(ready.into()), dry_run: false };
    server.objects().await.update_status(request).await.expect("written");
    for at in 0..PODS {
        running(server, &format!("p{at}")).await;
    }
    server.objects().await.create(create(budget("web", LEAST))).await.expect("created");
    // No agent reports any status, so each rollout of an injected sidecar keeps observing its first pod.
    let release = async |number: usize| {
        let spec = json!({
            "selector": {}, "attach": "Running", "required": true, "rollout": {"deadlineSeconds": 3600},
            "container": {"name": format!("h{number}"), "image": "a"},
        });
        let metadata = json!({"name": format!("s{number}"), "namespace": "default"});
        let json = json!({"apiVersion": "minipod.dev/v1", "kind": "Sidecar", "metadata": metadata, "spec": spec});
        server.objects().await.create(create(Document::from_json(json).expect("an object"))).await.expect("created");
    };
    release(0).await;
    allowed(server, "web", PODS as i32 - LEAST - 1).await;

    let eviction = async |at: usize| second.objects().await.evict(evict(&format!("p{at}"))).await.is_ok();
    let evictions = futures_util::future::join_all((PODS - 3..PODS).map(eviction));
    tokio::join!(futures_util::future::join_all((1..7).map(release)), evictions);
    let status = allowed(server, "web", 0).await.status.expect("a status");
    assert_eq!(status.current_healthy, LEAST);
    assert!(!eviction(PODS - 4).await, "the pods on trial must not count as healthy");
}
