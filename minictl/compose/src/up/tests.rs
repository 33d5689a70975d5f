//! Tests which workloads keep their legacy translation, and what `up --dry-run` shows.

use std::collections::BTreeMap;

use minipod_compose::{ClusterFacts, ComposePlan, PinnedImages, translate_for};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, guarded_rollouts};
use serde_json::json;

use super::super::changes::{ProjectChanges, ServiceSelection, is_workload};
use super::super::preview::Preview;
use super::super::stages::WatchedProject;
use super::super::tests::{NoFiles, named, patched, plan, project, scope, stored_by};
use super::deploy::backup_blocker;
use super::dry_run::Comparison;
use super::legacy::{LegacyChoice, is_marked};
use crate::commands::apply::LAST_APPLIED;

const DB: &str = "db: {image: db, volumes: ['data:/data']}";
const MIGRATE: &str = "migrate: {image: app, restart: 'no'}";
const WEB: &str = "web: {image: app, depends_on: {db: {condition: service_started, restart: true}}}";
const PROXY: &str = "proxy: {image: proxy, ports: ['81:80'], depends_on: [web]}";

/// The objects that minictl 0.1.2 has applied for these services.
fn stored_by_old_minictl(services: &[&str]) -> Vec<Object> {
    let project = project(services);
    let facts =
        ClusterFacts { legacy_workloads: project.services.keys().cloned().collect(), ..ClusterFacts::default() };
    as_applied(translate_for(&project, &NoFiles, &PinnedImages::new(), &facts).expect("a plan"))
}

fn as_applied(plan: ComposePlan) -> Vec<Object> {
    let annotate = |object: &Object| json!({"metadata": {"annotations": {LAST_APPLIED: object.to_json().to_string()}}});
    plan.objects.iter().map(|planned| patched(&planned.object, &annotate(&planned.object))).collect()
}

/// The names of the legacy workloads, and the plan, after `up` with these words.
fn legacy_after(stored: &[Object], services: &[&str], words: &str, images: &PinnedImages) -> (String, ComposePlan) {
    let project = project(services);
    let is_forced = words.contains("--force-recreate");
    let named: Vec<&str> = words.split_whitespace().filter(|word| !word.starts_with('-')).collect();
    let selected = project.services.keys().map(String::as_str).filter(|name| named.is_empty() || named.contains(name));

    let choice = LegacyChoice { stored, selected: selected.map(|name| (name, name)).collect(), is_forced };
    let mut facts = ClusterFacts::default();
    let plan = choice.translate(&mut facts, |facts| translate_for(&project, &NoFiles, images, facts)).expect("a plan");

    for workload in plan.objects.iter().map(|planned| &planned.object).filter(|object| is_workload(object)) {
        assert_ne!(is_marked(workload), facts.is_legacy(&workload.meta().name));
    }
    (Vec::from_iter(facts.legacy_workloads).join(" "), plan)
}

#[test]
fn a_workload_stays_legacy_until_its_pods_change() {
    let all = [DB, MIGRATE, WEB, PROXY];
    let stored = stored_by_old_minictl(&all);

    for (old, new, words, expected) in [
        ("", "", "", "db migrate proxy web"),
        ("81:80", "82:8080", "", "db migrate proxy web"),
        ("image: proxy", "image: other", "", "db migrate web"),
        ("image: db", "image: other", "", "migrate proxy"),
        ("image: db", "image: other", "db", "migrate proxy web"),
        ("image: db", "image: other", "proxy", "db migrate proxy web"),
        ("restart: 'no'", "restart: 'no', command: new", "", "db proxy web"),
        ("", "", "--force-recreate", ""),
        ("", "", "--force-recreate proxy", "db migrate web"),
    ] {
        let services = all.map(|service| service.replacen(old, new, 1));
        let (legacy, _) = legacy_after(&stored, &services.each_ref().map(String::as_str), words, &PinnedImages::new());
        assert_eq!(legacy, expected, "{old} to {new}, {words}");
    }

    let rebuilt = PinnedImages::from([("proxy".to_owned(), format!("proxy@sha256:{}", "1".repeat(64)))]);
    assert_eq!(legacy_after(&stored, &all, "", &rebuilt).0, "db migrate web");
}

#[test]
fn new_workloads_and_those_that_have_left_never_become_legacy() {
    let no_images = PinnedImages::new();
    let (legacy, plan) = legacy_after(&stored_by_old_minictl(&[DB]), &[DB, WEB], "", &no_images);
    assert_eq!(legacy, "db");
    assert_eq!(legacy_after(&as_applied(plan), &[DB, WEB], "", &no_images).0, "db");
}

#[test]
fn a_workload_without_a_readable_last_applied_annotation_stays_legacy() {
    let mut stored = stored_by_old_minictl(&[DB]);
    for object in &mut stored {
        object.meta_mut().expect("metadata").annotations.remove(LAST_APPLIED);
    }

    assert_eq!(legacy_after(&stored, &[DB], "", &PinnedImages::new()).0, "db");
    assert_eq!(legacy_after(&stored, &["db: {image: other}"], "", &PinnedImages::new()).0, "");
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
    comparison.describe(&mut preview);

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
        (DB, "db: {image: db}", "empty deployment/db: /data gets no volume in place of its data in the claim data"),
        (DB, "db: {image: db, volumes: [/data]}", "which is new, in place of its data in the claim data"),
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
    let annotations = json!({"metadata": {"annotations": {guarded_rollouts::ENFORCED: "true", guarded_rollouts::RECORD: verdict}}});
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
        objects_for(super::planner::services_with_plain_variables(stored, &replaced))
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
