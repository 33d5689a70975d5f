//! A cluster comes back on other machines, from the backup's directory and its password alone, by the commands of
//! docs/backups.md.

use std::fs;
use std::path::Path;

use minictl::local::{Launch, Store};
use minipod_tests::cluster::{Cluster, image};

use super::claims::{Keeper, claim_manifest, options};
use super::repository::Destination;
use super::user::User;

const MANUAL: &str = include_str!("../../../docs/backups.md");

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_comes_back_on_other_machines() {
    let old = Cluster::start_with(options(&["old"])).await;
    let admin = User::admin(&old);
    let shop = admin.in_namespace("shop");
    admin.ok("create namespace shop");
    shop.ok("create secret generic login --from-literal=word=sesame");
    Keeper::deployment(&old, &shop, "web").await.write(&old, "of the shop").await;
    admin.apply(&claim_manifest("bare", "local-path"));
    Keeper::pod(&old, &admin, "bare").await.write(&old, "of the bare pod").await;
    admin.ok("delete pod bare");
    let destination = Destination::create(&admin, "old");
    let backup = admin.ok("backup create --cluster -o name").trim().to_owned();
    let password_file = destination.beside("password");
    fs::write(&password_file, admin.ok("backup password --cluster")).expect("written");

    // Clusters that exist at the same time have different addresses.
    let mut new = Cluster::start_with(options(&["new"])).await;
    old.local.stop().expect("taken down");
    let admin = User::admin(&new);
    let shop = admin.in_namespace("shop");
    let snapshot = destination.beside("backup.db");
    let own_words = [
        ("backup.db", snapshot.display().to_string()),
        ("password.txt", password_file.display().to_string()),
        ("/mnt/backups", destination.path().display().to_string()),
        ("OLD-NODE", "old".to_owned()),
        ("NEW-NODE", "new".to_owned()),
        ("destination nas", "destination default".to_owned()),
        ("restore NAME", format!("restore {backup}")),
    ];
    for line in commands_of_the_manual() {
        if line == "init --restore backup.db" {
            restore_store_and_join(&mut new, &snapshot).await;
        } else {
            admin.ok(&own_words.iter().fold(line.to_owned(), |line, (word, own)| line.replace(word, own)));
        }
    }

    assert_eq!(Keeper::of(&new, &shop, "web").await.read(&new).await, "of the shop");
    assert_eq!(Keeper::pod(&new, &admin, "bare").await.read(&new).await, "of the bare pod");
    assert_eq!(shop.ok("get secret login -o jsonpath={.data.word}").trim(), "c2VzYW1l");
    let password = fs::read_to_string(&password_file).expect("the password");
    destination.repository("cluster", &password).ok(&["check", "--read-data"]);
    new.local.stop().expect("taken down");
}

fn commands_of_the_manual() -> impl Iterator<Item = &'static str> {
    let (_, rest) = MANUAL.split_once("### Restore a whole cluster\n").expect("the section");
    rest.lines().take_while(|line| !line.starts_with('#')).filter_map(|line| line.strip_prefix("$ minictl "))
}

/// Does with the daemons of a cluster on this machine what `init --restore` and `join` do with services.
async fn restore_store_and_join(cluster: &mut Cluster, snapshot: &Path) {
    assert_eq!(cluster.local.options().store, Store::Embedded, "`store restore` makes an embedded store");
    let admin = User::admin(cluster);
    let names = cluster.local.names().expect("the cluster is up");
    let store = names.data().join("restored");
    let node_data = names.node_data_dir(0);
    cluster.local.power_off("new").expect("switched off");
    fs::remove_dir_all(node_data).expect("the node forgets its first cluster");
    cluster.local.daemon("scheduler-0").expect("it runs").kill();

    admin.ok(&format!("store restore {} --data-dir {}", snapshot.display(), store.display()));
    let server = launch(cluster, "apiserver");
    server.set_flag("data-dir", store.to_str());
    for flag in ["ca-cert", "ca-key", "secrets-key", "token-key", "cluster-cidr"] {
        server.set_flag(flag, None);
    }
    cluster.local.restart("apiserver").expect("started again");
    admin.until_says("get nodes", &["old"]).await;

    for (daemon, role) in [("scheduler-0", "scheduler"), ("new", "node")] {
        let token = admin.ok(&format!("token create --for={role}"));
        let login = store.with_file_name(format!("joined-{role}.conf"));
        let launch = launch(cluster, daemon);
        launch.set_flag("join", Some(token.trim()));
        launch.set_flag("kubeconfig", login.to_str());
        cluster.local.restart(daemon).expect("started again");
    }
    cluster.until_heard("new").await;
    admin.ok(&format!("image load --node new {}", image("busybox").display()));
}

fn launch<'a>(cluster: &'a mut Cluster, daemon: &str) -> &'a mut Launch {
    cluster.local.daemon(daemon).expect("a daemon").launch()
}
