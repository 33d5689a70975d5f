//! The value of `--address`: the IP address or DNS name at which others reach a machine.

use std::net::IpAddr;

use minipod_proto::names;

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
    /// The IP address, unless this is a name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        if let Address::Ip(ip) = self { Some(*ip) } else { None }
    }

    /// The DNS name, unless this is an IP address.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        if let Address::Name(name) = self { Some(name) } else { None }
    }
}

/// Parses the value of `--address`.
pub fn parse(text: &str) -> Result<Address, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let Ok(address) = bare.parse::<IpAddr>().map(|address| address.to_canonical()) else {
        return parse_dns_name(text).map(Address::Name).ok_or_else(|| {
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

/// The name in lowercase and without a trailing dot. `None` if other machines cannot use it, or if it looks like a
/// mistyped IPv4 address.
fn parse_dns_name(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let last_label = name.rsplit('.').next()?;
    let is_special = last_label == "localhost" || last_label.bytes().all(|byte| byte.is_ascii_digit());
    (!is_special && names::dns_subdomain(&name).is_ok()).then_some(name)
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
}
