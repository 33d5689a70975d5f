//! Tests PostgreSQL and SQLite under continuous writes while their volumes are moved, restored, and failed over to a
//! standby copy (an asynchronous replica, which a *promotion* makes the primary).

use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::v1::backups_client::BackupsClient;
use minipod_proto::v1::{BackupName, PersistentVolumeClaim};
use minipod_proto::volume_data::Role;
use minipod_tests::cluster::Cluster;
use minipod_tests::databases::{Databases, Engine, Options, Transaction, now_ms};
use minipod_tests::target::Target;

use super::claims::{claim, node_of, other_node, standby_class, two_nodes, until_claim, until_standby_has};
use super::repository::Destination;
use super::user::{User, assert_has, both};

#[tokio::test(flavor = "multi_thread")]
async fn databases_survive_a_move_and_a_restore() {
    let cluster = two_nodes(&[]).await;
    let admin = User::admin(&cluster);
    let databases = Databases::start(&cluster, Options::new("db", "local-path")).await;
    move_loses_nothing(&cluster, &databases).await;

    let _destination = Destination::create(&admin, "node-a");
    let began_ms = now_ms();
    let backup = admin.ok("backup create -o name").trim().to_owned();
    let stated_ms = time_of_backup(&cluster, &backup).await;
    assert!(stated_ms >= began_ms, "the backup claims to be older than the command");
    let ended_ms = now_ms();
    databases.until_running(&cluster).await;
    let acknowledged = databases.acknowledged();

    admin.ok(&format!("backup restore {backup} --overwrite"));
    databases.until_running(&cluster).await;
    let missing = assert_complete_until(&cluster, &databases, &acknowledged, stated_ms).await;
    // A transaction is recorded a moment after its commit, so only the last one is guaranteed to be newer than the
    // backup.
    for engine in Engine::ALL {
        let last = acknowledged.iter().rfind(|one| one.engine == engine).expect("a transaction");
        assert!(last.time_ms > ended_ms && missing.contains(last), "{engine:?} was not restored");
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_with_a_standby_copy_survive_a_move_and_a_promotion() {
    let mut cluster = two_nodes(&["--node-grace=5s"]).await;
    let admin = User::admin(&cluster);
    admin.apply(&standby_class("Manual"));
    let databases = Databases::start(&cluster, Options::new("db", "standby")).await;
    move_loses_nothing(&cluster, &databases).await;

    let lost = node_of(&cluster, "db-postgres").await;
    let moved_ms = now_ms();
    for engine in Engine::ALL {
        until_standby_has(&cluster, &databases.claim(engine), moved_ms).await;
    }
    admin.refused("volume promote db-postgres", "move");
    cluster.local.power_off(&lost).expect("switched off");
    admin.until_says("why db", &["minictl volume promote"]).await;
    admin.refused("volume promote db-postgres", "delete the node");
    assert_eq!(node_of(&cluster, "db-postgres").await, lost);

    let postgres =
        claim(&cluster, "db-postgres").await.data().expect("a readable record").standby.expect("a standby copy");
    let sqlite = claim(&cluster, "db-sqlite").await.data().expect("a readable record").standby.expect("a standby copy");
    assert_eq!(postgres, sqlite, "the copies of one pod are from one instant");
    let acknowledged = databases.acknowledged();
    admin.ok(&format!("delete node {lost}"));
    let promoted = admin.run("volume promote db-postgres");
    assert!(promoted.status.success(), "{}\n{}", both(&promoted), admin.logs());
    assert_has(&both(&promoted), &["missing"]);
    databases.until_running(&cluster).await;
    assert_eq!(node_of(&cluster, "db-sqlite").await, other_node(&lost));
    assert_complete_until(&cluster, &databases, &acknowledged, postgres.time_ms() as u64).await;
    admin.until_says("events", &["Promoted"]).await;
    cluster.local.stop().expect("taken down");
}

/// Moves one PVC by name. The pod's other PVC must move with it.
async fn move_loses_nothing(cluster: &Cluster, databases: &Databases) {
    let admin = User::admin(cluster);
    let from = node_of(cluster, "db-postgres").await;
    let to = other_node(&from);
    // A pod may run before its PVC shows the name of its PersistentVolume.
    let bound =
        |name| until_claim(cluster, name, "the volume", |it| (!it.volume_name().is_empty()).then(|| it.clone()));
    let before = [bound("db-postgres").await, bound("db-sqlite").await];

    admin.ok(&format!("volume move db-postgres --to {to}"));
    let pod = cluster.pod("db").await.expect("the pod is made again");
    assert_eq!((pod.node_name(), pod.status().phase.as_str()), (Some(to), "Running"));
    databases.until_running(cluster).await;
    assert_complete_until(cluster, databases, &databases.acknowledged(), u64::MAX).await;

    for (old, file) in before.iter().zip(["postgres/PG_VERSION", "db"]) {
        let new = claim(cluster, old.name()).await;
        assert_eq!((new.uid(), new.volume_name(), new.node()), (old.uid(), old.volume_name(), Some(to)));
        let volume = admin.until_says(&format!("get pv {} -o yaml", new.own_volume_name()), &[to]).await;
        assert!(!volume.contains(&from), "{volume}");

        let replaced = |claim: &PersistentVolumeClaim| {
            claim
                .data()
                .expect("a readable record")
                .spares
                .into_iter()
                .find(|spare| spare.role == Role::Replaced && !spare.path.is_empty())
        };
        let spare = until_claim(cluster, old.name(), "the replaced copy", replaced).await;
        assert_eq!(spare.node, from);
        assert!(spare.until.is_some() && Path::new(&spare.path).join(file).exists(), "{spare:?}");
    }
}

/// Checks the databases' integrity, and that they contain every transaction before `time_ms`. Returns the later ones
/// that are missing.
async fn assert_complete_until(
    cluster: &Cluster,
    databases: &Databases,
    acknowledged: &[Transaction],
    time_ms: u64,
) -> Vec<Transaction> {
    for engine in Engine::ALL {
        assert!(acknowledged.iter().any(|one| one.engine == engine && one.time_ms < time_ms), "{engine:?} was idle");
    }
    databases.check_integrity(cluster).await.expect("the databases are sound");
    let missing = databases.missing(cluster, acknowledged).await.expect("the databases answer");
    let lost: Vec<_> = missing.iter().filter(|one| one.time_ms < time_ms).collect();
    assert!(lost.is_empty(), "transactions before {time_ms} are lost: {lost:?}");
    missing
}

/// The recovery point of a backup of the `default` namespace: the time up to which it claims to contain every write.
async fn time_of_backup(cluster: &Cluster, name: &str) -> u64 {
    let channel = Target::plain(cluster.local.server().to_owned()).channel(|endpoint| endpoint).expect("a channel");
    let repository =
        BackupName { destination: "default".to_owned(), namespace: "default".to_owned(), name: String::new() };
    let listed = BackupsClient::new(channel).list_backups(repository).await.expect("the backups").into_inner();
    let backup = listed.backups.into_iter().find(|backup| backup.name == name).expect("the backup is listed");
    let [first, second] = &backup.claims[..] else { panic!("{backup:?}") };
    assert_eq!((first.time_ms, first.group), (second.time_ms, second.group), "one pod's claims are from one instant");
    first.time_ms as u64
}
