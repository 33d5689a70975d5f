//! Skews the clock that a cluster's daemons see, and then corrects it. The machine's own clock is not changed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use minictl_machine::local::Options;
use minipod_clock::SHIFTS_VARIABLE;
use minipod_proto::v1::Time;
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;
use tempfile::TempDir;

use crate::volume_data::claims::{self, VolumePod};
use crate::volume_data::repository::Destination;
use crate::volume_data::user::User;

const DAY_S: i64 = 86_400;
/// Longer than any client certificate's lifetime.
const YEARS_S: i64 = 3 * 365 * DAY_S;
/// Daemons run with a wrong clock for at least this long. Most show no reaction that the test could wait for.
const WRONG_FOR: Duration = Duration::from_secs(3);

/// Command-line substrings that select daemons.
const API_SERVER: &str = "minipod-apiserver";
const SCHEDULER: &str = "minipod-scheduler";
const AGENTS: &str = "minipod-nodeagent";
const ALL: &str = "";

const CRON_JOB: &str = "apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: '* * * * *'
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [
    {name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: ['true']}]}}}}";

/// The state of the daemons while their clock jumps.
#[derive(Debug, Clone, Copy, PartialEq)]
enum While {
    Running,
    Off,
}

/// The test fixture: a cluster with a CronJob, a backup schedule, and data that a timer will delete.
struct Site {
    cluster: Cluster,
    /// Uses the kubeconfig that the API server writes for root.
    root: User,
    /// Uses the local port, which works with any clock.
    local: User,
    shifts: TempDir,
    /// How far the "correct" time is ahead of the machine's clock. The test skips time instead of waiting.
    skipped_s: i64,
    _destination: Destination,
}

impl Site {
    async fn start(apiservers: usize) -> Site {
        let shifts = tempfile::tempdir().expect("a directory");
        let environment = vec![(SHIFTS_VARIABLE.to_owned(), shifts.path().join("now").display().to_string())];
        let options = Options { apiservers, environment, ..claims::options(&["a", "b"]) };
        let mut cluster = Cluster::start_with(options).await;
        let pki = pki_dir(&mut cluster);
        let scheduler_kubeconfig = pki.join("scheduler.conf");
        wait::until_true("the logins", || scheduler_kubeconfig.exists()).await;
        let scheduler = cluster.local.daemon("scheduler-0").expect("a scheduler");
        scheduler.launch().set_flag("kubeconfig", scheduler_kubeconfig.to_str());
        cluster.local.restart("scheduler-0").expect("started");

        let local = User::admin(&cluster);
        let _destination = Destination::create(&local, "a");
        let volume_pod = VolumePod::deployment(&cluster, &local, "data").await;
        volume_pod.write(&cluster, "kept").await;
        local.ok("volume move data");
        local.ok("backup create often --schedule '* * * * *' --keep 99");
        local.apply(CRON_JOB);
        let root = local.with_kubeconfig(&pki.join("admin.conf"));
        Site { cluster, root, local, shifts, skipped_s: 0, _destination }
    }

    fn now_s(&self) -> i64 {
        Time::from(SystemTime::now()).seconds + self.skipped_s
    }

    /// Skews the selected daemons' clock by `error_s`, and resets the others.
    fn set_clock(&mut self, daemons: &str, error_s: i64, state: While) {
        let stopped = if state == While::Off { self.stop(daemons) } else { Vec::new() };
        let next = self.shifts.path().join("next");
        fs::write(&next, format!("{} {daemons}\n{}", self.skipped_s + error_s, self.skipped_s)).expect("written");
        fs::rename(next, self.shifts.path().join("now")).expect("renamed");
        stopped.iter().for_each(|name| self.cluster.local.restart(name).expect("started"));
    }

    /// Kills some daemons, and returns their names.
    fn stop(&mut self, daemons: &str) -> Vec<String> {
        let mut names = Vec::new();
        for (name, daemon) in self.cluster.local.daemons() {
            let launch = daemon.launch();
            if format!("{} {}", launch.program.display(), launch.arguments.join(" ")).contains(daemons) {
                daemon.kill();
                names.push(name.clone());
            }
        }

        assert!(!names.is_empty(), "no daemon has {daemons:?} in its command line");
        names
    }

    /// Unless an object changes, a schedule checks the clock only once a minute.
    async fn hurry(&self) {
        let now_ms = Time::from(SystemTime::now()).unix_ms();
        for object in ["cronjob tick", "backupplan often"] {
            self.local.until_says(&format!("annotate --overwrite {object} hurry={now_ms}"), &["annotated"]).await;
        }
    }

    /// Waits until a time in an object's status satisfies `is_wanted`. A missing time counts as 0.
    async fn until_time(&self, object: &str, field: &str, is_wanted: impl Fn(i64) -> bool) {
        wait::until(&format!("{field} of {object}"), || async {
            let json = self.local.until_says(&format!("get {object} -o json"), &["metadata"]).await;
            let status = serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["status"].take();
            let time: Time = status[field].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
            let now = Time::from_unix(self.now_s(), 0);
            if is_wanted(time.seconds) { Ok(()) } else { Err(format!("{status} at {now}\n{}", self.local.logs())) }
        })
        .await;
    }

    /// Waits until root can authenticate, both agents respond, and the app has its data.
    async fn until_served(&self) {
        for node in ["a", "b"] {
            self.root.until_says(&format!("image list --node {node}"), &["busybox"]).await;
            self.root.until_says(&format!("get node {node}"), &[" Ready"]).await;
        }
        self.root.until_says("exec deploy/data -- cat /data/note", &["kept"]).await;
    }

    /// The cluster works, both schedules run at their next time, and no timer has deleted the volume's old copy.
    async fn until_healthy(&mut self) {
        self.until_served().await;
        self.hurry().await;
        self.until_time("cronjob tick", "lastScheduleTime", |last_s| last_s <= self.now_s()).await;
        self.until_time("backupplan often", "dueAt", |due_s| (1..=60).contains(&(due_s - self.now_s()))).await;
        let now_s = self.now_s();
        let due_s = (now_s / 60 + 1) * 60;
        self.skipped_s += due_s - now_s;
        self.set_clock(ALL, 0, While::Running);
        self.hurry().await;
        self.root.until_says(&format!("get job tick-{}", due_s / 60), &["1/1"]).await;
        self.until_time("backupplan often", "lastBackupAt", |last_s| (due_s..=self.now_s()).contains(&last_s)).await;
        let spares = claims::claim(&self.cluster, "data").await.data().expect("a readable record").spares;
        assert!(matches!(&spares[..], [former] if Path::new(&former.path).is_dir()), "{spares:?}");
    }

    async fn play(&mut self, (daemons, error_s, state): (&str, i64, While)) {
        println!("the clock of {daemons:?} is wrong by {} days, and jumps while {state:?}", error_s / DAY_S);
        self.set_clock(daemons, error_s, state);
        if daemons == ALL && error_s > 0 {
            // The cluster cannot tell this from a long downtime, so it must keep working, and it stores and signs
            // future timestamps.
            self.skipped_s += error_s;
            self.until_healthy().await;
            self.skipped_s -= error_s;
        } else {
            tokio::time::sleep(WRONG_FOR).await;
        }

        self.set_clock(daemons, 0, state);
        self.until_healthy().await;
        if state == While::Running {
            self.set_clock(daemons, 0, While::Off);
            self.until_served().await;
        }
    }

    async fn play_all(&mut self, daemons: &str) {
        for error_s in [DAY_S, -DAY_S, YEARS_S, -YEARS_S] {
            for state in [While::Running, While::Off] {
                self.play((daemons, error_s, state)).await;
            }
        }
    }
}

/// The directory in which the first API server keeps the kubeconfigs of root and of the scheduler.
fn pki_dir(cluster: &mut Cluster) -> PathBuf {
    let (_, server) = cluster.local.daemons().find(|(name, _)| name.starts_with("apiserver")).expect("a server");
    let dir = server.launch().arguments.iter().find_map(|flag| flag.strip_prefix("--data-dir="));
    Path::new(dir.expect("a data directory")).join("pki")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_recovers_from_clock_skew_and_starts_after_a_year_offline() {
    let mut site = Site::start(1).await;
    for row in [
        (ALL, YEARS_S, While::Running),
        (API_SERVER, -YEARS_S, While::Off),
        (AGENTS, YEARS_S, While::Off),
        (SCHEDULER, -DAY_S, While::Running),
    ] {
        site.play(row).await;
    }

    site.stop(ALL);
    for node in ["a", "b"] {
        site.cluster.local.power_off(node).expect("off");
    }

    site.skipped_s += 400 * DAY_S;
    site.set_clock(ALL, 0, While::Off);
    site.until_healthy().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_the_api_server_heals() {
    Site::start(1).await.play_all(API_SERVER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_the_scheduler_heals() {
    Site::start(1).await.play_all(SCHEDULER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_the_agents_heals() {
    Site::start(1).await.play_all(AGENTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_a_whole_cluster_heals() {
    Site::start(1).await.play_all(ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_one_of_three_api_servers_heals() {
    Site::start(3).await.play_all("--name=apiserver-0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_jump_of_a_cluster_with_three_api_servers_heals() {
    Site::start(3).await.play_all(ALL).await;
}
