//! Measures the downtime of volume moves and backups as the pod sees it. The pod writes heartbeats ("beats"), and a
//! move's downtime lasts from the last one on the old node to the first on the new node.

use minipod_proto::claims;

use super::Failure;
use super::site::{Files, MB, NODES, VolumeCluster};
use crate::{percentile, print_measurement};

const MOVES: usize = 3;
const BACKUPS: usize = 3;
/// The largest file and its copy share one disk, and must fit in 10 GB together.
const LARGE_FILE_MB: [u64; 3] = [100, 1_000, 4_000];

pub async fn many_files(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 200 / divisor, file_bytes: 10 * MB };
    let site = VolumeCluster::with_claim(claims::CLASS).await?;
    files.create(&site.place().await.dir)?;
    site.set_files_to_modify(&["0", "1", "2", "3", "4"])?;
    let mut pauses_ms = Vec::new();
    for _ in 0..MOVES {
        let place = site.place().await;
        pauses_ms.push(pause_ms(&site, files).await?);
        site.discard(&place).await?;
    }

    print_measurement("move_pause_ms", percentile(&mut pauses_ms, 50));
    print_measurement("move_pause_max_ms", percentile(&mut pauses_ms, 100));
    site.stop()
}

pub async fn large_file(divisor: u64) -> Result<(), Failure> {
    for size_mb in LARGE_FILE_MB.map(|size_mb| size_mb / divisor) {
        let files = Files { count: 1, file_bytes: size_mb * MB };
        let site = VolumeCluster::with_claim(claims::CLASS).await?;
        files.create(&site.place().await.dir)?;
        site.set_files_to_modify(&["0"])?;
        print_measurement(&format!("move_pause_file_{size_mb}_mb_ms"), pause_ms(&site, files).await?);
        site.stop()?;
    }
    Ok(())
}

/// The longest time between two beats during a backup.
pub async fn freeze(divisor: u64) -> Result<(), Failure> {
    let files = Files { count: 200_000 / divisor, file_bytes: 64 };
    let site = VolumeCluster::with_claim(claims::CLASS).await?;
    let place = site.place().await;
    files.create(&place.dir)?;
    files.prepare(&place.dir)?;
    site.add_destination("backups", &place)?;

    let mut freezes_ms = Vec::new();
    for _ in 0..BACKUPS {
        freezes_ms.push(site.longest_gap_ms(|| site.back_up("backups"))?);
    }

    print_measurement(&format!("backup_freeze_{}_files_ms", files.count), percentile(&mut freezes_ms, 50));
    site.stop()
}

async fn pause_ms(site: &VolumeCluster, files: Files) -> Result<f64, Failure> {
    let place = site.place().await;
    files.prepare(&place.dir)?;
    site.move_claim(&place)?;
    site.until_heartbeat_on(NODES[place.other]).await;
    let beats = site.beats();
    let last = beats.iter().rposition(|beat| beat.node == NODES[place.node]).ok_or("the pod has written no beat")?;
    Ok(beats[last + 1].uptime_ms - beats[last].uptime_ms)
}
