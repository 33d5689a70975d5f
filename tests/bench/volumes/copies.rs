//! Measures volume move, import and backup throughput. minipod alternates with rsync or restic, and each result is a
//! median.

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

/// An early pass copies everything. Then five files change, and the last pass follows, whose time is the downtime.
/// minipod sends its data through the API server, while rsync writes directly to the same disk.
pub async fn imports(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 100 / divisor, file_bytes: 10 * MB };
    let changed = Files { count: 5, ..files };
    let site = VolumeCluster::start().await;
    let source = site.new_dir("source")?;
    files.create(&source)?;

    let from = format!("--from={}", source.display());
    let mut own_first = Vec::new();
    let mut own_last = Vec::new();
    let mut peer_first = Vec::new();
    let mut peer_last = Vec::new();
    for turn in 0..TURNS {
        let claim = format!("turn-{turn}");
        let target = site.new_dir("rsync")?;
        let rsync =
            || timed(Command::new("rsync").args(["-aHAX", "--fsync", "--delete"]).arg(source.join("")).arg(&target));

        files.prepare(&source)?;
        peer_first.push(rsync()?);
        files.prepare(&source)?;
        own_first.push(site.minictl(&["volume", "import", &claim, &from, "--live"])?);

        changed.create(&source)?;
        files.prepare(&source)?;
        peer_last.push(rsync()?.as_secs_f64() * 1000.0);
        files.prepare(&source)?;
        own_last.push(site.minictl(&["volume", "import", &claim, &from])?.as_secs_f64() * 1000.0);

        fs::remove_dir_all(target)?;
        site.minictl(&["delete", "pvc", &claim])?;
    }

    speed("import_mb_s", files.megabytes(), &own_first);
    speed("local_rsync_mb_s", files.megabytes(), &peer_first);
    print_measurement("import_last_pass_ms", percentile(&mut own_last, 50));
    print_measurement("local_rsync_last_pass_ms", percentile(&mut peer_last, 50));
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
