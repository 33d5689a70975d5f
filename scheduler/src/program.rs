//! Entry point of `minipod-scheduler`: parses the flags, loads the credentials, and starts the scheduling loop.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use crate::plan::{Profile, Settings};
use crate::run::{self, LoopHealth};
use crate::sim::{self, cli::Sim};
use clap::Parser;
use minipod_client::daemon::{DaemonLogin, at_servers};
use minipod_client::{Client, Options, Servers};
use minipod_component_base::metrics::Registry;
use minipod_component_base::shutdown::Shutdown;
use minipod_component_base::{http, memory, telemetry};
use minipod_identity::join::JoinToken;
use minipod_preflight::{Check, DaemonReport, Finding, Port};

/// How often freed memory is returned to the kernel.
const RELEASE_INTERVAL: Duration = Duration::from_secs(60);

/// Assigns pods to nodes. Several schedulers may run at the same time: the API server checks every binding in a
/// transaction. RUST_LOG filters the log (for example info, or warn,minipod_scheduler=debug). MINIPOD_LOG_FORMAT=json
/// writes it as JSON.
#[derive(Debug, Parser)]
#[command(name = "minipod-scheduler", version = minipod_component_base::version::full(), about, args_conflicts_with_subcommands = true)]
struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
    /// Addresses of API servers, https://HOST:PORT or http://HOST:PORT, separated by commas. If one does not respond,
    /// the scheduler uses the next. [default: those of --kubeconfig, or else http://127.0.0.1:7650]
    #[arg(long, env = "MINIPOD_SERVER")]
    server: Option<Servers>,
    /// Join token from `minictl token create --for=scheduler`. It is needed only once: afterwards the scheduler's
    /// credentials are in --kubeconfig.
    #[arg(long, env = "MINIPOD_JOIN", hide_env_values = true, value_name = "TOKEN", requires = "kubeconfig")]
    join: Option<JoinToken>,
    /// Kubeconfig file with the scheduler's credentials. The client certificate in it is renewed automatically.
    #[arg(long, env = "MINIPOD_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Schedule the pods with this schedulerName.
    #[arg(long, env = "MINIPOD_SCHEDULER_NAME", default_value = "default-scheduler")]
    name: String,
    /// spread prefers emptier nodes, pack prefers fuller ones.
    #[arg(long, env = "MINIPOD_SCHEDULER_PROFILE", default_value = "spread")]
    profile: Profile,
    /// Schedules only one shard of the pods, INDEX/COUNT (from 0), so that several schedulers with one name share the
    /// work. All pods of a group are in one shard.
    #[arg(long, env = "MINIPOD_SCHEDULER_SHARD", default_value = "0/1", value_parser = shard)]
    shard: (u32, u32),
    /// Reserve nodes for a pod or pod group that has been pending for this many seconds, so that a stream of small pods
    /// cannot starve it. This only helps if the other pods run to completion. To displace long-running pods, use
    /// priority and preemption.
    #[arg(long, env = "MINIPOD_SCHEDULER_HOLD_AFTER", default_value = "30", value_parser = clap::value_parser!(u32).range(1..=86_400))]
    hold_after_seconds: u32,
    /// Address for /healthz and /metrics.
    #[arg(long, env = "MINIPOD_SCHEDULER_METRICS_LISTEN")]
    metrics_listen: Option<SocketAddr>,
    /// Validate the flags and environment variables, print a report as JSON, and exit. Changes nothing.
    #[arg(long)]
    check: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Sim(Sim),
}

fn shard(text: &str) -> Result<(u32, u32), String> {
    let wrong = || format!("{text:?} is no shard: want INDEX/COUNT with INDEX below COUNT, such as 0/4");
    let (index, count) = text.split_once('/').ok_or_else(wrong)?;
    let (index, count) = index.parse().ok().zip(count.parse().ok()).ok_or_else(wrong)?;
    if index < count { Ok((index, count)) } else { Err(wrong()) }
}

/// The command-line definition.
#[must_use]
pub fn command() -> clap::Command {
    <Flags as clap::CommandFactory>::command()
}

/// Runs the scheduler with these command-line arguments.
pub fn main(words: Vec<OsString>) -> ExitCode {
    let mut flags = Flags::parse_from(words);
    let done = match flags.command.take() {
        Some(Command::Sim(sim)) => sim::cli::run(sim),
        None => match runtime() {
            Ok(runtime) if flags.check => return runtime.block_on(async { check(&flags) }).print("minipod-scheduler"),
            Ok(runtime) => runtime.block_on(serve(flags)),
            Err(error) => Err(format!("start the runtime: {error}")),
        },
    };

    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("minipod-scheduler: {problem}");
            ExitCode::FAILURE
        }
    }
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().on_thread_park(memory::release_if_requested).enable_all().build()
}

async fn release_memory_regularly() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        memory::request_release();
    }
}

/// Needs a runtime.
fn check(flags: &Flags) -> DaemonReport {
    let mut report = DaemonReport::default();
    report.check_option(telemetry::init());
    report.ports.extend(flags.metrics_listen.map(|address| Port::required(address, "--metrics-listen")));

    // The API server of this machine may write the file later.
    if let Some(path) = flags.kubeconfig.as_ref().filter(|path| flags.join.is_none() && !path.exists()) {
        let message = format!("--kubeconfig {}: there is no such file", path.display());
        report.findings.push(Finding::warning(Check::Credentials, message, "give a --join token, or mount its disk"));
    }
    report
}

/// Returns the API server addresses and the scheduler's credentials (`DaemonLogin`), if any. Starts the certificate
/// renewal task.
async fn load_credentials(flags: &Flags) -> Result<Options, String> {
    let named = flags.server.clone().map(Options::from);
    let Some(path) = &flags.kubeconfig else { return Ok(named.unwrap_or_default()) };
    let token = flags.join.as_ref().map(|token| at_servers(token, flags.server.as_ref()));
    let identity = DaemonLogin::open(path, token.as_ref(), &flags.name).await.map_err(|error| error.to_string())?;
    let identity = identity.ok_or_else(|| {
        format!("--kubeconfig {}: there is no such file; give a --join token, or mount its disk", path.display())
    })?;
    let options = named.unwrap_or_else(|| Options { servers: identity.servers.clone(), ..Options::default() });
    let options = Options { credentials: Some(identity.credentials.clone()), ..options };
    tokio::spawn(async move { identity.keep_renewed().await });
    Ok(options)
}

async fn serve(flags: Flags) -> Result<(), String> {
    minipod_component_base::panics::abort_on_panic();
    telemetry::init().map_err(|error| error.to_string())?;
    let shutdown = Shutdown::on_signals().map_err(|error| format!("listen to signals: {error}"))?;
    let options = tokio::select! {
        options = load_credentials(&flags) => options?,
        () = shutdown.requested() => return Ok(()),
    };
    let client = Client::new(&options).map_err(|error| error.to_string())?;
    let registry = Arc::new(Registry::default());
    let loop_health = Arc::new(LoopHealth::default());

    let health = Arc::clone(&loop_health);
    minipod_installation::notify::spawn(move || health.check());
    if let Some(address) = flags.metrics_listen {
        let health = Arc::clone(&loop_health);
        http::serve(address, Arc::clone(&registry), Arc::new(move || health.check()), shutdown.clone())
            .await
            .map_err(|error| format!("listen on {address} for /healthz and /metrics: {error}"))?;
    }

    let settings = Settings {
        name: flags.name,
        shard: flags.shard,
        profile: flags.profile,
        reserve_after_ms: i64::from(flags.hold_after_seconds) * 1000,
    };
    tracing::info!(name = %settings.name, server = client.servers(), "scheduling");

    // The release runs on the loop's thread, which is not one of the runtime's.
    tokio::select! {
        () = run::run(client, settings, &registry, loop_health, shutdown) => {}
        () = release_memory_regularly() => {}
    }
    telemetry::flush();
    Ok(())
}
