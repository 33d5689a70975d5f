//! Tests the trials of automatic updates: the app `a`, its database `db`, and the unrelated `other`. The tests stand in
//! for the controllers of backups and restores, and check each second that no write could be lost.

use minipod_api_types::{image_updates::UpdateOutcome, update_trial::TrialPhase};
use minipod_decisions::closed_apps::{self, ClosedApp};
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    container_exits,
    data_kinds::{BackupPlan, Phase, VolumeRestore},
    guarded_rollouts::RolloutPhase,
    host_paths::HostPaths,
    planned_gaps::PlannedGap,
    v1::Pod,
};

use super::{
    image_updates::NIGHTLY,
    world::{GUARD, READINESS, World},
};
use crate::fake::{Cluster, digest_of};

const DESTINATION: &str = "kind: BackupDestination\nmetadata: {name: nas}\nspec: {directory: {node: one, path: /b}}";
const CLIENT: &str = "image: good, env: [{name: DB_HOST, value: db}]";

/// A Deployment with one replica and this volume, and its Service.
fn workload(name: &str, annotations: &str, volume: &str) -> String {
    let container = "{name: c, image: good-after-10s, volumeMounts: [{name: v, mountPath: /v}]}";
    format!(
        "kind: Deployment\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\nspec: {{replicas: 1, selector: \
         {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{containers: \
         [{container}], volumes: [{{name: v, {volume}}}]}}}}}}\n---\n{}",
        service(name)
    )
}

fn service(name: &str) -> String {
    format!("kind: Service\nmetadata: {{name: {name}}}\nspec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}")
}

fn claim(name: &str) -> String {
    format!("persistentVolumeClaim: {{claimName: {name}}}")
}

struct App {
    world: World,
    /// The PVC and the path of each restore that has succeeded.
    restored: Vec<String>,
    /// Whether restores fail.
    is_disk_full: bool,
    /// How many more seconds the upload of the stopped app's data takes.
    upload_s: i64,
    upload_outcome: Phase,
    /// The phases that the trial has had.
    phases: Vec<TrialPhase>,
}

impl App {
    fn new(container: &str) -> App {
        App::with_volumes(container, &claim("data"), &claim("unrelated"))
    }

    fn with_volumes(container: &str, of_database: &str, of_other: &str) -> App {
        let mut world = World::beside(DESTINATION, GUARD, "replicas: 1", container);
        for name in ["data", "unrelated", "project-paths"] {
            world.cluster.add(&format!("kind: PersistentVolumeClaim\nmetadata: {{name: {name}}}"));
            world.cluster.change(&format!("PersistentVolumeClaim {name}"), |object| {
                let mut claim = object.as_claim().expect("a claim").clone();
                let paths = HostPaths { root: "/srv/shop".into(), entries: vec!["db".into(), "other".into()] };
                claim
                    .change_data(|data| data.host_paths = (name == "project-paths").then_some(paths))
                    .expect("readable");
                claim.bind("one");
                *object = claim.into();
            });
        }

        world.cluster.add(&service("a")).add(&workload("db", "", of_database)).add(&workload("other", "", of_other));
        world.run(30).run_until(RolloutPhase::Released);
        world.patch(&format!("metadata: {{annotations: {{{NIGHTLY}}}}}"));
        App {
            world,
            restored: Vec::new(),
            is_disk_full: false,
            upload_s: 0,
            upload_outcome: Phase::Succeeded,
            phases: Vec::new(),
        }
    }

    fn probed() -> App {
        App::new(&format!("{CLIENT}, {READINESS}"))
    }

    fn update_to(&mut self, build: &str) -> &mut App {
        self.world.move_tag(build).start_next_run();
        self
    }

    fn pods_of(&self, app: &str) -> Vec<Pod> {
        let mut pods = self.world.pods();
        pods.retain(|pod| !pod.is_terminal() && pod.meta().labels.get("app").is_some_and(|label| label == app));
        pods
    }

    fn uids_of(&self, app: &str) -> Vec<String> {
        self.pods_of(app).iter().map(|pod| pod.uid().to_owned()).collect()
    }

    fn closed(&self) -> Option<ClosedApp> {
        ClosedApp::in_namespace("default", self.world.cluster.context().view)
    }

    fn has_gap(&self, service: &str) -> bool {
        let slices = self.world.cluster.context().view.list(Kind::EndpointSlice, "");
        let mut own =
            slices.iter().filter(|slice| slice.meta().controller().is_some_and(|owner| owner.name == service));
        own.any(|slice| PlannedGap::read(slice.meta()).expect("readable").is_some())
    }

    fn run(&mut self, seconds: i64) -> &mut App {
        for _ in 0..seconds {
            self.world.run(1);
            self.check_isolation();
            self.finish_backups();
            self.finish_restores();
        }
        self
    }

    #[track_caller]
    fn run_until(&mut self, phase: TrialPhase) -> &mut App {
        for _ in 0..300 {
            if self.closed().is_some_and(|app| app.trial.phase == phase) {
                return self;
            }
            self.run(1);
        }
        panic!("not {phase:?}: {:?}", self.world.update_record());
    }

    fn check_isolation(&mut self) {
        let Some(app) = self.closed() else { return };
        self.phases.push(app.trial.phase);
        self.phases.dedup();
        if app.trial.phase.has_old_pods() || app.trial.phase == TrialPhase::Open {
            return;
        }

        for name in ["a", "db"] {
            for pod in self.pods_of(name) {
                assert!(app.has_started(pod.meta()), "{} is outside the policy", pod.name());
                assert!(closed_apps::entry_refusal(&pod, self.world.cluster.context().view).is_some());
                assert!(pod.status().pod_ip.is_empty() || self.has_gap(name), "{name} admits clients");
            }
        }

        let is_database_ready = self.pods_of("db").iter().any(|pod| pod.condition_true("Ready"));
        assert!(self.pods_of("a").is_empty() || is_database_ready, "the app runs without its database");
        assert!(!self.has_gap("other"));
    }

    fn assert_stopped(&self) {
        assert_eq!([self.uids_of("a"), self.uids_of("db")].concat(), [""; 0]);
    }

    fn finish(&mut self, object: &str, status: &str) {
        let now = self.world.cluster.context().now;
        self.world.cluster.patch(object, &format!("status: {{{status}, finishedAt: '{now}'}}"));
    }

    fn finish_backups(&mut self) {
        for stored in self.world.cluster.context().view.list(Kind::BackupPlan, "") {
            let BackupPlan { metadata, status, .. } = BackupPlan::read(&stored).expect("a plan");
            if status.phase.is_finished() {
                continue;
            }

            let plan = format!("BackupPlan {}", metadata.name);
            let is_copying = self.closed().is_some_and(|app| app.trial.phase == TrialPhase::Copying);
            if !metadata.name.ends_with("-stopped") {
                self.finish(&plan, "phase: Succeeded, lastBackup: running");
            } else if !status.awaits_stop {
                assert_eq!(self.pods_of("a").len(), 1, "the app serves until its backup is prepared");
                self.world.cluster.patch(&plan, "status: {phase: Copying, awaitsStop: true}");
            } else if is_copying && self.upload_s > 0 {
                self.upload_s -= 1;
            } else if is_copying {
                self.assert_stopped();
                self.finish(&plan, &format!("phase: {:?}, lastBackup: stopped", self.upload_outcome));
            }
        }
    }

    fn finish_restores(&mut self) {
        for stored in self.world.cluster.context().view.list(Kind::VolumeRestore, "") {
            let VolumeRestore { metadata, spec, status } = VolumeRestore::read(&stored).expect("a restore");
            if status.phase.is_finished() {
                continue;
            }

            self.assert_stopped();
            assert_eq!((spec.backup.as_str(), spec.overwrite), ("stopped", true));
            let phase = if self.is_disk_full { Phase::Failed } else { Phase::Succeeded };
            self.restored.extend((!self.is_disk_full).then(|| format!("{}{}", spec.claims[0].name, spec.path)));
            self.finish(&format!("VolumeRestore {}", metadata.name), &format!("phase: {phase:?}, message: disk full"));
        }
    }

    /// Checks that the app is open, and that its pod has this build.
    #[track_caller]
    fn assert_serves(&self, build: &str) {
        let pods = self.pods_of("a");
        assert!(matches!(&pods[..], [pod] if pod.condition_true("Ready")), "{:?}", self.world.update_record());
        assert!(pods[0].spec().containers[0].image.ends_with(&digest_of(build)));
        assert_eq!(self.world.cluster.names("NetworkPolicy"), "");
        assert!(!self.has_gap("a") && !self.has_gap("db"));
    }
}

#[test]
fn a_good_version_gets_its_clients_once_it_is_ready_and_nothing_is_restored() {
    let mut app = App::probed();
    let other = app.uids_of("other");

    app.update_to("good-2").run_until(TrialPhase::Testing).run(15);
    assert_eq!(app.world.verdict().phase, RolloutPhase::Watching, "clients do not wait for the observation");
    app.assert_serves("good-2");

    app.run(60).assert_serves("good-2");
    assert_eq!(app.world.update_result().outcome, UpdateOutcome::Succeeded);
    assert_eq!((app.restored.len(), app.uids_of("other")), (0, other));
}

#[test]
fn a_version_that_fails_before_its_first_client_is_undone_with_the_data_that_it_concerns() {
    for (mut app, build) in [(App::probed(), "never-ready"), (App::new(CLIENT), "exits")] {
        let other = app.uids_of("other");
        app.update_to(build).run(200).assert_serves("good");

        assert_eq!(app.restored, ["data"], "{build}");
        assert_eq!(app.uids_of("other"), other);
        assert_eq!(app.world.verdict().phase, RolloutPhase::RolledBack);
        let result = app.world.update_result();
        assert!(result.is_unresolved && result.message().contains("back on its old version and data"), "{result:?}");

        app.update_to("good-2").run_until(TrialPhase::Testing);
        assert!(!app.world.update_result().is_unresolved, "a second failure needs a new alert");
        app.run(100).assert_serves("good-2");
    }
}

#[test]
fn a_version_that_exits_after_long_runs_fails_at_its_third_exit() {
    let mut app = App::probed();
    let policy = format!(r#"{}: '{{"c": {{"restart": "Always"}}}}'"#, container_exits::ANNOTATION);
    app.world.patch(&format!(
        "spec: {{progressDeadlineSeconds: 600, template: {{metadata: {{annotations: {{{policy}}}}}}}}}"
    ));

    app.run(60).update_to("retries-slowly").run_until(TrialPhase::Testing).run(55);
    assert_eq!(app.phases.last(), Some(&TrialPhase::Testing));
    app.run(60).assert_serves("good");
}

#[test]
fn only_the_project_directories_of_the_members_return() {
    let path = |path: &str| format!("hostPath: {{path: {path}}}");
    let mut app = App::with_volumes(CLIENT, &path("/srv/shop/db"), &path("/srv/shop/other"));
    app.update_to("exits").run(200).assert_serves("good");
    assert_eq!(app.restored, ["project-paths/srv/shop/db"]);

    let mut outside = App::with_volumes(CLIENT, &path("/srv/db"), &claim("unrelated"));
    let database = outside.uids_of("db");
    outside.update_to("exits").run(200);
    assert_eq!((outside.restored.len(), outside.uids_of("db")), (0, database));
    assert!(outside.world.update_result().update.no_return.contains("outside a Compose project"));
}

#[test]
fn a_version_that_has_had_clients_is_held_although_it_has_no_volume() {
    let mut app = App::probed();
    app.update_to("exits").run(200);

    assert_eq!((app.world.verdict().phase, app.restored.len()), (RolloutPhase::Held, 0));
    let update = app.world.update_result().update;
    assert!(update.no_return.contains("has had clients") && !update.has_returned(), "{update:?}");
    assert_eq!(update.backups[0].name, "stopped");
}

#[test]
fn anything_else_that_may_have_written_keeps_the_data_from_returning() {
    type Disturbance = fn(&mut App);
    let disturbances: [(&str, Disturbance); 5] = [
        ("was deleted", |app| {
            app.world.cluster.delete("NetworkPolicy minipod.update-trial");
        }),
        ("was edited", |app| {
            app.world.cluster.patch("NetworkPolicy minipod.update-trial", "spec: {ingress: [{}]}");
        }),
        ("pod default/shell", |app| {
            let volumes = format!("volumes: [{{name: v, {}}}]", claim("data"));
            let pod = format!(
                "kind: Pod\nmetadata: {{name: shell}}\nspec: {{containers: [{{name: c, image: good}}], {volumes}}}"
            );
            app.world.cluster.add(&pod);
        }),
        ("may have admitted clients", |app| {
            let pod = format!("Pod {}", app.pods_of("db")[0].name());
            app.world.cluster.patch(&pod, "metadata: {labels: {minipod.dev/update-trial: null}}");
        }),
        ("PVC data was moved", |app| {
            app.world.cluster.change("PersistentVolumeClaim data", |object| {
                let mut claim = object.as_claim().expect("a claim").clone();
                claim.change_data(|data| data.last_epoch += 1).expect("readable");
                *object = claim.into();
            });
        }),
    ];

    for (reason, disturb) in disturbances {
        let mut app = App::probed();
        disturb(app.update_to("never-ready").run_until(TrialPhase::Testing).run(15));
        app.run(200);

        assert_eq!((app.world.verdict().phase, app.restored.len()), (RolloutPhase::Held, 0), "{reason}");
        let update = app.world.update_result().update;
        assert!(update.no_return.contains(reason), "{reason}: {}", update.no_return);
        assert_eq!(app.world.cluster.names("NetworkPolicy"), "");
    }
}

#[test]
fn a_job_waits_for_the_end_of_a_trial_and_a_running_one_prevents_it() {
    const JOB: &str = "kind: Job\nmetadata: {name: report}\nspec: {selector: {matchLabels: {app: report}}, template: \
        {metadata: {labels: {app: report}}, spec: {restartPolicy: Never, containers: [{name: c, image: good}]}}}";

    let mut app = App::new(CLIENT);
    app.update_to("exits").run_until(TrialPhase::Testing).world.cluster.add(JOB);
    assert_eq!(app.run_until(TrialPhase::Resuming).pods_of("report").len(), 0);
    assert_eq!(app.run(60).pods_of("report").len(), 1);

    app.phases.clear();
    app.update_to("good-2").run(100).assert_serves("good-2");
    assert_eq!(app.phases, []);
}

#[test]
fn a_failed_restore_keeps_the_app_stopped_until_it_succeeds() {
    let mut app = App::new(CLIENT);
    app.is_disk_full = true;
    app.update_to("exits").run_until(TrialPhase::Restoring).run(200).assert_stopped();
    assert_eq!(app.closed().expect("a trial").trial.restore_failure, "disk full");

    app.is_disk_full = false;
    app.run(120).assert_serves("good");
    assert_eq!(app.restored, ["data"]);
}

#[test]
fn the_old_version_serves_again_if_the_last_backup_hangs() {
    let mut app = App::probed();
    app.update_to("good-2").run_until(TrialPhase::Stopping);

    app.world.run(1_000);
    app.assert_serves("good");
    assert!(app.world.update_blocker().contains("backing up the stopped app"), "{}", app.world.update_blocker());
}

#[test]
fn the_new_version_starts_only_after_a_complete_backup_of_the_stopped_app() {
    let mut slow = App::new(CLIENT);
    slow.upload_s = 60;
    assert_eq!(slow.update_to("exits").run(50).phases.last(), Some(&TrialPhase::Copying));
    slow.run(150).assert_serves("good");
    assert_eq!(slow.restored, ["data"]);

    let mut unsaved = App::new(CLIENT);
    unsaved.upload_outcome = Phase::Failed;
    unsaved.update_to("exits").run(100).assert_serves("good");
    assert_eq!(unsaved.phases.last(), Some(&TrialPhase::Copying));
}

#[test]
fn a_trial_survives_lost_writes_and_a_restart_after_every_write() {
    for (build, served, restores) in [("good-2", "good-2", 0), ("never-ready", "good", 1)] {
        let mut app = App::probed();
        app.world.cluster.loses_every = 5;
        app.world.cluster.after_writes = Some(Box::new(Cluster::restart));

        app.update_to(build).run(300).assert_serves(served);
        assert_eq!(app.restored.len(), restores);
    }
}

#[test]
fn a_dependent_restarts_once_and_only_if_it_asks() {
    // The second app reaches no data, so it has no trial.
    for container in [CLIENT, "image: good"] {
        let mut app = App::new(container);
        app.world.cluster.add(&workload("proxy", "minipod.dev/depends-on: a=restart", "emptyDir: {}"));
        app.world.cluster.add(&workload("worker", "minipod.dev/depends-on: a", "emptyDir: {}"));
        app.world.cluster.add(&workload("edge", "minipod.dev/depends-on: proxy=restart", "emptyDir: {}"));
        let [proxy, edge, worker] = ["proxy", "edge", "worker"].map(|name| app.uids_of(name));
        let created = app.run(30).world.cluster.created(Kind::Pod);

        app.update_to("good-2").run(200).assert_serves("good-2");
        assert_ne!(app.uids_of("proxy"), proxy);
        assert_ne!(app.uids_of("edge"), edge);
        assert_eq!(app.uids_of("worker"), worker);
        assert_eq!(app.world.cluster.created(Kind::Pod) - created, if container == CLIENT { 4 } else { 3 });
    }
}
