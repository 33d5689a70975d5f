//! Proves the answer of `minictl backup status`: it follows the suggested commands until the answer is yes, destroys
//! the machines, and recovers with the password that the command has named.

use std::fs;

use minipod_tests::cluster::{Cluster, image};
use serde::Deserialize;

use super::claims::{VolumePod, node_of, options};
use super::repository::Destination;
use super::user::{User, assert_has, both};
use super::whole_cluster::{join, start_on_store};

#[derive(Debug, Deserialize)]
struct Status {
    items: Vec<App>,
}

#[derive(Debug, Deserialize)]
struct App {
    recoverable: Option<bool>,
    parts: Vec<Part>,
}

#[derive(Debug, Deserialize)]
struct Part {
    copies: Vec<PartCopy>,
    gaps: Vec<Gap>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartCopy {
    verified_at: Option<String>,
    password: Option<Password>,
}

#[derive(Debug, Deserialize)]
struct Password {
    command: String,
}

#[derive(Debug, Deserialize)]
struct Gap {
    effect: String,
    reason: String,
    commands: Vec<String>,
}

fn status(admin: &User) -> App {
    let status: Status = serde_json::from_str(&admin.ok("backup status deploy/web -o json")).expect("JSON");
    status.items.into_iter().next().expect("the app")
}

fn run(admin: &User, command: &str) -> String {
    admin.ok(command.strip_prefix("minictl ").expect("a minictl command"))
}

/// Checks the first reason for which the app would be lost, and runs the first command that is suggested for it.
#[track_caller]
fn close_gap(admin: &User, reason: &str) {
    let app = status(admin);
    let gap = app.parts.iter().flat_map(|part| &part.gaps).find(|gap| gap.effect == "Loss");

    assert_eq!((app.recoverable, gap.map(|gap| gap.reason.as_str())), (Some(false), Some(reason)), "{app:#?}");
    assert_eq!(admin.run("backup status --check").status.code(), Some(1));
    run(admin, &gap.expect("a gap").commands[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_that_is_reported_as_recoverable_survives_the_loss_of_its_machines() {
    let old = Cluster::start_with(options(&["archive", "worker"])).await;
    let admin = User::admin(&old);
    let destination = Destination::create(&admin, "archive");
    admin.ok(&format!("image load {}", image("busybox").display()));
    VolumePod::deployment(&old, &admin, "web").await.write(&old, "precious").await;
    assert_eq!(node_of(&old, "web").await, "worker", "a new volume avoids the node with the backups");

    close_gap(&admin, "NoBackup");
    close_gap(&admin, "PasswordNotSaved");
    admin.ok("backup status --check");
    vanished_and_damaged_backups_do_not_count(&admin, &destination);

    // The earlier backup stays damaged, which does not change the answer.
    admin.refused("backup verify --cluster", "1 damaged backup");
    let app = status(&admin);
    let of_claim = &app.parts[0].copies[0];
    assert!(app.recoverable == Some(true) && of_claim.verified_at.is_some(), "{app:#?}");

    let password = run(&admin, &of_claim.password.as_ref().expect("a password").command);
    let password_file = destination.beside("password.txt");
    fs::write(&password_file, &password).expect("written");
    let shown = both(&admin.run("backup status web"));
    assert_has(&shown, &["PVC web, on node worker", "the cluster password for destination default"]);
    assert!(!shown.contains(password.trim()), "{shown}");

    // Only the directory with the backups and the password remain.
    let mut new = Cluster::start_with(options(&["new"])).await;
    old.local.stop().expect("taken down");

    let admin = User::admin(&new);
    let backups = destination.path().display().to_string();
    let snapshot = destination.beside("snapshot.db").display().to_string();
    let store = new.local.names().data().join("restored");
    admin.ok(&format!("backup fetch {snapshot} --directory {backups} --password-file {}", password_file.display()));
    admin.ok(&format!("store restore {snapshot} --data-dir {}", store.display()));
    start_on_store(&mut new, &store, "worker").await;
    admin.ok("node remove archive");
    admin.ok("node remove worker");
    join(&mut new, &store).await;
    admin.ok(&format!("backup destination default --directory new:{backups}"));
    admin.ok("backup restore latest --cluster");
    assert_eq!(VolumePod::of(&new, &admin, "web").await.read(&new).await, "precious");

    let app = status(&admin);
    assert_eq!(app.parts[0].gaps[0].reason, "BackupOnSameMachine", "{app:#?}");
    new.local.stop().expect("taken down");
}

fn vanished_and_damaged_backups_do_not_count(admin: &User, destination: &Destination) {
    let repository = destination.path().join("namespaces/default");
    fs::rename(&repository, destination.beside("away")).expect("moved");
    assert_eq!(status(admin).recoverable, Some(false));
    fs::rename(destination.beside("away"), &repository).expect("moved");
    assert_eq!(status(admin).recoverable, Some(true));

    for directory in fs::read_dir(repository.join("data")).expect("a directory") {
        fs::remove_dir_all(directory.expect("an entry").path()).expect("removed");
    }
    admin.refused("backup verify", "damaged");
    close_gap(admin, "BackupDamaged");
}
