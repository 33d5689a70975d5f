//! Tests of the problem rule for backup schedules that do not protect. `minipod_apiserver_recovery` tests the gaps.

use minipod_apiserver_recovery::Datastore;
use minipod_proto::{
    data_kinds::{CareRecord, DestinationContents, IntactBackup, RepositoryContents},
    volume_data::LastBackup,
};

use super::{
    backups::{destination, plan},
    claims::claim,
    *,
};

fn destination_on(node: &str, file_system: Option<&str>) -> Object {
    let backup = IntactBackup { time: ago(600), has_objects: true, claims: vec![String::new()], ..Default::default() };
    let repositories = [(String::new(), Vec::new()), ("shop".to_owned(), vec![backup])];
    let contents = DestinationContents {
        address: format!("{node}/b"),
        file_system: file_system.map(str::to_owned),
        repositories: repositories.map(|(namespace, backups)| (namespace, RepositoryContents { backups })).into(),
    };

    let record = CareRecord { cared_at: Some(ago(0)), contents: Some(contents), ..CareRecord::default() };
    destination(&format!("directory: {{node: {node}, path: /b}}"), &record)
}

fn saved_claim() -> Object {
    claim("a", |data| data.backup = Some(LastBackup { destination: "a".into(), time: ago(600), ..Default::default() }))
}

/// The PVC is on node `a`.
fn with_schedule_to(destination: Object) -> Fixture {
    Fixture::new([plan(Kind::BackupPlan, "", "lastBackupAt: @600"), destination, saved_claim()])
}

pub(super) fn backups_beside_data() -> Fixture {
    with_schedule_to(destination_on("a", Some("ext4")))
}

#[test]
fn a_schedule_that_writes_to_the_machine_of_its_data_is_a_problem() {
    let want = "warning AppNotRecoverable/BackupPlan/shop/a*node a has both PVC data*=> minictl backup status -n shop";
    let mut fixture = backups_beside_data();
    fixture.lists(want);

    fixture.put(destination_on("b", Some("ext4"))).pass(600).report();
    fixture.pass(600).lists("");
}

#[test]
fn no_alert_comes_from_a_network_share_an_unknown_file_system_or_a_lost_node() {
    for (node, file_system) in [("a", Some("nfs4")), ("a", None), ("lost", Some("ext4"))] {
        with_schedule_to(destination_on(node, file_system)).lists("").pass(3_600).lists("");
    }
}

#[test]
fn a_cluster_without_a_schedule_gets_no_alert() {
    for objects in [vec![claim("a", |_| {})], vec![saved_claim(), destination_on("a", Some("ext4"))]] {
        let mut fixture = Fixture::new(objects);
        fixture.facts.datastore = Datastore::Single { node: Some("a".to_owned()) };
        fixture.lists("").pass(3_600).lists("");
    }
}

#[test]
fn backups_on_the_machine_of_the_only_datastore_member_are_a_problem() {
    let mut fixture = with_schedule_to(destination_on("b", Some("ext4")));
    fixture.facts.datastore = Datastore::Single { node: Some("b".to_owned()) };

    fixture.lists("AppNotRecoverable*node b has both the app's objects and the backups");
}
