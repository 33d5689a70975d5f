//! Tests what an image's declarations change, and the keys that only new workloads get.

use minipod_proto::{
    guarded_rollouts::UNHEALTHY_AFTER,
    image_declarations::{ImageDeclarations, ImageHealthcheck},
    templates,
    v1::{Object, Pod},
};

use super::{plan_with, printed};
use crate::{ClusterFacts, ComposePlan, data_layout::anonymous_claim};

const AWAITED: &str = "  web: {image: web, depends_on: {db: {condition: service_healthy}}}";

/// The image of `db` has two volumes, and a check every 7 s.
fn facts() -> ClusterFacts {
    let healthcheck = ImageHealthcheck {
        test: vec!["CMD-SHELL".to_owned(), "of image".to_owned()],
        interval_ns: 7_000_000_000,
        retries: 2,
        ..ImageHealthcheck::default()
    };
    let volumes = ["/var/db/data/", "logs", "/sys/fs/cgroup", "/"].map(str::to_owned).into();
    let declared = ImageDeclarations { volumes, healthcheck: Some(healthcheck), ..ImageDeclarations::default() };

    let mut facts = ClusterFacts::default();
    facts.images.of_services.insert("db".to_owned(), declared);
    facts
}

fn file(keys: &str, others: &str) -> String {
    format!("services:\n  db: {{image: db, {keys}}}\n{others}\nvolumes: {{data: {{}}}}")
}

fn plan(keys: &str, others: &str, facts: &ClusterFacts) -> ComposePlan {
    plan_with(&file(keys, others), facts).unwrap_or_else(|problems| panic!("{problems}"))
}

fn workload(plan: &ComposePlan) -> &Object {
    let mut objects = plan.objects.iter().map(|planned| &planned.object);
    objects.find(|object| object.meta().name == "db" && templates::pod_of(object).is_some()).expect("a workload")
}

fn pod(plan: &ComposePlan) -> Pod {
    templates::pod_of(workload(plan)).expect("a template")
}

fn mount_paths(plan: &ComposePlan) -> String {
    let mounts = pod(plan).spec().containers[0].volume_mounts.clone();
    let mut paths: Vec<String> = mounts.into_iter().map(|mount| mount.mount_path).collect();
    paths.sort();
    paths.join(" ")
}

#[test]
fn a_volume_of_the_image_is_mounted_unless_the_file_has_that_path() {
    for (keys, expected) in [
        ("", "/logs /var/db/data"),
        ("volumes: ['data:/var/db/data'], tmpfs: /logs", "/logs /var/db/data"),
        ("volumes: ['data:/var/db']", "/logs /var/db /var/db/data"),
        ("volumes: ['data:/var/db'], scale: 2", "/logs /var/db"),
    ] {
        assert_eq!(mount_paths(&plan(keys, "", &facts())), expected, "{keys}");
    }
}

#[test]
fn a_new_anonymous_volume_never_hides_data_in_the_mount_above_it() {
    let mut facts = facts();
    facts.images.services_with_data.insert("db".to_owned());
    assert_eq!(mount_paths(&plan("volumes: ['data:/var/db']", "", &facts)), "/logs /var/db");

    facts.images.existing_claims.insert(anonymous_claim("db", "/var/db/data"));
    assert_eq!(mount_paths(&plan("volumes: ['data:/var/db']", "", &facts)), "/logs /var/db /var/db/data");
}

#[test]
fn the_image_supplies_each_field_of_the_check_that_the_file_omits() {
    for (keys, others, expected) in [
        ("", "", "/bin/sh -c of image: 7 s, 2 times"),
        ("healthcheck: {interval: 3s}", "", "/bin/sh -c of image: 3 s, 2 times"),
        ("healthcheck: {test: [CMD, own], retries: 9}", "", "own: 7 s, 9 times"),
        ("healthcheck: {test: [NONE]}", "", ""),
        ("healthcheck: {disable: true, interval: 3s}", "", ""),
        ("command: worker", "", ""),
        ("command: worker", AWAITED, "/bin/sh -c of image: 7 s, 2 times"),
        ("command: worker, healthcheck: {disable: false}", "", "/bin/sh -c of image: 7 s, 2 times"),
    ] {
        let probe = pod(&plan(keys, others, &facts())).spec().containers[0].readiness_probe.clone();
        let found = probe.map(|probe| {
            let command = probe.exec.unwrap_or_default().command.join(" ");
            format!("{command}: {} s, {} times", probe.period_seconds, probe.failure_threshold)
        });

        assert_eq!(found.unwrap_or_default(), expected, "{keys}");
    }
}

#[test]
fn a_failing_check_ends_a_rollout_early_only_if_docker_would_wait_for_it() {
    let keys = "healthcheck: {test: 'false', interval: 1s, retries: 3}";
    let limit = |plan: &ComposePlan| workload(plan).meta().annotations.get(UNHEALTHY_AFTER).cloned();
    let mut facts = facts();

    assert_eq!(limit(&plan(keys, "", &facts)), None);
    assert_eq!(limit(&plan(keys, AWAITED, &facts)).as_deref(), Some(r#"{"db":12}"#));

    facts.images.awaits_health = true;
    assert_eq!(limit(&plan(keys, "", &facts)).as_deref(), Some(r#"{"db":12}"#));
}

#[test]
fn waiting_for_the_health_of_a_service_without_a_check_gets_a_warning() {
    let mut facts = facts();
    assert_eq!(plan("", AWAITED, &facts).warnings, []);

    facts.images.of_services.insert("db".to_owned(), ImageDeclarations::default());
    assert!(plan("", AWAITED, &facts).warnings[0].message.starts_with("db has no healthcheck"));
}

#[test]
fn an_unprivileged_service_gets_only_shareable_devices() {
    let facts = ClusterFacts::default();
    let pod = pod(&plan("devices: [/dev/net/tun, '/dev/dri:/gpu:r'], ulimits: {memlock: -1, rtprio: 9}", "", &facts));

    let annotations = &pod.metadata.as_ref().expect("metadata").annotations;
    assert_eq!(annotations["devices.minipod.dev/db"], r#"["/dev/net/tun","/gpu"]"#);
    assert_eq!(annotations["ulimits.minipod.dev/db"], r#"{"memlock":[-1,-1]}"#);

    let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
    assert_eq!(Vec::from_iter(sources.map(|source| source.r#type.as_str())), ["CharDevice", "Directory"]);
    assert!(pod.spec().containers[0].volume_mounts[1].read_only);

    for device in ["/dev/sda", "/dev/dri/../sda"] {
        let refusal = printed(&plan_with(&file(&format!("devices: [{device}]"), ""), &facts), &[]);
        assert!(refusal.starts_with("refused") && refusal.contains("privileged: true"), "{device}: {refusal}");
    }
}

#[test]
fn a_start_step_has_the_settings_of_its_service_except_its_own() {
    let steps = "[{command: migrate}, {image: tool, user: root, command: chown, environment: {B: c}}]";
    let keys = format!("user: '7:8', command: serve, environment: {{A: b}}, volumes: ['data:/d'], pre_start: {steps}");
    let pod = pod(&plan(&keys, "", &ClusterFacts::default()));

    let mut found = Vec::new();
    for step in &pod.spec().init_containers {
        let user = step.security_context.as_ref().and_then(|context| context.run_as_user);
        found.push(format!("{} {} {:?} {user:?} {}", step.name, step.image, step.args, step.env.len()));
        assert_eq!(step.volume_mounts, pod.spec().containers[0].volume_mounts);
    }
    assert_eq!(found, [r#"db-pre-start-0 db ["migrate"] Some(7) 1"#, r#"db-pre-start-1 tool ["chown"] Some(0) 2"#]);

    let replicated = plan_with(&file("scale: 2, pre_start: [{command: migrate}]", ""), &ClusterFacts::default());
    assert!(printed(&replicated, &[]).contains("each replica would run this step"));
}

#[test]
fn ignored_mount_propagation_is_a_warning_unless_it_is_private() {
    for (mount, expected) in [
        ("'/mnt:/mnt:rshared'", 1),
        ("{type: bind, source: /mnt, target: /mnt, bind: {propagation: rslave}}", 1),
        ("'/mnt:/mnt:rprivate'", 0),
    ] {
        let planned = plan(&format!("volumes: [{mount}]"), "", &ClusterFacts::default());
        let warnings = planned.warnings.iter().filter(|warning| warning.key.ends_with("propagation"));

        assert_eq!(warnings.count(), expected, "{mount}");
    }
}

#[test]
fn a_fixed_address_is_refused_only_if_another_service_could_use_it() {
    let keys = "networks: {default: {ipv4_address: 192.0.2.7}}";
    let result = |others: &str| printed(&plan_with(&file(keys, others), &ClusterFacts::default()), &[]);

    assert!(result("").starts_with("warning"), "{}", result(""));
    assert!(result("  web: {image: web}").starts_with("refused"));
}
