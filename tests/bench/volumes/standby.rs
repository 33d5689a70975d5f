//! Benchmarks standby copies (asynchronous volume replicas on a second node): the overhead for a database and for an
//! idle volume, the replication lag (the copy's age), and the failover time.

use std::time::{Duration, Instant};

use minipod_proto::claims;
use minipod_tests::databases::{Databases, Engine, Options, now_ms};
use minipod_tests::standby_disks::{device_writes, disk_file};
use minipod_tests::wait;

use super::Failure;
use super::site::{AUTOMATIC, CLAIM, MB, NODES, STANDBY, VolumeCluster};
use crate::{millis, percentile, print_measurement};

const TURNS: u32 = 2;
/// Each run spans three syncs of the copy.
const TURN_SECONDS: u32 = 15;
const CLIENTS: u32 = 4;
/// How often the standby copy's age is sampled.
const AGE_PERIOD: Duration = Duration::from_millis(100);
/// The node agent's heartbeat interval.
const HEARTBEAT: Duration = Duration::from_secs(5);
const LOSSES: u32 = 2;
/// Two btrfs commit intervals.
const IDLE_TIME: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

/// The bytes that reach the loop devices of both nodes while nobody writes to the volume, scaled to a day.
pub async fn idle_writes() -> Result<(), Failure> {
    let site = VolumeCluster::with_claim(STANDBY).await?;
    until_new_copy(&site, CLAIM).await;
    tokio::time::sleep(IDLE_TIME / 4).await;

    let before = written_bytes(&site).await;
    tokio::time::sleep(IDLE_TIME).await;
    let megabytes = (written_bytes(&site).await - before) as f64 / MB as f64;

    print_measurement("standby_idle_writes_mb_per_day", megabytes * DAY.div_duration_f64(IDLE_TIME));
    site.stop()
}

async fn written_bytes(site: &VolumeCluster) -> u64 {
    let claim = site.claim(CLAIM).await;

    (0..NODES.len()).map(|node| device_writes(&disk_file(&site.slot().node_data_dir(node), &claim)).bytes).sum()
}

/// Runs pgbench at full speed, alternating between an ordinary directory and a PVC with a standby copy. The copy's age
/// is sampled only during the PVC's runs.
pub async fn pgbench() -> Result<(), Failure> {
    let site = VolumeCluster::start().await;
    let start = async |name, class| {
        let options = Options {
            size: "1Gi".to_owned(),
            engines: vec![Engine::Postgres],
            transactions_per_second: 0,
            ..Options::new(name, class)
        };
        Databases::start(&site.cluster, options).await
    };
    let plain = start("plain", claims::CLASS).await;
    let standby = start("standby", STANDBY).await;
    let claim = standby.claim(Engine::Postgres);
    until_new_copy(&site, &claim).await;

    let mut plain_tps = 0.0;
    let mut standby_tps = 0.0;
    let mut ages_s = Vec::new();
    for _ in 0..TURNS {
        tokio::select! {
            tps = standby.pgbench(&site.cluster, CLIENTS, TURN_SECONDS) => standby_tps += tps? / f64::from(TURNS),
            failure = record_ages(&site, &claim, &mut ages_s) => return Err(failure),
        }
        // Replicating the last changes must not slow down the run on the ordinary directory.
        until_new_copy(&site, &claim).await;
        plain_tps += plain.pgbench(&site.cluster, CLIENTS, TURN_SECONDS).await? / f64::from(TURNS);
    }

    print_measurement("standby_age_p99_s", percentile(&mut ages_s, 99));
    print_measurement("standby_pgbench_tps", standby_tps);
    print_measurement("plain_pgbench_tps", plain_tps);
    print_measurement("standby_pgbench_ratio", standby_tps / plain_tps);
    site.stop()
}

/// Samples the copy's age. Returns only if the PVC loses its copy.
async fn record_ages(site: &VolumeCluster, claim: &str, ages_s: &mut Vec<f64>) -> Failure {
    loop {
        let data = site.claim(claim).await.data().expect("a readable record");
        let Some(copy) = &data.standby else { return format!("the claim {claim} has no copy: {data:?}").into() };
        if !data.standby_idle {
            ages_s.push((now_ms() as i64 - copy.time_ms()) as f64 / 1000.0);
        }
        tokio::time::sleep(AGE_PERIOD).await;
    }
}

async fn until_new_copy(site: &VolumeCluster, claim: &str) {
    let began_ms = now_ms() as i64;
    wait::until("a new standby copy", || async {
        let data = site.claim(claim).await.data().expect("a readable record");
        if data.standby_idle || data.standby.as_ref().is_some_and(|copy| copy.time_ms() > began_ms) {
            Ok(())
        } else {
            Err(format!("{data:?}"))
        }
    })
    .await;
}

/// The time from cutting the link until the pod runs on the other node. It depends on the time since the last
/// heartbeat, so each loss happens at a different point in the heartbeat interval, and the result is the longest.
pub async fn failover() -> Result<(), Failure> {
    let site = VolumeCluster::with_claim(AUTOMATIC).await?;
    let mut longest_ms: f64 = 0.0;
    for loss in 0..LOSSES {
        let place = site.place().await;
        until_new_copy(&site, CLAIM).await;
        tokio::time::sleep(HEARTBEAT * loss / LOSSES).await;
        let began = Instant::now();
        site.cluster.cut_link(NODES[place.node], true);
        site.until_heartbeat_on(NODES[place.other]).await;
        longest_ms = longest_ms.max(millis(began.elapsed()));
        site.cluster.cut_link(NODES[place.node], false);
        site.cluster.until_reachable(NODES[place.node]).await;
    }

    print_measurement("failover_ms", longest_ms);
    site.stop()
}
