//! Posts the alerts from our webhook messages to Debian's Alertmanager, and compares the messages
//! that it sends with ours.

use std::{process::Stdio, time::Duration};

use minipod_apiserver_alerts::{
    AlertRequest, Moment, Notifier, NotifierInputs, NotifierStep, ProblemSnapshot, SaveOutcome, TargetProblems,
};
use minipod_proto::{
    alerts::AlarmTarget,
    v1::{Problem, Time},
};
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::{alert_receiver::AlertReceiver, delivery::receiver};

/// Our requests when two problems begin, when one is resolved, and when the other is resolved.
fn our_requests() -> Vec<AlertRequest> {
    let mut target = AlarmTarget::default();
    (target.metadata.name, target.spec.cluster_name) = ("ops".to_owned(), "Büro \"1\"".to_owned());
    let at = |seconds: u32| Moment {
        running: Duration::from_secs(seconds.into()),
        wall: Time::from_unix(1_600_000_000 + i64::from(seconds), 0),
    };

    let problems =
        [("NodeLost", "", "Node"), ("PodCrashing", "shop", "Pod")].map(|(kind, namespace, object)| Problem {
            id: kind.to_owned(),
            kind: kind.to_owned(),
            severity: "critical".to_owned(),
            namespace: namespace.to_owned(),
            object_kind: object.to_owned(),
            name: "a".to_owned(),
            cause: format!("<{kind}> & 🔥"),
            command: "minictl why a".to_owned(),
            ..Problem::default()
        });

    let mut notifier = Notifier::new("a", "a", Duration::ZERO, &target, at(0));
    let mut requests = Vec::new();
    for second in 0..900_u32 {
        let problems = &problems[second as usize / 300..];
        let list = ProblemSnapshot { problems, unconfirmed: &[], is_certain: true, in_namespace: |_, _| None };
        let now = at(second);
        let findings = TargetProblems::new(&target, list);
        let (lacks_store, is_store_full, sender_heartbeat_age, own_heartbeat_age) = Default::default();
        let target = &mut target;
        let findings = &findings;
        let secret = Ok(1);

        match notifier.next(&NotifierInputs {
            now,
            target,
            findings,
            secret,
            lacks_store,
            disk_failure: None,
            is_store_full,
            sender_heartbeat_age,
            own_heartbeat_age,
        }) {
            NotifierStep::Wait(_) => {}
            NotifierStep::Save(status) => {
                target.status = status;
                notifier.saved(SaveOutcome::Stored, now);
            }
            NotifierStep::Send(message) => {
                requests.push(message.request());
                notifier.delivered(None, now);
            }
        }
    }

    requests
}

/// Normalizes a body for comparison: Alertmanager links to its own web UI, and sends alerts in no fixed order.
fn comparable(body: &str) -> Json {
    let mut body: Json = serde_json::from_str(body).expect("JSON");
    body["externalURL"] = body["externalURL"].is_string().into();
    body["alerts"].as_array_mut().expect("alerts").sort_by_key(|alert| alert["fingerprint"].to_string());
    body
}

#[tokio::test]
async fn our_messages_equal_those_of_alertmanager() {
    let (dir, server) = (tempfile::tempdir().expect("a directory"), AlertReceiver::start().await);
    let config = json!({
        "route": {"receiver": "ops", "group_by": ["cluster"], "group_wait": "1s", "group_interval": "1s"},
        "receivers": [{"name": "ops", "webhook_configs": [{"url": server.url()}]}],
    });
    std::fs::write(dir.path().join("config.yml"), config.to_string()).expect("written");
    let mut program = Command::new("prometheus-alertmanager")
        .args(["--config.file=config.yml", "--storage.path=data"])
        .args(["--web.listen-address=127.0.0.1:0", "--cluster.listen-address="])
        .current_dir(dir.path())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("the package prometheus-alertmanager");
    let mut log = BufReader::new(program.stderr.take().expect("a pipe")).lines();
    let api = loop {
        let line = log.next_line().await.expect("a line").expect("Alertmanager runs");
        if let Some((_, address)) = line.split_once("msg=\"Listening on\" address=") {
            break receiver(&[("url", &format!("http://{address}/api/v2/alerts"))]).expect("valid");
        }
    };

    let requests = our_requests();
    assert_eq!(requests.len(), 3);
    for (index, request) in requests.into_iter().enumerate() {
        let ours = comparable(request.body.as_deref().expect("a body"));
        // Alertmanager must compute everything else itself.
        let given = ours["alerts"].as_array().expect("alerts").iter().map(|alert| {
            Json::from_iter(["labels", "annotations", "startsAt", "endsAt"].map(|key| (key, alert[key].clone())))
        });

        let content_type = request.headers[0].1.clone();
        let posted = api.send(AlertRequest { body: Some(Json::from_iter(given).to_string()), ..request }).await;
        assert_eq!(posted.failure, None, "{}", posted.answer);

        let theirs = server.until("a message", |requests| requests.len() > index).await.remove(index);
        assert_eq!(ours, comparable(&theirs.body));
        assert!(theirs.line.starts_with("POST ") && theirs.headers["content-type"] == content_type);
    }
}
