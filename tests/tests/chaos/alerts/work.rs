//! Tests that failures of apps and their data raise alerts, and that routine operations do not.

use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_tests::faults::StalledDisk;
use minipod_tests::storage::{Fault, TestDriver, pod_with_claim};
use minipod_tests::{standby_disks, wait};

use super::UNTIL_END;
use super::app::{AGENT, App, FAILING_JOB, FAILS};
use super::round::Round;
use crate::disruptions::Disruption;
use crate::pods::Template;
use crate::registry::{BadRegistry, LIES};
use crate::run::Run;

const PROBE: &str = "readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, timeoutSeconds: 3},";
const GUARDED: App = App { annotations: "minipod.dev/release: Guarded", of_container: PROBE, ..App::new("api") };
const STOPPING: App = App {
    annotations: "minipod.dev/sleep-after: 2s, minipod.dev/sleep-depth: Stop",
    of_container: "envFrom: [{configMapRef: {name: wiki-settings}}],",
    ..App::new("wiki")
};
const SETTINGS: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: wiki-settings}}";
const WITH_DATA: App = App {
    kind: "StatefulSet",
    of_pod: "volumes: [{name: data, persistentVolumeClaim: {claimName: files}}],",
    of_container: "volumeMounts: [{name: data, mountPath: /data}],",
    ..App::new("db")
};
const STANDBY_CLAIM: &str = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: standby},
  provisioner: minipod.dev/local-path, volumeBindingMode: WaitForFirstConsumer, parameters: {standby: 'true'}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: files},
  spec: {storageClassName: standby, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}";

/// Injects all app faults at once, then repairs each as the app's owner normally would.
pub async fn break_apps(run: &mut Run) {
    let registry = BadRegistry::start(run, &[LIES]).await;
    let driver = TestDriver::install(&run.cluster).await;
    driver.start_on(&run.cluster, "node-a").await;
    driver.create_volume(&run.cluster, "disk", "", "").await;
    run.apply(&[SETTINGS.to_owned(), STOPPING.service(), STOPPING.manifest()]).await;
    GUARDED.start(run).await;
    STOPPING.until_asleep(run).await;

    let round = Round::begin(run, "apps").await;
    driver.set(Fault::Fail, "before-stage", "disk");
    run.cluster.create(pod_with_claim("mounting", "node-a", "disk")).await;
    run.minictl(&["delete", "configmap/wiki-settings"]).await;
    let [web, hungry, large] = ["web", "hungry", "large"].map(App::new);
    let broken = [
        App { script: FAILS, ..web },
        App { script: "exec tail /dev/zero", of_container: "resources: {limits: {memory: 32Mi}},", ..hungry },
        App { of_container: "resources: {requests: {cpu: 100}},", ..large },
        App { image: &registry.image(LIES), ..App::new("pulling") },
        App { script: FAILS, ..GUARDED },
        FAILING_JOB,
    ];
    run.apply(&broken.map(|app| app.manifest())).await;
    round.until_firing(run, UNTIL_END).await;

    registry.repair();
    driver.clear("before-stage", "disk");
    run.apply(&[SETTINGS.to_owned(), web.manifest(), hungry.manifest(), large.manifest(), GUARDED.manifest()]).await;
    run.minictl(&["delete", &FAILING_JOB.argument()]).await;
    round.until_ended(run).await;
}

/// Starts an app whose PVC has a standby copy (a replica on a second node) and is backed up every minute. Returns the
/// PVC.
async fn protect_data(run: &Run) -> PersistentVolumeClaim {
    let backups = run.slot().data().join("backups");
    std::fs::create_dir(&backups).expect("created");
    run.apply(&[STANDBY_CLAIM.to_owned()]).await;
    WITH_DATA.start(run).await;
    run.minictl(&["backup", "destination", "default", &format!("--directory=node-a:{}", backups.display())]).await;

    let claim = wait::until("a standby copy", || async {
        let claim = run.client().get::<PersistentVolumeClaim>("default", "files").await;
        let claim = claim.map_err(|error| error.to_string())?;
        if claim.data().expect("a readable record").standby.is_some() {
            Ok(claim)
        } else {
            Err(format!("{:?}", claim.data().expect("a readable record")))
        }
    })
    .await;
    run.minictl(&["backup", "password", "--cluster"]).await;
    run.minictl(&["backup", "create", "often", "--schedule=* * * * *"]).await;
    claim
}

/// The app keeps running while its backups and its standby copy fail. The scheduler hangs at the same time.
pub async fn break_protection(run: &mut Run) {
    let claim = protect_data(run).await;
    let round = Round::begin(run, "data").await;
    let backups = run.slot().data().join("backups");
    let unmounted = run.slot().data().join("unmounted");
    std::fs::rename(&backups, &unmounted).expect("renamed");
    let standby = run.machine(&claim.data().expect("a readable record").standby.expect("a copy").node);
    let stalled = StalledDisk::at(run.slot().node_data_dir(standby).join("claims/.disks").join(claim.uid()));
    standby_disks::trigger_replication_round(&claim);
    run.inject(&Disruption::Stop(run.schedulers[0].clone()));
    run.create(&Template::new("waiting")).await;
    round.until_firing(run, Duration::ZERO).await;

    std::fs::rename(unmounted, backups).expect("renamed");
    drop(stalled);
    run.heal();
    round.until_ended(run).await;
}

/// Apps roll out updates, sleep when idle, and wake. A node is drained and stays off for longer than any node alert's
/// threshold.
pub async fn update_drain_and_sleep(run: &mut Run) {
    let round = Round::begin(run, "healthy").await;
    let web = App { of_spec: "replicas: 3,", of_container: PROBE, ..App::new("web") };
    let freezing = App { annotations: "minipod.dev/sleep-after: 2s", ..App::new("notes") };
    let rolling = [web, GUARDED, AGENT, WITH_DATA];
    let task = App { name: "report", script: "true", ..FAILING_JOB };
    run.apply(&[SETTINGS.to_owned(), STOPPING.service(), freezing.service()]).await;
    run.apply(&[web, GUARDED, AGENT, STOPPING, freezing, task].map(|app| app.manifest())).await;
    let drained = protect_data(run).await.node().filter(|node| *node != "node-a").unwrap_or("node-b").to_owned();
    // Without the datastore, a standby copy would be of no use.
    run.minictl(&["backup", "create", "cluster", "--cluster", "--schedule=* * * * *"]).await;
    update(run, &rolling).await;

    run.minictl(&["drain", &drained, "--force", "--timeout=1m"]).await;
    run.inject(&Disruption::PowerOff(drained.clone()));
    for app in [STOPPING, freezing] {
        app.until_asleep(run).await;
    }
    update(run, &[web, GUARDED]).await;
    round.assert_no_notifications(Duration::from_secs(65)).await;

    run.heal();
    run.minictl(&["uncordon", &drained]).await;
    run.minictl(&["wake", &STOPPING.argument(), &freezing.argument()]).await;
    update(run, &rolling).await;
    round.assert_no_notifications(UNTIL_END).await;

    run.apply(&[FAILING_JOB.manifest()]).await;
    round.until_firing(run, Duration::ZERO).await;
    run.minictl(&["delete", &FAILING_JOB.argument()]).await;
    round.until_ended(run).await;
}

async fn update(run: &Run, apps: &[App<'_>]) {
    for app in apps {
        app.until_rolled_out(run).await;
        run.minictl(&["rollout", "restart", &app.argument()]).await;
    }
    for app in apps {
        app.until_rolled_out(run).await;
    }
    run.journal.note("the apps are updated");
}
