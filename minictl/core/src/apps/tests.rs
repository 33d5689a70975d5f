//! Tests of the line that sums up an app.

use minipod_compose::{PROJECT_LABEL, STOP_ANNOTATION};
use minipod_proto::Kind;
use minipod_proto::v1::recovery_gap::Effect;
use minipod_proto::v1::{
    AppRecovery, Object, Pod, Problem, ProblemList, ProblemSubject, RecoveryCopy, RecoveryGap, RecoveryPart,
    RecoveryReport, Time,
};
use serde_json::{Value, json};

use super::*;

const SINCE: &str = "1970-01-01T00:00:10Z";

/// The namespace `shop`. The services `web` and `db` belong to its project, and all other names do not.
#[derive(Default)]
struct Shop {
    workloads: Vec<Object>,
    pods: Vec<Pod>,
    problems: ProblemList,
    recovery: Option<RecoveryReport>,
}

fn metadata(name: &str) -> Value {
    let project = if ["web", "db"].contains(&name) { "shop" } else { "another" };

    json!({"name": name, "namespace": "shop", "labels": {PROJECT_LABEL: project, "pod-template-hash": "h"}})
}

fn subject(kind: &str, name: &str) -> ProblemSubject {
    ProblemSubject { kind: kind.into(), namespace: "shop".into(), name: name.into() }
}

impl Shop {
    fn workload(mut self, kind: Kind, name: &str, patch: &Value) -> Shop {
        let mut json = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata(name)});
        json_patch::merge(&mut json, patch);
        self.workloads.push(Object::from_json(kind, json).expect("a workload"));
        self
    }

    fn deployment(self, name: &str) -> Shop {
        self.workload(Kind::Deployment, name, &json!({"spec": {"replicas": 1}}))
    }

    fn stopped(self, name: &str) -> Shop {
        let patch = json!({"metadata": {"annotations": {STOP_ANNOTATION: "{}"}}, "spec": {"replicas": 0}});
        self.workload(Kind::Deployment, name, &patch)
    }

    fn sleeping(self, name: &str, reason: &str) -> Shop {
        let condition = json!({"type": "Sleeping", "reason": reason, "message": "", "lastTransitionTime": SINCE});
        self.workload(Kind::Deployment, name, &json!({"spec": {"replicas": 1}, "status": {"conditions": [condition]}}))
    }

    /// A pod of a Deployment. It is ready, unless its container is `waiting` for that reason.
    fn pod(mut self, name: &str, tag: u8, waiting: Option<&str>) -> Shop {
        let mut metadata = metadata(name);
        metadata["ownerReferences"] = json!([{"kind": "ReplicaSet", "name": format!("{name}-h"), "controller": true}]);

        let image = format!("example.org/team/{name}:{tag}");
        let state =
            waiting.map_or(json!({"running": {"startedAt": SINCE}}), |reason| json!({"waiting": {"reason": reason}}));
        let status = json!({
            "phase": if waiting.is_none() { "Running" } else { "Pending" },
            "conditions": [{"type": "Ready", "status": if waiting.is_none() { "True" } else { "False" }}],
            "containerStatuses": [
                {"name": name, "state": state, "ready": waiting.is_none(), "imageID": format!("x@sha256:{tag}{tag}")},
            ],
        });
        let spec = json!({"nodeName": "a", "containers": [{"name": name, "image": image}]});

        let json = json!({"metadata": metadata, "spec": spec, "status": status});
        self.pods.push(serde_json::from_value(json).expect("a pod"));
        self
    }

    fn serving(self, name: &str) -> Shop {
        self.deployment(name).pod(name, 1, None)
    }

    fn problem(mut self, kind: &str, severity: &str, related: &[ProblemSubject]) -> Shop {
        self.problems.pending.push(Problem {
            kind: kind.into(),
            severity: severity.into(),
            namespace: if kind == "ClosedAfterRestore" { "" } else { "shop" }.into(),
            related: related.to_vec(),
            ..Problem::default()
        });
        self
    }

    /// Without an age, the data has no copy.
    fn backed_up(mut self, app: ProblemSubject, age_s: Option<i64>) -> Shop {
        let now = Time::from_unix(1_000_000, 0);
        let mut part = RecoveryPart::default();
        match age_s {
            Some(age_s) => {
                part.copies.push(RecoveryCopy { time: Some(now.plus_seconds(-age_s)), ..Default::default() })
            }
            None => part.gaps.push(RecoveryGap { effect: Effect::Loss.into(), ..RecoveryGap::default() }),
        }

        let report = self.recovery.get_or_insert_default();
        report.now = Some(now);
        report.apps.push(AppRecovery { app: Some(app), members: Vec::new(), parts: vec![part] });
        self
    }

    fn statuses(&self) -> Vec<AppStatus> {
        let workloads = Vec::from_iter(self.workloads.iter().filter_map(WorkloadFacts::of));
        let pods = Vec::from_iter(self.pods.iter().filter_map(PodFacts::of));

        summarize(&AppInputs {
            workloads: workloads.iter().collect(),
            pods: pods.iter().collect(),
            problems: Some(&self.problems),
            recovery: self.recovery.as_ref(),
        })
    }
}

#[test]
fn an_app_serves_only_if_all_that_it_needs_does() {
    let new = Shop::default;
    let web = || new().serving("web");
    let no_image = Some("ErrImageNeverPull");
    let of_tool = [subject("Deployment", "tool")];

    for (shop, expected) in [
        (web().serving("db"), "serving"),
        (web().pod("web", 2, no_image), "serving"),
        (web().deployment("db").pod("db", 1, no_image), "degraded (db: ImageMissing)"),
        (web().stopped("db"), "degraded (db: stopped)"),
        (web().workload(Kind::Deployment, "db", &json!({"spec": {"replicas": 0}})), "serving"),
        (web().workload(Kind::Job, "db", &json!({})), "serving"),
        (web().sleeping("db", "Stopped"), "serving"),
        (web().sleeping("db", "WakeFailed"), "degraded (db: CannotWake)"),
        (web().problem("RouteFailing", "critical", &[]), "degraded (RouteFailing)"),
        (web().problem("ClosedAfterRestore", "critical", &[]), "degraded (ClosedAfterRestore)"),
        (web().problem("BackupDamaged", "critical", &[]).problem("ClaimNearlyFull", "warning", &[]), "serving"),
        (web().serving("tool").problem("RouteFailing", "critical", &of_tool), "degraded (RouteFailing) | serving"),
        (new().deployment("web").stopped("db"), "down (web: no pod)"),
        (new().sleeping("web", "Stopped"), "asleep"),
        (new().stopped("web").workload(Kind::Job, "db", &json!({})), "stopped"),
        (new().workload(Kind::CronJob, "tool", &json!({})), "jobs only"),
        (new().pod("of-an-operator", 1, None), "serving"),
    ] {
        assert_eq!(Vec::from_iter(shop.statuses().iter().map(AppStatus::state_text)).join(" | "), expected);
    }
}

#[test]
fn a_line_has_the_versions_that_run_and_the_weakest_copy() {
    let new = Shop::default;
    let project = || subject("Project", "shop");
    let tools = || new().serving("a").backed_up(subject("Deployment", "a"), Some(60));

    for (shop, expected) in [
        (new().serving("web"), "project shop: serving; runs web:1@11; recoverable: unknown"),
        (
            new().serving("web").pod("web", 2, None).pod("web", 3, Some("ErrImagePull")).backed_up(project(), Some(60)),
            "project shop: serving; runs web:1@11, web:2@22; recoverable: yes, 60s old",
        ),
        (new().backed_up(project(), None), "project shop: stopped; recoverable: no"),
        (
            tools().backed_up(subject("StatefulSet", "b"), Some(36_000)),
            "namespace shop: serving; runs a:1@11; recoverable: yes, 10h old",
        ),
        (
            tools().serving("b").serving("c").serving("d").backed_up(subject("Deployment", "b"), None),
            "namespace shop: serving; runs a:1@11, b:1@11, c:1@11 and 1 more; recoverable: no",
        ),
    ] {
        assert_eq!(Vec::from_iter(shop.statuses().iter().map(ToString::to_string)), [expected]);
    }
}
