//! The `--address` flag of `minictl init` and `join`: the IP address at which others reach this machine. Behind 1:1 NAT
//! the machine does not have that address, so the services only advertise it, and listen on all addresses.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use minipod_component_base::ip;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_identity::connect::{OWN_ADDRESS_FILE, own_address};

use super::options::{DIR, OptionsFile};
use super::store_dir::StoreDir;
use crate::console::print_note;
use crate::error::CliError;
use crate::members::SECURE_PORT;

/// The environment variable with the API server's advertised `HOST:PORT`.
pub const ADVERTISE: &str = "MINIPOD_ADVERTISE";
/// The API server's environment variable that opens its ports for IPv6.
const IPV6: &str = "MINIPOD_IPV6";
/// The first byte of 240.0.0.0/4, which no network routes.
const RESERVED: u8 = 240;

/// Parses the value of `--address`. A host name is rejected, because routes and firewall rules need an IP address.
pub fn parse(text: &str) -> Result<IpAddr, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().map(|address| address.to_canonical()).map_err(|_| {
        "want an IP address without a port, such as 192.0.2.1 or 2001:db8::1; for a host name of an API server, set \
         MINIPOD_TLS_SAN in /etc/minipod/apiserver.env"
    })?;
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local() || !(1..RESERVED).contains(&address.octets()[0]),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.is_unspecified(),
    };
    if is_special || address.is_loopback() || address.is_multicast() {
        return Err("other machines cannot use this address; want one of this machine, or of its router".to_owned());
    }

    Ok(address)
}

/// The address given on the command line, or else the one saved by an earlier run.
pub fn chosen(given: Option<IpAddr>) -> Option<IpAddr> {
    given.or_else(own_address)
}

/// Saves the given address for later runs, and for clients that connect to this machine's API server.
pub fn save(given: Option<IpAddr>) -> Result<(), CliError> {
    let Some(address) = given.filter(|_| given != own_address()) else { return Ok(()) };
    if !ip::is_own(address) {
        print_note!("this machine does not have the address {address}, so a router must pass its packets on");
    }
    std::fs::create_dir_all(DIR).map_err(CliError::file("make directory", DIR))?;
    let path = Path::new(OWN_ADDRESS_FILE);
    let text = format!("{address}\n");
    replace(path, &path.with_extension("part"), text.as_bytes(), ReadableBy::Umask, Fsync::Content)
        .map_err(CliError::file("write", path))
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
    fn an_address_must_be_one_that_others_can_use() {
        for (text, address) in [
            ("192.0.2.1", "192.0.2.1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("2001:DB8:0::1", "2001:db8::1"),
            ("[fd00::1]", "fd00::1"),
        ] {
            assert_eq!(parse(text).expect(text).to_string(), address);
        }

        for text in ["", "m1.example", "192.0.2.1:6443", "[2001:db8::1]:6443", "192.0.2.0/24", "fe80::1%eth0"] {
            assert!(parse(text).expect_err(text).contains("without a port"), "{text}");
        }

        let special = "127.0.0.1 ::1 ::ffff:127.0.0.1 0.0.0.0 :: 169.254.0.1 fe80::1 224.0.0.1 ff02::1 240.0.0.1";
        for text in special.split(' ') {
            assert!(parse(text).expect_err(text).contains("cannot use"), "{text}");
        }
    }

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
