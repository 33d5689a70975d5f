//! Table-driven tests of the decision logic in `minictl compose up`. Its Deployments use guarded rollouts ("releases"
//! in the API), which observe new pods for a while and roll back if they fail.

mod faults;
mod look_alikes;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minictl_core::objects;
use minipod_api_types::image_pins::{ImagePin, ImagePins};
use minipod_compose::{ComposePlan, LocalEntry, LocalFiles, PinnedImages};
use minipod_compose_file::{ComposeOptions, ComposeProject, InputsInMemory, load_project};
use minipod_proto::v1::{Node, Object};
use minipod_proto::{Kind, guarded_rollouts};
use serde_json::{Value, json};

use super::changes::{ProjectChanges, ServiceSelection, needs_new_service};
use super::engine::{BuildCall, EngineImage, find_inspected};
use super::images::{ImageOrigin, ImageOriginInputs, architectures_for};
use super::pins::{ProjectPins, SavedPins};
use super::scope::{OrphanPolicy, ProjectScope};
use super::stages::{AppliedGroup, GroupStage, WatchedProject, after_apply, before_apply};

const DB: &str = "db: {image: db, volumes: ['data:/data']}";
const MIGRATE: &str = "migrate: {image: app, depends_on: [db]}";
const WEB: &str = "web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}";

pub(super) struct NoFiles;

impl LocalFiles for NoFiles {
    fn describe(&self, _: &Path) -> io::Result<LocalEntry> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// Parses the arguments of one command.
pub(super) fn parse<T: clap::Args>(words: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("minictl").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(words.split_whitespace())?)
}

pub(super) fn project(services: &[&str]) -> ComposeProject {
    let rest = "volumes: {data: {}}\nsecrets: {key: {environment: KEY}}";
    let text = format!("services:\n  {}\n{rest}\n", services.join("\n  "));
    let files = [("/shop/compose.yaml".into(), text.into_bytes())].into();
    let inputs = InputsInMemory { files, variables: [("KEY".to_owned(), "sesame".to_owned())].into() };
    let options = ComposeOptions { working_directory: "/shop".into(), ..ComposeOptions::default() };
    load_project(&options, &inputs).unwrap_or_else(|problems| panic!("{problems}"))
}

pub(super) fn plan(services: &[&str]) -> ComposePlan {
    let plan = minipod_compose::translate(&project(services), &NoFiles, &PinnedImages::new());
    plan.unwrap_or_else(|problems| panic!("{problems}"))
}

pub(super) fn scope<'a>(services: &[&str], stored: &'a [Object]) -> ProjectScope<'a> {
    ProjectScope::new(&project(services), stored, OrphanPolicy::Warn, |_| true).expect("the same project")
}

/// The scope of a project that has not been deployed yet.
fn first_up() -> ProjectScope<'static> {
    scope(&[DB], &[])
}

pub(super) fn stored_by(services: &[&str]) -> Vec<Object> {
    let mut plan = plan(services);
    scope(services, &[]).record_origins(&mut plan);

    let objects = plan.objects.into_iter().map(|planned| planned.object);
    objects.filter(|object| object.kind_of() != Some(Kind::Namespace)).collect()
}

pub(super) fn named(objects: &[Object], name: &str) -> Object {
    objects.iter().find(|object| objects::name(object) == name).unwrap_or_else(|| panic!("no {name}")).clone()
}

/// The sorted names, without NetworkPolicies.
fn names(objects: &[&Object]) -> String {
    let mut names: Vec<String> = objects.iter().map(|object| objects::name(object)).collect();
    names.retain(|name| !name.starts_with("networkpolicy/"));
    names.sort();
    names.join(" ")
}

pub(super) fn patched(object: &Object, patch: &Value) -> Object {
    let mut json = objects::json(object);
    json_patch::merge(&mut json, patch);
    Object::from_json(object.kind_of().expect("a kind"), json).expect("an object")
}

#[test]
fn named_services_bring_their_dependencies() {
    let plan = plan(&[WEB, MIGRATE, DB, "other: {image: app}"]);
    for (name, with_dependencies, expected) in
        [("web", true, "db migrate web"), ("web", false, "web"), ("db", true, "db")]
    {
        let choice = ServiceSelection::new(&plan, &[name.to_owned()], with_dependencies);
        let groups = ProjectChanges::decide(&plan, &choice, &first_up(), false).groups;
        assert_eq!(groups.iter().map(|group| group.title.as_str()).collect::<Vec<_>>().join(" "), expected);
        let has_claim = groups.iter().any(|group| names(&group.needs).contains("persistentvolumeclaim/data"));
        assert_eq!(has_claim, expected.contains("db"), "{name}");
    }
}

#[test]
fn up_removes_only_what_was_removed_from_the_file() {
    let plain = "web: {image: app}";
    let tool = "tool: {image: app, secrets: [key]}";
    let inactive = "tool: {image: app, secrets: [key], profiles: [debug]}";
    let renamed = "store: {image: db, volumes: ['data:/data']}";
    let one_off = "web: {image: app, x-minipod: {one_off: true}}";
    let new_job = "migrate: {image: app2, depends_on: [db]}";

    // The files before and now, the named service, and the objects that are conflicting, obsolete, and unused.
    for (before, now, service, expected) in [
        (&[DB, MIGRATE, WEB][..], &[DB, MIGRATE, WEB][..], None, ["", "", ""]),
        (&[DB, MIGRATE, WEB], &[DB, new_job, WEB], None, ["job/migrate", "", ""]),
        (&[DB, MIGRATE, WEB], &[DB, new_job, WEB], Some("db"), ["", "", ""]),
        (&[DB, plain], &[plain], None, ["", "deployment/db service/db", "persistentvolumeclaim/data"]),
        (&[DB, plain], &[plain], Some("web"), ["", "", ""]),
        (&[DB], &[renamed], None, ["deployment/db", "service/db", ""]),
        (&[plain], &[one_off], None, ["deployment/web", "", ""]),
        (&[DB, plain, tool], &[plain, inactive], None, ["", "deployment/db service/db", ""]),
        (&[DB, plain], &[plain, inactive], None, ["", "deployment/db service/db", ""]),
    ] {
        let plan = plan(now);
        let stored = stored_by(before);
        let choice = ServiceSelection::new(&plan, &Vec::from_iter(service.map(str::to_owned)), true);
        let changes = ProjectChanges::decide(&plan, &choice, &scope(now, &stored), false);
        let found = [&changes.conflicting, &changes.obsolete, &changes.unused_claims].map(|objects| names(objects));
        assert_eq!(found, expected, "{before:?} to {now:?}");
    }
}

#[test]
fn a_job_runs_again_after_a_failure_or_by_force() {
    let plan = plan(&[DB, MIGRATE, WEB]);
    let choice = ServiceSelection::new(&plan, &[], true);
    let job = named(&stored_by(&[DB, MIGRATE, WEB]), "job/migrate");
    for (end, is_forced, expected) in
        [("Complete", false, ""), ("Failed", false, "job/migrate"), ("Complete", true, "job/migrate")]
    {
        let stored = [patched(&job, &json!({"status": {"conditions": [{"type": end, "status": "True"}]}}))];
        assert_eq!(
            names(&ProjectChanges::decide(&plan, &choice, &scope(&[DB, MIGRATE, WEB], &stored), is_forced).conflicting),
            expected,
            "{end}"
        );
    }

    let service = named(&stored_by(&[DB]), "service/db");
    let headless = patched(&service, &json!({"spec": {"clusterIP": "None"}}));
    let with_address = patched(&service, &json!({"spec": {"clusterIP": "10.43.0.9"}}));
    assert!(needs_new_service(&with_address, &headless) && !needs_new_service(&headless, &headless));
}

fn pod(service: &str, (kind, owner): (&str, &str), state: &Value) -> Object {
    let json = json!({
        "metadata": {
            "name": "p",
            "labels": {minipod_compose::SERVICE_LABEL: service},
            "ownerReferences": [{"kind": kind, "name": owner, "controller": true}],
        },
        "spec": {"nodeName": "n", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]},
        "status": {"phase": "Running", "containerStatuses": [{"name": "c", "state": state}]},
    });
    Object::from_json(Kind::Pod, json).expect("a pod")
}

fn watched(objects: impl IntoIterator<Item = Object>) -> WatchedProject {
    let mut project = WatchedProject::default();
    for object in objects {
        let slot = match object.kind_of() {
            Some(Kind::Pod) => &mut project.pods,
            Some(Kind::Job) => &mut project.jobs,
            Some(Kind::Event) => &mut project.events,
            _ => &mut project.deployments,
        };
        slot.by_name.insert(object.meta().name.clone(), Arc::new(object));
    }

    project
}

fn variant(stage: &GroupStage) -> String {
    format!("{stage:?}").split('(').next().unwrap_or_default().to_owned()
}

#[test]
fn a_service_waits_for_the_condition_of_its_dependency() {
    let [starting, started, failed] =
        [GroupStage::Starting, GroupStage::Started, GroupStage::Failed].map(|make| make(String::new()));
    for (awaited, stage, expected) in [
        ("condition: service_started", &starting, "Waiting"),
        ("condition: service_started", &started, "Due"),
        ("condition: service_healthy", &started, "Waiting"),
        ("condition: service_healthy", &GroupStage::Healthy, "Due"),
        ("condition: service_healthy", &failed, "Skipped"),
        ("condition: service_healthy, required: false", &failed, "Due"),
    ] {
        let db = "db: {image: db, volumes: ['data:/data'], healthcheck: {test: 'true'}}";
        let plan = plan(&[db, &format!("web: {{image: app, depends_on: {{db: {{{awaited}}}}}}}")]);
        let groups = ProjectChanges::decide(&plan, &ServiceSelection::new(&plan, &[], true), &first_up(), false).groups;
        let found = before_apply(&groups[1], &groups, &[stage.clone(), GroupStage::Due], &WatchedProject::default());
        assert_eq!(variant(&found), expected, "{awaited}, {stage:?}");
    }
}

#[test]
fn a_service_waits_for_the_pods_of_a_removed_one_with_its_claim() {
    let plan = plan(&[DB]);
    let groups = ProjectChanges::decide(&plan, &ServiceSelection::new(&plan, &[], true), &first_up(), false).groups;
    let old = pod("old", ("ReplicaSet", "old-1"), &json!({}));
    let running = named(&stored_by(&["old: {image: a}"]), "deployment/old");
    for (objects, expected) in [(vec![old.clone()], "Waiting"), (vec![old, running], "Due"), (vec![], "Due")] {
        assert_eq!(variant(&before_apply(&groups[0], &groups, &[GroupStage::Due], &watched(objects))), expected);
    }
}

#[test]
fn a_deployment_has_the_stage_of_its_rollout() {
    let written = patched(
        &named(&stored_by(&[DB]), "deployment/db"),
        &json!({"metadata": {"generation": 2}, "spec": {"replicas": 1}}),
    );
    let applied = AppliedGroup { workload: written.clone(), needs: Vec::new(), started: Vec::new() };
    let running = json!({"running": {}});
    let no_image = json!({"waiting": {"reason": "ImagePullBackOff"}});
    let stopped = json!([{"type": "Sleeping", "status": "True", "reason": "Stopped", "lastTransitionTime": "2026-01-01T00:00:00Z", "message": ""}]);
    let none = json!([]);

    // The observed generation, and the total, ready and available pod counts.
    for (phase, [seen, all, ready, available], conditions, (set, state), expected) in [
        ("Released", [1, 1, 1, 1], &none, ("db-2", &running), "Starting"),
        ("Watching", [2, 1, 0, 0], &none, ("db-1", &running), "Starting"),
        ("Watching", [2, 1, 0, 0], &none, ("db-2", &running), "Started"),
        ("Watching", [2, 1, 0, 0], &none, ("db-2", &no_image), "Starting"),
        ("Watching", [2, 1, 1, 0], &none, ("db-2", &running), "Healthy"),
        ("Released", [2, 1, 1, 1], &none, ("db-2", &running), "Done"),
        ("Released", [2, 0, 0, 0], &stopped, ("db-1", &running), "Done"),
        ("Released", [2, 1, 0, 0], &none, ("db-2", &no_image), "Failed"),
        ("GoingBack", [2, 1, 1, 1], &none, ("db-2", &running), "Starting"),
        ("RolledBack", [2, 1, 1, 1], &none, ("db-1", &running), "Failed"),
    ] {
        let annotations = json!({guarded_rollouts::RELEASE: guarded_rollouts::GUARDED, guarded_rollouts::RECORD: json!({"phase": phase, "set": "db-2"}).to_string()});
        let status = json!({
            "observedGeneration": seen, "replicas": all, "updatedReplicas": all, "readyReplicas": ready,
            "availableReplicas": available, "conditions": conditions,
        });
        let now = patched(&written, &json!({"metadata": {"annotations": annotations}, "status": status}));
        let stage = after_apply(&applied, Duration::ZERO, &watched([now, pod("db", ("ReplicaSet", set), state)]));
        assert_eq!(variant(&stage), expected, "{phase} {status} {set}: {stage:?}");
    }

    assert_eq!(
        after_apply(&applied, Duration::ZERO, &WatchedProject::default()),
        GroupStage::Failed("was deleted".to_owned())
    );

    let workload = patched(&written, &json!({"metadata": {"resourceVersion": "5"}}));
    assert_eq!(
        variant(&after_apply(&AppliedGroup { workload, ..applied }, Duration::ZERO, &WatchedProject::default())),
        "Starting"
    );
}

/// The Deployment `db` with one pod of the ReplicaSet `db-2`.
fn in_rollout(service: &str, record: &Value, ready: i64) -> Object {
    let patch = json!({
        "metadata": {"annotations": {guarded_rollouts::RELEASE: guarded_rollouts::GUARDED, guarded_rollouts::RECORD: record.to_string()}},
        "spec": {"replicas": 1, "progressDeadlineSeconds": 70},
        "status": {"replicas": 1, "updatedReplicas": 1, "readyReplicas": ready},
    });
    patched(&named(&stored_by(&[service]), "deployment/db"), &patch)
}

#[test]
fn a_rolled_out_service_that_breaks_fails_soon() {
    let running = json!({"running": {}});
    let crashes = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    for (phase, state, waited_s, expected, is_restarted) in [
        ("Released", &crashes, 0, "Failed", true),
        ("Released", &running, 69, "Started", false),
        ("Released", &running, 70, "Failed", false),
        ("Watching", &crashes, 70, "Starting", false),
    ] {
        let workload = in_rollout(DB, &json!({"phase": phase, "set": "db-2"}), 0);
        let project = watched([workload.clone(), pod("db", ("ReplicaSet", "db-2"), state)]);
        assert_eq!(project.has_failed(&workload), is_restarted, "{phase} {state}");
        let stage = after_apply(
            &AppliedGroup { workload, needs: Vec::new(), started: Vec::new() },
            Duration::from_secs(waited_s),
            &project,
        );
        assert_eq!(variant(&stage), expected, "{phase} {state} {waited_s}");
    }
}

#[test]
fn a_service_without_a_progress_deadline_has_ten_minutes() {
    let workload = patched(&named(&stored_by(&[DB]), "deployment/db"), &json!({"spec": {"replicas": 1}}));
    let project = watched([workload.clone()]);
    let applied = AppliedGroup { workload, needs: Vec::new(), started: Vec::new() };

    for (waited_s, expected) in [(0, "Starting"), (599, "Starting"), (600, "Failed")] {
        assert_eq!(variant(&after_apply(&applied, Duration::from_secs(waited_s), &project)), expected, "{waited_s}");
    }
}

#[test]
fn up_skips_an_observation_period_that_cannot_roll_back() {
    let plain = "db: {image: db}";
    let rollback = "db: {image: db, volumes: [/data], x-minipod: {rollback: true}}";
    let monitored = "db: {image: db, deploy: {update_config: {monitor: 9s}}}";
    let probe = json!({"exec": {"command": ["true"]}});
    let none = Value::Null;

    // The stage in this `up`, and in the next one.
    for (service, stable, probe, restarts, expected) in [
        (plain, "", &probe, 0, ["Done", "Waiting"]),
        (DB, "db-1", &probe, 0, ["Done", "Due"]),
        (plain, "db-1", &probe, 0, ["Healthy", "Due"]),
        (rollback, "db-1", &probe, 0, ["Healthy", "Due"]),
        (monitored, "", &probe, 0, ["Healthy", "Due"]),
        (plain, "", &none, 0, ["Healthy", "Due"]),
        (plain, "", &probe, 1, ["Healthy", "Due"]),
    ] {
        let workload = in_rollout(service, &json!({"phase": "Watching", "set": "db-2", "stable": stable}), 1);
        let mut container = json!({"name": "c"});
        json_patch::merge(&mut container, &json!({"readinessProbe": probe}));
        let status = json!({
            "conditions": [{"type": "Ready", "status": "True"}],
            "initContainerStatuses": [{"name": "step", "state": {"terminated": {"exitCode": 0}}}],
            "containerStatuses": [{"name": "c", "restartCount": restarts}],
        });
        let spec = json!({"initContainers": [{"name": "step"}], "containers": [container]});
        let patch = json!({"spec": spec, "status": status});
        let project = watched([workload.clone(), patched(&pod("db", ("ReplicaSet", "db-2"), &json!({})), &patch)]);
        let plan = plan(&[service]);
        let groups = ProjectChanges::decide(&plan, &ServiceSelection::new(&plan, &[], true), &first_up(), false).groups;
        let stages = [
            after_apply(&AppliedGroup { workload, needs: Vec::new(), started: Vec::new() }, Duration::ZERO, &project),
            before_apply(&groups[0], &groups, &[GroupStage::Due], &project),
        ];
        assert_eq!(stages.each_ref().map(variant), expected, "{service} {stable} {probe} {restarts}");
    }
}

#[test]
fn a_job_has_the_stage_of_its_conditions_and_pods() {
    let job = named(&stored_by(&[DB, MIGRATE, WEB]), "job/migrate");
    for (end, state, expected) in [
        ("Suspended", json!({"waiting": {"reason": "ContainerCreating"}}), "Starting"),
        ("Suspended", json!({"running": {}}), "Started"),
        ("Suspended", json!({"waiting": {"reason": "ImagePullBackOff"}}), "Failed"),
        ("Failed", json!({"terminated": {"exitCode": 1}}), "Failed"),
        ("Complete", json!({"terminated": {}}), "Done"),
    ] {
        let now = patched(&job, &json!({"status": {"conditions": [{"type": end, "status": "True"}]}}));
        let applied = AppliedGroup { workload: job.clone(), needs: Vec::new(), started: Vec::new() };
        assert_eq!(
            variant(&after_apply(
                &applied,
                Duration::ZERO,
                &watched([now, pod("migrate", ("Job", "migrate"), &state)])
            )),
            expected
        );
    }
}

#[test]
fn a_job_runs_again_only_for_another_digest() {
    let services = ["migrate: {image: app, x-minipod: {one_off: true}}"];
    let mut stored = Vec::new();
    for (pulled, runs_again, image) in [
        ("sha256:16", false, "app@sha256:16"),
        ("", false, "app@sha256:16"),
        ("sha256:16", false, "app@sha256:16"),
        ("sha256:17", true, "app@sha256:17"),
    ] {
        let mut plan = plan(&services);
        let known = ProjectPins::new(&stored, &[], SavedPins::new()).expect("readable pins");
        let mut planned = plan.objects.iter_mut().map(|planned| &mut planned.object);
        let job = planned.find(|object| object.kind_of() == Some(Kind::Job)).expect("a Job");

        let chosen = known.choose(job, &ImagePins([("app".to_owned(), ImagePin::of_digest(pulled))].into()));
        known.write(job, &chosen, false);
        let job = job.clone();
        assert_eq!(job.to_json()["spec"]["template"]["spec"]["containers"][0]["image"], image);

        let choice = ServiceSelection::new(&plan, &[], true);
        let conflicts = ProjectChanges::decide(&plan, &choice, &scope(&services, &stored), false).conflicting.len();
        assert_eq!(conflicts, usize::from(runs_again), "{pulled}");
        stored = vec![job];
    }
}

#[test]
fn each_image_has_one_origin() {
    for (facts, expected) in [
        ("engine admin build", "Build"),
        ("engine admin build loaded", "Build"),
        ("engine admin build local", "Engine"),
        ("engine admin build local --build", "Build"),
        ("engine admin build --no-build loaded", "Cluster"),
        ("admin build", "LacksEngine"),
        ("admin build loaded", "Cluster"),
        ("engine build local", "LacksRight"),
        ("engine build local loaded", "Cluster"),
        ("engine build local --no-build", "Registry"),
        ("engine admin local", "Engine"),
        ("engine admin local --build", "Engine"),
        ("engine admin local pulled", "Registry"),
        ("engine admin local loaded always", "Registry"),
        ("engine local", "Registry"),
        ("admin loaded", "Cluster"),
        ("engine admin local pulled never", "Engine"),
        ("engine build local loaded --no-build", "Registry"),
        ("loaded", "Cluster"),
        ("loaded --no-build", "Registry"),
        ("engine admin build local arm64", "Build"),
        ("engine admin build local amd64 arm64", "Engine"),
        ("engine admin build published", "Pull or Build"),
        ("admin build published", "Pull or LacksEngine"),
        ("engine admin build published --build", "Build"),
        ("engine admin build published never", "Build"),
        ("engine admin build published loaded", "Build"),
        ("engine admin build published local arm64", "Build"),
        ("engine admin build published local pulled", "Engine"),
    ] {
        let has = |word| facts.split(' ').any(|fact| fact == word);
        let local = EngineImage {
            name: String::new(),
            digest: String::new(),
            is_in_registry: has("pulled"),
            architecture: Some("amd64".to_owned()),
            declared: Default::default(),
        };
        let inputs = ImageOriginInputs {
            may_be_published: has("published"),
            must_not_build: has("--no-build"),
            must_not_pull: has("never"),
            architectures: ["amd64", "arm64"].into_iter().filter(|name| has(*name)).map(str::to_owned).collect(),
            must_build: has("--build"),
            has_build: has("build"),
            must_pull: has("always"),
            has_engine: has("engine"),
            local: has("local").then_some(local),
            may_load: has("admin"),
            loaded: has("loaded").then(String::new),
        };
        let first = if inputs.prefers_registry() { "Pull or " } else { "" };
        let origin: ImageOrigin = inputs.origin();
        assert!(format!("{first}{origin:?}").starts_with(expected), "{facts}: {first}{origin:?}");
    }
}

#[test]
fn only_the_nodes_of_a_service_count_for_its_architecture() {
    let node = |(name, architecture): (&str, &str)| {
        let labels = json!({"kubernetes.io/hostname": name, "kubernetes.io/arch": architecture});
        let json = json!({"metadata": {"labels": labels}, "status": {"nodeInfo": {"architecture": architecture}}});
        Object::from_json(Kind::Node, json).expect("an object").as_node().expect("a node").clone()
    };
    let nodes: [Node; 2] = [("pc", "amd64"), ("pi", "arm64")].map(node);
    let plan = plan(&["a: {build: .}", "b: {build: ., platform: linux/amd64}", "c: {build: ., x-minipod: {node: pi}}"]);
    let found = plan.services.iter().map(|service| Vec::from_iter(architectures_for(service, &plan, &nodes)).join(" "));
    assert_eq!(Vec::from_iter(found), ["amd64 arm64", "amd64", "arm64"]);
}

#[test]
fn the_images_of_docker_and_podman_are_found() {
    let output = json!([
        {"Id": "sha256:1", "RepoTags": ["app:latest"], "RepoDigests": []},
        {"Id": "2", "RepoTags": ["localhost/tool:1"], "RepoDigests": ["localhost/tool@sha256:9"]},
        {"Id": "3", "RepoTags": ["docker.io/library/redis:7"], "RepoDigests": ["docker.io/library/redis@sha256:8"]},
        {"Id": "4", "RepoTags": null},
        {"Id": "5", "RepoTags": ["renamed:1"], "RepoDigests": ["redis@sha256:8"]},
        {"Id": "6", "RepoTags": ["own:1"], "RepoDigests": ["own@sha256:6"], "Identity": {"Build": [{"Ref": "a"}]}},
        {"Id": "7", "RepoTags": ["nginx:1"], "Identity": {"Pull": [{"Repository": "docker.io/library/nginx"}]}},
    ]);

    let image = |name: &str, id: u8, is_in_registry| {
        Some(EngineImage {
            name: name.to_owned(),
            digest: format!("sha256:{id}"),
            is_in_registry,
            architecture: None,
            declared: Default::default(),
        })
    };
    let expected = [image("app", 1, false), None, image("localhost/tool:1", 2, false), image("redis:7", 3, true)];
    assert_eq!(find_inspected(output.to_string().as_bytes(), &["app", "app:2", "tool:1", "redis:7"]), expected);

    let expected = [image("renamed:1", 5, false), image("own:1", 6, false), image("nginx:1", 7, true)];
    assert_eq!(find_inspected(output.to_string().as_bytes(), &["renamed:1", "own:1", "nginx:1"]), expected);
    assert_eq!(find_inspected(b"", &["app"]), [None]);
}

#[test]
fn a_build_skips_the_cache_for_the_named_stages() {
    for (keys, flags) in [
        ("no_cache_filter: fetch", "--no-cache-filter=fetch"),
        ("no_cache_filter: [fetch, test]", "--no-cache-filter=fetch|--no-cache-filter=test"),
        ("no_cache_filter: [fetch], no_cache: true", "--no-cache"),
    ] {
        let project = project(&[&format!("web: {{build: {{context: app, {keys}}}}}")]);
        let build = &project.services["web"].build.as_ref().expect("a build").value;
        let call = BuildCall::new(&project, ("shop-web", build), None, |_| Some("unused"));
        assert_eq!(call.arguments.join("|"), format!("build|--tag=shop-web|{flags}|--|/shop/app"));
    }
}

#[test]
fn a_build_gets_its_keys_and_no_secret_as_an_argument() {
    let keys = "context: app, dockerfile: B, target: t, args: {A: b c}, secrets: [key], no_cache: true";
    let project = project(&[
        &format!("web: {{build: {{{keys}, additional_contexts: {{base: 'service:base'}}}}}}"),
        "base: {build: .}",
    ]);
    let build = &project.services["web"].build.as_ref().expect("a build").value;
    let call = BuildCall::new(&project, ("shop-web", build), Some("linux/arm64"), |_| Some("shop-base"));
    let expected = "build|--tag=shop-web|--platform=linux/arm64|--file=/shop/app/B|--target=t|--build-arg=A=b c|\
        --build-context=base=docker-image://shop-base|--secret=id=key,env=MINIPOD_BUILD_SECRET_0|--no-cache|--|/shop/app";
    assert_eq!(call.arguments.join("|"), expected);
    assert_eq!(call.variables, [("MINIPOD_BUILD_SECRET_0".to_owned(), "sesame".to_owned())]);
}
