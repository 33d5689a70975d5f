//! Tests namespace backups: restic can read them, restores are safe, and schedules and failures are visible. A
//! *destination* is where backups are stored, and a *plan* is a BackupPlan.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupPlan, PlanStatus};
use minipod_proto::v1::Time;
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::databases::now_ms;
use minipod_tests::plane::http_get;
use minipod_tests::port::free_port;
use minipod_tests::wait;

use super::claims::{VolumePod, other_node, two_nodes};
use super::namespace_password::restore_with_saved_password;
use super::repository::Destination;
use super::user::{User, assert_has, both};

const COLOR: &str = "get configmap settings -o jsonpath={.data.color}";
const HOOKED: &str = "apiVersion: minipod.dev/v1
kind: BackupPlan
metadata: {name: hooked}
spec:
  destination: default
  hooks: [{selector: {matchLabels: {app: web}}, command: [sh, -c, 'echo dumped >/data/dump']}]
  afterHooks: [{selector: {matchLabels: {app: web}}, command: [rm, /data/dump]}]
  exclude: [{claim: web, path: /note}]";

/// A cluster whose namespace `shop` has the Deployment `web` with a PVC.
struct Shop {
    cluster: Cluster,
    user: User,
    web: VolumePod,
    destination: Destination,
}

impl Shop {
    async fn start(apiserver_flags: &[&str]) -> Shop {
        let cluster = two_nodes(apiserver_flags).await;
        let user = User::admin(&cluster).in_namespace("shop");
        user.ok("create namespace shop");
        let web = VolumePod::deployment(&cluster, &user, "web").await;
        web.write(&cluster, "first").await;
        let other = other_node(web.running(&cluster).await.node_name().expect("a node"));
        let destination = Destination::create(&user, other);
        Shop { cluster, user, web, destination }
    }

    async fn until_plan(&self, name: &str, what: &str, holds: impl Fn(&PlanStatus) -> bool) -> PlanStatus {
        wait::until(&format!("{what} of plan {name}"), || async {
            let object = self.cluster.client().get_object(Kind::BackupPlan, "shop", name).await.expect("the plan");
            let status = BackupPlan::read(&object).expect("a plan").status;
            if holds(&status) { Ok(status) } else { Err(format!("{status:?}\n{}", self.user.logs())) }
        })
        .await
    }

    /// Makes the plan `nightly` due immediately. Even the shortest schedule would take a minute per backup.
    async fn make_due(&self) {
        let patch = format!(r#"{{"status": {{"dueAt": "{}"}}}}"#, Time::from_unix_ms(now_ms() as i64));
        self.cluster.client().patch_status(Kind::BackupPlan, "shop", "nightly", &patch).await.expect("patched");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_is_saved_and_restored() {
    let shop = Shop::start(&[]).await;
    let Shop { cluster, user, web, .. } = &shop;
    user.ok("create configmap settings --from-literal=color=red");
    user.ok("create secret generic login --from-literal=word=sesame");
    let tree = "cd /data; seq 200000 >numbers; chown 12:34 numbers; chmod 640 numbers; ln -s note link";
    web.shell(cluster, tree).await;
    let created = user.run("backup create");
    assert_has(&both(&created), &["complete", "backup password --from default --cluster"]);
    let backup = text(&created.stdout).split(' ').nth(1).expect("the backup's name").to_owned();
    assert_has(&user.ok("backup list"), &[&backup]);
    damage_is_found_and_heals(&shop, &backup).await;
    a_namespace_gets_only_its_share(&shop);
    restic_checks_and_restores(&shop, &backup);

    web.write(cluster, "second").await;
    user.ok("patch configmap settings -p '{data: {color: blue}}'");
    user.ok(&format!("backup restore {backup}"));
    user.refused(&format!("backup restore {backup} --claim web"), "--overwrite");
    assert_eq!((web.read(cluster).await.as_str(), user.ok(COLOR).trim()), ("second", "blue"));

    user.ok(&format!("backup restore {backup} --claim web --into copy"));
    assert_eq!(VolumePod::pod(cluster, user, "copy").await.read(cluster).await, "first");
    assert_eq!(web.read(cluster).await, "second");

    user.ok(&format!("backup restore {backup} --claim web --overwrite"));
    assert_eq!(web.read(cluster).await, "first");

    // The next backup records that the volume was on the destination's node, and the restore must still avoid that
    // node.
    let backup_node = user.ok("get backupdestination default -o jsonpath={.spec.directory.node}");
    let moved = both(&user.run("volume move web"));
    assert_has(&moved, &["PVC web moved", "warning: PVC web and its backups in destination default are both on"]);
    web.running(cluster).await;

    a_deleted_claim_is_saved_while_its_pod_runs(&shop);
    user.ok("delete namespace shop");
    restore_with_saved_password(user, &shop.destination, backup_node.trim());
    assert_eq!(web.shell(cluster, "cat /data/link; stat -c %u:%g:%a /data/numbers").await, "first\n12:34:640");
    assert_eq!(user.ok(COLOR).trim(), "red");
    assert_eq!(user.ok("get secret login -o jsonpath={.data.word}").trim(), "c2VzYW1l");
    shop.cluster.local.stop().expect("taken down");
}

async fn damage_is_found_and_heals(shop: &Shop, backup: &str) {
    let user = &shop.user;
    let pack = shop.destination.largest_pack("namespaces/shop");
    let mut content = fs::read(&pack).expect("a pack");
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(&pack, content).expect("written");
    user.refused(&format!("backup restore {backup} --claim web --overwrite"), "damaged");
    user.until_says("backup list", &["damaged"]).await;
    user.refused("backup verify", &format!("backup {backup} is damaged: PVC web"));
    user.until_says("check", &[&format!("damaged: {backup}")]).await;
    user.ok("backup create again");
    user.ok("backup prune");
    user.ok("backup verify --cluster");
    user.until_says("check", &["the restore of PVC web has failed"]).await;
    user.ok("delete volumerestores --all");
    wait::until_true("the check to name no damage", || !both(&user.run("check")).contains("damaged")).await;
}

fn a_namespace_gets_only_its_share(shop: &Shop) {
    let user = &shop.user;
    user.ok("backup destination default --namespaces bank");
    user.refused("backup create --to default", "is not for namespace shop");
    user.ok("backup destination default --namespaces shop --namespace-limit 64Ki");
    user.refused("backup create", "have reached their limit");
    user.ok("backup destination default --namespace-limit 0 --bandwidth 100Mi");
}

fn a_deleted_claim_is_saved_while_its_pod_runs(shop: &Shop) {
    shop.user.ok("delete pvc web --wait=false");
    let backup = shop.user.ok("backup create rescue --claim web -o name");
    let repository = shop.destination.repository("namespaces/shop", &shop.user.ok("backup password"));
    let target = shop.destination.beside("rescued");
    repository.restore_claim(backup.trim(), "web", &target);
    assert_eq!(fs::read_to_string(target.join("claims/web/note")).expect("the file"), "first\n");
}

fn restic_checks_and_restores(shop: &Shop, backup: &str) {
    let repository = shop.destination.repository("namespaces/shop", &shop.user.ok("backup password"));
    assert_has(&repository.ok(&["check", "--read-data"]), &["no errors were found"]);
    let target = shop.destination.beside("restored");
    repository.restore_claim(backup, "web", &target);
    let files = target.join("claims/web");
    let numbers: String = (1..=200_000).map(|number| format!("{number}\n")).collect();
    assert!(fs::read_to_string(files.join("numbers")).expect("the file") == numbers, "the content differs");

    let metadata = fs::metadata(files.join("numbers")).expect("the file");
    assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o7777), (12, 34, 0o640));
    assert_eq!(fs::read_link(files.join("link")).expect("a link"), Path::new("note"));
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_run_hooks_keep_backups_and_report_failures() {
    let metrics_port = free_port();
    let shop = Shop::start(&[&format!("--metrics-listen=127.0.0.1:{metrics_port}")]).await;
    let user = &shop.user;
    user.apply(HOOKED);
    let hooked = shop.until_plan("hooked", "the backup", |status| !status.last_backup.is_empty()).await.last_backup;

    user.ok("backup create nightly --schedule '0 3 1 1 *' --keep 2");
    let mut last = shop.until_plan("nightly", "the time", |status| status.due_at.is_some()).await.last_backup;
    let mut made = Vec::new();
    for _ in 0..3 {
        shop.make_due().await;
        last = shop.until_plan("nightly", "the next backup", |status| status.last_backup != last).await.last_backup;
        made.push(last.clone());
    }
    wait::blocking("the oldest backup to go", || {
        let listed = user.ok("backup list");
        assert_has(&listed, &[&made[1], &made[2], &hooked]);
        if listed.contains(&made[0]) { Err(listed) } else { Ok(()) }
    });
    let repository = shop.destination.repository("namespaces/shop", &user.ok("backup password"));
    repository.ok(&["check", "--read-data"]);
    let target = shop.destination.beside("restored");
    repository.restore_claim(&hooked, "web", &target);
    assert_eq!(fs::read_to_string(target.join("claims/web/dump")).expect("the hook has run before"), "dumped\n");
    assert!(!target.join("claims/web/note").exists(), "the plan leaves this file out");
    assert_eq!(shop.web.shell(&shop.cluster, "ls /data").await, "note");
    assert!(!both(&user.run("check")).contains("nightly"));

    user.ok("patch backupplan nightly -p '{spec: {overdueSeconds: 1}}'");
    shop.until_plan("nightly", "the change", |status| status.observed_generation == 2).await;
    // The destination's disk is no longer mounted.
    fs::rename(shop.destination.path(), shop.destination.beside("away")).expect("renamed");
    shop.make_due().await;
    user.until_says("events --for backupplan/nightly", &["BackupCompleted", "BackupFailed", "BackupOverdue"]).await;
    user.until_says("check", &["shop/nightly"]).await;
    wait::blocking("the metrics to show the failure", || {
        let page = http_get(("127.0.0.1", metrics_port), "/metrics").map_err(|error| error.to_string())?;
        let is_positive = |name: &str| {
            let line = page.lines().find(|line| line.starts_with(name) && line.contains("plan=\"nightly\""));
            line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).is_some_and(|value| value > 0.0)
        };
        let names = ["failures", "overdue", "last_success_timestamp_seconds"];
        if names.iter().all(|name| is_positive(&format!("minipod_backup_{name}"))) { Ok(()) } else { Err(page) }
    });
    assert!(!shop.destination.path().exists(), "a backup has gone to the disk below the mount point");
    shop.cluster.local.stop().expect("taken down");
}
