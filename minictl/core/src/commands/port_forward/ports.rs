//! The ports and local addresses of a `port-forward` command line.

use std::net::IpAddr;
use std::str::FromStr;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;

use crate::error::CliError;

/// A port mapping: `[LOCAL:]REMOTE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ports {
    /// Port on this machine. 0: any free port; `None`: the same number as in the pod.
    pub local: Option<u16>,
    /// Port in the pod.
    pub(crate) remote: RemotePort,
}

/// A port of the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemotePort {
    /// A number. The manifest need not have this port.
    Number(u16),
    /// A named port in the manifest.
    Name(String),
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |text: &str| {
            let want = "write LOCAL:REMOTE, REMOTE or :REMOTE, each from 1 to 65535; REMOTE may be a port's name";
            format!("{text:?} is no port: {want}")
        };
        let remote = |text: &str| match text.parse() {
            Ok(number) if number != 0 => Ok(RemotePort::Number(number)),
            _ if minipod_proto::names::port_name(text).is_ok() => Ok(RemotePort::Name(text.to_owned())),
            _ => Err(wrong(text)),
        };

        let (local, there) = match text.split_once(':') {
            None => (None, text),
            Some(("", there)) => (Some(0), there),
            Some((local, there)) => (Some(local.parse().map_err(|_| wrong(local))?), there),
        };
        Ok(Self { local, remote: remote(there)? })
    }
}

impl RemotePort {
    /// The number of the port. Fails if the pod has no port with this name.
    pub fn number(&self, pod: &Pod) -> Result<u16, CliError> {
        let name = match self {
            Self::Number(number) => return Ok(*number),
            Self::Name(name) => name,
        };

        let ports = || pod.serving_ports();
        let found = ports().find(|port| port.name == *name).and_then(|port| u16::try_from(port.container_port).ok());
        found.ok_or_else(|| {
            let names: Vec<&str> = ports().map(|port| port.name.as_str()).filter(|name| !name.is_empty()).collect();
            let hint = if names.is_empty() {
                "its ports have no names: give the number".to_owned()
            } else {
                format!("its ports are: {}", names.join(", "))
            };
            CliError::usage(format!("pod {:?} has no port {name:?}", pod.name()), hint)
        })
    }
}

/// A local address to listen on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenAddress {
    /// 127.0.0.1 and ::1, or one of them if this machine has only one.
    Localhost,
    /// Only this address.
    Ip(IpAddr),
}

/// Parses `localhost` or an IP address.
pub fn listen_address(text: &str) -> Result<ListenAddress, String> {
    match text {
        "localhost" => Ok(ListenAddress::Localhost),
        text => {
            text.parse().map(ListenAddress::Ip).map_err(|_| format!("{text:?} is neither localhost nor an IP address"))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    #[test]
    fn ports_are_read() {
        let ports = |local, remote| Ok(Ports { local, remote });
        let named = |name: &str| RemotePort::Name(name.into());
        assert_eq!("80".parse(), ports(None, RemotePort::Number(80)));
        assert_eq!("8080:80".parse(), ports(Some(8080), RemotePort::Number(80)));
        assert_eq!(":80".parse(), ports(Some(0), RemotePort::Number(80)));
        assert_eq!("0:80".parse(), ports(Some(0), RemotePort::Number(80)));
        assert_eq!("http".parse(), ports(None, named("http")));
        assert_eq!("8080:http".parse(), ports(Some(8080), named("http")));

        for wrong in ["", ":", "0", "80:", "x:80", "1:2:3", "65536", "80:0", "-1", "80:Http", "80:a_b"] {
            let error = wrong.parse::<Ports>().expect_err(wrong);
            assert!(error.contains("is no port"), "{wrong}: {error}");
        }
    }

    #[test]
    fn addresses_are_read() {
        assert_eq!(listen_address("localhost"), Ok(ListenAddress::Localhost));
        assert_eq!(listen_address("::1"), Ok(ListenAddress::Ip(Ipv6Addr::LOCALHOST.into())));
        assert!(listen_address("example.org").is_err_and(|error| error.contains("neither")));
    }
}
