//! The `--address` flag of `minictl init` and `join`: the IP address at which others reach this machine. Behind 1:1 NAT
//! the machine does not have that address, so the services only advertise it, and listen on all addresses. An API server
//! can have a DNS name instead, see [`super::dns_name`].

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use minictl_core::commands::machine::Address;
use minictl_core::console::print_note;
use minictl_core::error::CliError;
use minictl_core::members::SECURE_PORT;
use minipod_component_base::ip;
use minipod_fs::replace::ReadableBy;
use minipod_identity::connect::{OWN_ADDRESS_FILE, own_address};

use super::dns_name;
use super::options::{DIR, OptionsFile};
use super::store_dir::StoreDir;

/// The environment variable with the API server's advertised `HOST:PORT`.
pub const ADVERTISE: &str = "MINIPOD_ADVERTISE";
/// The API server's environment variable that opens its ports for IPv6.
const IPV6: &str = "MINIPOD_IPV6";

/// The IP address given on the command line, or else the one saved by an earlier run.
pub fn chosen(given: Option<&Address>) -> Option<IpAddr> {
    given.and_then(Address::ip).or_else(own_address)
}

/// Saves the given address for later runs, and for clients that connect to this machine's API server.
pub fn save(given: Option<&Address>) -> Result<(), CliError> {
    let address = match given {
        Some(Address::Name(name)) => return dns_name::save(name),
        Some(Address::Ip(address)) if Some(*address) != own_address() => *address,
        _ => return Ok(()),
    };
    if !ip::is_own(address) {
        print_note!("this machine does not have the address {address}, so a router must pass its packets on");
    }
    write_line(OWN_ADDRESS_FILE, &address.to_string())
}

/// Replaces a file in [`DIR`] that every user may read.
pub(super) fn write_line(file: &str, line: &str) -> Result<(), CliError> {
    std::fs::create_dir_all(DIR).map_err(CliError::file("make directory", DIR))?;
    Ok(minictl_core::files::write(Path::new(file), format!("{line}\n").as_bytes(), ReadableBy::Umask)?)
}

/// Makes a new API server listen on IPv6 too, unless its options say otherwise. An existing one is left unchanged,
/// because its firewall may cover only IPv4.
pub fn listen_on_ipv6_if_new(options: &mut OptionsFile) {
    if StoreDir::of(options).is_unused() && options.get(IPV6).is_none() {
        options.set(IPV6, "true");
    }
}

/// Configures the API server to advertise this address.
pub fn advertise(options: &mut OptionsFile, address: IpAddr) {
    if address.is_ipv6() {
        options.set(IPV6, "true");
    }
    let before = options.get(ADVERTISE);
    match advertised(before.as_deref(), address) {
        Some(now) => options.set(ADVERTISE, &now.to_string()),
        None => print_note!("the API server keeps its name {} of {ADVERTISE}", before.unwrap_or_default()),
    }
}

/// The new value of [`ADVERTISE`]. `None` if it has a host name, which must be kept because users' kubeconfigs refer to
/// it.
fn advertised(before: Option<&str>, address: IpAddr) -> Option<SocketAddr> {
    let port = match before.filter(|before| before.contains(':')) {
        Some(before) => before.parse::<SocketAddr>().ok()?.port(),
        None => SECURE_PORT,
    };
    Some(SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_api_server_keeps_its_port_and_its_host_name() {
        for (before, address, after) in [
            (None, "192.0.2.1", Some("192.0.2.1:6443")),
            (Some("10.0.0.1"), "192.0.2.1", Some("192.0.2.1:6443")),
            (Some("10.0.0.1:7443"), "2001:db8::1", Some("[2001:db8::1]:7443")),
            (Some("api.example:6443"), "192.0.2.1", None),
        ] {
            let found = advertised(before, address.parse().expect(address));
            assert_eq!(found.map(|found| found.to_string()).as_deref(), after, "{before:?}");
        }
    }
}
