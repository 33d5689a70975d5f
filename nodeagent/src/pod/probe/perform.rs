//! Runs probes and hooks. Their network requests go from the node's network namespace to the pod's address.

use std::time::Duration;

use hyper_util::rt::TokioIo;
use minipod_diagnosis::ProbeError;
use minipod_proto::v1::int_or_string::Value as Port;
use minipod_proto::v1::{
    Container, ExecAction, GrpcAction, HttpGetAction, IntOrString, LifecycleHandler, Probe, TcpSocketAction,
};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::timeout;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::http::ProbeResponse;
use super::{Failure, Outcome};
use crate::pod::shim::{ExecOutput, ExecStreams, Shim};
use crate::security::unprivileged;

/// Maximum number of bytes of a command's output that are kept for messages, as in Kubernetes.
const MAX_OUTPUT_BYTES: usize = 10 << 10;

/// The container that a probe or hook is for.
#[derive(Debug, Clone)]
pub struct Target {
    /// The pod's supervisor (shim), which runs exec commands in its containers.
    pub shim: Option<Shim>,
    /// The container.
    pub container: Container,
    /// The number of the container instance.
    pub attempt: u32,
    /// The pod's IP address, or the node's for a `hostNetwork` pod.
    pub address: String,
}

/// Runs a probe within its timeout.
pub async fn probe(target: &Target, probe: &Probe) -> Outcome {
    let seconds = u64::try_from(probe.timeout_seconds).unwrap_or(0).max(1);
    match timeout(Duration::from_secs(seconds), act(target, probe)).await {
        Ok(outcome) => outcome,
        // Start with the kubelet's wording, which alerting rules match.
        Err(_) if probe.exec.is_some() => {
            failed(ProbeError::Timeout, format!("command timed out: no response within {seconds} s"))
        }
        Err(_) => failed(ProbeError::Timeout, format!("context deadline exceeded: no response within {seconds} s")),
    }
}

fn failed(error: ProbeError, message: String) -> Outcome {
    Outcome::Failure(Failure { error, message })
}

async fn act(target: &Target, probe: &Probe) -> Outcome {
    if let Some(action) = &probe.exec {
        exec(target, action, true).await
    } else if let Some(action) = &probe.http_get {
        http(target, action).await
    } else if let Some(action) = &probe.tcp_socket {
        tcp(target, action).await
    } else if let Some(action) = &probe.grpc {
        grpc(target, action).await
    } else {
        Outcome::Unknown("the probe says nothing to do".to_owned())
    }
}

/// Runs a hook. It has no timeout of its own, and is dropped when the container exits.
///
/// # Errors
/// When the hook failed. The message gives the reason.
pub async fn hook(target: &Target, handler: &LifecycleHandler) -> Result<(), String> {
    if let Some(action) = &handler.exec {
        return match exec(target, action, false).await {
            Outcome::Success(_) => Ok(()),
            Outcome::Failure(Failure { message, .. }) | Outcome::Unknown(message) => Err(message),
        };
    }

    if let Some(action) = &handler.http_get {
        // As in Kubernetes, a response with any status is a success.
        return get(target, action).await.map(drop).map_err(|failure| failure.message);
    }
    if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))).await;
        return Ok(());
    }

    Err("the hook says nothing that can be done, want exec, httpGet or sleep".to_owned())
}

async fn exec(target: &Target, action: &ExecAction, is_probe: bool) -> Outcome {
    let Some(shim) = &target.shim else {
        return Outcome::Unknown("the pod's supervisor is not connected".to_owned());
    };
    let name = &target.container.name;
    let attempt = target.attempt;
    let command = &action.command;
    let began = match is_probe {
        true => shim.probe(name, attempt, command).await,
        // A hook may leave processes running, because some hooks exist to start them.
        false => shim.exec(name, attempt, command, ExecStreams::default()).await,
    };
    let mut process = match began {
        Ok(process) => process,
        Err(error) => return Outcome::Unknown(crate::report::chain(&error)),
    };

    let mut output = Vec::new();
    loop {
        match process.next().await {
            Some(ExecOutput::Stdout(data) | ExecOutput::Stderr(data)) => {
                let remaining = MAX_OUTPUT_BYTES.saturating_sub(output.len());
                output.extend(data.into_iter().take(remaining));
            }
            Some(ExecOutput::InputWritten) => {}
            Some(ExecOutput::Exited(0)) => return Outcome::Success(String::new()),
            Some(ExecOutput::Exited(code)) => {
                let text = String::from_utf8_lossy(&output);
                return failed(ProbeError::ExitCode { code }, format!("exit code {code}: {}", text.trim_end()));
            }
            None => return Outcome::Unknown("the pod's supervisor ended".to_owned()),
        }
    }
}

async fn http(target: &Target, action: &HttpGetAction) -> Outcome {
    match get(target, action).await {
        Ok(ProbeResponse { status, .. }) if status.is_success() => Outcome::Success(String::new()),
        Ok(ProbeResponse { status, body, .. }) if status.is_redirection() => Outcome::Success(format!(
            "Probe terminated redirects, Response body: {body} (the response redirects to another host and was not \
             followed)"
        )),
        Ok(ProbeResponse { status, .. }) => failed(
            ProbeError::HttpStatus { code: status.as_u16().into() },
            format!("HTTP probe failed with statuscode: {}", status.as_u16()),
        ),
        Err(why) => Outcome::Failure(why),
    }
}

async fn get(target: &Target, action: &HttpGetAction) -> Result<ProbeResponse, Failure> {
    let port = port_number(&target.container, action.port.as_ref())
        .map_err(|message| Failure { error: ProbeError::UnknownPort, message })?;
    let host = bracketed(if action.host.is_empty() { &target.address } else { &action.host });
    let scheme = if action.scheme.eq_ignore_ascii_case("https") { "https" } else { "http" };
    let slash = if action.path.starts_with('/') { "" } else { "/" };
    let url = format!("{scheme}://{host}:{port}{slash}{}", action.path);
    let mut headers = HeaderMap::new();

    for header in &action.http_headers {
        let wrong = |error: String| Failure::other(format!("header {:?}: {error}", header.name));
        let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|error| wrong(error.to_string()))?;
        let value = HeaderValue::from_str(&header.value).map_err(|error| wrong(error.to_string()))?;
        headers.append(name, value);
    }

    super::http::get(&url, &headers).await
}

async fn tcp(target: &Target, action: &TcpSocketAction) -> Outcome {
    let port = match port_number(&target.container, action.port.as_ref()) {
        Ok(port) => port,
        Err(why) => return failed(ProbeError::UnknownPort, why),
    };
    let host = if action.host.is_empty() { &target.address } else { &action.host };
    match unprivileged::connect(host, port).await {
        Ok(_) => Outcome::Success(String::new()),
        Err(error) => Outcome::Failure(Failure::of_connect(&error, format!("connect to {host}:{port}: {error}"))),
    }
}

async fn grpc(target: &Target, action: &GrpcAction) -> Outcome {
    let url = format!("http://{}:{}", bracketed(&target.address), action.port);
    let failure = |error: &(dyn std::error::Error + 'static)| {
        Outcome::Failure(Failure::of_connect(error, crate::report::chain(error)))
    };
    let endpoint = match tonic::transport::Endpoint::from_shared(url) {
        Ok(endpoint) => endpoint,
        Err(error) => return failure(&error),
    };

    let connector = tower::service_fn(|url: http::Uri| async move {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        unprivileged::connect(host, url.port_u16().unwrap_or_default()).await.map(TokioIo::new)
    });
    let channel = match endpoint.connect_with_connector(connector).await {
        Ok(channel) => channel,
        Err(error) => return failure(&error),
    };

    let request = HealthCheckRequest { service: action.service.clone().unwrap_or_default() };
    match HealthClient::new(channel).check(request).await {
        Ok(response) if response.get_ref().status() == ServingStatus::Serving => Outcome::Success(String::new()),
        Ok(response) => {
            let status = response.get_ref().status().as_str_name();
            failed(
                ProbeError::NotServing,
                format!("service unhealthy (responded with {status:?}): the service is {status}"),
            )
        }
        Err(status) => failed(ProbeError::Other, format!("{:?}: {}", status.code(), status.message())),
    }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() }
}

/// The TCP port to which a probe connects; `None` for an exec probe.
#[must_use]
pub fn port_of(container: &Container, probe: &Probe) -> Option<u16> {
    if let Some(action) = &probe.grpc {
        return u16::try_from(action.port).ok();
    }
    let port = probe.http_get.as_ref().map(|it| &it.port).or(probe.tcp_socket.as_ref().map(|it| &it.port))?;
    port_number(container, port.as_ref()).ok()
}

fn port_number(container: &Container, port: Option<&IntOrString>) -> Result<u16, String> {
    let number = match port.and_then(|port| port.value.as_ref()) {
        Some(Port::Int(number)) => i64::from(*number),
        Some(Port::Str(name)) => {
            let named = container.ports.iter().find(|port| port.name == *name);
            named.map(|port| i64::from(port.container_port)).ok_or_else(|| format!("no port is named {name:?}"))?
        }
        None => return Err("the port is missing".to_owned()),
    };
    u16::try_from(number).map_err(|_| format!("port {number} is none, want 1 to 65535"))
}
