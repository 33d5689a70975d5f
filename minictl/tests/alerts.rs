//! Tests of `minictl alerts`, which manages alert receivers (`AlarmTarget`), against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::Kind;
use minipod_proto::alerts::{AlarmTarget, AlertFormat};
use minipod_proto::v1::{AlertTestResult, Document, ObjectMeta, Secret};
use serde_json::json;

use crate::support::*;

// The fake sends nothing to these URLs.
const URL: &str = "https://ntfy.sh/hidden-topic";
const OTHER_URL: &str = "https://ntfy.sh/hidden-other";

fn taken() -> AlertTestResult {
    AlertTestResult { status: 200, answer: "ok".into(), ..AlertTestResult::default() }
}

fn stored(fake: &Fake, name: &str) -> Option<AlarmTarget> {
    AlarmTarget::read(&fake.stored(Kind::AlarmTarget, name)?)
}

/// The Secret's data as `KEY=VALUE`, separated by spaces.
fn secret(fake: &Fake) -> Option<String> {
    let secret = Secret::try_from(fake.stored(Kind::Secret, "kube-system/alarm-phone")?).ok()?;
    let pairs = secret.data.iter().map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value)));
    Some(pairs.collect::<Vec<_>>().join(" "))
}

#[tokio::test]
async fn a_target_is_stored_only_after_it_accepts_a_test_alert() {
    let fake = fake().await;
    let dir = tempfile::tempdir().expect("a directory");
    fake.answer_alert_tests(taken());
    let token = file(dir.path(), "token", "tk_hidden\n");
    let words = ["alerts", "add", "phone", "-", "--token-file", &token, "--namespaces", "shop", "--with-logs"];
    let added = minictl_with_input(&fake, &words, format!("{URL}\r\n").as_bytes()).await;
    let wanted = "alarmtarget/phone created: it has taken the test, and gets all problems of shop, with logs\n";
    assert_eq!(ok(&added), wanted);
    let first = stored(&fake, "phone").expect("the target");
    assert_eq!((first.spec.format, first.spec.cluster_name.as_str()), (AlertFormat::Ntfy, "node-a"));
    assert_eq!(secret(&fake), Some(format!("token=tk_hidden url={URL}")));
    assert_eq!(fake.alert_tests()[0].secret["url"], URL);
    assert!(!format!("{first:?}").contains("hidden"));

    let failure = "the receiver answers with 403".into();
    let advice = "check the token".into();
    fake.answer_alert_tests(AlertTestResult { failure, advice, status: 403, answer: "no\u{1b}[2J".into() });
    let refused = minictl(&fake, &["alerts", "add", "phone", OTHER_URL]).await;
    assert_eq!(refused.code, Some(1));
    assert!(refused.stderr.contains("is not saved: the receiver answers with 403: no"), "{}", refused.stderr);
    assert!(refused.stderr.contains("check the token") && !refused.stderr.contains('\u{1b}'), "{}", refused.stderr);
    assert_eq!(
        (stored(&fake, "phone"), secret(&fake)),
        (Some(first.clone()), Some(format!("token=tk_hidden url={URL}")))
    );
    assert_eq!(minictl(&fake, &["alerts", "test", "phone"]).await.code, Some(1));

    fake.answer_alert_tests(taken());
    assert_eq!(
        ok(&minictl(&fake, &["alerts", "test", "phone"]).await),
        "alarmtarget/phone has taken the test: 200 ok\n"
    );
    ok(&minictl(&fake, &["alerts", "add", "phone", URL, "--no-test"]).await);
    let same = stored(&fake, "phone").expect("the target");
    assert!(same.metadata.uid == first.metadata.uid && !same.spec.with_logs, "the receiver keeps its record");
    assert_eq!((secret(&fake), fake.alert_tests().len()), (Some(format!("url={URL}")), 4));
    assert_eq!(fake.calls("patch"), 0);
    ok(&minictl(&fake, &["alerts", "add", "phone", OTHER_URL]).await);
    assert_eq!((secret(&fake), fake.calls("patch")), (Some(format!("url={OTHER_URL}")), 1), "the record is cleared");
    assert_eq!(fake.calls("delete"), 0, "the cluster is never without its target");

    assert_eq!(ok(&minictl(&fake, &["alerts", "remove", "phone"]).await), "alarmtarget/phone deleted\n");
    assert_eq!((stored(&fake, "phone"), secret(&fake)), (None, None));
}

#[tokio::test]
async fn mistakes_are_refused_without_showing_the_url() {
    let fake = fake().await;
    for (words, wanted) in [
        (&["add", URL, "phone"][..], "the name comes first"),
        (&["test", URL], "the name comes first"),
        (&["add", "phone", "ntfy.sh/hidden"], "begins with https://"),
        (&["add", "phone", "https://example.org/hidden"], "add --format"),
        (&["add", "phone", URL, "-n", "shop"], "use --namespaces"),
        (&["add", "phone", URL, "--every", "1m", "--with-logs"], "a heartbeat gets no messages"),
        (&["add", "phone", URL, "--format", "ntfy", "--every", "1m"], "only a heartbeat"),
        (&["add", "phone", URL, "--group-wait", "1500ms"], "want whole seconds"),
        (&["add", "phone", "-"], "is empty"),
        (&["remove", "phone"], "there is none yet"),
    ] {
        let ran = minictl(&fake, &[&["alerts"][..], words].concat()).await;
        assert!(ran.code != Some(0) && ran.stderr.contains(wanted), "{words:?}: {}", ran.stderr);
        assert!(!ran.stderr.contains("hidden") && ran.stdout.is_empty(), "{words:?}: {}", ran.stderr);
    }

    assert_eq!((stored(&fake, "phone"), secret(&fake)), (None, None));
}

#[tokio::test]
async fn a_failing_target_is_listed_tested_and_removed() {
    let fake = fake().await;
    let failing =
        json!({"failingSince": "2020-01-01T00:00:00Z", "failure": "it is away", "alarms": [{"further": ["1", "2"]}]});
    for (name, content) in [
        ("alive", json!({"spec": {"format": "Heartbeat", "secretName": "own"}})),
        ("chat", json!({"spec": {"format": "Slack", "minSeverity": "critical"}, "status": failing})),
    ] {
        let mut document = Document::empty(Kind::AlarmTarget);
        document.set_content(content);
        document.metadata = Some(ObjectMeta { name: name.into(), ..ObjectMeta::default() });
        fake.put(document);
    }
    let listed = minictl(&fake, &["alerts", "list"]).await;
    let rows: Vec<String> =
        ok(&listed).lines().map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[..2], ["NAME FORMAT GETS OPEN STATE", "alive heartbeat a call every 60s 0 nothing sent yet"]);
    assert!(
        rows[2].starts_with("chat slack critical problems 2 failing for ") && rows[2].ends_with("; a message waits")
    );
    assert!(listed.stderr.contains("chat: it is away; try minictl alerts test chat"), "{}", listed.stderr);

    fake.answer_alert_tests(taken());
    for (name, is_repeated) in [("alive", false), ("chat", true)] {
        assert_eq!(ok(&minictl(&fake, &["alerts", "test", name]).await).contains("repeats"), is_repeated);
        let annotations = stored(&fake, name).expect("the target").metadata.annotations;
        assert_eq!(annotations.contains_key("minipod.dev/tested-at"), is_repeated);
    }
    let removed = minictl(&fake, &["alerts", "remove", "alive"]).await;
    assert_eq!(ok(&removed), "alarmtarget/alive deleted\n", "its Secret has never existed");
}

#[tokio::test]
async fn targets_and_failed_tests_are_reported_as_json() {
    let fake = fake().await;
    let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).expect("JSON");
    ok(&minictl(&fake, &["alerts", "add", "phone", "smtp://a@b.test:hidden@c.test?to=a@b.test", "--no-test"]).await);
    let listed = minictl(&fake, &["alerts", "list", "-o", "json"]).await;
    assert!(parsed(ok(&listed))["items"][0]["format"] == "Email" && !listed.stdout.contains("hidden"));

    fake.answer_alert_tests(AlertTestResult { failure: "no".into(), status: 535, ..AlertTestResult::default() });
    let tested = minictl(&fake, &["alerts", "test", "phone", "-o", "json"]).await;
    let report = parsed(&tested.stdout);
    assert!(tested.code == Some(1) && report["accepted"] == false && report["status"] == 535, "{report}");
}
