//! Disturbs `volume move --app` at each of its steps. The API server has failpoints, and waits at a step while the file
//! `STEP.CLAIM` exists.

#[path = "chaos/programs.rs"]
mod programs;

use std::fs;

use minictl_machine::local::Options;
use minipod_tests::cluster::Cluster;
use minipod_tests::separate_disks::Disks;
use minipod_tests::small_disk::SmallDisk;
use minipod_tests::wait;
use tempfile::TempDir;

use crate::volume_data::app_moves::{ROWS, Shop};
use crate::volume_data::claims::{options, other_node};
use crate::volume_data::user::assert_has;

const STEPS: [&str; 6] = ["copying", "copied", "held", "stopped", "sealed", "committed"];
/// The move's steps are named after one of these.
const CLAIMS: [&str; 3] = ["cache", "node-paths", "project-paths"];
const MOVE_TO_B: &str = "volume move --app --to node-b";

/// The directory with the files that stop a move.
struct Breakpoints(TempDir);

impl Breakpoints {
    async fn start_cluster() -> (Cluster, Breakpoints) {
        let dir = tempfile::tempdir().expect("a directory");
        let environment = vec![("FAILPOINTS".to_owned(), format!("data-steps=return({})", dir.path().display()))];
        let options = Options { bin_dir: programs::with_failpoints(), environment, ..options(&["node-a", "node-b"]) };

        (Cluster::start_with(options).await, Breakpoints(dir))
    }

    fn set(&self, step: &str) {
        for claim in CLAIMS {
            fs::write(self.0.path().join(format!("{step}.{claim}")), "").expect("written");
        }
    }

    async fn until_reached(&self, step: &str) {
        let is_reached = |claim: &str| self.0.path().join(format!("{step}.{claim}.reached")).exists();
        wait::until_true(&format!("the step {step}"), || CLAIMS.into_iter().any(is_reached)).await;
    }

    fn release(&self) {
        for file in fs::read_dir(self.0.path()).expect("a directory").flatten() {
            fs::remove_file(file.path()).expect("removed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_move_survives_a_kill_at_each_step() {
    let (mut cluster, breakpoints) = Breakpoints::start_cluster().await;
    let shop = Shop::start(&mut cluster);
    let Shop { admin, disks } = &shop;
    admin.ok("exec deployment/cache -- sh -c 'echo warm >/cache/note'");

    let mut target = "node-b";
    for step in STEPS {
        for victim in ["apiserver", "source", "target"] {
            eprintln!("kill minictl and the {victim} at the step {step}");
            let command = format!("volume move --app --to {target}");
            breakpoints.set(step);
            let first = admin.begin(&command);
            breakpoints.until_reached(step).await;

            drop(first);
            let daemon = match victim {
                "source" => other_node(target),
                "target" => target,
                server => server,
            };
            cluster.local.daemon(daemon).expect("it runs").kill();
            breakpoints.release();
            cluster.local.restart(daemon).expect("started again");

            admin.until_says("get nodes", &["node-a"]).await;
            admin.ok(&command);
            shop.assert_moved_to(target).await;
            admin.until_says("exec deployment/cache -- cat /cache/note", &["warm"]).await;

            target = other_node(target);
            for path in ["shop/data", "media"] {
                fs::remove_dir_all(disks.on(target, path)).expect("removed");
            }
        }
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_stays_where_it_is_if_the_target_is_full() {
    let (mut cluster, breakpoints) = Breakpoints::start_cluster().await;
    let shop;
    let mount_point = tempfile::tempdir().expect("a directory");
    // It is declared last, so that it is unmounted first.
    let _disk = SmallDisk::mount_at(mount_point.path(), 256);
    shop = Shop::start_on(Disks::separate_onto(&mut cluster, mount_point), &cluster);
    let Shop { admin, disks } = &shop;
    let filler = disks.on("node-b", "filler");

    SmallDisk::fill(&filler);
    let pods = admin.ok("get pods -o name");
    admin.refused(MOVE_TO_B, "are free");
    assert_eq!(admin.ok("get pods -o name"), pods);
    assert_stays_on_a(&shop).await;

    // The disk fills while the pods are stopped, and the last pass has a new file to copy.
    fs::remove_file(&filler).expect("removed");
    breakpoints.set("stopped");
    let running = admin.begin(MOVE_TO_B);
    breakpoints.until_reached("stopped").await;
    disks.write("node-a", "media/video", &"frame".repeat(1 << 20));
    SmallDisk::fill(&filler);
    breakpoints.release();
    assert_has(&running.fails(), &["No space left"]);
    assert_stays_on_a(&shop).await;

    fs::remove_file(&filler).expect("removed");
    admin.ok(MOVE_TO_B);
    shop.assert_moved_to("node-b").await;
    assert_eq!(disks.read("node-b", "media/video"), disks.read("node-a", "media/video"));
    cluster.local.stop().expect("taken down");
}

/// Checks that the writer continues on `node-a`, and that `node-b` has none of the app's paths.
async fn assert_stays_on_a(shop: &Shop) {
    let Shop { admin, disks } = shop;
    let rows = disks.read("node-a", ROWS);
    wait::until_true("more rows", || disks.read("node-a", ROWS).len() > rows.len()).await;

    assert!(!admin.ok("get pods -o wide").contains("node-b"));
    for path in ["shop/data", "shop/app.conf", "media"] {
        assert!(!disks.on("node-b", path).exists(), "node-b has {path}");
    }
}
