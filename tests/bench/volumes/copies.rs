//! Measures volume move and backup throughput. minipod alternates with rsync or restic, and each result is a median.

use std::fs;
use std::process::Command;
use std::time::Duration;

use minipod_proto::claims;

use super::Failure;
use super::site::{Files, MB, VolumeCluster, timed};
use super::ssh::Ssh;
use crate::{percentile, print_measurement};

const TURNS: usize = 3;

/// A move is timed from the start of `minictl volume move` until the pod runs again.
pub async fn moves(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 200 / divisor, file_bytes: 10 * MB };
    let site = VolumeCluster::with_claim(claims::CLASS).await?;
    files.create(&site.place().await.dir)?;
    let mut own = Vec::new();
    let mut peer = Vec::new();

    for _ in 0..TURNS {
        let place = site.place().await;
        let ssh = Ssh::start(&site, &place)?;
        let target = site.new_dir("rsync")?;
        files.prepare(&place.dir)?;
        peer.push(timed(&mut ssh.rsync(&place.dir, &target))?);
        fs::remove_dir_all(target)?;
        files.prepare(&place.dir)?;
        own.push(site.move_claim(&place)?);
        site.discard(&place).await?;
    }

    speed("move_mb_s", files.megabytes(), &own);
    speed("rsync_mb_s", files.megabytes(), &peer);
    site.stop()
}

pub async fn backups(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 100 / divisor, file_bytes: 10 * MB };
    beside_restic(files, "mb_s", files.megabytes()).await
}

pub async fn small_files(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 100_000 / divisor, file_bytes: 1_000 };
    beside_restic(files, "small_files_per_s", files.count as f64).await
}

/// Each run uses new backup repositories, whose creation is not timed. minipod sends its data through the API server to
/// the other node, while restic writes directly to the same disk.
async fn beside_restic(files: Files, unit: &str, amount: f64) -> Result<(), Failure> {
    let site = VolumeCluster::with_claim(claims::CLASS).await?;
    let place = site.place().await;
    let destinations: Vec<String> = (0..TURNS).map(|turn| format!("turn-{turn}")).collect();
    for destination in &destinations {
        site.add_destination(destination, &place)?;
        site.back_up(destination)?;
    }

    files.create(&place.dir)?;
    let mut own = Vec::new();
    let mut peer = Vec::new();
    for destination in &destinations {
        let dir = site.new_dir("restic")?;
        let restic = |command: &str| {
            let mut restic = Command::new("restic");
            restic.env("RESTIC_REPOSITORY", dir.join("repository")).env("RESTIC_CACHE_DIR", dir.join("cache"));
            restic.env("RESTIC_PASSWORD", "benchmark").args([command, "--quiet"]);
            restic
        };
        timed(&mut restic("init"))?;
        files.prepare(&place.dir)?;
        peer.push(timed(restic("backup").arg(&place.dir))?);
        fs::remove_dir_all(dir)?;
        files.prepare(&place.dir)?;
        own.push(site.back_up(destination)?);
    }

    speed(&format!("backup_{unit}"), amount, &own);
    speed(&format!("restic_{unit}"), amount, &peer);
    site.stop()
}

fn speed(key: &str, amount: f64, times: &[Duration]) {
    let mut speeds: Vec<f64> = times.iter().map(|time| amount / time.as_secs_f64()).collect();
    eprintln!("{key} in each turn: {speeds:.0?}");
    print_measurement(key, percentile(&mut speeds, 50));
}
