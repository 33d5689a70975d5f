//! The `schedule-e2e` benchmark: runs the workloads of [`minipod_tests::e2e`] on each datastore.

use std::path::PathBuf;

use clap::Args;
use minictl_machine::local::Store;
use minipod_tests::e2e::{limits, measure, queries, workload};
use minipod_tests::plane::Port;

use crate::print_measurement;

#[derive(Debug, Args)]
pub struct Flags {
    /// embedded, etcd or both.
    #[arg(long, default_value = "both", value_parser = ["embedded", "etcd", "both"])]
    store: String,
    /// Workloads, separated by commas, or limits, or questions; all by default.
    #[arg(long, value_delimiter = ',')]
    workload: Vec<String>,
    /// A tenth of the nodes and pods.
    #[arg(long)]
    quick: bool,
    /// All clients use the secure port.
    #[arg(long)]
    tls: bool,
    /// The directory for the stores' data. It must be on a disk, because the stores sync their writes.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

pub async fn run(flags: &Flags) -> Result<(), String> {
    let names: Vec<&str> =
        workload::ALL.iter().map(|workload| workload.name).chain([limits::NAME, queries::NAME]).collect();
    if let Some(unknown) = flags.workload.iter().find(|wanted| !names.contains(&wanted.as_str())) {
        return Err(format!("--workload: there is no {unknown:?}; there are {}", names.join(", ")));
    }

    let wanted = |name: &str| flags.workload.is_empty() || flags.workload.iter().any(|wanted| wanted == name);
    let port = if flags.tls { Port::Secure } else { Port::Plain };
    let divisor = if flags.quick { 10 } else { 1 };
    for (name, prefix, store) in [("embedded", "", Store::Embedded), ("etcd", "etcd_", Store::Etcd)] {
        if flags.store != name && flags.store != "both" {
            continue;
        }

        let show = |what: &str, measurements: Result<measure::Measurements, String>| -> Result<(), String> {
            let measurements = measurements.map_err(|error| format!("{name}: {what}: {error}"))?;
            measurements.iter().for_each(|(key, value)| print_measurement(&format!("{prefix}{key}"), *value));
            Ok(())
        };
        for workload in workload::ALL.iter().filter(|workload| wanted(workload.name)) {
            show(workload.name, measure::run(&workload.divided(divisor), store, port, &flags.dir).await)?;
        }
        if wanted(limits::NAME) {
            show(limits::NAME, limits::run(store, port, &flags.dir, divisor).await)?;
        }
        if wanted(queries::NAME) {
            show(queries::NAME, queries::run(store, port, &flags.dir, divisor).await)?;
        }
    }

    Ok(())
}
