//! What `minictl join` does before a machine with a public address becomes a node: it lists the ports that the node
//! would open, and lets the user choose which Services the node publishes.

use std::io::{BufRead, IsTerminal, stderr, stdin};
use std::net::Ipv4Addr;

use minictl_core::commands::machine::{MachineArgs, PublishPolicy};
use minictl_core::console::{print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::network::view::ports;
use minipod_client::{Client, daemon};
use minipod_identity::join::JoinToken;
use minipod_proto::Resource;
use minipod_proto::node_pages::KUBELET_PORT;
use minipod_proto::publishing::{self, POLICY_ALL, POLICY_LABEL, POLICY_REQUESTED};
use minipod_proto::v1::{JoiningMachine, Node, OpenPort};

use super::join::{describe_machine, node_name};
use crate::services::Service;
use crate::services::options::OptionsFile;

/// The environment variable of the agent's `--publish`.
const POLICY_VARIABLE: &str = "MINIPOD_PUBLISH";

/// Writes the policy into the agent's options.
pub fn save(policy: PublishPolicy, options: &mut OptionsFile) {
    options.set(POLICY_VARIABLE, policy.name());
}

/// Settles the policy of a machine that will run the agent's service. Returns `machine` with the user's choice. Changes
/// nothing, and does not use the token.
pub async fn choose(token: &JoinToken, machine: &MachineArgs) -> Result<MachineArgs, CliError> {
    let options = OptionsFile::read(Service::Agent)?;
    let saved = options.flag("--publish").or_else(|| options.get(POLICY_VARIABLE));
    if is_settled(machine.publish, saved.as_deref()) {
        return Ok(machine.clone());
    }

    // The join itself reports an invalid name.
    let name = node_name(machine).unwrap_or_default();
    let joining = with_labels(describe_machine(machine)?, &name, &options.flags());
    let Some(address) = public_address(&joining) else { return Ok(machine.clone()) };

    let mut ports = open_ports(token, joining.clone()).await?;
    ports.extend(machine.kubelet_port.then(kubelet_port));
    print_preview(address, &ports);

    if !(stdin().is_terminal() && stderr().is_terminal()) {
        print_stderr!("The node will publish future Services too. With --publish=all, join omits this warning.");
        print_stderr!("To publish only the Services that ask for it, join with --publish=requested, or run:");
        print_stderr!("  minictl label node {name} --overwrite {POLICY_LABEL}={POLICY_REQUESTED}");
        return Ok(machine.clone());
    }

    let Some(policy) = ask(&mut stdin().lock()) else {
        return Err(CliError::failed("this machine has not joined", "the token is unused, so you can try again"));
    };
    if policy == PublishPolicy::Requested {
        print_remaining_ports(token, joining).await?;
    }
    Ok(MachineArgs { publish: Some(policy), ..machine.clone() })
}

/// Whether the user needs neither the list nor the question. An earlier `all` was about other Services, and possibly
/// about another cluster.
fn is_settled(given: Option<PublishPolicy>, saved: Option<&str>) -> bool {
    given.is_some() || saved == Some(POLICY_REQUESTED)
}

/// Warns a user who will start the agent by hand on a public machine.
pub async fn warn(token: &JoinToken, name: &str) -> Result<(), CliError> {
    let joining = with_labels(daemon::this_machine(), name, &[]);
    if let Some(address) = public_address(&joining) {
        print_preview(address, &open_ports(token, joining).await?);
        print_stderr!("To publish only the Services that ask for this node, start its agent with --publish=requested.");
    }
    Ok(())
}

/// Warns if the Node's label contradicts the user's choice. Only an administrator can change a label that exists.
pub async fn warn_if_overridden(client: &Client, name: &str, policy: PublishPolicy) {
    let Ok(node) = client.get::<Node>("", name).await else { return };
    if publishing::publishes_only_requested(&node.meta().labels) != (policy == PublishPolicy::Requested) {
        let policy = policy.name();
        print_warning!(
            "--publish={policy} has no effect, because the node keeps its label {POLICY_LABEL}; an administrator can \
             change it: minictl label node {name} --overwrite {POLICY_LABEL}={policy}"
        );
    }
}

/// Adds the labels with which the agent will register. `flags` are the agent's flags.
fn with_labels(mut joining: JoiningMachine, name: &str, flags: &[String]) -> JoiningMachine {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let mut labels =
        vec![("kubernetes.io/hostname", name), ("kubernetes.io/os", "linux"), ("kubernetes.io/arch", architecture)];

    let mut words = flags.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let label = if word == "--label" { words.next() } else { word.strip_prefix("--label=") };
        labels.extend(label.and_then(|label| label.split_once('=')));
    }

    joining.node_labels = labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    joining
}

/// Services answer only on IPv4, so an IPv6 address does not count.
fn public_address(joining: &JoiningMachine) -> Option<Ipv4Addr> {
    let mut addresses = joining.hosts.iter().filter_map(|host| host.parse::<Ipv4Addr>().ok());
    addresses.find(|address| publishing::is_public_address((*address).into()))
}

fn kubelet_port() -> OpenPort {
    OpenPort {
        protocol: "TCP".to_owned(),
        port: KUBELET_PORT.into(),
        via: "Kubelet".to_owned(),
        owner: "minipod-nodeagent".to_owned(),
        host_firewall_applies: true,
        ..OpenPort::default()
    }
}

/// The ports that the machine would open as a node.
async fn open_ports(token: &JoinToken, joining: JoiningMachine) -> Result<Vec<OpenPort>, CliError> {
    Ok(daemon::preview(token, joining).await?.unwrap_or_default().ports)
}

fn print_preview(address: Ipv4Addr, ports: &[OpenPort]) {
    print_warning!("this machine has the public address {address}. As a node, it opens these ports:");
    print_table(ports);
    if ports.iter().any(|port| !port.host_firewall_applies) {
        print_stderr!(
            "LoadBalancers, node ports and hostPorts bypass the host firewall until `minictl upgrade finish`."
        );
    }
}

async fn print_remaining_ports(token: &JoinToken, mut joining: JoiningMachine) -> Result<(), CliError> {
    joining.node_labels.insert(POLICY_LABEL.to_owned(), POLICY_REQUESTED.to_owned());
    let mut remaining = open_ports(token, joining).await?;
    remaining.retain(|port| !port.host_firewall_applies);

    if !remaining.is_empty() {
        print_stderr!("These ports still bypass the host firewall:");
        print_table(&remaining);
    }
    Ok(())
}

fn print_table(open: &[OpenPort]) {
    for line in ports::preview_table(open).render(true).lines() {
        print_stderr!("  {line}");
    }
}

/// Asks until the user gives a valid answer. `None`: the user aborts, or the input ends.
fn ask(input: &mut impl BufRead) -> Option<PublishPolicy> {
    loop {
        print_stderr!("Which Services should this node publish, now and later?");
        print_stderr!("  all        every Service that is not restricted to other nodes");
        print_stderr!("  requested  only those that ask for this node");
        print_stderr!("  abort      do not join");

        let mut answer = String::new();
        if !matches!(input.read_line(&mut answer), Ok(1..)) {
            return None;
        }
        match answer.trim().to_lowercase().as_str() {
            POLICY_ALL => return Some(PublishPolicy::All),
            POLICY_REQUESTED => return Some(PublishPolicy::Requested),
            "abort" => return None,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_answer_publishes_anything() {
        for (input, want) in [
            ("all\n", Some(PublishPolicy::All)),
            (" Requested \n", Some(PublishPolicy::Requested)),
            ("\ny\na\nrequested\n", Some(PublishPolicy::Requested)),
            ("abort\nall\n", None),
            ("\n", None),
        ] {
            assert_eq!(ask(&mut input.as_bytes()), want, "{input:?}");
        }
    }

    #[test]
    fn an_earlier_consent_to_publish_everything_does_not_carry_over() {
        for (given, saved, want) in [
            (None, None, false),
            (None, Some("all"), false),
            (None, Some("requested"), true),
            (Some(PublishPolicy::All), None, true),
        ] {
            assert_eq!(is_settled(given, saved), want, "{given:?} {saved:?}");
        }
    }

    #[test]
    fn only_a_public_ipv4_address_needs_a_decision() {
        for (hosts, want) in [
            ("192.168.1.5 100.64.0.1 2001:db8::1 api.example", None),
            ("10.0.0.1 203.0.113.5", Some(Ipv4Addr::new(203, 0, 113, 5))),
        ] {
            let joining = JoiningMachine { hosts: hosts.split(' ').map(str::to_owned).collect(), ..Default::default() };
            assert_eq!(public_address(&joining), want, "{hosts}");
        }
    }

    #[test]
    fn the_preview_gets_the_labels_of_the_agents_flags() {
        let flags = ["--label=disk=ssd", "--taint=a=b:NoSchedule", "--label", "role=edge"].map(str::to_owned);
        let mut labels = with_labels(JoiningMachine::default(), "n", &flags).node_labels;
        assert_eq!(labels["kubernetes.io/hostname"], "n");

        labels.retain(|key, _| !key.starts_with("kubernetes.io/"));
        assert_eq!(labels, [("disk".into(), "ssd".into()), ("role".into(), "edge".into())].into());
    }
}
