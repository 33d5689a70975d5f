//! `--check`: validates the agent's options and the machine, and starts a trial container. It is safe beside a running
//! agent, and leaves nothing behind.

mod trial;
mod workspace;

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use minipod_component_base::shutdown::Shutdown;
use minipod_component_base::telemetry;
use minipod_podshim::cgroup::Cgroups;
use minipod_preflight::{Check, DaemonReport, Finding, Port, PortUse};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::config::Config;
use crate::paths::Paths;
use crate::report::chain;
use crate::{agent, migrate, net};

const PROGRAM: &str = "minipod-nodeagent";

/// Runs all checks, and prints the report. The process must not have other threads yet.
pub fn run(config: &Config) -> ExitCode {
    // A start may remount the cgroups. In a mount namespace of its own, the check can do so without a lasting effect.
    let propagation = MsFlags::MS_REC | MsFlags::MS_SLAVE;
    let isolated = unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(None::<&str>, "/", None::<&str>, propagation, None::<&str>));
    if isolated.is_ok() {
        // The trial container reports cgroups that do not work.
        let _ = Cgroups::mount_own_hierarchy();
    }

    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(check(config)).print(PROGRAM),
        Err(error) => {
            eprintln!("{PROGRAM}: start the runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn check(config: &Config) -> DaemonReport {
    let mut report =
        DaemonReport { ports: ports(config), directories: vec![config.data_dir.clone()], ..DaemonReport::default() };

    report.check_option(telemetry::init().map_err(|error| chain(&error)));
    report.check_option(config.shutdown_periods());
    report.check_option(config.eviction_rules());
    report.check_option(config.image_rules());
    report.check_option(config.registries());
    report.check_option(config.kubelet_port.check_certificate());
    let run_dir = report.check_option(agent::check_run_dir(config));

    if !nix::unistd::geteuid().is_root() {
        report.findings.push(Finding::error(Check::Container, "a trial container needs root", "run it with sudo"));
        return report;
    }

    report.findings.extend(migrate::check(&Paths::new(&config.run_dir, &config.data_dir), &config.cgroup_root));

    let network = tokio::task::spawn_blocking(check_network);
    if run_dir.is_some() {
        // With the handlers installed, a first Ctrl-C lets the trial finish and clean up.
        let _signals = Shutdown::on_signals();
        report.findings.extend(trial::run(config).await);
    }
    report.findings.extend(network.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
    report
}

fn ports(config: &Config) -> Vec<Port> {
    let mut ports = vec![Port::required(config.metrics_listen, "--metrics-listen")];
    ports.extend(config.kubelet_port.kubelet_listen.map(|address| Port::required(address, "--kubelet-listen")));

    // The cluster decides which of these the node uses.
    for (number, flag) in [(config.wireguard_port, "--wireguard-port"), (config.tunnel_port, "--tunnel-port")] {
        let port = Port::required((Ipv4Addr::UNSPECIFIED, number).into(), flag);
        ports.push(Port { used_for: PortUse::PodNetwork, is_required: false, ..port });
    }
    ports
}

fn check_network() -> Vec<Finding> {
    let mut findings = Vec::new();

    if let Err(error) = net::requirements::check_nft() {
        let remedy = "install the package nftables, and the kernel modules for nftables and NAT";
        findings.push(Finding::error(Check::Container, format!("cannot load firewall rules: {error}"), remedy));
    }

    match net::requirements::check_links() {
        Ok(()) => {}
        // The agent itself creates links through netlink.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            findings.push(Finding::warning(Check::Container, error.to_string(), "install the package iproute2"));
        }
        Err(error) => findings.push(Finding::error(
            Check::Container,
            format!("cannot create the links of the pod network: {error}"),
            "install the kernel modules bridge and veth; after a kernel update, reboot",
        )),
    }
    findings
}
