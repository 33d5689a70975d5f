//! The `--address` flag of `minictl init` and `join`: the IP address at which others reach this machine. Behind 1:1 NAT
//! the machine does not have that address, so the services only advertise it, and listen on all addresses. An API server
//! can have a DNS name instead, see [`super::dns_name`].

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use minipod_component_base::ip;
use minipod_fs::replace::ReadableBy;
use minipod_identity::connect::{OWN_ADDRESS_FILE, own_address};

use super::dns_name;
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

/// The value of `--address`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// The address of the node and of the API server.
    Ip(IpAddr),
    /// The DNS name of the API server. A node cannot have one, because routes and firewall rules need an IP address.
    Name(String),
}

impl Address {
    pub fn ip(&self) -> Option<IpAddr> {
        if let Address::Ip(ip) = self { Some(*ip) } else { None }
    }

    pub fn name(&self) -> Option<&str> {
        if let Address::Name(name) = self { Some(name) } else { None }
    }
}

/// Parses the value of `--address`.
pub fn parse(text: &str) -> Result<Address, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let Ok(address) = bare.parse::<IpAddr>().map(|address| address.to_canonical()) else {
        return dns_name::parse(text).map(Address::Name).ok_or_else(|| {
            "want an IP address or a DNS name without a port, such as 192.0.2.1, 2001:db8::1 or home.example.org"
                .to_owned()
        });
    };

    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local() || !(1..RESERVED).contains(&address.octets()[0]),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.is_unspecified(),
    };
    if is_special || address.is_loopback() || address.is_multicast() {
        return Err("other machines cannot use this address; want one of this machine, or of its router".to_owned());
    }

    Ok(Address::Ip(address))
}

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
    Ok(crate::files::write(Path::new(file), format!("{line}\n").as_bytes(), ReadableBy::Umask)?)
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
            assert_eq!(parse(text).expect(text).ip(), address.parse().ok());
        }

        assert_eq!(parse("Home.Example.org."), Ok(Address::Name("home.example.org".into())));
        for text in
            ["192.0.2", "192.0.2.256", "localhost", "a.localhost", "a b", "m1.example:6443", "https://m1.example"]
        {
            assert!(parse(text).expect_err(text).contains("DNS name"), "{text}");
        }

        for text in ["", "192.0.2.1:6443", "[2001:db8::1]:6443", "192.0.2.0/24", "fe80::1%eth0"] {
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
