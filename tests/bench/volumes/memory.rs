//! Measures the daemons' peak anonymous memory during a volume move and a backup. File-backed pages are excluded
//! because the kernel can reclaim them. The kernel does not track this peak, so a thread samples it.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minipod_proto::claims;

use super::Failure;
use super::site::{DataLocation, Files, MB, NODES, VolumeCluster, sync};
use crate::print_measurement;

const SAMPLE_PERIOD: Duration = Duration::from_millis(20);
const SIZES_MB: [u64; 2] = [200, 2_000];

pub async fn by_size(divisor: u64) -> Result<(), Failure> {
    for size_mb in SIZES_MB.map(|size_mb| size_mb / divisor) {
        let site = VolumeCluster::with_claim(claims::CLASS).await?;
        Files { count: size_mb / 10, file_bytes: 10 * MB }.create(&site.place().await.dir)?;
        measure(site, &format!("{size_mb}_mb")).await?;
    }
    Ok(())
}

/// A thousand directories with a thousand files each. Every file takes a block, so each copy takes 4 GB of the disk.
pub async fn million_files(divisor: u64) -> Result<(), Failure> {
    let site = VolumeCluster::with_claim(claims::CLASS).await?;
    let top = site.place().await.dir;
    let dirs = 1_000 / divisor;
    for index in 0..dirs {
        let dir = top.join(index.to_string());
        fs::create_dir(&dir)?;
        Files { count: 1_000, file_bytes: 64 }.create(&dir)?;
    }
    measure(site, &format!("{}_files", dirs * 1_000)).await
}

/// The move runs first, because a backup needs more memory and a daemon may retain some of it.
async fn measure(mut site: VolumeCluster, case: &str) -> Result<(), Failure> {
    let place = site.place().await;
    sync(&place.dir)?;
    peaks(&mut site, &place, &format!("move_{case}"), |site| site.move_claim(&place))?;
    let place = site.place().await;
    site.add_destination("backups", &place)?;
    peaks(&mut site, &place, &format!("backup_{case}"), |site| site.back_up("backups"))?;
    peaks(&mut site, &place, &format!("second_backup_{case}"), |site| site.back_up("backups"))?;
    peaks(&mut site, &place, &format!("prune_{case}"), |site| site.minictl(&["backup", "prune", "--from", "backups"]))?;
    site.stop()
}

/// Prints each daemon's peak memory during `work`, and how long `work` took.
fn peaks(
    site: &mut VolumeCluster,
    place: &DataLocation,
    prefix: &str,
    work: impl FnOnce(&VolumeCluster) -> Result<Duration, Failure>,
) -> Result<(), Failure> {
    let daemons = [NODES[place.node], "apiserver", NODES[place.other]];
    let pids = daemons.map(|name| site.cluster.local.daemon(name).expect("the daemon runs").pid());
    let mut peaks_kb = [0; 3];
    let is_done = AtomicBool::new(false);
    let took = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for (peak_kb, pid) in peaks_kb.iter_mut().zip(pids) {
                    *peak_kb = anonymous_kb(pid).unwrap_or(0).max(*peak_kb);
                }
                std::thread::sleep(SAMPLE_PERIOD);
            }
        });

        let took = work(site);
        is_done.store(true, Ordering::Relaxed);
        took
    })?;

    for (role, peak_kb) in ["sender", "apiserver", "receiver"].into_iter().zip(peaks_kb) {
        print_measurement(&format!("{prefix}_{role}_peak_mb"), peak_kb as f64 / 1024.0);
    }

    print_measurement(&format!("{prefix}_s"), took.as_secs_f64());
    Ok(())
}

/// Reads the kernel's counter. A read of `smaps` would walk all pages, and slow the work down.
fn anonymous_kb(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()
}
