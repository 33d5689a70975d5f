//! Runs one chaos test. A failure shows the seed and the timeline, and keeps the logs of the daemons.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::journal::Journal;
use crate::run::{Run, Setup};

/// The environment variable for the seed. The seed determines all of a test's random choices, but not how the kernel
/// schedules the processes.
const SEED: &str = "MINIPOD_CHAOS_SEED";

/// The number in an environment variable, or `default` if the variable is not set.
pub fn number_in(variable: &str, default: u64) -> u64 {
    let Ok(text) = std::env::var(variable) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}: want a whole number"))
}

/// Why a test has failed.
pub struct Failure {
    /// The violated invariant, or the unmet expectation.
    pub cause: String,
    /// The cause with the seed and the log location.
    pub report: String,
}

/// Runs a test that must pass.
pub fn passes(name: &str, setup: &Setup, body: impl AsyncFnOnce(&mut Run)) {
    attempt(name, setup, body).unwrap_or_else(|failure| panic!("{}", failure.report));
}

/// Starts a cluster, lets `body` break it, and checks the invariants.
pub fn attempt(name: &str, setup: &Setup, body: impl AsyncFnOnce(&mut Run)) -> Result<(), Failure> {
    let seed = number_in(SEED, 1);
    let journal = Arc::new(Journal::new());
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");

    // The cluster outlives a panic of the test, so that its logs can be saved.
    let mut cluster = None;
    let test = async {
        let run = cluster.insert(Run::start(setup, seed, Arc::clone(&journal)).await);
        if !setup.has_load {
            body(run).await;
            return run.assert_daemons_run();
        }

        // The watch check needs two writes.
        run.until_writes().await;
        run.settle().await;
        body(run).await;
        run.settle().await;
        run.empty().await;
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            tokio::select! {
                biased;
                violation = journal.violation() => Err(violation),
                () = test => Ok(()),
            }
        })
    }));
    let cause = match outcome {
        Ok(Ok(())) => None,
        Ok(Err(violation)) => Some(violation),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().map(|&text| text.to_owned());
            Some(panic.downcast_ref::<String>().cloned().or(text).unwrap_or_default())
        }
    };

    runtime.shutdown_background();
    let Some(cause) = cause else { return Ok(()) };
    let logs = cluster.as_mut().map(|run| save_logs(run, &format!("{name}-{seed}"))).unwrap_or_default();
    let report = format!("{cause}\n\nlogs: {}\nreplay: cargo xtask chaos {name} --seed {seed}", logs.display());
    Err(Failure { cause, report })
}

fn save_logs(run: &mut Run, name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos").join(name);
    // Reporting the failure matters more than saving every log.
    let _ = std::fs::create_dir_all(&dir);
    for (name, daemon) in run.cluster.local.daemons() {
        let _ = std::fs::copy(daemon.log(), dir.join(format!("{name}.log")));
    }
    dir
}
