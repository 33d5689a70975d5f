//! Creates and stops the sandbox of a pod, and attaches its network.
//!
//! The sandbox is the set of namespaces that the pod's containers share. An idle process, the infra container
//! (`pause`), keeps them alive. The pod's supervisor process (`shim`) creates the sandbox at the agent's request. If
//! the pod has a lease (a time-limited permission to run), its sandbox gets a deadline.

use std::path::Path;
use std::sync::Arc;

use minipod_podshim::protocol::{Refused, SandboxStarted};
use minipod_proto::Resource;
use minipod_proto::network_names::LOOPBACK_ONLY;
use minipod_proto::runtime;
use minipod_proto::v1::{ContainerPort, Pod};

use super::{StepContext, StepError, StepOutput, blocking, network_names, shim, threads};
use crate::devices::nvidia;
use crate::net::files::{HostnameInput, Hostnames};
use crate::net::{Netns, PodNetwork, PortMapping, Protocol, files};
use crate::node::gateway::check_host_port;
use crate::pod::container::memory::tiny_memory_limit;
use crate::pod::container::spec;
use crate::pod::failpoints::failpoint;
use crate::pod::shim::ShimError;
use minipod_fs::file_error;

/// Creates the sandbox. If the supervisor already has a network namespace for it, the agent attaches the pod's network
/// at the same time.
pub(super) async fn create_sandbox(context: &StepContext, attempt: u32) -> Result<StepOutput, StepError> {
    if let Some(handler) = runtime::missing_handler(context.pod.spec()).filter(|name| !nvidia::HANDLERS.contains(name))
    {
        return Err(StepError::NoHandler(handler.to_owned()));
    }

    let names = hostnames(context)?;
    let users = context.host.security.reserve_users(&context.pod, &context.uid)?;
    let mut spec = spec::sandbox(
        &context.pod,
        &names.uts,
        attempt,
        (spec::SharedMemory::of(context.pod.spec()), users),
        context.host.limits.pod_pids_limit(&context.host.node.machine),
    );
    spec.has_deadline = minipod_proto::node_loss::is_movable(&context.pod);

    let shim = shim(context)?;
    let prepared_netns = match shim.take_network() {
        Some(netns) if users.is_none() && !spec.host_network => Some(Arc::new(netns)),
        _ => None,
    };
    let attach = async {
        let prepared_netns = prepared_netns.clone()?;
        // This does the work of the step `AttachNetwork`, so it has the same failpoints.
        failpoint("before:attach-network");
        let attached = attach_network_to(context, prepared_netns).await;
        failpoint("after:attach-network");
        Some(attached)
    };

    let (created, attached) = tokio::join!(shim.create_sandbox(spec), attach);
    let SandboxStarted { pause_pid, timing } =
        created.map_err(|error| StepError::Shim(add_memory_limit_hint(context, error)))?;
    let (Some(prepared_netns), Some(Ok(network))) = (prepared_netns, attached) else {
        // The pod has no network yet, perhaps because of an error here. If it needs one, the step `AttachNetwork`
        // follows and reports its own error.
        return Ok(StepOutput::Sandbox { network: None, timing });
    };

    // The network counts as attached only if the sandbox really uses the prepared namespace. If an earlier attempt of
    // this step created the sandbox, it may have a different namespace, and then the step `AttachNetwork` follows. The
    // check also fails if the infra container has already exited, which the supervisor reports as an event.
    let uses_prepared_netns = netns_of(pause_pid).is_ok_and(|netns| netns.is(&prepared_netns).unwrap_or(false));
    Ok(StepOutput::Sandbox { network: uses_prepared_netns.then_some(network), timing })
}

/// If an allocation failed and the pod's memory limit is too small for any process, adds that limit to the error as the
/// probable cause.
pub(super) fn add_memory_limit_hint(context: &StepContext, error: ShimError) -> ShimError {
    match (error, tiny_memory_limit(context.pod.spec())) {
        (ShimError::Refused(refused), Some(detail)) if refused.errno == libc::ENOMEM => {
            ShimError::Refused(Refused { detail, ..refused })
        }
        (error, _) => error,
    }
}

pub(super) async fn attach_network(context: &StepContext) -> Result<StepOutput, StepError> {
    attach_network_to(context, Arc::new(sandbox_netns(context).await?)).await.map(StepOutput::Network)
}

/// Opens the current sandbox's network namespace.
pub(super) async fn sandbox_netns(context: &StepContext) -> Result<Netns, StepError> {
    match shim(context)?.state().await?.pause_pid {
        0 => Err(StepError::NoSandbox),
        pause => netns_of(pause),
    }
}

fn netns_of(pause: u32) -> Result<Netns, StepError> {
    let path = format!("/proc/{pause}/ns/net");
    Ok(Netns::of_pid(pause).map_err(file_error("open network namespace", Path::new(&path)))?)
}

async fn attach_network_to(context: &StepContext, netns: Arc<Netns>) -> Result<PodNetwork, StepError> {
    let uid = context.uid.0.clone();
    let network = context.host.network.for_pod(&uid).await.map_err(StepError::NodeNetwork)?;
    let mappings = port_mappings(&context.pod).map_err(StepError::Config)?;

    // After a reboot, the ingress gateway may bind a host port before the pod that previously had it. The gateway then
    // releases the port.
    let has_run = context
        .pod
        .status()
        .container_statuses
        .iter()
        .any(|status| !status.container_id.is_empty() || status.restart_count > 0);
    if !has_run {
        for mapping in &mappings {
            check_host_port(&context.host.paths, &network, mapping).map_err(StepError::NodeNetwork)?;
        }
    }

    let host = Arc::clone(&context.host);
    let pod = Arc::clone(&context.pod);
    let attach = move || {
        let address = network.reserve(&uid, &host.policies.listed_addresses(&network)).map_err(StepError::Network)?;
        host.policies.admit(&network, &pod, address).map_err(StepError::NodeNetwork)?;
        if pod.meta().annotations.contains_key(LOOPBACK_ONLY) {
            return network.attach_loopback(&uid, &netns).map_err(StepError::Network);
        }

        let attached = network.attach(&uid, &netns, &mappings).map_err(StepError::Network)?;
        network.add_ipv6(&uid, &netns).map_err(StepError::Network)?;
        network_names::assign(&host.paths, &network, &pod, &netns, address)?;
        Ok(attached)
    };
    threads::run(attach).await
}

/// The host ports that the pod requests.
pub(super) fn port_mappings(pod: &Pod) -> Result<Vec<PortMapping>, String> {
    let is_requested = minipod_proto::publishing::pod_requests_ports(pod.meta());
    pod.spec().host_ports().map(|port| port_mapping(port, is_requested)).collect()
}

fn port_mapping(port: &ContainerPort, is_requested: bool) -> Result<PortMapping, String> {
    let number = |number: i32| u16::try_from(number).map_err(|_| format!("port {number}: want 1 to 65535"));
    let host_ip = match port.host_ip.as_str() {
        "" | "0.0.0.0" | "::" => None,
        text => Some(text.parse().map_err(|_| format!("hostIP {text:?}: want an IPv4 address, pods have no other"))?),
    };
    let protocol = Protocol::parse(&port.protocol).ok_or_else(|| format!("protocol {:?}", port.protocol))?;

    Ok(PortMapping {
        protocol,
        host_ip,
        host_port: number(port.host_port)?,
        port: number(port.container_port)?,
        is_requested,
    })
}

/// The pod's host names.
pub(super) fn hostnames(context: &StepContext) -> Result<Hostnames, StepError> {
    let spec = context.pod.spec();
    if !spec.hostname_override.is_empty() {
        let name = &spec.hostname_override;
        return Ok(Hostnames { hostname: name.clone(), domain: String::new(), uts: name.clone() });
    }

    files::hostnames(&HostnameInput {
        pod_name: context.pod.name(),
        namespace: context.pod.namespace(),
        hostname: &spec.hostname,
        subdomain: &spec.subdomain,
        set_hostname_as_fqdn: spec.set_hostname_as_fqdn.unwrap_or(false),
        cluster_domain: minipod_nodeagent_dns::CLUSTER_DOMAIN,
        of_machine: spec.host_network.then_some(&context.host.node.machine.hostname),
    })
    .map_err(StepError::Config)
}

pub(super) async fn stop_sandbox(context: &StepContext) -> Result<StepOutput, StepError> {
    shim(context)?.stop().await?;
    Ok(StepOutput::Nothing)
}

pub(super) async fn detach_network(context: StepContext) -> Result<StepOutput, StepError> {
    let network = match context.host.network.now() {
        Some(network) => network,
        None => context.host.network.for_new_pod().await.map_err(StepError::NodeNetwork)?,
    };

    context.host.policies.release(&context.uid.0);
    blocking(move || {
        network_names::release(&context.host.paths, &network, &context.uid.0);
        network.detach(&context.uid.0).map_err(StepError::Network)
    })
    .await
}
