//! Tests what happens to the workloads of an earlier release, and what `up --dry-run` shows.

use std::collections::BTreeMap;

use minictl_core::commands::apply::LAST_APPLIED;
use minipod_compose::migrate::{self, Recreation};
use minipod_compose::{ClusterFacts, ComposePlan, PinnedImages, translate_for};
use minipod_proto::image_declarations::ImageDeclarations;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, container_exits, guarded_rollouts};
use serde_json::json;

use super::super::changes::{ProjectChanges, ServiceSelection, is_workload};
use super::super::preview::Preview;
use super::super::stages::WatchedProject;
use super::super::tests::{NoFiles, named, patched, plan, project, scope, stored_by};
use super::deploy::backup_blocker;
use super::dry_run::Comparison;
use super::planner::keeps_template;

const DB: &str = "db: {image: db, volumes: ['data:/data']}";
const MIGRATE: &str = "migrate: {image: app, restart: 'no'}";

fn as_applied(plan: ComposePlan) -> Vec<Object> {
    let annotate = |object: &Object| json!({"metadata": {"annotations": {LAST_APPLIED: object.to_json().to_string()}}});
    plan.objects.iter().map(|planned| patched(&planned.object, &annotate(&planned.object))).collect()
}

/// The objects of a service as an earlier release has applied them: unmarked, and without restart policies.
fn unmarked(service: &str) -> Vec<Object> {
    let mut plan = plan(&[service]);
    let annotations = json!({container_exits::ANNOTATION: null});

    for planned in plan.objects.iter_mut().filter(|planned| is_workload(&planned.object)) {
        planned.object =
            patched(&planned.object, &json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}));
    }
    as_applied(plan)
}

/// The plan of an `up` for the service `db`, and what it does to its pods. `volumes` are those of its image, if known.
fn migrated(stored: &[Object], service: &str, volumes: Option<&[&str]>) -> (ComposePlan, Option<Recreation>) {
    let mut facts = ClusterFacts::default();
    facts.images.services_with_data.insert("db".to_owned());
    if let Some(volumes) = volumes {
        let volumes = volumes.iter().map(|path| (*path).to_owned()).collect();
        facts.images.of_services.insert("db".to_owned(), ImageDeclarations { volumes, ..ImageDeclarations::default() });
    }

    let mut plan = translate_for(&project(&[service]), &NoFiles, &PinnedImages::new(), &facts).expect("a plan");
    migrate::mark_or_keep_templates(&mut plan, stored, keeps_template);

    let mut planned = plan.objects.iter().map(|planned| &planned.object);
    let workload = planned.find(|object| is_workload(object)).expect("a workload");
    if !keeps_template(&named(stored, "deployment/db"), workload) {
        facts.replaced_workloads.insert("db".to_owned());
    }

    let recreation = Recreation::of(&plan.services[0], &plan, stored, &facts);
    (plan, recreation)
}

#[test]
fn an_unmarked_workload_keeps_its_pods_if_it_can_and_never_loses_data_unasked() {
    const WITH_LIMITS: &str = "db: {image: db, volumes: ['data:/data'], ulimits: {nofile: 99}}";
    let stored = unmarked(DB);

    for (service, volumes, expected) in [
        (DB, Some(&[][..]), None),
        (DB, None, None),
        (DB, Some(&["/data/"]), None),
        (DB, Some(&["/data/inner"]), None),
        (DB, Some(&["/data", "/logs"]), Some(Recreation::EmptiesPath("/logs".to_owned()))),
        (WITH_LIMITS, Some(&["/data"]), Some(Recreation::Harmless)),
        (WITH_LIMITS, None, Some(Recreation::UnknownImage)),
    ] {
        assert_eq!(migrated(&stored, service, volumes).1, expected, "{service} {volumes:?}");
    }
}

#[test]
fn a_kept_template_stays_until_its_first_change_and_never_returns() {
    const CHANGED: &str = "db: {image: other, volumes: ['data:/data']}";
    let has_policies = |objects: &[Object]| {
        named(objects, "deployment/db").to_json().to_string().contains(container_exits::ANNOTATION)
    };

    let kept = as_applied(migrated(&unmarked(DB), DB, Some(&[])).0);
    let (again, recreation) = migrated(&kept, DB, Some(&[]));
    assert!(!has_policies(&kept) && !has_policies(&as_applied(again)) && recreation.is_none());

    let changed = as_applied(migrated(&kept, CHANGED, Some(&[])).0);
    let (back, recreation) = migrated(&changed, DB, Some(&["/logs"]));
    assert!(has_policies(&changed) && has_policies(&as_applied(back)) && recreation.is_none());
}

/// The lines of a dry run, except those about NetworkPolicies.
fn preview(before: &[&str], now: &[&str]) -> Vec<String> {
    preview_for(&stored_by(before), &[], now)
}

fn preview_for(stored: &[Object], sets: &[Object], now: &[&str]) -> Vec<String> {
    let plan = plan(now);
    let changes = ProjectChanges::decide(&plan, &ServiceSelection::new(&plan, &[], true), &scope(now, stored), false);

    let mut preview = Preview::default();
    let comparison = Comparison {
        plan: &plan,
        changes: &changes,
        stored,
        sets,
        accepted: &[],
        pins: &BTreeMap::new(),
        watched: &WatchedProject::default(),
        is_forced: false,
    };
    comparison.describe(&mut preview).expect("readable records");

    let lines = preview.steps.iter().map(|step| Vec::from_iter(step.to_string().split_whitespace()).join(" "));
    lines.filter(|line| !line.contains("networkpolicy/")).collect()
}

#[test]
fn a_dry_run_names_what_is_replaced_deleted_emptied_opened_and_closed() {
    let web = "web: {image: app, ports: ['81:80']}";
    assert_eq!(preview(&[DB, MIGRATE, web], &[DB, MIGRATE, web]), [""; 0]);

    for (before, now, expected) in [
        (
            DB,
            "db: {image: new, volumes: ['data:/data']}",
            "replace deployment/db: new pods, because of changes to its image",
        ),
        (DB, "db: {image: db}", "empty deployment/db: /data gets no volume in place of its data in the PVC data"),
        (DB, "db: {image: db, volumes: [/data]}", "which is new, in place of its data in the PVC data"),
        (DB, web, "delete deployment/db"),
        (DB, web, "create deployment/web"),
        (DB, web, "open service/web-published: TCP/81 on all nodes"),
        (web, DB, "close service/web-published: TCP/81 on all nodes"),
        (web, "web: {image: app, ports: ['82:80']}", "close service/web-published: TCP/81 on all nodes"),
        (web, "web: {image: app, ports: ['127.0.0.1:81:80']}", "127-0-0-1: TCP/81 at 127.0.0.1"),
        (web, "web: {image: app, network_mode: host}", "open deployment/web: all its ports"),
        (web, "web: {image: app, x-minipod: {host: a.example, port: 80}}", "open ingress/web: a.example/"),
        (
            "web: {image: a, environment: {A: '$KEY'}}",
            "web: {image: a, environment: {A: 'x$KEY'}}",
            "to secret/web-env",
        ),
        (
            "job: {image: a, x-minipod: {one_off: true}}",
            "job: {image: b, x-minipod: {one_off: true}}",
            "replace job/job",
        ),
    ] {
        let lines = preview(&[before], &[now]);
        assert!(lines.iter().any(|line| line.contains(expected)), "{before} to {now}: {lines:#?}");
        assert!(!lines.concat().contains("sesame"));
    }
}

#[test]
fn after_a_rollback_a_dry_run_compares_the_volumes_with_the_last_good_revision() {
    let spec = &named(&stored_by(&[DB]), "deployment/db").to_json()["spec"];
    let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "db-1"}, "spec": spec});
    let sets = [Object::from_json(Kind::ReplicaSet, set).expect("a ReplicaSet")];

    let verdict = json!({"phase": "RolledBack", "set": "db-2", "stable": "db-1"}).to_string();
    let annotations = json!({"metadata": {"annotations": {guarded_rollouts::RECORD: verdict}}});
    let failed = named(&stored_by(&["db: {image: typo, volumes: [/data]}"]), "deployment/db");
    let stored = [patched(&failed, &annotations)];

    for (now, is_emptied) in [("db: {image: db, volumes: [/data]}", true), (DB, false)] {
        let lines = preview_for(&stored, &sets, &[now]);
        assert_eq!(lines.iter().any(|line| line.starts_with("empty deployment/db")), is_emptied, "{now}: {lines:#?}");
    }
}

#[test]
fn a_missing_backup_destination_is_named() {
    let nas = [Object::from_json(Kind::BackupDestination, json!({"metadata": {"name": "nas"}})).expect("an object")];
    for (name, is_missing) in [("typo", true), ("nas", false), ("default", false)] {
        let json = json!({"metadata": {"name": "compose", "namespace": "shop"}, "spec": {"destination": name}});
        let blocker = backup_blocker(&Object::from_json(Kind::BackupPlan, json).expect("a plan"), &nas);
        assert_eq!(blocker == Some(format!("destination {name:?} does not exist")), is_missing, "{name}");
    }
}

#[test]
fn plain_variables_move_into_a_secret_only_with_new_pods() {
    let project = project(&["db: {image: db, environment: {PASSWORD: hunter2}}"]);
    let objects_for = |services_with_plain_variables| {
        let facts = ClusterFacts { services_with_plain_variables, ..ClusterFacts::default() };
        as_applied(translate_for(&project, &NoFiles, &PinnedImages::new(), &facts).expect("a plan"))
    };
    let after_up = |stored: &[Object], replaced: &[&str]| {
        let replaced = replaced.iter().map(|name| (*name).to_owned()).collect();
        objects_for(migrate::services_with_plain_variables(stored, &replaced))
    };
    let shows_password =
        |objects: &[Object]| objects.iter().any(|object| object.to_json().to_string().contains("hunter2"));

    let earlier = objects_for(["db".to_owned()].into());
    assert!(shows_password(&earlier));
    assert_eq!(after_up(&earlier, &[]), earlier);

    let changed = after_up(&earlier, &["db"]);
    assert!(!shows_password(&changed));
    assert_eq!(after_up(&changed, &[]), changed);
    assert_eq!(after_up(&[], &[]), changed);
}
