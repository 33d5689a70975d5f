//! `cargo xtask conformance`: runs Kubernetes' own test suite against minipod clusters. The user supplies the suite and
//! its images. `docs/development/conformance.md` describes them.

mod cluster;
mod isolation;
mod options;
mod registry;
mod suite;

use std::path::PathBuf;

use crate::platform::Platform;
use crate::{dist, images, run, setup};
use cluster::Cluster;
use options::Options;
use registry::Registry;
use suite::{Counts, Part};

/// xtask sets this environment variable for the copy of itself that runs inside the new namespaces.
const INSIDE: &str = "MINIPOD_CONFORMANCE_INSIDE";

/// Runs the suite, and prints how many specs have passed.
///
/// # Errors
/// When the arguments are invalid, a cluster does not start, or a spec fails.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let options = Options::parse(arguments)?;
    options.check_programs()?;
    if std::env::var_os(INSIDE).is_some() {
        return run_inside(&options);
    }

    setup::install(setup::BASE)?;
    setup::install(setup::QUEUE)?;
    if options.bin_dir.is_none() {
        dist::build(Platform::Native, dist::Profile::Release, &[])?;
        dist::install_programs(dist::Profile::Release, &installation())?;
    }

    let own = std::env::current_exe().map_err(|e| format!("find xtask: {e}"))?;
    let mut unshare = isolation::command(&own);
    unshare.arg("conformance").args(arguments);
    let status = unshare.env(INSIDE, "1").status().map_err(|e| format!("start unshare: {e}"))?;
    if status.success() { Ok(()) } else { Err("the suite has not passed".to_owned()) }
}

/// The location of the release build that the suite tests unless the user specifies other binaries.
fn installation() -> PathBuf {
    run::target().join("conformance-release")
}

fn run_inside(options: &Options) -> Result<(), String> {
    let bin_dir = options.bin_dir.clone().unwrap_or_else(|| installation().join("bin"));
    let reports = run::target().join("conformance");
    if reports.exists() {
        std::fs::remove_dir_all(&reports).map_err(|e| format!("remove {}: {e}", reports.display()))?;
    }
    images::make_dir(&reports)?;
    isolation::prepare(&[&options.programs, &bin_dir, &reports])?;

    run::step("fill a registry with the images");
    let registry = Registry::start(&options.programs.join("images"), &reports)?;
    run::step("start two clusters");
    let mut agent_options = registry.agent_options();
    agent_options.extend(options.agent_options.iter().cloned());
    let start = |part: Part| Cluster::start(part.name(), &bin_dir, &agent_options, &reports);
    let first = start(Part::Parallel)?;
    let second = start(Part::Serial)?;
    run::step(&format!("run the specs; their output is in {}/*.log", reports.display()));
    let (parallel, serial) = std::thread::scope(|scope| {
        let serial = scope.spawn(|| suite::run(Part::Serial, options, second.kubeconfig(), &reports));
        let parallel = suite::run(Part::Parallel, options, first.kubeconfig(), &reports);
        (parallel, serial.join().unwrap_or_else(|_| Err("the thread of the serial specs has panicked".to_owned())))
    });
    let counts = parallel?.plus(serial?);
    counts.failures.iter().for_each(|failure| println!("{failure}"));
    println!("{} of {} specs passed; {} did not run", counts.passed, counts.chosen, counts.skipped());
    verdict(&counts, options.is_conformance())
}

/// A conformance spec must not skip itself. Other specs do that when the cluster lacks a feature.
fn verdict(counts: &Counts, is_conformance: bool) -> Result<(), String> {
    match counts {
        Counts { chosen: 0, .. } => Err("no spec was chosen: check --focus, --label-filter and --skip".to_owned()),
        Counts { failed: 1.., .. } => Err(format!("{} specs failed", counts.failed)),
        _ if is_conformance && counts.skipped() > 0 => Err(format!("{} specs did not run", counts.skipped())),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_passes_only_if_its_specs_ran_and_passed() {
        for (chosen, passed, failed, is_conformance, is_good) in [
            (3, 3, 0, true, true),
            (3, 2, 1, false, false),
            (3, 2, 0, true, false),
            (3, 2, 0, false, true),
            (0, 0, 0, false, false),
        ] {
            let counts = Counts { chosen, passed, failed, failures: Vec::new() };
            assert_eq!(verdict(&counts, is_conformance).is_ok(), is_good, "{counts:?}");
        }
    }
}
