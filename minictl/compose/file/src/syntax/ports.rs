//! Parses Compose's short port syntax: `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, with ranges.

use std::{net::IpAddr, ops::RangeInclusive};

use crate::model::{PortMapping, PortProtocol};

const WANT_PORTS: &str = "ports from 1 to 65535, such as 80, 8080:80, 127.0.0.1:8080:80 or 5000-5009:5000-5009/udp";

/// Reads `80` or `80-89`.
fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

/// Parses host ports. An empty string or 0 means any free port. The error describes the expected syntax.
pub(crate) fn published(text: &str) -> Result<Option<RangeInclusive<u16>>, &'static str> {
    match range(text) {
        Some(range) if *range.start() > 0 => Ok(Some(range)),
        _ if matches!(text, "" | "0") => Ok(None),
        _ => Err("a published port from 1 to 65535, or a range such as 8000-8009"),
    }
}

/// Reads an address, with or without brackets. The error describes the expected syntax.
pub(crate) fn host_ip(text: &str) -> Result<Option<IpAddr>, &'static str> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if text.is_empty() {
        Ok(None)
    } else {
        bare.parse().map(Some).map_err(|_| "an IP address of the machine, such as 127.0.0.1")
    }
}

/// Reads a protocol. The error describes the expected syntax.
pub(crate) fn protocol(text: &str) -> Result<PortProtocol, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "" | "tcp" => Ok(PortProtocol::Tcp),
        "udp" => Ok(PortProtocol::Udp),
        "sctp" => Ok(PortProtocol::Sctp),
        _ => Err("the protocol tcp, udp or sctp"),
    }
}

/// Returns one mapping per container port. The error describes the expected syntax.
pub(crate) fn mappings(text: &str) -> Result<impl ExactSizeIterator<Item = PortMapping> + use<>, &'static str> {
    let mut parts = text.rsplitn(3, ':');
    let container = parts.next().unwrap_or_default();
    let (targets, protocol_name) = container.split_once('/').unwrap_or((container, ""));
    let targets = range(targets).filter(|targets| *targets.start() > 0).ok_or(WANT_PORTS)?;
    let protocol = protocol(protocol_name)?;
    let published = published(parts.next().unwrap_or_default()).map_err(|_| WANT_PORTS)?;
    let host_ip = host_ip(parts.next().unwrap_or_default())?;
    let first = *targets.start();
    let is_range = targets.len() > 1;
    if is_range && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err("two ranges of the same length, such as 8000-8009:9000-9009");
    }

    Ok(targets.map(move |target| {
        let published = match &published {
            Some(range) if is_range => Some(range.start() + (target - first)).map(|port| port..=port),
            other => other.clone(),
        };
        PortMapping { target, published, host_ip, protocol, ..PortMapping::default() }
    }))
}
