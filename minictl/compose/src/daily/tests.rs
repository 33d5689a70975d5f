//! Tests of what the daily commands decide and print.

use std::collections::BTreeSet;

use minictl_core::objects;
use minipod_compose::{
    ClusterFacts, ComposePlan, FINGERPRINT_ANNOTATION, PROJECT_LABEL, PinnedImages, SERVICE_LABEL, STOP_ANNOTATION,
};
use minipod_compose_file::{ComposeOptions, ComposeProject, InputsInMemory, load_project};
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Kind, Resource, manifest, templates};
use serde_json::{Value, json};

use super::command_line::CommandSecrets;
use super::deployed::DeployedProject;
use super::order::{DependencyGraph, start_waves};
use super::progress::{StartProgress, of_workload};
use super::stopped::{start_patch, stop_patch};
use super::{UpScaleArgs, apply_scale, build, exec, logs, ls, ps};
use crate::exits::RequestedStart;
use crate::project;
use crate::record::StartCondition;
use crate::tests::parse;

const START: &str = "2026-01-01T00:00:00Z";

pub fn project_of(text: &str) -> ComposeProject {
    let mut inputs = InputsInMemory::default();
    inputs.files.insert("/shop/compose.yaml".into(), text.into());
    inputs.variables.insert("PASSWORD".into(), "secret".into());

    let options = ComposeOptions { working_directory: "/shop".into(), ..ComposeOptions::default() };
    load_project(&options, &inputs).unwrap_or_else(|problems| panic!("{problems}"))
}

pub fn plan_of(project: &ComposeProject) -> ComposePlan {
    let plan = project::translate(project, &PinnedImages::new(), &ClusterFacts::default());
    plan.unwrap_or_else(|problems| panic!("{problems}"))
}

fn metadata(name: &str, service: &str) -> Value {
    let labels = json!({PROJECT_LABEL: "shop", SERVICE_LABEL: service});
    json!({"name": name, "namespace": "shop", "uid": name, "creationTimestamp": START, "labels": labels})
}

fn containers(service: &str) -> Value {
    json!([{"name": service, "image": "app:1@sha256:abc", "args": ["serve", "--with-a-long-option"]}])
}

fn workload(kind: Kind, name: &str, mut spec: Value, stop_record: Option<Value>) -> Object {
    spec["template"] = json!({"spec": {"containers": containers(name)}});
    let mut metadata = metadata(name, name);
    metadata["annotations"] = stop_record.map_or(json!({}), |record| json!({STOP_ANNOTATION: record.to_string()}));

    let json = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, "spec": spec});
    manifest::from_request(kind, json).expect("a workload")
}

fn deployment(name: &str, replicas: i64) -> Object {
    workload(Kind::Deployment, name, json!({"replicas": replicas}), None)
}

/// A pod of the service with which its name begins. Without an exit code, its container runs.
fn pod(name: &str, owner_kind: &str, exit_code: Option<i32>) -> Pod {
    let service = name.split('-').next().expect("a word");
    let mut metadata = metadata(name, service);
    if owner_kind.is_empty() {
        metadata["labels"][super::RUN_LABEL] = service.into();
    } else {
        metadata["ownerReferences"] =
            json!([{"kind": owner_kind, "name": service, "uid": service, "controller": true}]);
    }

    let (phase, state) = match exit_code {
        None => ("Running", json!({"running": {"startedAt": START}})),
        Some(code) => ("Failed", json!({"terminated": {"exitCode": code, "finishedAt": START}})),
    };
    let status = json!({"phase": phase, "containerStatuses": [{"name": service, "state": state}]});
    let json = json!({"metadata": metadata, "spec": {"containers": containers(service)}, "status": status});
    serde_json::from_value(json).expect("a pod")
}

fn shop() -> DeployedProject {
    let record = json!({"replicas": 1, "time": START, "pods": [{"name": "db-x", "exitCodes": {"db": 137}}]});
    DeployedProject {
        namespace: "shop".into(),
        workloads: vec![
            deployment("web", 2),
            workload(Kind::Deployment, "db", json!({"replicas": 0}), Some(record)),
            workload(Kind::Job, "seed", json!({"parallelism": 1}), None),
        ],
        pods: vec![
            pod("web-a", "ReplicaSet", None),
            pod("web-b", "ReplicaSet", None),
            pod("web-evicted", "ReplicaSet", Some(137)),
            pod("web-run", "", None),
            pod("seed-a", "Job", Some(1)),
            pod("seed-b", "Job", Some(3)),
        ],
        ..DeployedProject::default()
    }
}

#[test]
fn ps_shows_the_containers_that_docker_would() {
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 8080, "targetPort": 80, "protocol": "TCP"}]});
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata("web-ports", "web"), "spec": spec});
    let services = [manifest::from_request(Kind::Service, service).expect("a Service")];
    let now = START.parse::<Time>().expect("a time").plus_seconds(5);

    let table = "\
NAME     IMAGE   COMMAND                  SERVICE   CREATED   STATUS                PORTS
db-x     app:1   \"serve --with-a-long…\"   db        5s ago    Exited (137) 5s ago
seed-b   app:1   \"serve --with-a-long…\"   seed      5s ago    Exited (3) 5s ago
";
    for (words, expected) in [
        ("-q", "web-a\nweb-b\n"),
        ("-qa", "db-x\nseed-b\nweb-a\nweb-b\nweb-run\n"),
        ("-q db", ""),
        ("--services", "web\n"),
        ("--services --filter status=exited", "db\nseed\n"),
        ("--status exited", table),
    ] {
        let options: ps::ComposePsArgs = parse(words).expect(words);
        assert_eq!(
            options.render(&options.reports(&shop(), &services, &CommandSecrets::default(), now), now),
            expected,
            "{words}"
        );
    }

    let reports = json!(parse::<ps::ComposePsArgs>("web").expect("valid").reports(
        &shop(),
        &services,
        &CommandSecrets::default(),
        now
    ));
    assert_eq!(reports[0]["Status"], "Up 5s");
    assert_eq!(reports[0]["Ports"], "0.0.0.0:8080->80/tcp");
    assert_eq!(reports[0]["Publishers"][0]["PublishedPort"], 8080);
}

#[test]
fn ps_invents_no_exit_while_a_stop_is_incomplete() {
    let now = START.parse::<Time>().expect("a time").plus_seconds(5);
    let mut terminating = pod("db-a", "ReplicaSet", None);
    terminating.meta_mut().deletion_timestamp = Some(now);
    let stopped = workload(Kind::Deployment, "db", json!({"replicas": 0}), Some(json!({"replicas": 1})));

    for (workloads, pods, words, expected) in [
        (vec![stopped.clone()], vec![pod("db-a", "ReplicaSet", None)], "-a", "Up 5s"),
        (vec![stopped.clone()], vec![terminating.clone()], "-a", "Up 5s, stopping"),
        (vec![], vec![terminating], "", "Up 5s, stopping"),
        (vec![stopped], vec![], "-a", "Exited (255) <unknown> ago"),
    ] {
        let project = DeployedProject { workloads, pods, ..DeployedProject::default() };
        let reports = json!(parse::<ps::ComposePsArgs>(words).expect(words).reports(
            &project,
            &[],
            &CommandSecrets::default(),
            now
        ));
        assert_eq!((reports[0]["Status"].as_str(), reports.get(1)), (Some(expected), None));
    }
}

#[test]
fn ps_shows_the_number_of_a_named_target_port() {
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": 81, "targetPort": "next", "protocol": "TCP"}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata("ports", "web"), "spec": spec});
    let services = [manifest::from_request(Kind::Service, service).expect("a Service")];

    let mut project = shop();
    let port = serde_json::from_value(json!({"name": "next", "containerPort": 8080})).expect("a port");
    project.pods[0].spec_mut().containers[0].ports.push(port);

    let options = parse::<ps::ComposePsArgs>("web").expect("valid");
    assert_eq!(
        json!(options.reports(&project, &services, &CommandSecrets::default(), Time::default()))[0]["Ports"],
        "0.0.0.0:81->8080/tcp"
    );
}

#[test]
fn ls_counts_states_and_hides_stopped_projects() {
    let statuses = |project: DeployedProject, shows_all| {
        Vec::from_iter(
            ls::reports(project.workloads, project.pods, &[], shows_all).into_iter().map(|report| report.status),
        )
    };
    let stopped = || DeployedProject { pods: Vec::new(), ..shop() };

    assert_eq!(statuses(shop(), false), ["running(3)"]);
    assert_eq!(statuses(shop(), true), ["exited(2), running(3)"]);
    assert!(statuses(stopped(), false).is_empty());
    assert_eq!(statuses(stopped(), true), ["exited(1)"]);
}

#[test]
fn a_service_is_known_from_the_files_or_the_cluster() {
    let project = DeployedProject { files: project_of("services: {web: {image: a}, My_Tool: {image: a}}"), ..shop() };
    assert!(project.check_names(&["My_Tool".into(), "db".into()]).is_ok());

    let error = project.check_names(&["wbe".into()]).expect_err("unknown");
    assert_eq!(error.hint().as_deref(), Some("want one of: My_Tool, db, seed, web"));

    let selected = Vec::from_iter(project.select(&[]).into_iter().map(|service| service.name));
    assert_eq!(selected, ["web"], "the services of other files are left alone");
    assert_eq!(shop().select(&[]).len(), 3);
}

#[test]
fn start_returns_to_the_count_that_stop_has_saved() {
    let patch = stop_patch(&deployment("web", 3)).expect("it runs");
    assert_eq!(patch["spec"], json!({"replicas": 0}));
    let saved: Value =
        serde_json::from_str(patch["metadata"]["annotations"][STOP_ANNOTATION].as_str().unwrap()).unwrap();

    let with_record = |kind, spec| workload(kind, "web", spec, Some(saved.clone()));
    let stopped = with_record(Kind::Deployment, json!({"replicas": 0}));
    assert_eq!(stop_patch(&stopped), None, "a second stop must keep the count");

    for (workload, expected) in [
        (stopped, Some(json!({"replicas": 3}))),
        (with_record(Kind::Deployment, json!({"replicas": 5})), Some(Value::Null)),
        (with_record(Kind::Job, json!({"parallelism": 1, "suspend": true})), Some(json!({"suspend": false}))),
        (deployment("web", 0), Some(json!({"replicas": 1}))),
        (deployment("web", 2), None),
    ] {
        assert_eq!(start_patch(&workload).expect("a record").map(|patch| patch["spec"].clone()), expected);
    }
}

#[test]
fn dependencies_decide_what_starts_and_when() {
    let files = project_of(
        "services:
          web: {image: a, depends_on: {seed: {condition: service_completed_successfully}}}
          seed: {image: a, depends_on: {db: {condition: service_healthy, restart: true}}}
          db: {image: a}",
    );
    let project = DeployedProject { files, ..shop() };
    let graph = DependencyGraph::of(&project);
    let set = |names: &str| BTreeSet::from_iter(names.split(' ').map(str::to_owned));

    let all = graph.with_dependencies(set("web"));
    assert_eq!(start_waves(&project, &all), [["db"], ["seed"], ["web"]]);
    assert_eq!(graph.with_followers(set("db")), set("db seed"));
    assert_eq!(graph.goal_of("db", &all), StartCondition::Healthy);
    assert_eq!(graph.goal_of("seed", &all), StartCondition::CompletedSuccessfully);
    assert_eq!(graph.goal_of("db", &set("db web")), StartCondition::Started);
}

#[test]
fn a_start_is_complete_only_when_the_new_containers_reach_the_goal() {
    use StartCondition::{CompletedSuccessfully, Healthy, Started};
    let restart = [RequestedStart { pod_uid: "web-a".into(), container: "web".into(), restart_count: 0 }];

    for (replicas, exit_code, requested, goal, expected) in [
        (1, None, &[][..], Healthy, StartProgress::Reached),
        (2, None, &[], Started, StartProgress::Waiting("1 of 2 pods exist".into())),
        (1, None, &restart, Started, StartProgress::Waiting("is restarting".into())),
        (1, None, &[], CompletedSuccessfully, StartProgress::Waiting("is running".into())),
        (1, Some(3), &[], Started, StartProgress::Reached),
        (1, Some(3), &[], Healthy, StartProgress::Failed("has exited with 3".into())),
        (1, Some(0), &[], CompletedSuccessfully, StartProgress::Reached),
    ] {
        let pod = pod("web-a", "ReplicaSet", exit_code);
        assert_eq!(of_workload(&deployment("web", replicas), &[&pod], requested, goal), expected);
    }
}

#[test]
fn scale_changes_only_the_count() {
    let project = project_of(
        "services:
          web: {image: a}
          seed: {image: a, x-minipod: {one_off: true}}
          named: {image: a, container_name: one}
          cache: {image: a, volumes: [/data]}",
    );
    let scaled = |words: &str, name: &str| {
        let mut plan = plan_of(&project);
        apply_scale(&mut plan, &project, &parse::<UpScaleArgs>(words).expect(words))
            .map_err(|error| error.to_string())?;
        let mut objects = plan.objects.into_iter().map(|planned| planned.object);
        Ok::<_, String>(
            objects.find(|object| object.meta().name == name && templates::pod_of(object).is_some()).unwrap(),
        )
    };

    let mut expected = objects::json(&scaled("", "web").unwrap());
    for count in [0, 3] {
        expected["spec"]["replicas"] = count.into();
        assert_eq!(
            objects::json(&scaled(&format!("--scale web={count} --no-color --quiet-pull"), "web").unwrap()),
            expected
        );
    }

    let [once, same, twice] = ["", "--scale seed=1", "--scale seed=2"].map(|words| scaled(words, "seed").unwrap());
    assert_eq!(objects::json(&once), objects::json(&same));
    assert_eq!(objects::json(&twice)["spec"]["completions"], 2);
    assert_ne!(once.meta().annotations[FINGERPRINT_ANNOTATION], twice.meta().annotations[FINGERPRINT_ANNOTATION]);

    for (service, expected) in [("wbe", "no service"), ("named", "container_name"), ("cache", "anonymous volume")] {
        assert!(
            scaled(&format!("--scale {service}=2"), "web").is_err_and(|error| error.contains(expected)),
            "{service}"
        );
    }
    assert!(parse::<UpScaleArgs>("--scale web=-1").is_err());
}

#[test]
fn only_an_exec_with_options_needs_a_new_cluster() {
    let request = |flags: &str| {
        let options: exec::ComposeExecArgs = parse(&format!("{flags} web id")).expect(flags);
        options.request(&["id".to_owned()]).expect(flags)
    };

    let plain = request("-T");
    assert_eq!((plain.command, plain.custom, plain.stdin), (vec!["id".to_owned()], None, true));

    for flags in ["-u 0", "-w /", "-e A=1", "-d"] {
        let start = request(flags);
        assert!(start.command.is_empty(), "{flags}");
        assert_eq!(start.custom.expect(flags).command, ["id"]);
    }
    assert_eq!(request("-e A=1 -e A=b=c -e NOT_SET_HERE").custom.expect("options").env, ["A=b=c"]);
}

#[test]
fn build_flags_extend_the_build_section() {
    let mut project = project_of("services: {web: {build: {context: ., args: {A: file, B: file}}}}");
    parse::<build::ComposeBuildArgs>("--no-cache --progress=plain --build-arg A=flag")
        .unwrap()
        .apply_to(&mut project)
        .unwrap();

    let build = &project.services["web"].build.as_ref().unwrap().value;
    assert!(build.no_cache && !build.pull);
    assert_eq!(Vec::from_iter(build.args.values().map(|argument| argument.value.as_str())), ["flag", "file"]);
}

#[test]
fn since_accepts_dockers_forms() {
    for text in
        [START, "2026-01-01T01:00:00+01:00", "2026-01-01T00:00:00", "2026-01-01T00:00", "2026-01-01", "1767225600"]
    {
        assert_eq!(logs::point_in_time(text).ok(), START.parse().ok(), "{text}");
    }

    let age_s = Time::from(minipod_clock::now()).seconds - logs::point_in_time("10m").expect("a duration").seconds;
    assert!((590..=600).contains(&age_s), "{age_s}");
    assert!(logs::point_in_time("yesterday").is_err());
}
