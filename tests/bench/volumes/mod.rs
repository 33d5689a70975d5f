//! The benchmark `volumes`: volume moves, imports and backups compared with rsync and restic, and the costs of a
//! standby copy (an asynchronous replica on a second node). Each part has a cluster of its own, with default settings.
//! All data is random, so nothing compresses or deduplicates it.

mod copies;
mod defaults;
mod memory;
mod pauses;
mod site;
mod ssh;
mod standby;

use std::process::Command;
use std::time::Instant;

use clap::{Args, ValueEnum};

/// The error of a part.
type Failure = Box<dyn std::error::Error>;

#[derive(Debug, Args)]
pub struct Flags {
    /// The parts to run; all by default.
    parts: Vec<Part>,
    /// A tenth of the data.
    #[arg(long)]
    quick: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The speed of a move, compared with rsync over ssh.
    Move,
    /// The speed of an import and the time of its last pass, compared with rsync.
    Import,
    /// The pause of a pod that changes five of 200 files.
    Pause,
    /// The pause of a pod that changes one large file.
    LargeFile,
    /// The speed of a backup, compared with restic.
    Backup,
    /// The same for 100,000 small files.
    SmallFiles,
    /// The freeze of a pod during a backup of 200,000 files that do not change.
    Freeze,
    /// The pause of a Deployment with one replica during a rollout.
    Handover,
    /// The time to get a deleted volume back, with few and with many files.
    Undelete,
    /// pgbench on a claim with a standby copy, and the age of that copy.
    Standby,
    /// The disk writes of an idle volume with a standby copy.
    IdleStandby,
    /// From the loss of a node until its pod writes to the standby copy.
    Failover,
    /// The daemons' memory during moves and backups of few and of many bytes.
    Memory,
    /// The same for a million files.
    ManyFiles,
}

/// Runs each part in its own process, so that a panic does not abort the others.
pub async fn run(flags: &Flags) -> Result<(), String> {
    let parts = flags.parts.as_slice();
    if let [part] = parts {
        return measure(*part, if flags.quick { 10 } else { 1 }).await.map_err(|error| error.to_string());
    }

    let program = std::env::current_exe().map_err(|error| format!("find this program: {error}"))?;
    let mut failed = Vec::new();
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        let name = part.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let began = Instant::now();
        let mut command = Command::new(&program);
        command.args(["volumes", &name]).args(flags.quick.then_some("--quick"));
        if !command.status().is_ok_and(|status| status.success()) {
            failed.push(name.clone());
        }
        eprintln!("the part {name} took {:.0} s", began.elapsed().as_secs_f64());
    }

    if failed.is_empty() { Ok(()) } else { Err(format!("these parts have failed: {}", failed.join(", "))) }
}

async fn measure(part: Part, divisor: u64) -> Result<(), Failure> {
    match part {
        Part::Move => copies::moves(divisor).await,
        Part::Import => copies::imports(divisor).await,
        Part::Pause => pauses::many_files(divisor).await,
        Part::LargeFile => pauses::large_file(divisor).await,
        Part::Backup => copies::backups(divisor).await,
        Part::SmallFiles => copies::small_files(divisor).await,
        Part::Freeze => pauses::freeze(divisor).await,
        Part::Handover => defaults::handover().await,
        Part::Undelete => defaults::undelete(divisor).await,
        Part::Standby => standby::pgbench().await,
        Part::IdleStandby => standby::idle_writes().await,
        Part::Failover => standby::failover().await,
        Part::Memory => memory::by_size(divisor).await,
        Part::ManyFiles => memory::million_files(divisor).await,
    }
}
