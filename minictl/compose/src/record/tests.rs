//! Tests the content and the size of the record, and the order in which services stop.

use minipod_compose_file::ComposeProject;

use super::super::changes::{ProjectChanges, ServiceSelection};
use super::super::tests::{plan, project, scope};
use super::format::WorkloadRecord;
use super::*;

const SERVICES: [&str; 4] = [
    "db: {image: db, volumes: ['data:/data'], healthcheck: {test: 'true'}}",
    "vpn: {image: vpn}",
    "my_app: {image: app, network_mode: 'service:vpn', depends_on: {db: {condition: service_healthy}}}",
    "web: {image: web, ports: ['81:80'], depends_on: [my_app], environment: {A: '$KEY', B: plain}}",
];

fn record_of(services: &[&str]) -> ProjectRecord {
    let plan = plan(services);
    let choice = ServiceSelection::new(&plan, &[], true);
    let groups = ProjectChanges::decide(&plan, &choice, &scope(services, &[]), false).groups;

    let workloads = of_groups(&plan, &Vec::from_iter(&groups), |_, image| Some(format!("digest-of-{image}")));
    ProjectRecord { workloads, ..ProjectRecord::default() }
}

fn order(project: &ComposeProject, record: Option<&ProjectRecord>) -> String {
    Vec::from_iter(stop_order(project, record).iter().map(|wave| wave.join("+"))).join(" ")
}

fn without_files() -> ComposeProject {
    let mut project = project(&SERVICES);
    project.services.clear();
    project
}

#[test]
fn the_record_has_volumes_digests_ports_and_dependencies_but_no_values() {
    let record = record_of(&SERVICES);
    let [db, vpn, web] = ["db", "vpn", "web"].map(|name| &record.workloads[name]);

    assert_eq!(db.volumes[0].source, MountSource::Claim("data".to_owned()));
    assert_eq!(vpn.services, ["vpn", "my_app"]);
    assert_eq!(vpn.images["app"], "digest-of-app");
    assert_eq!(vpn.depends_on, [("db".to_owned(), StartCondition::Healthy)].into());
    assert_eq!(Vec::from_iter(&web.ports), ["TCP/81 on all nodes"]);
    assert!(web.objects.contains("secret/web-env"));

    let text = record.to_text();
    assert!(!text.contains("sesame") && !text.contains("plain"), "{text}");
    assert_eq!(ProjectRecord::parse(&text).expect("readable"), Some(record));
}

#[test]
fn damaged_and_later_records_are_not_trusted() {
    let later = r#"{"version": 2, "workloads": {"db": {}}}"#;
    assert!(matches!(ProjectRecord::parse(later), Ok(None)));
    for damaged in ["{", r#"{"workloads": 1}"#] {
        assert!(ProjectRecord::parse(damaged).is_err(), "{damaged}");
    }
    assert!(
        ProjectRecord::parse(r#"{"version": 1, "workloads": {"db": {"newField": 1}}}"#)
            .is_ok_and(|record| record.is_some())
    );
}

#[test]
fn services_stop_before_their_dependencies() {
    let record = record_of(&SERVICES);
    assert_eq!(order(&project(&SERVICES), None), "web vpn db");
    assert_eq!(order(&without_files(), Some(&record)), "web vpn db");

    // The given files win, and the record still places the services of other files.
    let deeper = project(&["db: {image: db, depends_on: [a]}", "a: {image: a, depends_on: [b]}", "b: {image: b}"]);
    assert_eq!(order(&deeper, Some(&record)), "web vpn db a b");

    let contradicting = project(&["db: {image: db, depends_on: [vpn]}", "vpn: {image: vpn}"]);
    assert_eq!(order(&contradicting, Some(&record)), "web db vpn");
}

#[test]
fn a_cycle_from_different_runs_loses_no_workload() {
    let mut record = record_of(&SERVICES);
    record.workloads.get_mut("vpn").expect("an entry").depends_on.insert("web".to_owned(), StartCondition::Started);
    assert_eq!(order(&without_files(), Some(&record)), "vpn+web db");
}

#[test]
fn the_order_of_a_thousand_large_services_fits_into_a_config_map() {
    let name = |number: usize| format!("{number:063}");
    let mut record = ProjectRecord::default();
    for number in 0..1_000_usize {
        let entry = WorkloadRecord {
            services: vec![name(number)],
            depth: number,
            depends_on: (number.saturating_sub(15)..number)
                .map(|other| (name(other), StartCondition::Started))
                .collect(),
            objects: [name(number)].into(),
            ..WorkloadRecord::default()
        };
        record.workloads.insert(name(number), entry);
    }

    let text = record.to_text();
    assert!(text.len() < 1 << 20, "{}", text.len());
    let stored = ProjectRecord::parse(&text).expect("readable").expect("a record");
    assert_eq!(stop_order(&without_files(), Some(&stored)), Vec::from_iter((0..1_000).rev().map(|n| vec![name(n)])));
}

#[test]
fn only_a_written_workload_gets_new_digests() {
    let mut record = record_of(&SERVICES);
    let mut updated = record.workloads["db"].clone();
    updated.images.insert("db".to_owned(), "newer".to_owned());

    for (is_written, expected) in [(false, "digest-of-db"), (true, "newer")] {
        record.enter("db", updated.clone(), is_written);
        assert_eq!(record.workloads["db"].images["db"], expected);
    }
}
