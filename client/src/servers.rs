//! Parses the addresses of API servers, and decides on retries when one of them fails.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::error::ClientError;

/// While no server can be reached, a call keeps trying them in turn for this long. The time is enough for the datastore
/// to elect a new leader, which takes a second or two.
const RETRY_WINDOW: Duration = Duration::from_secs(3);

/// Addresses of API servers, in the order in which the client tries them. Each is `http://HOST:PORT` or
/// `https://HOST:PORT`. The list is not empty and has no duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers(Vec<String>);

impl Servers {
    /// Checks addresses. An address without a scheme gets `http://`.
    ///
    /// # Errors
    /// The first invalid address, with the expected form.
    pub fn new<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Result<Servers, ClientError> {
        let mut servers: Vec<String> = Vec::new();
        for given in addresses {
            let wrong = |message: &str| ClientError::Address { address: given.to_owned(), message: message.to_owned() };
            let address = normalize_address(given.trim()).map_err(wrong)?;
            if servers.contains(&address) {
                return Err(wrong("it is named twice"));
            }
            servers.push(address);
        }

        if servers.is_empty() {
            return Err(ClientError::Address { address: String::new(), message: "no address is given".to_owned() });
        }
        Ok(Servers(servers))
    }

    /// The addresses.
    #[must_use]
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

impl FromStr for Servers {
    type Err = ClientError;

    /// Parses addresses separated by commas.
    fn from_str(text: &str) -> Result<Servers, ClientError> {
        Servers::new(text.split(','))
    }
}

impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Default port of an API server without TLS.
const DEFAULT_PORT: u16 = 7650;
/// Default port of an API server with TLS.
const DEFAULT_SECURE_PORT: u16 = 6443;

fn normalize_address(address: &str) -> Result<String, &'static str> {
    if address.is_empty() {
        return Err("an address is empty");
    }

    let (scheme, rest, default_port) = match address.split_once("://") {
        Some(("http", rest)) => ("http", rest, DEFAULT_PORT),
        Some(("https", rest)) => ("https", rest, DEFAULT_SECURE_PORT),
        Some(_) => return Err("the scheme is not supported"),
        None => ("http", address, DEFAULT_PORT),
    };

    let authority = rest.strip_suffix('/').unwrap_or(rest);
    if authority.contains(|c: char| "/?#@ ".contains(c)) {
        return Err("there is more than a host and a port");
    }

    // Colons inside the brackets of an IPv6 address do not begin a port.
    let has_port = authority.rfind(':') > authority.rfind(']');
    let authority = if has_port { authority.to_owned() } else { format!("{authority}:{default_port}") };
    let (host, port) = authority.rsplit_once(':').unwrap_or_default();
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if bare.unwrap_or(host).is_empty() {
        return Err("the host is missing");
    }
    if bare.is_none() && host.contains(':') {
        return Err("an IPv6 address stands in brackets, such as http://[::1]:7650");
    }
    if port.parse::<u16>().ok().is_none_or(|port| port == 0) {
        return Err("the port is not between 1 and 65535");
    }

    Ok(format!("{scheme}://{authority}"))
}

/// When the client may retry a failed call on another server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// For a read: whenever the server cannot be reached.
    Always,
    /// For a write: only if the client never sent it.
    NeverSent,
}

/// The next step after a server could not be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryStep {
    /// Try the next server at once.
    NextServer,
    /// No server could be reached. Try all of them again after a delay.
    BackOff,
    /// Return the error.
    GiveUp,
}

/// Counts the attempts of one call, and decides on the next step.
#[derive(Debug)]
pub(crate) struct RetryState {
    servers: usize,
    retry: Retry,
    failed: usize,
}

impl RetryState {
    pub(crate) fn new(servers: usize, retry: Retry) -> RetryState {
        RetryState { servers, retry, failed: 0 }
    }

    /// Counts a failed attempt and returns the next step. `elapsed`: time since the first attempt began. `sent`:
    /// whether the server may have executed the request.
    pub(crate) fn failed(&mut self, sent: bool, elapsed: Duration) -> RetryStep {
        self.failed += 1;
        if sent && self.retry == Retry::NeverSent {
            return RetryStep::GiveUp;
        }

        // The connection to a single server may just have gone stale, so a read tries once more. A caller that wants to
        // wait longer for a single server has to repeat the call itself.
        if self.servers == 1 {
            return if self.retry == Retry::Always && self.failed == 1 {
                RetryStep::NextServer
            } else {
                RetryStep::GiveUp
            };
        }

        match self.failed % self.servers {
            0 if elapsed >= RETRY_WINDOW => RetryStep::GiveUp,
            0 => RetryStep::BackOff,
            _ => RetryStep::NextServer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_lists_are_parsed() {
        for (text, read) in [
            ("http://10.0.0.1:7650", "http://10.0.0.1:7650"),
            (" a:1 , http://b:2/", "http://a:1,http://b:2"),
            ("http://10.0.0.1,b/,[::1]", "http://10.0.0.1:7650,http://b:7650,http://[::1]:7650"),
            ("[::1]:7,http://[fe80::1]:7", "http://[::1]:7,http://[fe80::1]:7"),
            ("https://a,https://[::1]:7", "https://a:6443,https://[::1]:7"),
        ] {
            assert_eq!(text.parse::<Servers>().expect(text).to_string(), read);
        }
    }

    #[test]
    fn an_invalid_server_list_reports_the_address_and_the_reason() {
        for (text, address, why) in [
            ("", "", "an address is empty"),
            ("http://a:1,,http://b:2", "", "an address is empty"),
            ("http://a:1,", "", "an address is empty"),
            ("http://a:1,http://b:", "http://b:", "the port is not between"),
            ("http://", "http://", "the host is missing"),
            ("a:1,b:x", "b:x", "the port is not between"),
            ("a:0", "a:0", "the port is not between"),
            ("a:65536", "a:65536", "the port is not between"),
            ("http://:1", "http://:1", "the host is missing"),
            ("http://[]:1", "http://[]:1", "the host is missing"),
            ("::1:7650", "::1:7650", "brackets"),
            ("etcd://a:1", "etcd://a:1", "scheme is not supported"),
            ("http://a:1/pods", "http://a:1/pods", "more than a host and a port"),
            ("http://me@a:1", "http://me@a:1", "more than a host and a port"),
            ("http://a:1 http://b:2", "http://a:1 http://b:2", "more than a host and a port"),
            ("a:1,b:2,http://a:1", "http://a:1", "named twice"),
        ] {
            let said = text.parse::<Servers>().expect_err(text).to_string();
            let named = format!("server address {address:?}: ");
            assert!(said.starts_with(&named) && said.contains(why), "{text:?}: {said}");
            assert!(said.ends_with("want http://HOST:PORT, several separated by commas"), "{said}");
        }

        assert!(Servers::new([]).expect_err("none").to_string().contains("no address is given"));
    }

    #[test]
    fn server_retry_cases() {
        use Retry::{Always, NeverSent};
        use RetryStep::{BackOff, GiveUp, NextServer};
        let early = Duration::ZERO;
        let late = RETRY_WINDOW;

        // Number of servers, kind of call, and the failed attempts. For each attempt: whether the request was sent, the
        // elapsed time, and the next step.
        type Steps<'a> = &'a [(bool, Duration, RetryStep)];
        let table: &[(usize, Retry, Steps<'_>)] = &[
            (1, Always, &[(true, early, NextServer), (true, early, GiveUp)]),
            (1, Always, &[(false, late, NextServer), (false, late, GiveUp)]),
            (1, NeverSent, &[(false, early, GiveUp)]),
            (1, NeverSent, &[(true, early, GiveUp)]),
            (
                3,
                Always,
                &[
                    (true, early, NextServer),
                    (false, early, NextServer),
                    (true, early, BackOff),
                    (true, early, NextServer),
                ],
            ),
            (3, Always, &[(true, early, NextServer), (true, late, NextServer), (true, late, GiveUp)]),
            (3, NeverSent, &[(false, early, NextServer), (false, early, NextServer), (false, early, BackOff)]),
            (3, NeverSent, &[(false, early, NextServer), (true, early, GiveUp)]),
            (2, NeverSent, &[(false, early, NextServer), (false, late, GiveUp)]),
        ];

        for (servers, retry, steps) in table {
            let mut tries = RetryState::new(*servers, *retry);
            for (step, (sent, elapsed, next)) in steps.iter().enumerate() {
                assert_eq!(tries.failed(*sent, *elapsed), *next, "{servers} {retry:?} step {step}");
            }
        }
    }
}
