//! Tests of the problems and the JSON output of `minictl why`, against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::v1::{Object, Problem, ProblemList, ProblemSilence};
use minipod_proto::{Kind, manifest};
use serde_json::Value;

use crate::support::*;

/// `metadata` and `fields` are YAML flow mappings without their braces.
fn put(fake: &Fake, kind: Kind, metadata: &str, fields: &str) {
    let version = kind.api_version();
    let text =
        format!("{{apiVersion: {version}, kind: {kind}, metadata: {{namespace: default, {metadata}}}, {fields}}}");
    fake.put(Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object"));
}

fn owned_by(kind: &str, name: &str) -> String {
    format!("labels: {{app: web}}, ownerReferences: [{{kind: {kind}, name: {name}, uid: {name}, controller: true}}]")
}

const SELECTS_WEB: &str = "spec: {selector: {matchLabels: {app: web}}}";

/// The Deployment `web`, whose pod `web-1` lacks a ConfigMap.
async fn shop() -> Fake {
    let fake = fake().await;
    put(&fake, Kind::Deployment, "name: web", SELECTS_WEB);
    put(&fake, Kind::ReplicaSet, &format!("name: web-rs, {}", owned_by("Deployment", "web")), SELECTS_WEB);

    let pod = "spec: {nodeName: node-a, volumes: [{name: v, configMap: {name: colours}}], containers: [{name: app, \
               volumeMounts: [{name: v, mountPath: /v}]}]}, status: {phase: Pending, containerStatuses: [{name: app, \
               state: {waiting: {reason: ContainerCreating}}}]}";
    put(&fake, Kind::Pod, &format!("name: web-1, {}", owned_by("ReplicaSet", "web-rs")), pod);
    fake
}

fn problem(kind: Kind, name: &str, cause: &str) -> Problem {
    Problem {
        id: cause.into(),
        severity: "warning".into(),
        object_kind: kind.name().into(),
        namespace: if kind.namespaced() { "default" } else { "" }.into(),
        name: name.into(),
        cause: cause.into(),
        ..Problem::default()
    }
}

async fn json(fake: &Fake, object: &str) -> Value {
    serde_json::from_str(ok(&minictl(fake, &["why", object, "-o", "json"]).await)).expect("JSON")
}

#[tokio::test]
async fn each_kind_begins_with_its_problems() {
    let fake = shop().await;
    put(&fake, Kind::PersistentVolumeClaim, "name: data", "spec: {volumeName: nfs}");
    put(&fake, Kind::BackupPlan, "name: nightly", "spec: {destination: nas}");
    put(&fake, Kind::ConfigMap, "name: web", "data: {}");

    let silence = Some(ProblemSilence::default());
    let problems = vec![
        problem(Kind::Deployment, "web", "it crashes"),
        problem(Kind::PersistentVolumeClaim, "data", "it is full"),
        Problem { silence, ..problem(Kind::BackupPlan, "nightly", "it is late") },
    ];
    let pending = vec![problem(Kind::Node, "node-a", "low on disk")];
    fake.put_problems(ProblemList { problems, pending, ..ProblemList::default() });

    for (object, count, parts) in [
        ("web-1", 2, ["it crashes", "low on disk"]),
        ("deploy/web", 2, ["it crashes", "are ready; 2 problems affect it"]),
        ("node/node-a", 1, ["(pending)", "node node-a is ready; 1 problem affects it"]),
        ("pvc/data", 1, ["it is full", "PVC data: "]),
        ("backupplan/nightly", 1, ["it is late", "silenced"]),
        ("configmap/web", 0, ["no problem is known", "minictl describe configmap/web -n default"]),
    ] {
        let output = minictl(&fake, &["why", object]).await;
        let text = ok(&output);
        assert!(parts.iter().all(|part| text.contains(part)), "{object}: {text}");
        assert_eq!(text.starts_with("WARNING"), count > 0, "{object}: {text}");

        let report = json(&fake, object).await;
        let lengths = ["problems", "pending"].map(|field| report[field].as_array().expect("a list").len());
        assert_eq!(lengths[0] + lengths[1], count, "{report}");
    }

    assert!(ok(&minictl(&fake, &["describe", "pvc/data"]).await).contains("it is full"));
}

#[tokio::test]
async fn pods_are_diagnosed_without_a_listed_problem() {
    let fake = shop().await;
    for object in ["web-1", "deploy/web"] {
        let output = minictl(&fake, &["why", object]).await;
        assert!(ok(&output).contains("the ConfigMap colours does not exist"), "{}", output.stdout);
        assert_eq!(json(&fake, object).await["pods"][0]["reason"], "ConfigMapMissing");
    }

    let report = json(&fake, "web-1").await;
    assert_eq!(report["state"], "bound to node-a");
    for field in ["scheduler", "summary", "gates", "remediesTried", "nodes"] {
        assert!(report.get(field).is_some(), "{field}: {report}");
    }
}

#[tokio::test]
async fn a_deleted_pod_and_a_cron_job_lead_to_their_logs() {
    let fake = fake().await;
    put(&fake, Kind::CronJob, "name: sum, uid: sum", "spec: {schedule: '@daily'}");
    for [command, object] in [["why", "web-1"], ["logs", "cronjob/sum"]] {
        let output = minictl(&fake, &[command, object]).await;
        assert_eq!(output.code, Some(1));
        assert!(output.stderr.contains(&format!("minictl logs {object} --gone")), "{}", output.stderr);
    }

    put(&fake, Kind::Job, &format!("name: sum-1, uid: sum-1, {}", owned_by("CronJob", "sum")), SELECTS_WEB);
    let pod = "spec: {nodeName: node-a, containers: [{name: app}]}, status: {phase: Running, containerStatuses: \
               [{name: app, state: {running: {}}}]}";
    put(&fake, Kind::Pod, &format!("name: sum-1-a, {}", owned_by("Job", "sum-1")), pod);
    fake.log("default/sum-1-a/app", "adding\n");
    assert_eq!(ok(&minictl(&fake, &["logs", "cronjob/sum"]).await), "adding\n");
    assert_eq!(json(&fake, "cronjob/sum").await["runs"]["active"][0]["job"], "sum-1");
}

#[tokio::test]
async fn the_hint_for_a_cron_job_without_logs_depends_on_what_is_missing() {
    let fake = fake().await;
    put(&fake, Kind::CronJob, "name: idle, uid: idle", "spec: {schedule: '@daily'}");
    put(&fake, Kind::CronJob, "name: sum, uid: sum", "spec: {schedule: '@daily'}");
    put(&fake, Kind::Job, &format!("name: sum-1, uid: sum-1, {}", owned_by("CronJob", "sum")), SELECTS_WEB);

    for (object, expected) in [
        ("cronjob/missing", "minictl get cronjobs -A"),
        ("cronjob/idle", "see its last runs: minictl why cronjob/idle -n default"),
        ("cronjob/sum", "the newest job is sum-1"),
    ] {
        let output = minictl(&fake, &["logs", object]).await;

        assert_eq!(output.code, Some(1), "{}", output.stderr);
        assert!(output.stderr.contains(expected), "{}", output.stderr);
        assert!(output.stderr.contains(&format!("minictl logs {object} --gone -n default")), "{}", output.stderr);
    }
}

#[tokio::test]
async fn json_has_the_last_reason_if_no_scheduler_responds() {
    let fake = fake().await;
    let pod = "spec: {containers: [{name: app}]}, status: {phase: Pending, conditions: [{type: PodScheduled, \
               status: 'False', reason: Unschedulable, message: cpu short by 2}]}";
    put(&fake, Kind::Pod, "name: big", pod);

    let report = json(&fake, "big").await;

    assert_eq!(report["summary"], "cpu short by 2");
    assert_eq!(report["state"], "the scheduler cannot be asked");
    assert_eq!(report["nodes"], Value::Array(Vec::new()));
}

#[tokio::test]
async fn only_the_text_has_the_last_log_line_of_a_problem() {
    let fake = shop().await;
    let crash = |index: usize| Problem {
        kind: "PodCrashing".into(),
        pod: format!("web-{index}"),
        container: "app".into(),
        ..problem(Kind::Deployment, "web", &format!("crash {index}"))
    };
    fake.put_problems(ProblemList { problems: (1..=21).map(crash).collect(), ..ProblemList::default() });
    fake.log("default/web-1/app", "starting\nREGION is not set\u{7}\n\n");
    fake.log("default/web-2/app", &"é".repeat(201));
    fake.log("default/web-21/app", "beyond the limit\n");

    assert_eq!(minictl(&fake, &["problems", "--check"]).await.code, Some(1));
    ok(&minictl(&fake, &["problems", "-o", "json"]).await);
    json(&fake, "deploy/web").await;
    assert!(fake.log_requests().is_empty());

    for words in [["problems", "-A"], ["why", "deploy/web"]] {
        let output = minictl(&fake, &words).await;
        let text = ok(&output);

        assert!(text.contains("  crash 1\n  last log line: REGION is not set\\u{7}\n"), "{text}");
        assert!(text.contains(&format!(": {}…\n", "é".repeat(200))), "{text}");
        assert_eq!(text.matches("last log line").count(), 2, "{text}");
    }

    assert!(fake.log_requests()[0].previous);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordoned_node_says_how_it_gets_pods_again() {
    let fake = fake().await;
    for (name, is_cordoned) in [("drained", true), ("open", false)] {
        let node = format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: {name}}}, spec: {{unschedulable: {is_cordoned}}}}}"
        );
        fake.put(Object::from_json(Kind::Node, manifest::parse_value(&node).expect("YAML")).expect("a node"));

        let output = minictl(&fake, &["why", &format!("node/{name}")]).await;
        assert_eq!(ok(&output).contains(&format!("minictl uncordon {name}")), is_cordoned, "{}", output.stdout);
    }
}
