//! Tests of `x-minipod.update`.

use minipod_proto::templates;

use super::plan_with;
use crate::ClusterFacts;

/// The update annotations of each workload that has any, or the errors.
fn outcome(text: &str) -> String {
    let plan = match plan_with(text, &ClusterFacts::default()) {
        Ok(plan) => plan,
        Err(problems) => return problems.to_string(),
    };

    let mut found = Vec::new();
    for meta in plan.objects.iter().map(|planned| planned.object.meta()) {
        for (name, value) in &meta.annotations {
            found.extend(name.strip_prefix("minipod.dev/update-").map(|key| format!("{}.{key}={value}", meta.name)));
        }
    }
    found.join(" ")
}

#[test]
fn a_service_refines_or_refuses_the_default_of_its_project() {
    let text = "
x-minipod: {update: {schedule: '@daily', min_age: 3d}}
services:
  a: {image: a}
  b: {image: b, x-minipod: {update: {schedule: '@weekly', time_zone: Europe/Berlin, backup_to: nas}}}
  off: {image: c, x-minipod: {update: false}}
  built: {build: .}
  once: {image: d, x-minipod: {one_off: true}}
";
    let expected = "a.min-age=3d a.schedule=@daily \
        b.backup-to=nas b.min-age=3d b.schedule=@weekly b.time-zone=Europe/Berlin";
    assert_eq!(outcome(text), expected);

    assert_eq!(outcome("x-minipod: {update: {min_age: 3d}}\nservices: {a: {image: a}}"), "");
}

#[test]
fn updates_that_cannot_work_are_refused() {
    for (service, expected) in [
        ("image: a, x-minipod: {update: {min_age: 1d}}", "services.a.x-minipod.update: want a schedule"),
        ("image: a, x-minipod: {update: {schedule: daily}}", "found \"daily\", want the five fields of cron"),
        ("image: a, x-minipod: {update: {schedule: '@daily', min_age: soon}}", "want a duration up to 365d"),
        ("image: a, x-minipod: {update: {shedule: '@daily'}}", "did you mean schedule?"),
        ("image: a, x-minipod: {update: true}", "want a map with keys of schedule"),
        ("build: ., x-minipod: {update: {schedule: '@daily'}}", "has no tag to follow"),
        ("image: a, x-minipod: {one_off: true, update: {schedule: '@daily'}}", "a one-off service"),
        ("image: a, network_mode: 'service:vpn', x-minipod: {update: false}", "move it to vpn"),
    ] {
        let found = outcome(&format!("services: {{vpn: {{image: vpn}}, a: {{{service}}}}}"));
        assert!(found.contains(expected), "{service}: {found}");
    }
}

#[test]
fn turning_updates_on_changes_no_pod() {
    let pods = |extension: &str| {
        let text = format!("services: {{a: {{image: a, x-minipod: {{{extension}}}}}}}");
        let plan = plan_with(&text, &ClusterFacts::default()).expect("a plan");
        Vec::from_iter(plan.objects.iter().filter_map(|planned| templates::pod_of(&planned.object)))
    };

    assert_eq!(pods("").len(), 1);
    assert_eq!(pods(""), pods("update: {schedule: '@daily'}"));
}

#[test]
fn only_a_project_with_updates_states_its_dependencies() {
    let services = "
services:
  web: {image: a, depends_on: {my_db: {condition: service_started, restart: true}, cache: {condition: service_started}}}
  my_db: {image: b}
  vpn: {image: c}
  cache: {image: d, network_mode: 'service:vpn'}
";
    let stated = |text: &str| {
        let plan = plan_with(text, &ClusterFacts::default()).expect("a plan");
        let annotations = plan.objects.iter().map(|planned| &planned.object.meta().annotations);
        Vec::from_iter(annotations.filter_map(|annotations| annotations.get("minipod.dev/depends-on").cloned()))
    };

    assert_eq!(stated(&format!("x-minipod: {{update: {{schedule: '@daily'}}}}{services}")), ["my-db=restart,vpn"]);
    assert_eq!(stated(services), [""; 0]);
}
