//! Failed probes and hooks as typed data, and the time that probes allow for a start.

use minipod_proto::v1::{
    Container, HttpGetAction, IntOrString, Probe, ProbeFailure,
    int_or_string::Value,
    probe_failure::{Kind, Outcome},
};
use serde::{Deserialize, Serialize};

/// One of the checks that a node runs against a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeKind {
    /// `startupProbe`.
    Startup,
    /// `livenessProbe`.
    Liveness,
    /// `readinessProbe`.
    Readiness,
    /// `lifecycle.postStart`.
    PostStart,
}

/// How a probe has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum ProbeError {
    /// Nothing listens on the port.
    ConnectionRefused,
    /// The connection has failed in another way.
    ConnectionFailed,
    /// There was no result within `timeoutSeconds`.
    Timeout,
    /// The server does not speak TLS.
    TlsHandshake,
    /// The server has closed the connection, or does not speak the probe's protocol.
    InvalidResponse,
    /// The server has responded with an error.
    HttpStatus {
        /// The HTTP status.
        code: i32,
    },
    /// The command has failed.
    ExitCode {
        /// Its exit code.
        code: i32,
    },
    /// The gRPC health service reports a status other than `SERVING`.
    NotServing,
    /// The container has no port of the probe's port name.
    UnknownPort,
    /// Anything else. The pod's events have the details.
    #[serde(other)]
    Other,
}

/// A failure as the node records it. It is the typed form of [`ProbeFailure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedProbe {
    /// What has failed.
    pub kind: ProbeKind,
    /// How it has failed.
    pub error: ProbeError,
}

impl FailedProbe {
    /// `None` for a kind that this release does not know.
    pub(crate) fn of(failure: ProbeFailure) -> Option<FailedProbe> {
        let kind = match failure.kind() {
            Kind::Unspecified => return None,
            Kind::Startup => ProbeKind::Startup,
            Kind::Liveness => ProbeKind::Liveness,
            Kind::Readiness => ProbeKind::Readiness,
            Kind::PostStart => ProbeKind::PostStart,
        };
        let error = match failure.outcome() {
            Outcome::Other => ProbeError::Other,
            Outcome::ConnectionRefused => ProbeError::ConnectionRefused,
            Outcome::ConnectionFailed => ProbeError::ConnectionFailed,
            Outcome::Timeout => ProbeError::Timeout,
            Outcome::TlsHandshake => ProbeError::TlsHandshake,
            Outcome::InvalidResponse => ProbeError::InvalidResponse,
            Outcome::HttpStatus => ProbeError::HttpStatus { code: failure.code },
            Outcome::ExitCode => ProbeError::ExitCode { code: failure.code },
            Outcome::NotServing => ProbeError::NotServing,
            Outcome::UnknownPort => ProbeError::UnknownPort,
        };
        Some(FailedProbe { kind, error })
    }
}

impl From<FailedProbe> for ProbeFailure {
    fn from(failed: FailedProbe) -> ProbeFailure {
        let kind = match failed.kind {
            ProbeKind::Startup => Kind::Startup,
            ProbeKind::Liveness => Kind::Liveness,
            ProbeKind::Readiness => Kind::Readiness,
            ProbeKind::PostStart => Kind::PostStart,
        };
        let failure = |outcome: Outcome, code| ProbeFailure { kind: kind.into(), outcome: outcome.into(), code };
        match failed.error {
            ProbeError::Other => failure(Outcome::Other, 0),
            ProbeError::ConnectionRefused => failure(Outcome::ConnectionRefused, 0),
            ProbeError::ConnectionFailed => failure(Outcome::ConnectionFailed, 0),
            ProbeError::Timeout => failure(Outcome::Timeout, 0),
            ProbeError::TlsHandshake => failure(Outcome::TlsHandshake, 0),
            ProbeError::InvalidResponse => failure(Outcome::InvalidResponse, 0),
            ProbeError::HttpStatus { code } => failure(Outcome::HttpStatus, code),
            ProbeError::ExitCode { code } => failure(Outcome::ExitCode, code),
            ProbeError::NotServing => failure(Outcome::NotServing, 0),
            ProbeError::UnknownPort => failure(Outcome::UnknownPort, 0),
        }
    }
}

/// What a probe checks. Commands, queries and headers are left out, because they may hold credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type")]
pub enum ProbeTarget {
    /// An HTTP GET request.
    Http {
        /// A number, or a name that the container does not define.
        port: String,
        /// The path without its query.
        path: String,
    },
    /// A TCP connection.
    Tcp {
        /// A number, or a name that the container does not define.
        port: String,
    },
    /// The gRPC health service.
    Grpc {
        /// A number.
        port: String,
    },
    /// A command in the container.
    Exec,
}

/// A failed probe, with its target from the container's spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProbeReport {
    /// What has failed.
    pub kind: ProbeKind,
    /// `None` if the spec has no such probe any more.
    pub target: Option<ProbeTarget>,
    /// How it has failed.
    pub error: ProbeError,
}

impl ProbeReport {
    pub(crate) fn of(container: &Container, FailedProbe { kind, error }: FailedProbe) -> ProbeReport {
        ProbeReport { kind, target: target_of(container, kind), error }
    }
}

fn target_of(container: &Container, kind: ProbeKind) -> Option<ProbeTarget> {
    let probe = match kind {
        ProbeKind::Startup => container.startup_probe.as_deref()?,
        ProbeKind::Liveness => container.liveness_probe.as_deref()?,
        ProbeKind::Readiness => container.readiness_probe.as_deref()?,
        ProbeKind::PostStart => {
            let hook = container.lifecycle.as_ref()?.post_start.as_ref()?;
            return Some(hook.http_get.as_ref().map_or(ProbeTarget::Exec, |action| http_target(container, action)));
        }
    };

    Some(match probe {
        Probe { http_get: Some(action), .. } => http_target(container, action),
        Probe { tcp_socket: Some(action), .. } => ProbeTarget::Tcp { port: port_of(container, action.port.as_ref()) },
        Probe { grpc: Some(action), .. } => ProbeTarget::Grpc { port: action.port.to_string() },
        _ => ProbeTarget::Exec,
    })
}

fn http_target(container: &Container, action: &HttpGetAction) -> ProbeTarget {
    let path = action.path.split(['?', '#']).next().unwrap_or_default();
    let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
    ProbeTarget::Http { port: port_of(container, action.port.as_ref()), path }
}

fn port_of(container: &Container, port: Option<&IntOrString>) -> String {
    match port.and_then(|port| port.value.as_ref()) {
        Some(Value::Int(number)) => number.to_string(),
        Some(Value::Str(name)) => {
            let named = container.ports.iter().find(|port| port.name == *name);
            named.map_or_else(|| name.clone(), |port| port.container_port.to_string())
        }
        None => String::new(),
    }
}

/// `minictl compose` generates startup probes that never give up.
pub(crate) fn can_give_up(probe: &Probe) -> bool {
    probe.failure_threshold < i32::MAX
}

/// The seconds that a container's probes allow for its start.
#[must_use]
pub fn startup_allowance_s(container: &Container) -> i64 {
    let delayed = container.startup_probe.iter().chain(&container.readiness_probe);
    let delays_s: i64 = delayed.map(|probe| i64::from(probe.initial_delay_seconds)).sum();

    let startup = container.startup_probe.as_deref().filter(|probe| can_give_up(probe));
    delays_s + startup.map_or(0, |probe| i64::from(probe.period_seconds) * i64::from(probe.failure_threshold))
}
