//! Tests of alert delivery, with a real etcd and receivers on loopback. `apiserver/problems/alerts` tests the rules in
//! virtual time.
//!
//! An alert target (`AlarmTarget`) is a URL that receives either alerts about the cluster's problems (persistent
//! failures), or periodic heartbeats.

#[allow(dead_code, reason = "the tests of clusters use the rest")]
#[path = "../../tests/src/alert_receiver.rs"]
mod receiver;

use std::time::Duration;

use minipod_apiserver::serve::Config;
use minipod_apiserver_problem_rules::TimeScale;
use minipod_apiserver_storage::Storage;
use minipod_proto::{
    Kind,
    alerts::{AlarmTarget, AlarmTargetStatus},
    data_kinds::new_object,
    manifest,
    v1::{AlertTestRequest, ObjectMeta, Secret, Time, UpdateRequest, problems_client::ProblemsClient},
};
use receiver::{AlertReceiver, ReceiverBehavior, URL_SECRET, transitions_in};
use serde_json::{Value as Json, json};

use crate::support::{Cluster, Etcd, Server, config, create, delete, eventually, get};

fn shorten_thresholds(config: &mut Config) {
    (config.problem_time_scale, config.node_grace) = (TimeScale::divided_by(100), Duration::from_secs(3));
    config.settings.values.has_controllers = false;
}

async fn add_target(server: &Server, name: &str, receiver: &AlertReceiver, mut spec: Json) {
    let meta = |namespace: &str| ObjectMeta { namespace: namespace.into(), name: name.into(), ..ObjectMeta::default() };
    let data = [("url".to_owned(), receiver.url().into())].into();
    let secret = Secret { metadata: Some(meta("kube-system")), data, ..Secret::default() };
    server.until_cache_is_filled().await;
    server.objects().await.create(create(secret)).await.expect("a Secret");
    spec["secretName"] = name.into();
    server.objects().await.create(create(new_object(Kind::AlarmTarget, &meta(""), &spec))).await.expect("a target");
}

fn webhook() -> Json {
    json!({"format": "Alertmanager", "groupSeconds": 1, "clusterName": "home"})
}

/// Causes a problem that needs no node and is reported immediately.
async fn fail_job(server: &Server) {
    let pod = "{restartPolicy: Never, containers: [{name: a, image: a}]}";
    let text =
        format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: import}}, spec: {{template: {{spec: {pod}}}}}}}");
    let job = manifest::parse(&text).expect("a Job").remove(0);
    let mut job = server.objects().await.create(create(job)).await.expect("created").into_inner();
    let now = Time::from(minipod_clock::now());
    let conditions = ["FailureTarget", "Failed"]
        .map(|name| json!({"type": name, "status": "True", "message": "too slow", "lastTransitionTime": now}));
    let status = json!({"startTime": now, "conditions": conditions});
    minipod_apiserver_kinds::set_status(job.as_document_mut().expect("a document"), status);
    server.objects().await.update_status(UpdateRequest { object: Some(job), dry_run: false }).await.expect("failed");
}

async fn status_when(server: &Server, name: &str, holds: fn(&AlarmTargetStatus) -> bool) -> AlarmTargetStatus {
    eventually("the status of the target", || async {
        let object =
            server.objects().await.get(get("AlarmTarget", "", name)).await.map_err(|error| error.to_string())?;
        let status = AlarmTarget::read(object.get_ref()).expect("a target").status;
        if holds(&status) { Ok(status) } else { Err(format!("{status:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_is_sent_once_despite_failing_receivers_and_a_restart() {
    let mut cluster = Cluster::with(shorten_thresholds).await;
    let good = AlertReceiver::start().await;
    let hanging = AlertReceiver::start().await;
    let away = AlertReceiver::start().await;
    hanging.set_behavior(ReceiverBehavior::Hanging);
    away.set_behavior(ReceiverBehavior::Answering("404 No".into(), format!("Cannot POST {}", away.url())));
    cluster.server.until_cache_is_filled().await;
    fail_job(&cluster.server).await;
    // These targets are limited to their namespace, so they get no alerts about each other's failures.
    for (name, receiver) in [("a-hanging", &hanging), ("away", &away), ("good", &good)] {
        let mut spec = webhook();
        spec["namespaces"] = json!(["default"]);
        add_target(&cluster.server, name, receiver, spec).await;
    }
    let begun = good.until_transition("JobFailed", false).await;
    assert!(begun.len() == 1 && begun[0].object == "job/import" && begun[0].cause.contains("too slow"), "{begun:?}");
    hanging.until("a request", |requests| !requests.is_empty()).await;
    status_when(&cluster.server, "good", |status| status.delivered_at.is_some()).await;
    let failing = status_when(&cluster.server, "away", |status| status.failing_since.is_some()).await;
    assert_eq!(failing.failure, "the receiver answers with 404 Not Found");

    let mut again = config(&cluster.etcd);
    shorten_thresholds(&mut again);
    cluster.server.stop().await;
    cluster.server = Server::start(again).await;
    cluster.server.until_cache_is_filled().await;
    cluster.server.objects().await.delete(delete("Job", "default", "import")).await.expect("deleted");
    assert_eq!(good.until_transition("JobFailed", true).await.len(), 2);
    assert_eq!(good.requests().len(), 2);

    status_when(&cluster.server, "away", |status| status.alarms.iter().all(|alarm| alarm.ended_at.is_some())).await;
    away.set_behavior(ReceiverBehavior::Taking);
    assert_eq!(away.until_transition("JobFailed", true).await.len(), 1, "one message has the beginning and the end");
    status_when(&cluster.server, "away", |status| status.failing_since.is_none() && status.alarms.is_empty()).await;
    for event in cluster.history().await.into_iter().flat_map(|(_, events)| events) {
        let value = String::from_utf8_lossy(event.value.as_deref().unwrap_or_default()).into_owned();
        assert!(event.key.starts_with(b"/minipod/secrets/") || !value.contains(URL_SECRET), "{value}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_needs_no_write_and_a_store_outage_triggers_an_alert() {
    let mut etcd = Etcd::start();
    let mut hasty = config(&etcd);
    let dir = tempfile::tempdir().expect("a directory");
    shorten_thresholds(&mut hasty);
    hasty.pki.dir = dir.path().to_owned();
    let server = Server::start(hasty.clone()).await;
    server.pki.wait().await;
    let chat = AlertReceiver::start().await;
    let alive = AlertReceiver::start().await;
    add_target(&server, "chat", &chat, webhook()).await;
    add_target(&server, "alive", &alive, json!({"format": "Heartbeat", "heartbeatSeconds": 1})).await;
    status_when(&server, "alive", |status| status.delivered_at.is_some()).await;
    status_when(&server, "chat", |status| !status.sender.is_empty()).await;
    let store = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore");
    let writes = || store.last_writes("/minipod/documents/minipod.dev/alarmtargets/");
    let before = writes().await.expect("read");
    let calls = alive.requests().len();
    alive.until("three more calls", |requests| requests.len() >= calls + 3).await;
    assert_eq!((writes().await.expect("read"), before.len()), (before.clone(), 2));

    etcd.kill();
    let calls = alive.requests().len();
    chat.until_transition("StoreDown", false).await;
    assert!(alive.requests().len() <= calls + 1, "only a call that was under way may arrive");
    etcd.run();
    // The restarted server must send the resolved notification.
    server.stop().await;
    let _server = Server::start(hasty).await;
    chat.until_transition("StoreDown", true).await;
    assert_eq!(transitions_in(&chat.requests()).iter().filter(|news| news.kind == "StoreDown").count(), 2);
    alive.until("heartbeats after the restart", |requests| requests.len() > calls + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_reports_the_answer_of_the_receiver() {
    let cluster = Cluster::start().await;
    let receiver = AlertReceiver::start().await;
    add_target(&cluster.server, "chat", &receiver, json!({"format": "Slack"})).await;
    let mut api = ProblemsClient::new(cluster.server.channel().await);
    let of = |name: &str| AlertTestRequest { name: name.into(), ..AlertTestRequest::default() };
    let taken = api.test_alert_target(of("chat")).await.expect("a result").into_inner();
    assert_eq!((taken.status, taken.answer.as_str(), taken.failure.as_str()), (200, "ok", ""));
    assert!(receiver.requests()[0].body.contains("minipod: AlarmTest alarmtarget/chat"));
    assert_eq!(api.test_alert_target(of("other")).await.expect_err("unknown").code(), tonic::Code::NotFound);

    let hook = AlertReceiver::start().await;
    add_target(&cluster.server, "hook", &hook, webhook()).await;
    api.test_alert_target(of("hook")).await.expect("a result");
    let bodies = hook.requests().into_iter().map(|request| serde_json::from_str::<Json>(&request.body).expect("JSON"));
    let [fired, resolved] = &bodies.collect::<Vec<_>>()[..] else { panic!("two requests") };
    assert!(fired["status"] == "firing" && resolved["status"] == "resolved", "{resolved}");
    assert_eq!(fired["groupKey"], resolved["groupKey"]);

    receiver.set_behavior(ReceiverBehavior::Answering("401 No".into(), format!("who is {URL_SECRET}?")));
    let target = Some(new_object(Kind::AlarmTarget, &ObjectMeta::default(), &json!({"format": "Ntfy"})));
    let new = AlertTestRequest { target, secret: [("url".to_owned(), receiver.url())].into(), ..of("new") };
    let refused = api.test_alert_target(new).await.expect("a result").into_inner();
    assert!(refused.answer == "who is …?" && refused.advice.contains("--token-file"), "{refused:?}");

    for (field, wrong, right) in [("format", "slack", "Slack"), ("minSeverity", "Critical", "critical")] {
        let mut spec = json!({"format": "Ntfy", "secretName": "a"});
        spec[field] = wrong.into();
        let target = new_object(Kind::AlarmTarget, &ObjectMeta { name: "a".into(), ..ObjectMeta::default() }, &spec);
        let error = cluster.server.objects().await.create(create(target)).await.expect_err("the wrong case");
        assert!(error.message().contains(field) && error.message().contains(right), "{error}");
    }

    let example = manifest::parse(include_str!("../../deploy/examples/alerts.yaml")).expect("a target").remove(0);
    cluster.server.objects().await.create(create(example)).await.expect("created");
    let missing = api.test_alert_target(of("shop")).await.expect("a result").into_inner().failure;
    assert!(missing.starts_with("the Secret kube-system/alarm-shop is missing"), "{missing}");
    assert_eq!(status_when(&cluster.server, "shop", |status| status.failing_since.is_some()).await.failure, missing);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silenced_problem_alerts_when_the_silence_expires() {
    let cluster = Cluster::with(shorten_thresholds).await;
    cluster.server.until_cache_is_filled().await;
    let mut objects = cluster.server.objects().await;
    let example = include_str!("../../deploy/examples/silence.yaml");
    let misspelled = manifest::parse(&example.replace("PodNotReady", "PodNotRedy")).expect("a pod").remove(0);
    let error = objects.create(create(misspelled)).await.expect_err("an unknown kind");
    assert!(error.message().contains("such as PodNotReady"), "{error}");
    objects.create(create(manifest::parse(example).expect("a pod").remove(0))).await.expect("created");

    fail_job(&cluster.server).await;
    let until = Time::from(minipod_clock::now() + Duration::from_secs(4));
    let mut job = objects.get(get("Job", "default", "import")).await.expect("the Job").into_inner();
    let annotations = &mut job.meta_mut().expect("metadata").annotations;
    annotations.insert("silence.minipod.dev/JobFailed".into(), json!({"until": until}).to_string());
    objects.update(UpdateRequest { object: Some(job), dry_run: false }).await.expect("silenced");

    let receiver = AlertReceiver::start().await;
    add_target(&cluster.server, "chat", &receiver, webhook()).await;
    receiver.until_transition("JobFailed", false).await;
    assert!(Time::from(minipod_clock::now()).seconds >= until.seconds);
}
