//! Finds the addresses at which clients and other API servers reach this server. Other API servers need an address to
//! *relay* requests: they pass a request for a node to the server that the node's agent is connected to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use minipod_apiserver_tunnels::sessions::Identity;
use minipod_component_base::ip;
use minipod_store::peer::tls::{PeerTls, check_urls};

use super::{Config, StartError, StoreBackend};

/// The identity of this server, and its certificates for other API servers. A server with a replicated embedded
/// datastore receives relayed requests at the datastore's peer address, and any other server at its API address.
/// `bound` is the address of the secure port.
pub fn identity(
    config: &Config,
    plaintext: Option<SocketAddr>,
    bound: Option<SocketAddr>,
) -> Result<(Identity, Option<PeerTls>), StartError> {
    if is_ambiguous(&config.advertise) {
        tracing::warn!(
            advertise = config.advertise,
            "--advertise is not HOST:PORT; write it like 192.0.2.1:6443 or [2001:db8::1]:6443"
        );
    }

    let of_machine = ip::default_addresses();
    let secure = bound.map(|bound| secure_address(&config.advertise, bound, &of_machine)).unwrap_or_default();
    let for_both = bound.filter(|_| config.serves_both_families);
    let second = for_both.and_then(|bound| second_address(&secure, bound, &of_machine)).unwrap_or_default();
    let address = match plaintext {
        _ if !config.advertise.is_empty() => config.advertise.clone(),
        Some(plaintext) => plaintext.to_string(),
        None => secure.clone(),
    };
    let named = |relay| Identity {
        secure: secure.clone(),
        second: second.clone(),
        flags: config.compared_flags(),
        levels: config.levels,
        ..Identity::new(address.clone(), relay)
    };

    if let StoreBackend::Replica(replica) = &config.store {
        check_urls(replica.members.values().flatten(), replica.tls.is_some())?;
        let tls = replica.tls.as_ref().map(PeerTls::load).transpose()?;
        let own = replica.members.get(&replica.name).and_then(|urls| urls.first()).cloned();
        return Ok((named(own.unwrap_or_default()), tls));
    }

    // Only API servers on this machine can use the plaintext port.
    if secure.is_empty() {
        return Ok((named(format!("http://{address}")), None));
    }

    Ok((named(format!("https://{secure}")), None))
}

/// Without brackets, the last group of an IPv6 address counts as the port. It is only a warning, so that such a
/// server still starts after an upgrade.
fn is_ambiguous(advertise: &str) -> bool {
    advertise.matches(':').count() > 1 && advertise.parse::<SocketAddr>().is_err()
}

/// The address at which others reach the secure port: the host of `--advertise`, or else an address of this machine.
/// `of_machine` are the addresses of its default routes.
fn secure_address(advertise: &str, bound: SocketAddr, of_machine: &[IpAddr]) -> String {
    if let Some((host, _)) = advertise.rsplit_once(':') {
        return format!("{host}:{}", bound.port());
    }
    if !bound.ip().is_unspecified() {
        return bound.to_string();
    }

    // `0.0.0.0` accepts only IPv4, and `::` both families.
    let address =
        of_machine.iter().copied().find(|address| address.is_ipv4() || bound.is_ipv6()).unwrap_or_else(|| {
            tracing::warn!(
                "this machine has no default route, so others cannot find this server; set MINIPOD_ADVERTISE"
            );
            Ipv4Addr::LOCALHOST.into()
        });
    SocketAddr::new(address, bound.port()).to_string()
}

/// The secure port's address for machines that lack the IP family of `first`. A host name can itself resolve to both
/// families.
fn second_address(first: &str, bound: SocketAddr, of_machine: &[IpAddr]) -> Option<String> {
    let first = first.parse::<SocketAddr>().ok().filter(|_| bound.ip() == Ipv6Addr::UNSPECIFIED)?;
    let other = of_machine.iter().find(|address| address.is_ipv4() != first.is_ipv4())?;
    Some(SocketAddr::new(*other, bound.port()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advertised_ipv6_address_needs_brackets_and_a_port() {
        for good in ["", "api-1:6443", "192.0.2.1:6443", "[2001:db8::1]:6443"] {
            assert!(!is_ambiguous(good), "{good}");
        }
        for bad in ["2001:db8::1", "2001:db8::1:6443", "[2001:db8::1]", "https://api-1:6443"] {
            assert!(is_ambiguous(bad), "{bad}");
        }
    }

    #[test]
    fn a_server_names_an_address_of_each_family_that_it_listens_to() {
        let both = "192.0.2.1 2001:db8::1";
        for (advertise, bound, of_machine, first, second) in [
            ("", "[::]:7", both, "192.0.2.1:7", Some("[2001:db8::1]:7")),
            ("", "[::]:7", "192.0.2.1", "192.0.2.1:7", None),
            ("", "[::]:7", "2001:db8::1", "[2001:db8::1]:7", None),
            ("", "[::]:7", "", "127.0.0.1:7", None),
            ("", "0.0.0.0:7", both, "192.0.2.1:7", None),
            ("", "0.0.0.0:7", "2001:db8::1", "127.0.0.1:7", None),
            ("", "[2001:db8::2]:7", both, "[2001:db8::2]:7", None),
            ("198.51.100.1:6443", "[::]:7", both, "198.51.100.1:7", Some("[2001:db8::1]:7")),
            ("[2001:db8::2]:6443", "[::]:7", both, "[2001:db8::2]:7", Some("192.0.2.1:7")),
            ("api.example:6443", "[::]:7", both, "api.example:7", None),
        ] {
            let addresses: Vec<IpAddr> = of_machine.split_whitespace().map(|text| text.parse().expect(text)).collect();
            let bound = bound.parse().expect(bound);
            let case = format!("{advertise:?} at {bound} with {of_machine:?}");
            assert_eq!(secure_address(advertise, bound, &addresses), first, "{case}");
            assert_eq!(second_address(first, bound, &addresses).as_deref(), second, "{case}");
        }
    }
}
