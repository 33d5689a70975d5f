//! The agent's main function. It locks its directories, takes over the pods that are running, and connects to the API
//! server. When the agent exits, the containers keep running. Only SIGPWR, which announces the machine's shutdown,
//! makes the agent stop the containers first.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use crate::agent::Agent;
use crate::agent::disks::DiskWatcher;
use crate::api::dialer::Dialer;
use crate::config::Config;
use crate::node::{dns, gateway, virtual_ips};
use crate::paths::Paths;
use crate::pod::failpoints;
use crate::{check, report, reset};
use minipod_client::Servers;
use minipod_client::daemon::{DaemonLogin, at_servers};
use minipod_component_base::data_marker::DataMarker;
use minipod_component_base::shutdown::Shutdown;
use minipod_component_base::{http, telemetry};
use minipod_podshim::cgroup::Cgroups;
use tokio::signal::unix::{SignalKind, signal};

/// How long an exiting agent waits for running operations on pods, such as the start of a container. After its next
/// start, the agent repeats the unfinished operations.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The definition of the command line.
#[must_use]
pub fn command() -> clap::Command {
    <Config as clap::CommandFactory>::command()
}

/// Runs the agent with this command line, until a signal stops it.
pub fn main(words: Vec<OsString>) -> ExitCode {
    match words.get(1).and_then(|first| first.to_str()) {
        Some(dns::FLAG) => return to_exit_code(dns::serve(&words[2..])),
        Some(gateway::process::FLAG) => return to_exit_code(gateway::process::serve(&words[2..])),
        Some(virtual_ips::process::FLAG) => return to_exit_code(virtual_ips::process::serve(&words[2..])),
        _ => {}
    }

    let (config, has_servers) = Config::read(words);
    if config.check {
        return check::run(&config);
    }
    if let Some(extent) = config.reset {
        return to_exit_code(reset::run(&config, extent));
    }

    minipod_component_base::memory::avoid_huge_pages();
    let _failpoints = failpoints::arm();
    // Two threads are enough: the pods' tasks mostly wait, and blocking calls have threads of their own.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_keep_alive(Duration::from_secs(2))
        .on_thread_park(minipod_component_base::memory::release_if_requested)
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => {
            let outcome = runtime.block_on(run(config, has_servers));
            runtime.shutdown_timeout(DRAIN_TIMEOUT);
            outcome
        }
        Err(error) => Err(format!("start the runtime: {error}")),
    };
    to_exit_code(outcome)
}

fn to_exit_code(outcome: Result<(), String>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("minipod-nodeagent: {problem}");
            ExitCode::FAILURE
        }
    }
}

async fn run(mut config: Config, has_servers: bool) -> Result<(), String> {
    minipod_component_base::panics::abort_on_panic();
    telemetry::init().map_err(|error| report::chain(&error))?;
    if !nix::unistd::geteuid().is_root() {
        return Err("this needs root: it makes namespaces, mounts and cgroups".to_owned());
    }
    if let Err(error) = Cgroups::mount_own_hierarchy() {
        tracing::warn!(error = report::chain(&error), "pods may not start with this container's cgroups");
    }

    let shutdown = Shutdown::on_signals().map_err(|error| format!("take signals: {error}"))?;
    let mut power_off = signal(SignalKind::from_raw(libc::SIGPWR)).map_err(|error| format!("take signals: {error}"))?;
    let periods = config.shutdown_periods()?;
    let mark = config.data_mark.clone().map(DataMarker);
    let starts = Paths::new(&config.run_dir, &config.data_dir).starts();
    let wait_and_load_credentials = async {
        if let Some(mark) = &mark {
            mark.wait(&starts, || starts.exists()).await;
        }
        load_credentials(&config).await
    };
    let auth = tokio::select! {
        // If credentials are available immediately, SIGPWR must be handled later, once the agent can stop its pods.
        biased;
        auth = wait_and_load_credentials => auth?,
        _ = power_off.recv() => return Ok(()),
        () = shutdown.requested() => return Ok(()),
    };
    if let Some(auth) = auth.as_ref().filter(|_| !has_servers) {
        config.server = Servers::new(auth.servers.iter().map(String::as_str)).map_err(|error| error.to_string())?;
    }

    let dialer = Dialer { credentials: auth.as_ref().map(|auth| auth.credentials.clone()) };
    let agent = Arc::new(Agent::new(&config, dialer).map_err(|error| report::chain(&error))?);
    if let Some(auth) = auth {
        if let Some(mark) = &mark {
            mark.set(&starts);
        }
        let agent = agent.clone();
        tokio::spawn(async move { auth.keep_renewed_at(|| agent.known_servers()).await });
    }

    serve_metrics(&agent, &config, shutdown.clone()).await?;
    tokio::select! {
        biased;
        () = Box::pin(agent.wait_for_supported_level()) => {}
        _ = power_off.recv() => return Ok(()),
        () = shutdown.requested() => return Ok(()),
    }

    agent.open_kubelet_port(&config).await?;
    agent.prepare_machine(&config);
    // It has its own task, because file access in the other loops may hang with the disk.
    tokio::spawn(DiskWatcher::start(agent.clone()).await.run());
    restore_network(&agent).await;
    let housekeeper = agent.housekeeper();
    let adopted = agent.adopt_pods();
    tracing::info!(node = agent.host.node.name, adopted, "the agent is up");

    let mut is_shut_down = false;
    let until_end = async {
        tokio::select! {
            biased;
            // The first SIGTERM does not interrupt the shutdown of the pods. A second SIGTERM terminates the process.
            _ = power_off.recv() => {
                agent.shut_down(periods).await;
                is_shut_down = true;
            }
            () = shutdown.requested() => {}
        }
    };
    tokio::select! {
        // Never returns.
        () = agent.run_sessions() => {}
        // Neither returns.
        ((), ()) = async { tokio::join!(agent.keep_boot_record(), agent.run_without_server()) } => {}
        // Returns only when the runtime shuts down.
        () = housekeeper.run() => {}
        // Maintains the images that were loaded into the cluster. Returns only when the runtime shuts down.
        () = agent.host.images.maintain_cluster_images() => {}
        // Keeps a pre-started pod supervisor (shim) ready for the next pod. Never returns.
        () = agent.maintain_spare() => {}
        // Never returns.
        () = agent.run_device_plugins() => {}
        // Never returns.
        () = agent.run_volume_manager() => {}
        // Never returns.
        () = agent.retry_machine_preparation(&config) => {}
        // Never returns.
        () = agent.host.network.run_repairs() => {}
        // Never returns.
        () = agent.host.network.run_node_probes() => {}
        // Never returns.
        () = agent.host.network.run_path_updates() => {}
        // Never returns.
        () = agent.host.services.run(|refused| {
            agent.host.node.update_observations(|node| node.refused_ports = refused);
        }) => {}
        // Never returns.
        () = agent.host.policies.run() => {}
        // Never returns.
        () = agent.gateway.run(|gateway| agent.host.node.update_observations(|node| node.gateway = gateway)) => {}
        // Never returns.
        () = agent.keep_access_log() => {}
        // Never returns.
        () = agent.confirm_routing() => {}
        // Never returns.
        () = agent.run_virtual_ips() => {}
        // Never returns.
        () = agent.run_watchdog() => {}
        // Detects idle pods, and wakes them on demand. Never returns.
        () = agent.run_sleep_manager() => {}
        // Never returns.
        () = agent.warnings.run() => {}
        // Never returns.
        () = agent.warnings.watch_backends(config.problem_haste) => {}
        // Returns only when the runtime shuts down.
        () = agent.warnings.watch_pod_network(config.problem_haste) => {}
        // Never returns.
        () = agent.run_scrubber(&config) => {}
        () = until_end => {}
    }

    let pods = agent.drain(DRAIN_TIMEOUT).await;
    if is_shut_down {
        tracing::info!(pods, "the agent ends; its pods wait for its next start");
    } else {
        tracing::info!(pods, "the agent ends; its pods run on");
    }

    telemetry::flush();
    Ok(())
}

/// Applies the network state that the previous run has saved.
async fn restore_network(agent: &Agent) {
    agent.use_level().await;
    agent.host.network.open_saved().await;
    agent.host.policies.apply().await;
    agent.reserve_servers();
    agent.host.services.apply().await;

    // Do this before registering, so that a running gateway (ingress proxy) does not drop out of the node's status.
    let gateway = agent.gateway.apply().await;
    agent.host.node.update_observations(|node| node.gateway = gateway);
}

/// Loads the node's credentials for the API servers. With a new token in `--join`, the node first joins the cluster to
/// get them.
async fn load_credentials(config: &Config) -> Result<Option<DaemonLogin>, String> {
    let hostname = nix::unistd::gethostname().map_err(|error| format!("read the host name: {error}"))?;
    let path = config.kubeconfig_path();
    let name = config.node_name(&hostname.to_string_lossy());
    let token = config.join.as_ref().map(|token| at_servers(token, Some(&config.server)));
    DaemonLogin::open(&path, token.as_ref(), &name).await.map_err(|error| report::chain(&error))
}

/// Serves metrics and health. The agent is healthy when it can run pods and report their state.
async fn serve_metrics(agent: &Arc<Agent>, config: &Config, shutdown: Shutdown) -> Result<(), String> {
    let registry = agent.host.metrics.registry.clone();
    let health = agent.clone();
    let health = move || health.health();
    minipod_installation::notify::spawn(health.clone());

    let listen = config.metrics_listen;
    let served = http::serve(listen, registry, Arc::new(health), shutdown).await;
    served.map(drop).map_err(|error| format!("serve metrics: {listen}: {error}"))
}
