//! The JSON document that a daemon prints for `--check`. Only the minictl of the same release reads it.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use serde::{Deserialize, Serialize};

use crate::{Check, Finding};

/// The result of a daemon's `--check`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DaemonReport {
    /// The problems that the daemon has found itself.
    pub findings: Vec<Finding>,
    /// The ports that it would bind. It does not test them, because a running instance may have them.
    pub ports: Vec<Port>,
    /// The directories in which it would store data. They need not exist yet.
    pub directories: Vec<PathBuf>,
    /// For an API server: the `HOST:PORT` at which other machines would connect to it.
    pub advertised: Option<String>,
}

/// A port that a daemon would bind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// The listen address.
    pub address: SocketAddr,
    /// The flag that selects another port, such as `--peer-listen`.
    pub flag: String,
    /// What the port is for.
    pub used_for: PortUse,
    /// Whether the daemon cannot start without it.
    pub is_required: bool,
}

/// The purpose of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PortUse {
    /// The API over TLS.
    Api,
    /// The traffic between datastore members.
    Peers,
    /// The pods' traffic between nodes. This is the only use of UDP.
    PodNetwork,
    /// Anything that the cluster's other machines do not need, such as metrics.
    Other,
}

impl Port {
    /// A TCP port that the daemon needs to start, and that other machines of the cluster do not connect to.
    #[must_use]
    pub fn required(address: SocketAddr, flag: &str) -> Port {
        Port { address, flag: flag.to_owned(), used_for: PortUse::Other, is_required: true }
    }
}

impl DaemonReport {
    /// Records the error of an invalid option, if there is one.
    pub fn check_option<T>(&mut self, result: Result<T, impl ToString>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.findings.push(Finding::error(Check::Options, error.to_string(), "correct or remove the option"));
                None
            }
        }
    }

    /// Prints the report on standard output, and its errors on standard error too. Returns the daemon's exit code.
    pub fn print(&self, program: &str) -> ExitCode {
        let errors: Vec<&Finding> = self.findings.iter().filter(|finding| finding.is_error()).collect();
        for error in &errors {
            eprintln!("{program}: {}", error.message);
        }

        let json = serde_json::to_string_pretty(self).map_err(std::io::Error::from);
        if let Err(error) = json.and_then(|json| writeln!(std::io::stdout(), "{json}")) {
            eprintln!("{program}: print the report: {error}");
            return ExitCode::FAILURE;
        }

        if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}
