//! The `endurance` benchmark: what wears out a small machine over months.
//!
//! | file | purpose |
//! |---|---|
//! | `idle.rs` | the bytes that reach the disk while nothing happens |
//! | `churn.rs` | what remains of many short pods |
//! | `disk.rs` | a loop device for each machine, whose writes the kernel counts |

mod churn;
mod disk;
mod idle;

use std::time::Duration;

use clap::{Args, ValueEnum};
use minipod_tests::cluster::{Cluster, text};

type Failure = Box<dyn std::error::Error>;

#[derive(Debug, Args)]
pub struct Flags {
    /// The parts to run, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "idle,idle-failover,churn")]
    part: Vec<Part>,
    /// How long the idle machines are measured. The default covers everything that happens every five minutes.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// How many short pods run.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pods: u32,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Idle machines whose volume is promoted by hand, which is the default.
    Idle,
    /// The same with automatic failover, for which the datastore records a lease with every heartbeat.
    IdleFailover,
    Churn,
}

pub async fn run(flags: &Flags) -> Result<(), Failure> {
    let window = Duration::from_secs(flags.idle_seconds);
    for part in &flags.part {
        match part {
            Part::Idle => idle::run(window, "Manual", "").await?,
            Part::IdleFailover => idle::run(window, "Automatic", "failover_").await?,
            Part::Churn => churn::run(flags.pods).await?,
        }
    }
    Ok(())
}

/// Runs a command that must succeed, and returns its output.
fn minictl(cluster: &Cluster, arguments: &[&str]) -> Result<String, Failure> {
    let output = cluster.minictl(arguments);
    if !output.status.success() {
        let printed = text(&output.stdout) + &text(&output.stderr);
        return Err(format!("minictl {}: {printed}", arguments.join(" ")).into());
    }
    Ok(text(&output.stdout))
}
