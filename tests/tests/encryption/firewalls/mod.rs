//! Runs a node beside the real ufw, firewalld, nftables, iptables, systemd-networkd and wg-quick. A *cell* of this
//! matrix sets up one program before or after the node's agent starts, and later reloads it. After both steps:
//!
//! - The pods work, or `minictl problems` names the firewall within two minutes, and its fix makes them work.
//! - The ports that answer from outside are exactly those of `minictl network ports`.
//! - No packet between the machines has carried a marker in plain text.
//!
//! All cells share one cluster, and each begins with a boot of the tested machine. `MINIPOD_FIREWALL_CELLS` selects
//! cells by comma-separated parts of their names, such as `firewalld,ufw/after`.

pub mod host;
mod ports;
mod scan;

use std::time::{Duration, Instant};

use minipod_proto::publishing::{POLICY_ALL, POLICY_LABEL, POLICY_REQUESTED};
use minipod_tests::capture::Capture;
use minipod_tests::cluster::bin_dir;
use minipod_tests::wait;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{WanCluster, pod_of, until};
use serde_json::Value;

use super::markers::{self, Talkers, until_all_arrive};
use super::{MARKER, plain_packets};
use host::Host;
use ports::Exposure;
use scan::Port;

/// The site whose machine runs the programs.
const TESTED: Site = Site::Rented;
/// The other nodes, which must never be blamed.
const HEALTHY: [Site; 2] = [Site::Hub, Site::Home];
/// Leaves the tested machine's replies to the port scans out of a capture.
const WITHOUT_SCANS: &str = "not (src host 198.18.1.10 and dst host 198.18.1.1)";

/// How long pods may be cut off before a problem names the cause. The test does not shorten minipod's timers.
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(120);
/// The kinds of problems that report pods which are cut off.
const NETWORK_PROBLEMS: [&str; 2] = ["PodTrafficBlocked", "PodNetworkBroken"];
/// The ports that each firewall of `programs.sh` admits.
const ADMITTED: &[Port] = &[Port::Tcp(22), Port::Tcp(80), Port::Udp(7657)];

#[derive(Clone, Copy)]
struct Program {
    /// `programs.sh` has the functions `start_NAME` and `reload_NAME`.
    name: &'static str,
    /// The name that a problem must give. Beside a program that is no firewall, the pods must simply work.
    firewall: Option<&'static str>,
}

const PROGRAMS: [Program; 7] = [
    Program { name: "ufw", firewall: Some("ufw") },
    Program { name: "ufw_reject", firewall: Some("ufw") },
    Program { name: "firewalld", firewall: Some("firewalld") },
    Program { name: "nftables", firewall: Some("nftables") },
    Program { name: "iptables_reject", firewall: Some("iptables") },
    Program { name: "networkd", firewall: None },
    Program { name: "wg_quick", firewall: None },
];

#[derive(Clone, Copy)]
struct Cell {
    program: Program,
    is_before_agent: bool,
}

impl Cell {
    fn name(self) -> String {
        format!("{}/{}", self.program.name, if self.is_before_agent { "before" } else { "after" })
    }
}

#[test]
fn beside_ufw_the_pods_work_and_only_the_listed_ports_answer() {
    WanCluster::run(&[Site::Home], |world| run_cells(world, "ufw/after"));
}

mod long {
    use super::*;

    #[test]
    fn pods_work_or_a_problem_names_the_firewall() {
        WanCluster::run(&[Site::Home], |world| {
            run_cells(world, &std::env::var("MINIPOD_FIREWALL_CELLS").unwrap_or_default());
        });
    }
}

fn run_cells(world: &mut WanCluster, selection: &str) {
    let cells = selected_cells(selection);
    ports::publish(world);
    let _talkers = Talkers::start(world);
    let checks = PodChecks::new(world);

    // The tested machine reaches the VPN's server through the backbone, like any other site.
    let vpn_server = Host::boot(&world.internet().router(Site::Cabin));
    vpn_server.run("start_vpn_server");

    world.part("the control of the capture", markers::the_capture_sees_plain_text);
    world.part("the ports without a firewall", |world| {
        for site in [TESTED, Site::Hub, Site::Home] {
            ports::until_list_matches_scan(world, Exposure { site, publishes_only_requested: false, admitted: None });
        }
    });

    let summary = Vec::from_iter(cells.into_iter().map(|cell| run_cell(world, &checks, cell)));
    eprintln!("--- the cells\n{}", summary.join("\n"));
}

fn selected_cells(selection: &str) -> Vec<Cell> {
    let mut cells = Vec::new();
    for program in PROGRAMS {
        cells.extend([true, false].map(|is_before_agent| Cell { program, is_before_agent }));
    }

    let names = Vec::from_iter(cells.iter().map(|cell| cell.name()));
    for part in selection.split(',') {
        assert!(names.iter().any(|name| name.contains(part)), "MINIPOD_FIREWALL_CELLS has {part:?}; want {names:?}");
    }

    cells.retain(|cell| selection.split(',').any(|part| cell.name().contains(part)));
    cells
}

/// Returns the cell's line of the summary.
fn run_cell(world: &mut WanCluster, checks: &PodChecks, cell: Cell) -> String {
    let start = Instant::now();
    let name = cell.name();
    let backbone = world.internet().backbone();
    let mut outcomes = Vec::new();
    let mut has_passed = false;

    // The capture is checked even if the steps fail.
    world.part(&format!("no plain text in {name}"), |world| {
        let mut has_ended = false;
        let capture = Capture::during(&backbone, WITHOUT_SCANS, || {
            world.part(&name, |world| {
                set_up_and_reload(world, checks, cell, &mut outcomes);
                has_ended = true;
            });
        });
        capture.assert_hides(MARKER, &plain_packets(&world.cluster));
        has_passed = has_ended;
    });

    let verdict = if has_passed { "ok" } else { "FAILED" };
    format!("{name:<23} {verdict:<6} {:>3} s  {}", start.elapsed().as_secs(), outcomes.join("; "))
}

/// The node publishes all Services at first, and only the requested ones after the reload.
fn set_up_and_reload(world: &mut WanCluster, checks: &PodChecks, cell: Cell, outcomes: &mut Vec<String>) {
    let Program { name, firewall } = cell.program;
    let set_policy = |policy| format!("label node {} --overwrite {POLICY_LABEL}={policy}", TESTED.name());
    world.minictl(&set_policy(POLICY_ALL));

    let host = world.reboot_with(TESTED, |machine| {
        let host = Host::boot(machine);
        if cell.is_before_agent {
            host.run(&format!("start_{name}"));
        }
        host
    });
    if !cell.is_before_agent {
        until("the pods to work without the program", || checks.run(world));
        host.run(&format!("start_{name}"));
    }

    for (step, is_reloaded) in [("set up", false), ("reloaded", true)] {
        if is_reloaded {
            world.minictl(&set_policy(POLICY_REQUESTED));
            host.run(&format!("reload_{name}"));
        }

        outcomes.push(format!("{step}: {}", until_pods_work(world, checks, &host, firewall)));
        until_all_arrive(world);

        let admitted = firewall.map(|_| ADMITTED);
        let exposure = Exposure { site: TESTED, publishes_only_requested: is_reloaded, admitted };
        outcomes.push(format!("{} ports", ports::until_list_matches_scan(world, exposure)));

        until("the end of the network's problems", || match &network_problems(world)?[..] {
            [] => checks.run(world),
            problems => Err(format!("{problems:?}")),
        });
    }
}

/// Waits until the pods work, and applies the fix of a problem that names the firewall. Returns what happened.
fn until_pods_work(world: &WanCluster, checks: &PodChecks, host: &Host, firewall: Option<&str>) -> String {
    let start = Instant::now();
    let diagnosis = wait::at_most(DIAGNOSIS_LIMIT, "working pods, or a problem that names the firewall", || {
        let Err(failure) = checks.run(world) else { return Ok(None) };
        let problems = network_problems(world)?;
        let names_firewall = |problem: &&Value| firewall.is_some_and(|name| field(problem, "cause").contains(name));
        match problems.iter().find(names_firewall) {
            Some(problem) => Ok(Some(problem.clone())),
            None => Err(format!("{failure}\nproblems: {problems:?}")),
        }
    });
    let seconds = start.elapsed().as_secs();
    let Some(problem) = diagnosis else { return format!("pods work after {seconds} s") };

    eprintln!("{problem:#}");
    let commands = Vec::from_iter(field(&problem, "remedy").split('`').skip(1).step_by(2));
    assert!(!commands.is_empty(), "the problem has no command that fixes it: {problem}");
    for command in commands {
        host.run(command);
    }

    until("the pods to work after the fix", || checks.run(world));
    format!("{} after {seconds} s, fixed", field(&problem, "kind"))
}

/// The lasting problems of the pod network. Also asserts that no healthy node is blamed or tainted.
fn network_problems(world: &WanCluster) -> Result<Vec<Value>, String> {
    let list: Value = serde_json::from_str(&world.try_minictl("problems -o json")?).expect("JSON");
    let mut problems = list["problems"].as_array().expect("a list of problems").clone();
    problems.retain(|problem| NETWORK_PROBLEMS.contains(&field(problem, "kind")));

    for site in HEALTHY {
        let name = site.name();
        assert!(problems.iter().all(|problem| problem["name"] != name), "node {name} is blamed: {problems:?}");
        let taints = world.try_minictl(&format!("get node {name} -o jsonpath={{.spec.taints}}"))?;
        assert!(!taints.contains("network-unavailable"), "node {name} is tainted: {taints}");
    }
    Ok(problems)
}

fn field<'a>(problem: &'a Value, name: &str) -> &'a str {
    problem[name].as_str().unwrap_or_default()
}

/// Checks what the pods need from the network, with new connections.
struct PodChecks {
    /// A script for a pod's network namespace that queries DNS, and calls a Service on another node and the API.
    script: String,
}

impl PodChecks {
    fn new(world: &WanCluster) -> PodChecks {
        let resolver = world.minictl(&format!("exec {} -- cat /etc/resolv.conf", pod_of(TESTED)));
        let nameserver = resolver.lines().find_map(|line| line.strip_prefix("nameserver ")).expect("a nameserver");
        let cluster_ip = |name: &str| world.minictl(&format!("get service {name} -o jsonpath={{.spec.clusterIP}}"));

        let script = format!(
            "set -x
            timeout 2 busybox nslookup -type=a kubernetes.default.svc.cluster.local {nameserver} >/dev/null
            timeout 2 busybox wget -qO /dev/null http://{service}:{port}/{MARKER}
            timeout 5 {minictl} --kubeconfig {kubeconfig} --server https://{api}:443 get namespace default",
            service = cluster_ip(&format!("port-{}", ports::ORDINARY)).trim(),
            port = ports::ORDINARY,
            minictl = bin_dir().join("minictl").display(),
            kubeconfig = world.cluster.local.admin_kubeconfig().display(),
            api = cluster_ip("kubernetes").trim(),
        );
        PodChecks { script }
    }

    /// The tested node's pod and each other node's pod call each other. Then the former runs the script.
    fn run(&self, world: &WanCluster) -> Result<(), String> {
        let fetch = |address: &str| format!("timeout 2 busybox wget -qO /dev/null http://{address}:8080/{MARKER}");
        let (tested_address, tested) = world.pod(&pod_of(TESTED));
        for site in HEALTHY {
            let (address, other) = world.pod(&pod_of(site));
            tested.try_run(&fetch(&address))?;
            other.try_run(&fetch(&tested_address))?;
        }
        tested.try_run(&self.script).map(drop)
    }
}
