//! Tests automatic image updates together with the guarded rollouts that they start. The tests stand in for the
//! backup controller.

use minipod_api_types::{
    image_updates::{self, BackupPurpose, UpdateOutcome, UpdateRecord, UpdateResult, UpdateStep},
    revision_record::RevisionRequest,
};
use minipod_decisions::node_queries::NodeQueryErrorKind;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    data_kinds::BackupPlan,
    guarded_rollouts::{FailureKind, RolloutPhase},
    host_paths::HostPaths,
    sleep::Depth,
};

use super::world::{GUARD, World};
use crate::{
    SharedObject,
    fake::{QUERY_TIMEOUT_S, digest_of, node},
    sleep::tests::{SERVICE, report_idle},
};

pub(super) const NIGHTLY: &str = "minipod.dev/update-schedule: '0 3 * * *', minipod.dev/update-author: ann";
const CLAIM: &str = "persistentVolumeClaim: {claimName: data}";
const STORAGE: &str = "kind: PersistentVolumeClaim\nmetadata: {name: data}\n---\n\
    kind: PersistentVolumeClaim\nmetadata: {name: remote}\nspec: {storageClassName: nfs}\n---\n\
    kind: BackupDestination\nmetadata: {name: nas}\nspec: {directory: {node: one, path: /b}}";
const HOUR: i64 = 3_600;

impl World {
    /// The build `good` serves under the tag `good`, and writes to a volume with this source.
    fn updating(settings: &str, source: &str) -> World {
        let container = "image: good, volumeMounts: [{name: v, mountPath: /v}]";
        let mut world = World::beside(STORAGE, GUARD, "replicas: 1", container);
        world.patch(&format!("spec: {{template: {{spec: {{volumes: [{{name: v, {source}}}]}}}}}}"));
        world.run(30).run_until(RolloutPhase::Released);
        world.patch(&format!("metadata: {{annotations: {{{NIGHTLY}}}}}"));
        world.patch(&format!("metadata: {{annotations: {{{settings}}}}}"));
        world
    }

    fn stateless(settings: &str) -> World {
        World::updating(settings, "emptyDir: {}")
    }

    fn updated_object(&self) -> SharedObject {
        self.cluster.context().view.get(Kind::Deployment, "default/a").expect("the Deployment")
    }

    pub(super) fn update_record(&self) -> UpdateRecord {
        UpdateRecord::of(self.updated_object().meta()).expect("a readable record").expect("a record")
    }

    pub(super) fn update_result(&self) -> UpdateResult {
        self.update_record().last_result.expect("a result")
    }

    pub(super) fn update_blocker(&self) -> String {
        self.update_record().blocker().map(|blocker| blocker.message.clone()).unwrap_or_default()
    }

    pub(super) fn move_tag(&mut self, build: &str) -> &mut World {
        self.cluster.nodes.registry.push("good", build);
        self
    }

    pub(super) fn start_next_run(&mut self) -> &mut World {
        let due_s = self.update_record().due_at.expect("a next run").seconds;
        while self.cluster.context().now.seconds < due_s {
            self.cluster.pass((due_s - self.cluster.context().now.seconds).min(HOUR));
        }
        self
    }

    /// The builds of the pods after the next run.
    fn after_next_run(&mut self) -> String {
        self.start_next_run().run(30).cluster.builds()
    }

    fn backup_plan(&self) -> BackupPlan {
        BackupPlan::read(&self.cluster.context().view.list(Kind::BackupPlan, "")[0]).expect("a plan")
    }

    fn finish_backup(&mut self, phase: &str, name: &str) -> &mut World {
        let now = self.cluster.context().now;
        let status = format!("status: {{phase: {phase}, lastBackup: {name}, finishedAt: '{now}', message: disk full}}");
        self.cluster.patch(&format!("BackupPlan {}", self.backup_plan().metadata.name), &status);
        self
    }

    fn undo_to_set(&mut self, set: &str) -> &mut World {
        let request = RevisionRequest::Revision(set.to_owned());
        self.cluster.change("Deployment a", |object| request.write(object.meta_mut().expect("metadata")));
        self.run(30)
    }
}

#[test]
fn an_update_follows_its_schedule_pull_and_backup_and_leaves_the_spec_alone() {
    let mut world = World::updating("minipod.dev/update-time-zone: Europe/Berlin", CLAIM);
    let spec = world.cluster.column("Deployment", "/spec");
    let due_at = world.update_record().due_at.expect("a next run").to_string();
    assert!(due_at.starts_with("2027-01-16T02:0"), "{due_at}");

    world.cluster.nodes.agent("one").pull_s = 20;
    world.move_tag("good-2").start_next_run().run(10);
    assert_eq!(world.cluster.names("BackupPlan"), "", "the pull comes first");

    assert_eq!(world.run(60).cluster.builds(), "good");
    let plan = world.backup_plan();
    assert_eq!(plan.spec.claims, ["data"]);
    assert_eq!(plan.metadata.annotations[minipod_proto::data_kinds::AUTHOR], "ann");

    assert_eq!(world.finish_backup("Succeeded", "first").run(60).cluster.builds(), "good-2");
    assert_eq!(world.update_result().outcome, UpdateOutcome::Succeeded);
    assert_eq!(world.cluster.column("Deployment", "/spec"), spec);

    // `kubectl rollout undo` copies these to the Deployment.
    for set in world.cluster.context().view.list(Kind::ReplicaSet, "") {
        assert!(set.meta().annotations.contains_key(image_updates::SCHEDULE));
        assert!(!set.meta().annotations.contains_key(image_updates::RECORD));
    }
}

#[test]
fn a_volume_that_cannot_be_backed_up_blocks_updates_at_once() {
    for (settings, source, why) in [
        ("", "hostPath: {path: /data}", "a hostPath"),
        ("", "nfs: {server: nas, path: /}", "an NFS share"),
        ("", "persistentVolumeClaim: {claimName: remote}", "PVC default/remote"),
        ("minipod.dev/update-backup-to: tape", CLAIM, "no destination \"tape\""),
    ] {
        let mut world = World::updating(settings, source);
        assert!(world.update_blocker().contains(why), "{source}: {}", world.update_blocker());
        assert_eq!(world.move_tag("good-2").after_next_run(), "good");
    }

    let mut read_only = World::updating("", "nfs: {server: nas, path: /, readOnly: true}");
    assert_eq!(read_only.move_tag("good-2").after_next_run(), "good-2");
}

#[test]
fn a_host_path_is_backed_up_through_the_claim_that_stands_for_it() {
    let mut world = World::updating("", &format!("hostPath: {{path: /srv/data/db}}}}, {{name: paths, {CLAIM}"));
    assert!(world.update_blocker().contains("a hostPath"));

    world.cluster.change("PersistentVolumeClaim data", |object| {
        let mut claim = object.as_claim().expect("a claim").clone();
        let paths = HostPaths { root: "/srv".into(), entries: vec!["data".into()] };
        claim.change_data(|data| data.host_paths = Some(paths)).expect("a readable record");
        *object = claim.into();
    });

    assert_eq!(world.move_tag("good-2").after_next_run(), "good");
    assert_eq!(world.backup_plan().spec.claims, ["data"]);
    assert_eq!(world.finish_backup("Succeeded", "first").run(60).cluster.builds(), "good-2");
}

#[test]
fn host_paths_that_no_pod_writes_need_no_backup() {
    for (entry, expected) in [("conf", 0), ("data", 1)] {
        let mut world = World::stateless("");
        world.cluster.change("PersistentVolumeClaim data", |object| {
            let mut claim = object.as_claim().expect("a claim").clone();
            let paths = HostPaths { root: "/srv".into(), entries: vec![entry.into()] };
            claim.change_data(|data| data.host_paths = Some(paths)).expect("a readable record");
            claim.bind("one");
            *object = claim.into();
        });
        world.cluster.add(
            "kind: Pod\nmetadata: {name: db}\nspec: {volumes: [{name: v, hostPath: {path: /srv/data}}], containers: \
             [{name: c, image: good, volumeMounts: [{name: v, mountPath: /v}]}]}",
        );

        world.move_tag("good-2").start_next_run().run(60);
        assert_eq!(world.cluster.created(Kind::BackupPlan), expected, "{entry}");
    }
}

#[test]
fn a_failed_stale_edited_or_rejected_backup_allows_no_update() {
    let mut world = World::updating("", CLAIM);
    world.cluster.admission = Some(|_, object| (object.kind_of() == Some(Kind::BackupPlan)).then_some("over quota"));
    assert_eq!(world.move_tag("good-2").after_next_run(), "good");
    assert!(world.update_blocker().ends_with("over quota"));

    world.cluster.admission = None;
    assert_eq!(world.start_next_run().finish_backup("Failed", "none").run(30).cluster.builds(), "good");
    assert!(world.update_blocker().ends_with("disk full"));

    world.start_next_run().run(5).finish_backup("Succeeded", "stale").cluster.pass(HOUR);
    assert_eq!(world.run(30).cluster.builds(), "good");

    let plan = format!("BackupPlan {}", world.backup_plan().metadata.name);
    world.cluster.patch(&plan, "spec: {exclude: [{path: '*'}]}");
    assert_eq!(world.finish_backup("Succeeded", "empty").run(30).cluster.builds(), "good");

    assert_eq!(world.finish_backup("Succeeded", "fresh").run(30).cluster.builds(), "good-2");
    assert_eq!(world.update_result().update.backups[0].name, "fresh");
    assert_eq!(world.update_blocker(), "");
}

#[test]
fn a_failed_digest_is_not_tried_again_even_by_an_edit_and_a_later_one_is() {
    let mut world = World::stateless("");
    assert_eq!(world.move_tag("exits").after_next_run(), "good");
    assert!(world.update_result().is_unresolved);
    assert_eq!(world.move_tag("good-2").after_next_run(), "good-2");

    let pods = world.cluster.created(Kind::Pod);
    world.patch("spec: {revisionHistoryLimit: 0}");
    assert_eq!(world.move_tag("exits").after_next_run(), "good-2");
    assert_eq!(world.cluster.created(Kind::Pod), pods);

    world.patch("spec: {template: {spec: {hostname: edited}}}").run(30);
    assert_eq!(world.verdict().phase, RolloutPhase::Released);
    assert_eq!(world.cluster.builds(), "good-2");
}

#[test]
fn a_failed_digest_is_not_retried_when_the_old_pods_fail_too() {
    let mut world = World::stateless("");
    assert_eq!(world.move_tag("exits").after_next_run(), "good");

    world.behaviours.insert("good", "exits");
    for _ in 0..120 {
        assert_eq!(world.run(1).cluster.builds(), "good");
    }
    assert_eq!(world.verdict().retries, 0);
}

#[test]
fn an_update_that_meets_an_outage_is_retried_only_if_it_needs_no_backup() {
    for (source, builds, outcome) in
        [("emptyDir: {}", "good-2", UpdateOutcome::Succeeded), (CLAIM, "good", UpdateOutcome::Failed)]
    {
        let mut world = World::updating("", source);
        world.move_tag("good-2").start_next_run();
        world.run(3).cluster.stall("one").stall("two");
        if source == CLAIM {
            world.finish_backup("Succeeded", "stale");
        }

        world.run_until(RolloutPhase::RolledBack);
        assert!(world.verdict().cause_kind.is_some_and(FailureKind::is_transient), "{:?}", world.verdict());

        world.cluster.resume("one").resume("two");
        assert_eq!(world.run(400).cluster.builds(), builds, "{source}");
        assert_eq!(world.update_result().outcome, outcome, "{source}");
    }
}

#[test]
fn a_rebuild_for_an_absent_architecture_neither_restarts_pods_nor_repeats_a_failure() {
    let mut world = World::stateless("");
    assert_eq!(world.move_tag("exits").after_next_run(), "good");

    let pods = world.cluster.created(Kind::Pod);
    for build in ["exits+arm64", "good+arm64"] {
        world.move_tag(build).after_next_run();
        assert_eq!(world.cluster.created(Kind::Pod), pods, "{build}");
        assert!(world.update_record().last_run.expect("a run").message.contains("no new image"));
    }

    let mut mixed = World::stateless("");
    mixed.cluster.add(&node("three", "arm64"));
    mixed.move_tag("good+arm64").after_next_run();
    assert_eq!(mixed.update_result().update.changes[0].to.digest, digest_of("good+arm64"));
}

#[test]
fn an_undone_update_stays_undone_and_keeps_its_backup() {
    for build in ["good-2", "exits"] {
        let mut world = World::updating("", CLAIM);
        let first = world.verdict().stable;
        world.move_tag(build).start_next_run().finish_backup("Succeeded", "needed").run(90);
        assert_eq!(world.update_result().is_unresolved, build == "exits");

        assert_eq!(world.undo_to_set(&first).after_next_run(), "good");
        assert_eq!(world.update_record().pending, None);
        assert!(!world.update_result().is_unresolved);

        world.move_tag("good-3").after_next_run();
        assert_eq!(
            BackupPurpose::read(&world.backup_plan().metadata)
                .expect("a readable record")
                .expect("a purpose")
                .protected,
            ["needed"]
        );
    }
}

#[test]
fn a_failed_update_with_volumes_gets_no_successor_until_the_user_acts() {
    let mut world = World::updating("", CLAIM);
    world.move_tag("exits").start_next_run().finish_backup("Succeeded", "needed").run(90);
    assert_eq!(world.verdict().phase, RolloutPhase::Held);
    assert!(world.update_result().message().contains("after backup needed has failed"));

    world.move_tag("good-2").after_next_run();
    assert_eq!(world.cluster.created(Kind::BackupPlan), 1);
    assert!(world.update_result().is_unresolved);
}

#[test]
fn the_age_counts_from_a_poll_between_runs_and_idle_polls_write_nothing() {
    let mut world = World::stateless("minipod.dev/update-min-age: 12h");
    let writes = world.cluster.writes();
    let requests = world.cluster.nodes.registry.requests;
    assert_eq!(world.after_next_run(), "good");
    assert_eq!(world.cluster.writes(), writes + 1);
    assert!(world.cluster.nodes.registry.requests <= requests + 8, "a poll every three hours, and the run");

    assert_eq!(world.move_tag("good-2").after_next_run(), "good-2");
}

#[test]
fn a_tag_that_moves_faster_than_the_age_is_reported_and_not_followed() {
    let mut world = World::stateless("minipod.dev/update-min-age: 36h");
    for build in ["good-2", "good-3", "good-4", "good-5"] {
        assert_eq!(world.update_blocker(), "");
        assert_eq!(world.move_tag(build).after_next_run(), "good");
    }
    assert!(world.update_blocker().contains("moves faster"));

    assert_eq!(world.after_next_run(), "good-5");
    assert_eq!(world.update_blocker(), "");
}

#[test]
fn a_rate_limit_holds_for_all_nodes_and_across_a_restart() {
    let mut world = World::stateless("");
    let sent = world.cluster.sent_queries.len();
    world.cluster.nodes.registry.failure = Some(NodeQueryErrorKind::RateLimited { retry_after_s: 1_800 });
    world.move_tag("good-2").start_next_run();

    world.cluster.nodes.registry.failure = None;
    world.cluster.restart();
    assert_eq!(world.cluster.pass(1_799).sent_queries.len(), sent + 1);
    assert_eq!(world.run(30).cluster.builds(), "good-2");
}

#[test]
fn another_node_resolves_for_a_stalled_one_and_a_long_outage_is_reported() {
    let mut world = World::stateless("");
    world.cluster.stall("one");
    world.move_tag("good-2").start_next_run().run(QUERY_TIMEOUT_S + 1);
    assert_eq!(world.update_record().candidates["good"].digest, digest_of("good-2"));

    world.run(QUERY_TIMEOUT_S + 1).cluster.pass(6 * HOUR);
    assert!(world.update_blocker().contains("node one cannot pull good"), "{}", world.update_blocker());

    world.cluster.resume("one");
    assert_eq!(world.after_next_run(), "good-2");
}

#[test]
fn an_update_uses_the_pull_secrets_of_the_service_account() {
    let mut world = World::stateless("");
    world.cluster.nodes.registry.required_secret = Some("default/pull".into());
    assert_eq!(world.move_tag("good-2").after_next_run(), "good");
    assert!(world.update_blocker().contains("cannot resolve good"));

    world.cluster.add("kind: ServiceAccount\nmetadata: {name: default}\nimagePullSecrets: [{name: pull}]");
    assert!(world.start_next_run().cluster.nodes.agent("one").has("good-2"));
}

#[test]
fn no_registry_is_asked_for_a_paused_empty_loaded_or_digest_workload() {
    let edits: [fn(&mut World); 4] = [
        |world| _ = world.patch("spec: {paused: true}"),
        |world| _ = world.patch("spec: {replicas: 0}"),
        |world| _ = world.cluster.load_image("good", "good-loaded", &["amd64"]),
        |world| _ = world.release(&format!("'good@{}'", digest_of("good"))),
    ];

    for (index, edit) in edits.into_iter().enumerate() {
        let mut world = World::stateless("minipod.dev/update-min-age: 1h");
        edit(&mut world);
        let sent = world.run(60).cluster.sent_queries.len();
        world.move_tag("good-2").after_next_run();
        assert_eq!(world.cluster.sent_queries.len(), sent, "edit {index}");
    }
}

#[test]
fn an_edit_during_the_backup_repeats_it_and_opting_out_cancels_the_update() {
    let mut world = World::updating("", CLAIM);
    world.move_tag("good-2").start_next_run();
    world.patch("spec: {template: {spec: {hostname: edited}}}");
    assert_eq!(world.finish_backup("Succeeded", "outdated").run(60).cluster.builds(), "good");
    assert_eq!(world.cluster.created(Kind::BackupPlan), 2);

    world.patch("metadata: {annotations: {minipod.dev/update-schedule: null}}");
    assert_eq!(world.finish_backup("Succeeded", "unused").run(30).cluster.builds(), "good");
}

#[test]
fn an_update_survives_lost_writes_and_a_restart_after_every_write() {
    for loses_every in [0, 2, 3] {
        let mut world = World::updating("", CLAIM);
        world.cluster.loses_every = loses_every;
        world.cluster.after_writes = Some(Box::new(|cluster| cluster.restart()));
        assert_eq!(world.move_tag("good-2").after_next_run(), "good");

        world.finish_backup("Succeeded", "first").run(10);
        world.cluster.after_writes = None;
        assert_eq!(world.run(30).cluster.builds(), "good-2");
        assert_eq!(world.update_result().outcome, UpdateOutcome::Succeeded);
        assert_eq!(world.cluster.created(Kind::BackupPlan), 1);
    }
}

#[test]
fn a_missed_run_is_reported_and_a_clock_that_was_ahead_delays_nothing() {
    let mut world = World::stateless("minipod.dev/update-min-age: 1h");
    world.move_tag("good-2").cluster.pass(365 * 24 * HOUR);
    assert_eq!(world.cluster.pass(HOUR).builds(), "good");
    assert!(world.update_blocker().ends_with("no API server was running"));

    world.cluster.set_clock_back(365 * 24 * HOUR).pass(HOUR);
    let due_at = world.update_record().due_at.expect("a next run");
    assert!(due_at.seconds < world.cluster.context().now.seconds + 24 * HOUR);
    assert_eq!(world.after_next_run(), "good-2");
}

#[test]
fn an_update_wakes_a_sleeping_app_to_verify_the_image() {
    let mut world = World::stateless("minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: Stop");
    report_idle(world.cluster.add(SERVICE), Depth::Stop).pass(3);
    assert_eq!(world.cluster.builds(), "");

    world.move_tag("exits").after_next_run();
    assert_eq!(world.update_result().outcome, UpdateOutcome::Failed);
}

#[test]
fn an_update_that_is_stopped_before_its_first_pod_waits_for_a_new_backup() {
    for (stop, resume) in [("paused: true", "paused: false"), ("replicas: 0", "replicas: 1")] {
        let mut world = World::updating("", CLAIM);
        world.move_tag("good-2").start_next_run().cluster.stall("one");
        world.finish_backup("Succeeded", "stale").run(3);
        assert_eq!(world.update_record().pending.expect("an update").step, UpdateStep::RollingOut);

        world.patch(&format!("spec: {{{stop}}}")).cluster.resume("one");
        world.run(10).cluster.pass(HOUR);
        assert_eq!(world.patch(&format!("spec: {{{resume}}}")).run(60).cluster.builds(), "good", "{stop}");

        assert_eq!(world.after_next_run(), "good", "{stop}");
        assert_eq!(world.finish_backup("Succeeded", "fresh").run(60).cluster.builds(), "good-2", "{stop}");
        assert_eq!(world.update_result().update.backups[0].name, "fresh");
    }
}

#[test]
fn an_update_that_may_have_changed_the_data_continues_after_a_stop() {
    for (stop, resume) in [("paused: true", "paused: false"), ("replicas: 0", "replicas: 1")] {
        let mut world = World::updating("", CLAIM);
        world.move_tag("good-2").start_next_run().finish_backup("Succeeded", "first").run(4);
        assert!(world.cluster.builds().contains("good-2"));
        assert_eq!(world.verdict().phase, RolloutPhase::Watching);

        world.patch(&format!("spec: {{{stop}}}")).run(10).cluster.pass(HOUR);
        assert_eq!(world.patch(&format!("spec: {{{resume}}}")).run(60).cluster.builds(), "good-2", "{stop}");
    }
}
