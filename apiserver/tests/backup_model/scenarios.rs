//! Hand-written scenarios for the backup simulation, with exact expected results.
//!
//! A *destination* stores one restic repository per namespace, and one for the cluster's datastore. *Maintenance*
//! (`care`) verifies and prunes them. *Hooks* are commands that run in a pod before and after its PVCs are saved, and
//! wake a workload that is sleeping (scaled to zero).

use minipod_apiserver_volumes::{
    backup::logic::{self, Destination, JobError},
    decide::retention::expired,
};
use minipod_backup::{ClaimCopy, Manifest};
use minipod_proto::{
    Kind, Resource,
    data_kinds::{Phase, PlanStatus, newest_good_copy},
    error_reason::ErrorReason,
    v1::{BackupSummary, Time},
    volume_data,
};

use super::{
    checker::restore,
    nodes::dir_of,
    world::{CLAIMS, DAY, HOUR, World},
};

const NIGHTLY: &str = "'0 3 * * *', keep: 1";

/// Formats each backup as its month and day, and its PVCs. `!` marks an incomplete one.
async fn shown(world: &World, namespace: &str) -> Vec<String> {
    world.listed(namespace).await.iter().map(describe).collect()
}

fn describe(backup: &BackupSummary) -> String {
    let day = &backup.name.rsplit('-').nth(1).unwrap()[4..];
    let claims: String = backup.claims.iter().flat_map(|copy| [" ", &copy.name]).collect();
    format!("{day}{}{claims}", if backup.is_complete() { "" } else { "!" })
}

fn journal(world: &World) -> Vec<String> {
    std::mem::take(&mut world.state().journal)
}

#[tokio::test]
async fn a_dead_node_costs_only_its_claim_and_a_retry_repeats_nothing() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.advance_days(1).await;
    world.kill_node_of("shop/db");
    world.advance_days(3).await;
    assert_eq!(shown(&world, "shop").await, ["0106 db files", "0109! files"]);
    assert_eq!(world.plan("").status.message, "namespace shop: PVC db: its node is unreachable");
    assert_eq!(
        world.claim("shop/db").unwrap().data().expect("a readable record").backup_problem,
        "its node is unreachable"
    );

    journal(&world);
    world.pass(HOUR).await;
    world.revive("shop/db");
    world.pass(HOUR).await;
    assert_eq!(journal(&world), ["shop/db", "shop/db"]);
    assert_eq!(shown(&world, "shop").await, ["0109 files db"]);
    assert_eq!(shown(&world, "").await, ["0109"]);
    let warning = "the volumes of namespace shop are not from one instant, but up to 7200 s apart";
    assert_eq!(world.listed("shop").await[0].left_out, [format!("{warning}: some could be read only later")]);
    assert_eq!(world.claim("shop/db").unwrap().data().expect("a readable record").backup_problem, "");
}

#[tokio::test]
async fn an_unreadable_record_costs_only_its_claim_and_keeps_all_its_backups() {
    let world = World::new();
    world.add_plan("", "'0 3 * * *', keep: 2").await;
    world.advance_days(2).await;

    let intact = world.claim("shop/db").unwrap();
    let mut damaged = intact.clone();
    damaged.meta_mut().annotations.insert(volume_data::ANNOTATION.into(), r#"{"epoch":"#.into());
    world.put(damaged.clone());
    journal(&world);
    world.advance_days(3).await;

    assert!(!journal(&world).contains(&"shop/db".to_owned()));
    assert_eq!(shown(&world, "shop").await, ["0106 db files", "0107 db files", "0109! files", "0110! files"]);
    assert_eq!(world.listed("").await.pop().unwrap().missing, ["shop/db"]);
    let status = world.plan("").status;
    assert!(status.failures > 0 && status.last_failure.contains("unreadable"), "{status:?}");
    assert_eq!(world.claim("shop/db"), Some(damaged), "nothing overwrites the record");

    world.put(intact);
    world.advance_days(1).await;
    assert_eq!(shown(&world, "shop").await.pop().unwrap(), "0111 db files");
}

#[tokio::test]
async fn a_retry_keeps_the_claims_and_namespaces_that_were_deleted_since_the_first_attempt() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.kill_node_of("shop/db");
    world.advance_days(1).await;
    let first = world.listed("shop").await.remove(0);
    let mut made_anew = world.claim("shop/files").unwrap();
    made_anew.meta_mut().uid = "empty".into();
    world.put(made_anew);
    world.remove(Kind::Namespace, "blog");
    world.revive("shop/db");
    world.pass(HOUR).await;
    assert_eq!(shown(&world, "shop").await, ["0106 files db"]);
    assert_eq!(world.listed("shop").await[0].claims[0], first.claims[0]);
    assert_eq!(world.listed("").await[0].namespaces, ["blog", "shop"]);

    world.restore_store(&first.name);
    assert_eq!(world.claim("shop/files").unwrap().uid(), "files");
}

#[tokio::test]
async fn the_remains_of_a_deleted_namespace_are_no_whole_backup() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    let mut blog = world.apply("{apiVersion: v1, kind: Namespace, metadata: {name: blog}}");
    blog.meta_mut().unwrap().deletion_timestamp = Some(world.now());
    world.put(blog);
    world.advance_days(1).await;
    assert!(world.listed("blog").await[0].is_partial);
    assert_eq!(shown(&world, "").await, ["0106"]);
}

#[tokio::test]
async fn a_namespace_that_goes_during_a_backup_of_the_cluster_is_not_missing() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.state().deleted_by_next_save = "shop";
    world.advance_days(1).await;
    assert_eq!(shown(&world, "").await, ["0106"]);
    assert_eq!(world.listed("").await[0].namespaces, ["blog"]);
    assert_eq!(world.plan("").status.phase, Phase::Succeeded);
}

#[tokio::test]
async fn maintenance_marks_the_claims_of_a_vanished_repository() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.advance_days(1).await;
    world.state().repositories.remove("shop");
    world.disk.state().files.retain(|name, _| !name.starts_with(&dir_of("shop")));
    world.maintain().await;
    let records = CLAIMS.map(|key| world.claim(key).unwrap().data().expect("a readable record"));
    let gone = (false, "its repository in destination nas is gone");
    assert_eq!(records.each_ref().map(|it| (it.backup.is_some(), &*it.backup_problem)), [(true, ""), gone, gone]);
}

#[tokio::test]
async fn a_restored_cluster_writes_nothing_before_a_claim_is_back_and_keeps_what_it_needs() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.add_plan("blog", NIGHTLY).await;
    world.advance_days(1).await;
    world.kill_node_of("shop/db");
    world.advance_days(1).await;
    let before = (world.listed("").await, world.listed("blog").await);
    world.restore_store(&before.0[1].name);
    world.advance_days(1).await;
    for key in CLAIMS {
        world.remove_node_of(key);
    }
    world.advance_days(1).await;
    assert_eq!((world.listed("").await, world.listed("blog").await), before);

    world.revive("blog/posts");
    world.advance_days(2).await;
    assert_eq!(shown(&world, "").await, ["0106", "0107!", "0111!"]);
    assert_eq!(shown(&world, "shop").await, ["0106 db files", "0107! files", "0111!"]);
    assert!(world.plan("").status.awaits_claims);

    world.revive("shop/db");
    world.remove(Kind::PersistentVolumeClaim, "shop/files");
    world.pass(HOUR).await;
    assert!(!world.plan("").status.awaits_claims);
    world.advance_days(1).await;
    assert_eq!(shown(&world, "shop").await, ["0112 db"]);
}

#[tokio::test]
async fn a_claim_that_is_newer_than_the_restored_store_keeps_its_last_backup() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.advance_days(1).await;
    world.kill_node_of("shop/db");
    world.revive("blog/new");
    world.advance_days(1).await;
    world.restore_store(&world.listed("").await[0].name);
    world.state().failures.clear();
    world.advance_days(2).await;
    assert_eq!(shown(&world, "blog").await, ["0107 new posts", "0109 posts"]);
    assert_eq!(world.plan("").status.unknown_claims, ["blog/new"]);

    world.revive("blog/new");
    world.advance_days(1).await;
    assert_eq!(shown(&world, "blog").await, ["0110 new posts"]);
}

#[tokio::test]
async fn a_schedule_goes_on_after_a_clock_was_ahead() {
    let world = World::new();
    world.add_plan("blog", "'0 3 * * *', keep: 2").await;
    world.state().clock_error_seconds = 31 * DAY;
    world.pass(0).await;
    world.state().clock_error_seconds = 0;
    world.pass(0).await;
    world.advance_days(1).await;
    assert_eq!(shown(&world, "blog").await, ["0205 posts", "0106 posts"]);
    assert_eq!(describe(newest_good_copy(&world.listed("blog").await, "posts").unwrap().0), "0106 posts");
    assert_eq!(world.destination().care().expect("a readable record").cared_at, Some(world.now()));
}

#[tokio::test]
async fn booting_with_a_clock_in_the_past_neither_displaces_nor_loses_backups() {
    let world = World::new();
    world.add_plan("blog", "'0 3 * * *', keep: 2").await;
    world.advance_days(2).await;
    for (off_seconds, want) in [(60, ["0106 posts", "0107 posts"]), (DAY, ["0107 posts", "0108 posts"])] {
        world.state().clock_error_seconds = -400 * DAY;
        world.pass(off_seconds).await;
        world.state().clock_error_seconds = 0;
        world.pass(60).await;
        assert_eq!(shown(&world, "blog").await, want);
    }
}

#[tokio::test]
async fn a_claim_that_exceeds_its_pause_is_frozen_once_a_day_and_only_warns_the_cluster() {
    for (namespace, phase) in [("blog", Phase::Failed), ("", Phase::Succeeded)] {
        let world = World::new();
        world.add_plan(namespace, "'0 * * * *', keep: 1").await;
        world
            .state()
            .failures
            .insert("blog/posts".into(), JobError::fail("too slow".into()).with_reason(ErrorReason::PauseExceeded));
        for (seconds, freezes) in [(HOUR, true), (120, false), (HOUR, false), (18 * HOUR, false), (HOUR, true)] {
            world.pass(seconds).await;
            assert_eq!(journal(&world).contains(&"blog/posts".to_owned()), freezes, "after {seconds} s");
            let status = world.plan(namespace).status;
            assert!(status.phase == phase && status.warnings[0].contains("blog/posts"), "{status:?}");
        }

        assert_eq!(shown(&world, namespace).await, ["0106!"]);
        let seen = world.plan(namespace).status;
        world.set_status(namespace, &PlanStatus { observed_generation: 0, ..seen.clone() });
        world.pass(1).await;
        assert_eq!(world.plan(namespace).status.failures, seen.failures + 1, "a change of the plan starts an attempt");
    }
}

#[tokio::test]
async fn a_namespace_that_hangs_delays_neither_the_others_nor_the_store() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.state().hanging = "blog/posts";
    world.advance_days(2).await;
    assert_eq!(shown(&world, "shop").await, ["0107 db files"]);
    assert_eq!(world.listed("").await[0].missing, ["blog/"]);
    assert!(world.plan("").status.message.starts_with("namespace blog: "));
    assert_eq!(
        Vec::from_iter(world.destination().care().expect("a readable record").unread_parts.into_keys()),
        ["blog"]
    );
}

#[tokio::test]
async fn a_failed_hook_costs_the_claims_of_its_pod_and_the_hooks_after_a_backup_always_run() {
    let world = World::new();
    for name in ["db", "files"] {
        let object = world.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{namespace: shop, name: {name}, labels: {{app: {name}}}}}, \
             spec: {{volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]}}}}"
        ));
        let mut pod = object.as_pod().unwrap().clone();
        pod.status_mut().phase = "Running".to_owned();
        world.put(pod);
    }

    let spec = "'0 3 * * *', exclude: [{namespace: blog}], \
                hooks: [{namespace: shop, selector: {matchLabels: {app: db}}, command: ['false']}, \
                        {namespace: shop, selector: {matchLabels: {app: asleep}}, command: [dump]}, \
                        {namespace: shop, selector: {}, command: [lock]}], \
                afterHooks: [{namespace: shop, selector: {}, command: [unlock]}]";
    world.add_plan("", spec).await;
    world.advance_days(1).await;
    assert_eq!(journal(&world), ["false in db", "lock in files", "shop/files", "unlock in db", "unlock in files"]);

    world.pass(HOUR).await;
    assert_eq!(journal(&world), ["false in db", "unlock in db"]);
    assert_eq!(world.listed("").await[0].missing, ["shop/db"]);
    assert!(world.plan("").status.warnings[0].starts_with("spec.hooks[1]: no running pod"));
}

#[tokio::test]
async fn hooks_keep_their_workloads_awake_and_one_that_does_not_wake_costs_only_its_claims() {
    let world = World::new();
    let stop = |name: &str, image: &str| {
        world.apply(&format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{namespace: shop, name: {name}, \
               annotations: {{minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: Stop}}}}, \
             spec: {{template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{containers: [{{image: {image}}}], \
               volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]}}}}}}, \
             status: {{conditions: [{{type: Sleeping, status: 'True', reason: Stopped, \
               lastTransitionTime: '2026-01-01T00:00:00Z'}}]}}}}"
        ));
    };
    for (name, image) in [("db", "gone"), ("files", "app"), ("other", "app")] {
        stop(name, image);
    }
    let both = "selector: {matchExpressions: [{key: app, operator: In, values: [db, files]}]}";
    let spec = format!("'0 3 * * *', hooks: [{{{both}, command: [lock]}}], afterHooks: [{{{both}, command: [free]}}]");
    world.add_plan("shop", &spec).await;
    world.advance_days(1).await;
    let first = ["wake db", "wake files", "lock in files", "shop/files", "free in files", "db sleeps", "files sleeps"];
    assert_eq!(journal(&world), first);
    let problem = world.claim("shop/db").unwrap().data().expect("a readable record").backup_problem;
    assert!(problem.ends_with("spec.hooks[0]: deployment/db has not woken from its sleep: no image"), "{problem}");

    stop("db", "app");
    world.pass(HOUR).await;
    assert_eq!(journal(&world), ["wake db", "lock in db", "shop/db", "free in db", "db sleeps"]);
    assert!(world.listed("shop").await[0].missing.is_empty());
}

#[tokio::test]
async fn maintenance_finds_corruption_within_a_month_and_the_next_backup_repairs_it() {
    let world = World::new();
    world.add_plan("blog", "'0 3 6 * *'").await;
    world.advance_days(1).await;
    let packs = world.disk.state().packs(&dir_of("blog"));
    for name in &packs {
        world.disk.state().flip_first_bit(name);
    }
    world.advance_days(27).await;
    assert_eq!(shown(&world, "blog").await, ["0106! posts"]);
    assert!(
        world.destination().care().expect("a readable record").damage["blog"]
            .ends_with("damaged: auto-20260106-120000")
    );
    let record = world.claim("blog/posts").unwrap().data().expect("a readable record");
    assert!(record.backup.is_none() && record.backup_problem.contains("damaged"), "{record:?}");

    world.advance_days(4).await;
    let newest = world.listed("blog").await.pop().unwrap();
    assert_eq!(describe(&newest), "0206 posts");
    restore(&world, "blog", &newest).unwrap();
}

#[tokio::test]
async fn a_deletion_frees_space_in_a_full_destination() {
    let world = World::new();
    world.add_plan("blog", "'0 3 * * *'").await;
    world.advance_days(2).await;
    let used_bytes = world.disk.state().used_bytes();
    world.disk.state().capacity_bytes = Some(used_bytes);
    world.advance_days(1).await;
    assert_eq!(world.plan("blog").status.phase, Phase::Failed);

    for backup in world.backups("blog").await.unwrap() {
        logic::delete(&*world, "blog", &backup).await.unwrap();
    }

    assert_eq!(
        (world.disk.state().used_bytes(), world.claim("blog/posts").unwrap().data().expect("a readable record").backup),
        (0, None)
    );
    world.pass(HOUR).await;
    assert_eq!(shown(&world, "blog").await, ["0108 posts"]);
}

#[tokio::test]
async fn retention_by_age_keeps_the_last_backup_of_each_period_once_a_backup_is_checked() {
    let world = World::new();
    world.add_plan("blog", "'0 3 * * *', keepDaily: 2, keepWeekly: 3, keepMonthly: 3").await;
    let times = (0..2 * 67 - 1).map(|half_days| Time::from_unix(world.clock_seconds() + half_days * 12 * HOUR, 0));
    let mut all = Vec::from_iter(times.map(|time| Manifest {
        name: time.to_string()[5..13].to_owned(),
        namespace: "blog".into(),
        plan: "BackupPlan/auto/uid".into(),
        time_ms: time.unix_ms(),
        claims: vec![ClaimCopy { name: "posts".into(), ..ClaimCopy::default() }],
        ..Manifest::default()
    }));
    all[0].plan = "BackupPlan/other/uid".into();
    let plan = world.plan("blog");
    let claims = [world.claim("blog/posts").unwrap()];
    assert_eq!(expired(&plan, &all, &claims, &[].into()), [""; 0]);

    all.last_mut().unwrap().claims[0].sequence = 1;
    let gone = expired(&plan, &all, &claims, &["02-02T00".to_owned()].into());
    let retained = Vec::from_iter(all.into_iter().map(|backup| backup.name).filter(|name| !gone.contains(name)));
    assert_eq!(
        retained,
        ["01-05T12", "01-31T12", "02-02T00", "02-28T12", "03-01T12", "03-08T12", "03-11T12", "03-12T12"]
    );
}

#[tokio::test]
async fn a_deletion_spares_the_backup_of_the_same_name_in_another_namespace() {
    let world = World::new();
    for namespace in ["blog", "shop"] {
        world.add_plan(namespace, "'0 3 * * *'").await;
    }
    world.advance_days(2).await;

    let of_blog = world.backups("blog").await.unwrap();
    let of_shop = world.backups("shop").await.unwrap();
    assert_eq!(of_blog.len(), 2);
    assert_eq!(of_blog[0].name, of_shop[0].name);

    logic::delete(&*world, "blog", &of_blog[0]).await.unwrap();

    assert_eq!(world.backups("blog").await.unwrap(), of_blog[1..]);
    assert_eq!(world.backups("shop").await.unwrap(), of_shop);
}

#[test]
fn image_updates_delete_only_their_own_old_backups_and_none_from_before_a_failure() {
    let mut plan = minipod_proto::data_kinds::BackupPlan::default();
    plan.metadata.namespace = "blog".into();
    plan.metadata.name = "update-web-bcdfgh".into();
    let mut all = Vec::from_iter((0..7).map(|number| Manifest {
        name: number.to_string(),
        namespace: "blog".into(),
        plan: format!("BackupPlan/update-web-bcdfgh/uid-{number}"),
        ..Manifest::default()
    }));
    all[0].plan = "BackupPlan/update-web/uid".into();
    assert_eq!(expired(&plan, &all, &[], &[].into()), [""; 0], "a user's single backup deletes nothing");

    plan.metadata.annotations.insert("minipod.dev/before-update".into(), r#"{"protected": ["2"]}"#.into());
    assert_eq!(expired(&plan, &all, &[], &[].into()), ["3", "1"]);

    plan.metadata.annotations.insert("minipod.dev/before-update".into(), r#"{"protected": ["2"#.into());
    plan.spec.schedule = "@daily".into();
    plan.spec.keep = Some(1);
    assert_eq!(expired(&plan, &all, &[], &[].into()), [""; 0], "an unreadable record may protect any of them");
}
