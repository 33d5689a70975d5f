//! Measures what the safe defaults cost: the downtime of a rollout with one writer, and the time to undo a deletion.

use super::Failure;
use super::site::{CLAIM, Files, VolumeCluster};
use crate::{percentile, print_measurement};

const ROUNDS: usize = 5;
const FILE_COUNTS: [u64; 2] = [100, 100_000];

/// From the old pod's last write to the new pod's first.
pub async fn handover() -> Result<(), Failure> {
    let site = VolumeCluster::with_deployment().await?;
    let deployment = format!("deployment/{CLAIM}");
    let roll_out = || {
        site.minictl(&["rollout", "restart", &deployment])?;
        site.minictl(&["rollout", "status", &deployment])
    };

    let mut pauses_ms = (0..ROUNDS).map(|_| site.longest_gap_ms(roll_out)).collect::<Result<Vec<_>, _>>()?;
    print_measurement("rollout_pause_ms", percentile(&mut pauses_ms, 50));
    site.stop()
}

pub async fn undelete(divisor: u64) -> Result<(), Failure> {
    for count in FILE_COUNTS.map(|count| count / divisor) {
        let site = VolumeCluster::with_deployment().await?;
        Files { count, file_bytes: 1_000 }.create(&site.place().await.dir)?;
        site.minictl(&["delete", &format!("deployment/{CLAIM}")])?;

        let mut undos_ms = Vec::new();
        for _ in 0..ROUNDS {
            site.minictl(&["delete", &format!("pvc/{CLAIM}")])?;
            undos_ms.push(site.minictl(&["volume", "undo", CLAIM])?.as_secs_f64() * 1000.0);
        }

        print_measurement(&format!("undelete_{count}_files_ms"), percentile(&mut undos_ms, 50));
        site.stop()?;
    }

    Ok(())
}
