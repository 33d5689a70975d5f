//! Gives this machine's API server a DNS name, so that other machines find it again after its public address changes.

use std::net::{IpAddr, ToSocketAddrs};

use minictl_core::console::{print_note, print_warning};
use minictl_core::error::CliError;
use minictl_core::members::SECURE_PORT;
use minipod_component_base::ip;
use minipod_fs::ignore_absence;
use minipod_identity::connect::{OWN_ADDRESS_FILE, OWN_NAME_FILE, is_own_name, own_address};

use super::Service;
use super::address::{ADVERTISE, write_line};
use super::options::OptionsFile;

/// The API server's environment variable with additional hosts for its certificate.
const CERTIFIED_HOSTS: &str = "MINIPOD_TLS_SAN";
const NODE_IP: &str = "MINIPOD_NODE_IP";
const BEHIND_NAT: &str = "MINIPOD_BEHIND_NAT";

/// Configures the API server to advertise this name. Its certificate keeps the former host, at which the existing nodes
/// connect to learn the name.
pub fn advertise(options: &mut OptionsFile, name: &str) {
    let before = options.get(ADVERTISE).unwrap_or_default();
    let (former_host, port) = before.rsplit_once(':').unwrap_or_default();
    let port = port.parse().unwrap_or(SECURE_PORT);
    options.set(ADVERTISE, &format!("{name}:{port}"));

    let former_host = former_host.trim_matches(['[', ']']);
    let certified = options.get(CERTIFIED_HOSTS).unwrap_or_default();
    let mut hosts = Vec::from_iter(certified.split(',').map(str::trim).filter(|host| !host.is_empty()));
    if !former_host.is_empty() && former_host != name && !hosts.contains(&former_host) {
        hosts.push(former_host);
        options.set(CERTIFIED_HOSTS, &hosts.join(","));
    }
}

/// Saves the name for the clients on this machine, and prepares its node for an address that changes.
pub(super) fn save(name: &str) -> Result<(), CliError> {
    let former_address = own_address();
    if is_own_name(name) && former_address.is_none() {
        return Ok(());
    }

    let resolved = Vec::from_iter((name, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()));
    if resolved.is_empty() {
        print_warning!("the name {name} has no address yet; other machines can join once it leads to this machine");
    }

    let mut agent = OptionsFile::read(Service::Agent)?;
    match former_address {
        Some(address) if is_outdated(address, &resolved) => {
            print_note!(
                "{name} does not lead to {address} any more, so the node advertises an address of this machine"
            );
            agent.remove(NODE_IP);
            ignore_absence(std::fs::remove_file(OWN_ADDRESS_FILE))
                .map_err(CliError::file("remove", OWN_ADDRESS_FILE))?;
        }
        Some(address) => print_note!("the node keeps the address {address}; when that changes, run this command again"),
        None => {}
    }

    // The node connects at loopback, so the API server cannot detect the NAT.
    if is_behind_nat(&resolved, ip::is_own) && agent.get(BEHIND_NAT).is_none() {
        agent.set(BEHIND_NAT, "true");
    }
    agent.save()?;

    write_line(OWN_NAME_FILE, name)
}

/// Whether the saved address is that of a router which now has another one. While the name leads there, it may be a
/// cloud's fixed address, which the node needs.
fn is_outdated(saved: IpAddr, resolved: &[IpAddr]) -> bool {
    let has_successor = resolved.iter().any(|address| address.is_ipv4() == saved.is_ipv4() && !ip::is_own(*address));
    has_successor && !resolved.contains(&saved) && !ip::is_own(saved)
}

/// Whether a machine may be behind NAT, given the addresses of its name. A machine can have a public IPv6 address while
/// its IPv4 address is the router's.
fn is_behind_nat(resolved: &[IpAddr], is_own: impl Fn(IpAddr) -> bool) -> bool {
    resolved.is_empty() || resolved.iter().any(|address| !is_own(*address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_server_keeps_its_port_and_stays_valid_at_its_former_host() {
        for (before, advertised, certified) in [
            ("", "home.example:6443", ""),
            ("MINIPOD_ADVERTISE=home.example:7443", "home.example:7443", ""),
            ("MINIPOD_ADVERTISE=[2001:db8::1]:7443", "home.example:7443", "2001:db8::1"),
            ("MINIPOD_ADVERTISE=192.0.2.1:6443\nMINIPOD_TLS_SAN=\"a, b\"", "home.example:6443", "a,b,192.0.2.1"),
            ("MINIPOD_ADVERTISE=old.example:6443\nMINIPOD_TLS_SAN=old.example", "home.example:6443", "old.example"),
        ] {
            let mut options = OptionsFile::of_text(before);

            advertise(&mut options, "home.example");

            assert_eq!(options.get(ADVERTISE).as_deref(), Some(advertised), "{before}");
            assert_eq!(options.get(CERTIFIED_HOSTS).unwrap_or_default(), certified, "{before}");
        }
    }

    #[test]
    fn a_saved_address_stays_until_the_name_leads_to_another_router() {
        // No machine has these addresses (RFC 5737).
        let saved = IpAddr::from([192, 0, 2, 1]);
        for (resolved, want) in
            [("", false), ("192.0.2.1", false), ("127.0.0.1", false), ("2001:db8::1", false), ("192.0.2.9", true)]
        {
            let addresses = Vec::from_iter(resolved.split_whitespace().map(|text| text.parse().expect(text)));

            assert_eq!(is_outdated(saved, &addresses), want, "{resolved}");
        }
    }

    #[test]
    fn only_a_name_with_the_machines_own_addresses_rules_out_nat() {
        for (resolved, want) in [("", true), ("192.0.2.1 2001:db8::1", true), ("2001:db8::1", false)] {
            let addresses = Vec::from_iter(resolved.split_whitespace().map(|text| text.parse().expect(text)));

            assert_eq!(is_behind_nat(&addresses, |address| address.is_ipv6()), want, "{resolved}");
        }
    }
}
