//! The `minipod-apiserver` command: parses the flags and runs the server.

mod cluster_flags;
mod flags;
mod recovery;
mod shown_flags;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::FromArgMatches;
use flags::{Args, FlagsError};
use minipod_apiserver_members::joining::{MemberRecord, has_log};
use minipod_component_base::{
    data_marker::DataMarker,
    memory,
    shutdown::Shutdown,
    telemetry::{self, TelemetryError},
};
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_preflight::DaemonReport;
use minipod_store::replica::wal_dir;
use recovery::Recovery;

use crate::serve::{self, ServeError, StartError, StoreBackend};

#[derive(Debug, thiserror::Error)]
enum MainError {
    #[error("set up logging: {0}")]
    Telemetry(#[from] TelemetryError),
    #[error(transparent)]
    Flags(#[from] FlagsError),
    #[error("--join: {0}")]
    Join(Box<dyn std::error::Error + Send + Sync>),
    #[error("set up the runtime or its signals: {0}")]
    Runtime(#[from] std::io::Error),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{source}\n{advice}")]
    Damaged { source: Box<StartError>, advice: String },
    #[error(transparent)]
    Serve(#[from] ServeError),
    #[error("write --port-file {path}: {source}", path = path.display())]
    PortFile { path: PathBuf, source: std::io::Error },
}

/// The definition of the command line.
#[must_use]
pub fn command() -> clap::Command {
    <Args as clap::CommandFactory>::command()
}

/// Runs the server with this command line, until a signal stops it.
pub fn main(words: Vec<OsString>) -> ExitCode {
    let args = parse(words);
    let outcome = if args.check { check(&args) } else { run(args).map(|()| ExitCode::SUCCESS) };

    match outcome {
        Ok(code) => code,
        Err(error) => {
            eprintln!("minipod-apiserver: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Parses the flags. Exits the process if they are invalid.
fn parse(words: Vec<OsString>) -> Args {
    let mut command = command();
    let matches = command.try_get_matches_from_mut(words).unwrap_or_else(|error| error.exit());
    let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
    args.shown = shown_flags::shown_flags(&command, &matches);
    args
}

fn check(args: &Args) -> Result<ExitCode, MainError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();

    let mut report = DaemonReport::default();
    report.check_option(telemetry::init().map_err(MainError::Telemetry));
    if let Some(config) = report.check_option(args.config()) {
        serve::check(&config, args.join.has_token(), &mut report);
    }
    if let Some(path) = &args.port_file {
        serve::check_parent("--port-file", path, &mut report);
    }

    Ok(report.print("minipod-apiserver"))
}

fn run(args: Args) -> Result<(), MainError> {
    minipod_component_base::panics::abort_on_panic();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .on_thread_park(memory::release_if_requested)
        .enable_all()
        .build()?;
    // The connection to the trace collector needs the runtime.
    runtime.block_on(async { telemetry::init() })?;
    minipod_component_base::open_file_limit::raise_open_files();
    runtime.block_on(serve(args))
}

async fn serve(args: Args) -> Result<(), MainError> {
    let shutdown = Shutdown::on_signals()?;
    let config = args.config()?;
    let marked = args.data_mark.clone().map(DataMarker).zip(config.store.dir());
    let join = async {
        if let Some((mark, dir)) = &marked {
            if mark.0.exists() && !has_store(dir) {
                explain_missing_store(&args, &config.store);
            }
            mark.wait(&wal_dir(dir), || has_store(dir)).await;
        }
        args.join.join_cluster(&config).await
    };
    tokio::select! {
        joined = join => joined.map_err(MainError::Join)?,
        () = shutdown.requested() => return Ok(()),
    }

    let store = config.store.clone();
    let running = serve::start(config, shutdown).await.map_err(|error| add_advice(error, &args, &store))?;
    recovery::remove_salvaged(&store);
    if let Some((mark, dir)) = &marked {
        mark.set(&wal_dir(dir));
    }

    println!("minipod-apiserver listens on {}", running.address);
    if let Some(secure) = running.secure {
        // This goes to standard error. Scripts read the address from standard output, which must have only one line.
        eprintln!("minipod-apiserver has its secure port at https://{secure}");
    }

    if let Some(path) = args.port_file {
        // The rename ensures that a process that waits for the file never sees half of it.
        let text = format!("{}\n", running.address.port());
        let written = replace(&path, &path.with_extension("new"), text.as_bytes(), ReadableBy::Umask, Fsync::Nothing);
        written.map_err(|source| MainError::PortFile { path, source })?;
    }

    // The task always returns a result: a panic aborts the process, and nobody cancels the task.
    let outcome = running.ended.await.unwrap_or(Ok(()));
    telemetry::flush();
    Ok(outcome?)
}

/// A member of a multi-member datastore never initializes a new one, and has its own error for a lost WAL.
fn has_store(dir: &Path) -> bool {
    has_log(dir) || matches!(MemberRecord::read(dir), Ok(Some(_)))
}

fn explain_missing_store(args: &Args, store: &StoreBackend) {
    let recovery = Recovery::examine(store, args.snapshot_dir(), args.data_mark.as_deref());

    if recovery.has_snapshot() {
        eprintln!(
            "minipod-apiserver: the datastore is missing. The following applies only if neither a disk nor another \
             API server can bring it back.\n{}",
            recovery.advice()
        );
    }
}

fn add_advice(error: StartError, args: &Args, store: &StoreBackend) -> MainError {
    if !recovery::is_damage(&error) {
        return error.into();
    }

    let advice = Recovery::examine(store, args.snapshot_dir(), args.data_mark.as_deref()).advice();
    MainError::Damaged { source: Box::new(error), advice }
}
