//! All sentences of a diagnosis. No program parses them.

use std::fmt;

use minipod_proto::container_reasons::WaitingReason;

use crate::{Cause, Crash, Diagnosis, Exit, MemoryLimit, ProbeError, ProbeKind, ProbeReport, ProbeTarget, RootCause};

/// The prefix of the example images, which no registry has.
const EXAMPLE_IMAGES: &str = "minipod.local/";

pub(crate) fn cause(diagnosis: &Diagnosis) -> String {
    let subject = diagnosis.container.as_ref().map_or_else(|| "the pod".to_owned(), |name| format!("container {name}"));
    match (&diagnosis.cause, &diagnosis.root) {
        (Cause::Ready, _) => format!("{subject} is ready"),
        (Cause::Asleep, _) => "the pod is asleep".to_owned(),
        (Cause::Succeeded, _) => format!("{subject} has completed"),
        (Cause::Terminating { .. }, Some(root)) => format!("the deleted pod does not end: {root}"),
        (Cause::Terminating { node: Some(node), finalizers }, _) if finalizers.is_empty() => {
            format!("the deleted pod waits for node {node} to stop it")
        }
        (Cause::Terminating { finalizers, .. }, _) => {
            joined(&["the deleted pod waits for its finalizers", &finalizers.join(", ")])
        }
        (Cause::Failed { reason, message }, _) if reason.is_empty() => joined(&["the pod has failed", message]),
        (Cause::Failed { reason, message }, _) => joined(&[&format!("the pod has failed ({reason})"), message]),
        (Cause::SchedulingGated { gates }, _) => format!("the pod's scheduling gates are closed: {}", gates.join(", ")),
        (Cause::AwaitingScheduler { scheduler }, _) => format!("the scheduler {scheduler} has not looked at the pod"),
        (Cause::Unschedulable { message, .. }, _) => joined(&["no node can take the pod", message]),
        (Cause::NodeNotReady { node }, _) => format!("the pod's node {node} is not ready"),
        (Cause::NodeShutdown { node }, _) => format!("the pod's node {node} is shutting down or is off"),
        (Cause::AwaitingTurn, _) => format!("{subject} waits: {}", WaitingReason::PodInitializing),
        (Cause::Creating { reason, .. }, _) if reason.is_empty() => format!("the node has not started {subject} yet"),
        (Cause::Creating { reason, message }, _) => joined(&[&format!("{subject} waits"), reason, message]),
        (Cause::AwaitingUpload { message }, _) => {
            joined(&[&format!("{subject} waits"), WaitingReason::AwaitingUpload.as_str(), message])
        }
        (Cause::InitRunning, _) => format!("init {subject} still runs"),
        (Cause::Starting | Cause::Working, Some(probe)) => format!("{subject} has not passed its {probe}"),
        (Cause::Starting, None) => format!("{subject} has not passed its probes"),
        (Cause::Working, None) => format!("{subject} is running, but not ready"),
        (Cause::NoLongerReady, Some(probe)) => format!("{subject} has begun to fail its {probe}"),
        (Cause::NoLongerReady, None) => format!("{subject} has begun to fail its readiness probe"),
        (Cause::ImageMissing { image, reason, message, .. }, _) => {
            format!("{} ({reason})", joined(&[&format!("{subject} cannot get the image {image}"), message]))
        }
        (Cause::Misconfigured { reason, message }, _) => {
            joined(&[&format!("{subject} cannot start"), reason.as_str(), message])
        }
        (Cause::CannotStart, Some(root)) => format!("the pod cannot start: {root}"),
        (Cause::CannotStart, None) => "the pod cannot start".to_owned(),
        (Cause::Crashed(_), Some(probe)) => format!("{subject} was killed after failing its {probe}"),
        (Cause::Crashed(Crash { exit: Exit::Premature, stays_exited: true, .. }), None) => {
            format!("{subject} has exited with code 0 although it is a server, and is not restarted")
        }
        (Cause::Crashed(crash), None) if crash.stays_exited => {
            format!("{subject} {}, and is not restarted", exit_predicate(&crash.exit))
        }
        (Cause::Crashed(crash), None) => format!("{subject} {}", exit_predicate(&crash.exit)),
        (Cause::PlannedRestart { run_seconds }, _) => {
            format!("{subject} has exited with code 0 after {run_seconds} s, and waits for its restart")
        }
        (Cause::Stopped, _) => format!("{subject} was stopped"),
        (Cause::NotReady { message }, _) => joined(&["the pod is not ready", message]),
    }
}

/// Joins the parts that are not empty with colons.
fn joined(parts: &[&str]) -> String {
    let present: Vec<&str> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
    present.join(": ")
}

fn exit_predicate(exit: &Exit) -> String {
    match exit {
        Exit::Code { code } => format!("has exited with code {code}"),
        Exit::Premature => "has exited with code 0, but its pod wants it to keep running".to_owned(),
        Exit::OutOfMemory { limit } => {
            let limit = match limit {
                MemoryLimit::Container(limit) => format!("its limit is {limit}"),
                MemoryLimit::Pod(limit) => format!("the limit of its pod is {limit}"),
                MemoryLimit::Node => "it has no limit, so its node was short of memory".to_owned(),
            };
            format!("was killed for lack of memory; {limit}")
        }
        Exit::StartError { message } => joined(&["cannot start", message]),
        Exit::Killed => "was killed by its node".to_owned(),
        Exit::ProbablyKilled { code } => {
            format!("has exited with code {code}, probably after a failed liveness or startup probe")
        }
        Exit::Unknown => format!("keeps exiting ({})", WaitingReason::CrashLoopBackOff),
    }
}

impl fmt::Display for RootCause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RootCause::ObjectMissing { kind, name } => write!(formatter, "the {kind} {name} does not exist"),
            RootCause::KeyMissing { kind, name, key } => write!(formatter, "the {kind} {name} has no key {key}"),
            RootCause::NodeWarning { message } => formatter.write_str(message),
            RootCause::Probe(report) => write!(formatter, "{report}"),
        }
    }
}

/// Such as `readiness probe (GET /healthz on port 80): HTTP status 503`.
impl fmt::Display for ProbeReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.kind {
            ProbeKind::Startup => "startup probe",
            ProbeKind::Liveness => "liveness probe",
            ProbeKind::Readiness => "readiness probe",
            ProbeKind::PostStart => "postStart hook",
        })?;

        match &self.target {
            Some(ProbeTarget::Http { port, path }) => write!(formatter, " (GET {path} on port {port})")?,
            Some(ProbeTarget::Tcp { port }) => write!(formatter, " (TCP port {port})")?,
            Some(ProbeTarget::Grpc { port }) => write!(formatter, " (gRPC on port {port})")?,
            Some(ProbeTarget::Exec) => formatter.write_str(" (exec)")?,
            None => {}
        }

        match self.error {
            ProbeError::ConnectionRefused => formatter.write_str(": connection refused"),
            ProbeError::ConnectionFailed => formatter.write_str(": connection failed"),
            ProbeError::Timeout => formatter.write_str(": timeout"),
            ProbeError::TlsHandshake => formatter.write_str(": TLS handshake failed"),
            ProbeError::InvalidResponse => formatter.write_str(": no valid response"),
            ProbeError::HttpStatus { code } => write!(formatter, ": HTTP status {code}"),
            ProbeError::ExitCode { code } => write!(formatter, ": exit code {code}"),
            ProbeError::NotServing => formatter.write_str(": the service is not serving"),
            ProbeError::UnknownPort => formatter.write_str(": the container has no port of that name"),
            ProbeError::Other => Ok(()),
        }
    }
}

pub(crate) fn remedy(diagnosis: &Diagnosis) -> Option<String> {
    match &diagnosis.root {
        Some(RootCause::ObjectMissing { kind, name }) => {
            Some(format!("create the {kind} {name}, or correct its name in the pod's spec"))
        }
        Some(RootCause::KeyMissing { kind, name, key }) => {
            Some(format!("add the key {key} to the {kind} {name}, or correct the key in the pod's spec"))
        }
        Some(RootCause::Probe(report)) => Some(probe_remedy(report).to_owned()),
        Some(RootCause::NodeWarning { .. }) | None => match &diagnosis.cause {
            Cause::Unschedulable { node_selector, has_cordoned_node, .. } => {
                scheduling_remedy(node_selector, *has_cordoned_node)
            }
            Cause::Crashed(crash) if crash.stays_exited => Some(final_exit_remedy(diagnosis, &crash.exit)),
            other => cause_remedy(other).map(str::to_owned),
        },
    }
}

/// Only Compose projects have Docker's restart policies, unless a user writes the annotation by hand.
fn final_exit_remedy(diagnosis: &Diagnosis, exit: &Exit) -> String {
    let service = diagnosis.container.as_deref().unwrap_or("SERVICE");
    let first = match exit {
        Exit::OutOfMemory { .. } => "give it more memory",
        Exit::StartError { .. } => "check its command",
        _ => "check its log",
    };

    format!(
        "{first}, and start it again with minictl compose start {service}; with `restart: unless-stopped` in the \
         Compose file, it restarts by itself"
    )
}

fn scheduling_remedy(node_selector: &[String], has_cordoned_node: bool) -> Option<String> {
    let mut remedies = Vec::new();
    if has_cordoned_node {
        remedies.push("if the pod belongs on a cordoned node, run minictl uncordon NODE".to_owned());
    }
    if !node_selector.is_empty() {
        remedies.push(format!(
            "the pod's nodeSelector requires {}: make room on such a node, label another one, or change the selector",
            node_selector.join(",")
        ));
    }

    if remedies.is_empty() { None } else { Some(remedies.join("; ")) }
}

fn probe_remedy(report: &ProbeReport) -> &'static str {
    match report.error {
        _ if report.kind == ProbeKind::PostStart => "correct lifecycle.postStart; the pod's events show its error",
        ProbeError::ConnectionRefused | ProbeError::ConnectionFailed => {
            "check that the app listens on the probe's port, and not only on 127.0.0.1; if it starts slowly, allow \
             more time with a startupProbe"
        }
        ProbeError::Timeout => "raise the probe's timeoutSeconds, or find out why the app responds slowly",
        ProbeError::TlsHandshake | ProbeError::InvalidResponse => "check the probe's port and protocol",
        ProbeError::HttpStatus { code: 400..500 } => "probe a path that exists and needs no credentials",
        ProbeError::HttpStatus { .. } | ProbeError::NotServing => "check the app's log and the services that it needs",
        ProbeError::UnknownPort => "use a port number, or a name from the container's ports",
        ProbeError::ExitCode { .. } | ProbeError::Other => "read the probe's output in the pod's events",
    }
}

fn cause_remedy(cause: &Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::ImageMissing { reason: WaitingReason::InvalidImageName, .. } => "correct the image name",
        Cause::ImageMissing { reason: WaitingReason::ErrImageNeverPull, .. } => {
            "load the image with minictl image load FILE, or change imagePullPolicy"
        }
        Cause::ImageMissing { image, pull_policy, .. }
            if image.starts_with(EXAMPLE_IMAGES) && pull_policy == "Always" =>
        {
            "set imagePullPolicy to IfNotPresent, because no registry has this image; minictl image load FILE brings it"
        }
        Cause::ImageMissing { image, .. } if image.starts_with(EXAMPLE_IMAGES) => {
            "an image of the examples: cargo xtask images makes it, minictl image load FILE brings it"
        }
        Cause::ImageMissing { .. } => "check the image's name and tag; a private registry needs imagePullSecrets",
        Cause::Crashed(Crash { exit, .. }) => match exit {
            Exit::OutOfMemory { limit: MemoryLimit::Node } => {
                "set resources.requests.memory to the amount that it needs"
            }
            Exit::OutOfMemory { .. } => "raise resources.limits.memory, or make the program use less",
            Exit::Premature => "run a server in the foreground; a task that ends belongs in a Job",
            Exit::StartError { .. } => "check the container's command, workingDir and volumeMounts",
            _ => return None,
        },
        Cause::AwaitingScheduler { .. } => "check spec.schedulerName, and that this scheduler runs",
        Cause::NodeNotReady { .. } => "check the machine, and the log of its minipod-nodeagent",
        _ => return None,
    })
}
