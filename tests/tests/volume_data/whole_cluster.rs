//! Restores a cluster on different machines from only the backup directory and its password, using the commands in
//! docs/guides/restore.md for daemons without systemd. tests/tests/install covers `backup recover`.

use std::fs;
use std::path::Path;
use std::process::Command;

use minictl_machine::local::{DaemonCommand, Store};
use minipod_tests::cluster::{Cluster, image};
use minipod_tests::databases::now_ms;

use super::claims::{VolumePod, claim_manifest, options, standby_class, until_standby_has};
use super::repository::Destination;
use super::user::{User, both};

const MANUAL: &str = include_str!("../../../docs/guides/restore.md");

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_is_restored_on_other_machines() {
    let mut old = Cluster::start_with(options(&["old", "doomed"])).await;
    let admin = User::admin(&old);
    let destination = Destination::create(&admin, "old");
    a_newer_standby_copy_wins(&mut old).await;
    let shop = admin.in_namespace("shop");
    admin.ok("create namespace shop");
    shop.ok("create secret generic login --from-literal=word=sesame");
    VolumePod::deployment(&old, &shop, "web").await.write(&old, "of the shop").await;
    admin.apply(&claim_manifest("bare", "local-path"));
    VolumePod::pod(&old, &admin, "bare").await.write(&old, "of the bare pod").await;
    admin.ok("delete pod bare");
    // All pods of the new cluster run this image, which it has only from the backup.
    admin.ok(&format!("image load {}", image("busybox").display()));
    admin.ok("backup create --cluster");
    VolumePod::of(&old, &shop, "web").await.write(&old, "of the later backup").await;
    shop.ok("backup create");
    let password_file = destination.beside("password.txt");
    fs::write(&password_file, admin.ok("backup password --cluster")).expect("written");

    // Clusters that exist at the same time have different addresses.
    let mut new = Cluster::start_with(options(&["new"])).await;
    old.local.stop().expect("taken down");
    let admin = User::admin(&new);
    let shop = admin.in_namespace("shop");
    let snapshot = destination.beside("snapshot.db");
    let store = new.local.names().data().join("restored");
    let own_words = [
        ("snapshot.db", snapshot.display().to_string()),
        ("password.txt", password_file.display().to_string()),
        ("/mnt/backups", destination.path().display().to_string()),
        ("OLD-NODE", "old".to_owned()),
        ("NEW-NODE", "new".to_owned()),
        ("destination nas", "destination default".to_owned()),
        ("NEW-STORE", store.display().to_string()),
    ];
    let own = |line: &str| own_words.iter().fold(line.to_owned(), |line, (word, own)| line.replace(word, own));
    for line in commands_of_the_manual("With daemons that you start yourself") {
        admin.ok(own(line).trim_start_matches("minictl "));
        if line.contains("store restore") {
            start_on_store(&mut new, &store, "old").await;
        } else if line.contains("node remove") {
            join(&mut new, &store).await;
        }
    }

    // The only node also stores the backups.
    shop.until_says("events --for pvc/web", &["OnBackupNode"]).await;
    assert_eq!(VolumePod::of(&new, &shop, "web").await.read(&new).await, "of the later backup");
    assert_eq!(VolumePod::pod(&new, &admin, "bare").await.read(&new).await, "of the bare pod");
    assert_eq!(VolumePod::pod(&new, &admin, "copied").await.read(&new).await, "of the standby copy");
    assert_eq!(shop.ok("get secret login -o jsonpath={.data.word}").trim(), "c2VzYW1l");
    let password = fs::read_to_string(&password_file).expect("the password");
    destination.repository("cluster", &password).ok(&["check", "--read-data"]);
    for line in commands_of_the_manual("Read a backup without minipod") {
        let mut shell = Command::new("sh");
        shell.args(["-c", &own(line)]).current_dir(destination.beside("")).env("RESTIC_CACHE_DIR", "cache");
        let output = shell.output().expect("a shell");
        assert!(output.status.success(), "{line}: {}", both(&output));
    }
    let note = fs::read_to_string(destination.beside("files/claims/web/note"));
    assert_eq!(note.expect("restored"), "of the later backup\n");
    new.local.stop().expect("taken down");
}

/// The node `doomed` dies with a volume that has both a backup and a standby copy (a replica on another node).
async fn a_newer_standby_copy_wins(cluster: &mut Cluster) {
    let admin = User::admin(cluster);
    admin.apply(&format!("{}---\n{}", standby_class("Manual"), claim_manifest("copied", "standby")));
    admin.ok("cordon old");
    let volume_pod = VolumePod::pod(cluster, &admin, "copied").await;
    admin.ok("uncordon old");
    admin.ok("backup create");
    volume_pod.write(cluster, "of the standby copy").await;
    until_standby_has(cluster, "copied", now_ms()).await;
    admin.ok("delete pod copied");
    cluster.local.power_off("doomed").expect("switched off");
    admin.refused("backup restore latest --cluster", "node doomed is unreachable");
    admin.ok("delete node doomed");

    let output = admin.ok("backup restore latest --cluster");
    let row = output.lines().find(|line| line.starts_with("default "));
    assert!(row.is_some_and(|row| row.contains("standby copy") && !row.ends_with('-')), "{output}");
}

fn commands_of_the_manual(section: &str) -> impl Iterator<Item = &'static str> {
    let (_, rest) = MANUAL.split_once(&format!("# {section}\n")).expect("the section");
    rest.lines().take_while(|line| !line.starts_with('#')).filter_map(|line| line.strip_prefix("$ "))
}

/// Starts the API server on the restored datastore, without nodes or a scheduler. That datastore knows `old_node`.
pub async fn start_on_store(cluster: &mut Cluster, store: &Path, old_node: &str) {
    assert_eq!(cluster.local.options().store, Store::Embedded, "`store restore` makes an embedded datastore");
    let admin = User::admin(cluster);
    let names = cluster.local.names();
    let node_data = names.node_data_dir(0);
    cluster.local.power_off("new").expect("switched off");
    fs::remove_dir_all(node_data).expect("the node forgets its first cluster");
    cluster.local.daemon("scheduler-0").expect("it runs").kill();

    let server = launch(cluster, "apiserver");
    server.set_flag("data-dir", store.to_str());
    for flag in ["ca-cert", "ca-key", "secrets-key", "token-key", "cluster-cidr"] {
        server.set_flag(flag, None);
    }
    cluster.local.restart("apiserver").expect("started again");
    admin.until_says("get nodes", &[old_node]).await;
}

pub async fn join(cluster: &mut Cluster, store: &Path) {
    let admin = User::admin(cluster);
    for (daemon, role) in [("scheduler-0", "scheduler"), ("new", "node")] {
        let token = admin.ok(&format!("token create --for={role}"));
        let kubeconfig = store.with_file_name(format!("joined-{role}.conf"));
        let launch = launch(cluster, daemon);
        launch.set_flag("join", Some(token.trim()));
        launch.set_flag("kubeconfig", kubeconfig.to_str());
        cluster.local.restart(daemon).expect("started again");
    }

    cluster.until_reachable("new").await;
}

fn launch<'a>(cluster: &'a mut Cluster, daemon: &str) -> &'a mut DaemonCommand {
    cluster.local.daemon(daemon).expect("a daemon").launch()
}
