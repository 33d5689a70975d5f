//! The conditions of a healthy machine, for the [wait for health](super::health).

use std::collections::BTreeSet;
use std::time::Duration;

use minictl_core::error::CliError;
use minipod_client::{Client, ClientError, Query};
use minipod_installation::notify::HEALTHY;
use minipod_proto::encryption::NETWORK_UNAVAILABLE;
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Kind, Resource};

use super::Service;
use super::clients::{client_at, node_kubeconfig, own_server};
use super::health::{self, HealthLimits, Unhealthy};
use super::options::OptionsFile;
use super::store_dir::StoreDir;

/// A call that hangs must not delay the detection of a crash.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// One condition of a machine's health.
#[derive(Debug, Clone)]
pub enum HealthCheck {
    /// The daemon runs, and reports that it is healthy. For an agent, that includes its session and the pod network.
    Daemon(Service),
    /// The machine's API server serves an up-to-date read, so its datastore member has caught up with a quorum.
    Reads(Client),
    /// The cluster regards the node as ready.
    NodeReady(OwnNode),
    /// The node reaches the pods of the other nodes.
    NodePaths(OwnNode),
    /// Most of these pods, by uid, are ready or deleted. A single app may fail for its own reasons.
    Pods(OwnNode, BTreeSet<String>),
}

/// This machine's node, and a client with its credentials.
#[derive(Debug, Clone)]
pub struct OwnNode {
    client: Client,
    name: String,
}

impl OwnNode {
    /// `None` for an agent without credentials.
    async fn find() -> Option<OwnNode> {
        let options = OptionsFile::read(Service::Agent).ok()?;
        let path = node_kubeconfig(&options);
        let client = path.exists().then(|| client_at(&path, &[]).ok())??;

        let name = match options.node_name() {
            Some(name) => name,
            None => client.who_am_i().await.ok()?.user.strip_prefix("system:node:")?.to_owned(),
        };
        Some(OwnNode { client, name })
    }

    async fn read(&self) -> Result<Node, String> {
        self.client.get("", &self.name).await.map_err(|error| error.to_string())
    }

    async fn pods(&self) -> Result<Vec<Pod>, ClientError> {
        Ok(self.client.list(&Query::all().with_fields(format!("spec.nodeName={}", self.name))).await?.items)
    }
}

impl HealthCheck {
    /// The conditions that show that these services work.
    pub async fn basic(services: &[Service]) -> Vec<HealthCheck> {
        let mut checks = Vec::new();
        for service in services.iter().copied() {
            checks.push(HealthCheck::Daemon(service));
            match service {
                Service::ApiServer => checks.extend(own_api_server().map(HealthCheck::Reads)),
                Service::Agent => checks.extend(OwnNode::find().await.map(HealthCheck::NodeReady)),
                Service::Scheduler => {}
            }
        }
        checks
    }

    /// The basic conditions, and those that show that the node's pods work as well as now.
    pub async fn thorough(services: &[Service]) -> Vec<HealthCheck> {
        let mut checks = HealthCheck::basic(services).await;
        let node = checks
            .iter()
            .find_map(|check| if let HealthCheck::NodeReady(node) = check { Some(node.clone()) } else { None });

        if let Some(node) = node {
            let pods = node.pods().await.unwrap_or_default();
            let ready =
                pods.iter().filter(|pod| pod.condition_true("Ready")).map(|pod| pod.meta().uid.clone()).collect();
            checks.extend([HealthCheck::NodePaths(node.clone()), HealthCheck::Pods(node, ready)]);
        }
        checks
    }

    fn service(&self) -> Service {
        match self {
            HealthCheck::Daemon(service) => *service,
            HealthCheck::Reads(_) => Service::ApiServer,
            HealthCheck::NodeReady(_) | HealthCheck::NodePaths(_) | HealthCheck::Pods(..) => Service::Agent,
        }
    }

    async fn run(&self) -> Result<(), Unhealthy> {
        tokio::time::timeout(CHECK_TIMEOUT, self.evaluate())
            .await
            .unwrap_or_else(|_| Err(format!("no response within {} s", CHECK_TIMEOUT.as_secs())))
            .map_err(|problem| Unhealthy { service: self.service(), problem })
    }

    async fn evaluate(&self) -> Result<(), String> {
        match self {
            HealthCheck::Daemon(service) => check_daemon(*service),
            HealthCheck::Reads(client) => {
                client.get_object(Kind::Namespace, "", "default").await.map(drop).map_err(|error| error.to_string())
            }
            HealthCheck::NodeReady(node) => node.read().await.and_then(|node| check_ready(&node)),
            HealthCheck::NodePaths(node) => node.read().await.and_then(|node| check_paths(&node)),
            HealthCheck::Pods(node, expected) => {
                node.pods().await.map_err(|error| error.to_string()).and_then(|pods| check_pods(&pods, expected))
            }
        }
    }
}

/// Waits until all checks pass. Fails early if one of `services` exits.
pub async fn wait_for(services: &[Service], checks: &[HealthCheck], limits: HealthLimits) -> Result<(), Unhealthy> {
    health::wait(services, limits, async || run_all(checks).await).await
}

/// Returns the first failure.
async fn run_all(checks: &[HealthCheck]) -> Result<(), Unhealthy> {
    for check in checks {
        check.run().await?;
    }
    Ok(())
}

/// Waits until a service that has just been set up works.
pub async fn wait_until_healthy(service: Service) -> Result<(), CliError> {
    Ok(wait_for(&[service], &HealthCheck::basic(&[service]).await, HealthLimits::SETUP).await?)
}

/// A client for this machine's API server. `None` if that has no secure port, and so writes no kubeconfig.
fn own_api_server() -> Option<Client> {
    let path = StoreDir::of(&OptionsFile::read(Service::ApiServer).ok()?).admin_kubeconfig();
    path.exists().then(|| own_server(&path).ok())?
}

fn check_daemon(service: Service) -> Result<(), String> {
    let state = service.state();
    match state.status.as_deref() {
        _ if state.pid.is_none() => Err("it is not running".to_owned()),
        None | Some(HEALTHY) => Ok(()),
        Some("") => Err("it has not finished starting".to_owned()),
        Some(reason) => Err(reason.to_owned()),
    }
}

fn check_ready(node: &Node) -> Result<(), String> {
    let why = node.condition("Ready").map_or("it has not reported yet", |ready| &ready.message);
    if node.is_ready() { Ok(()) } else { Err(format!("node {} is not ready: {why}", node.name())) }
}

fn check_paths(node: &Node) -> Result<(), String> {
    match node.condition(NETWORK_UNAVAILABLE) {
        Some(unavailable) if unavailable.status == "True" => {
            Err(format!("its network has failed: {}", unavailable.message))
        }
        _ => node.network_problem().map_or(Ok(()), |problem| Err(problem.to_owned())),
    }
}

fn check_pods(pods: &[Pod], expected: &BTreeSet<String>) -> Result<(), String> {
    let is_expected = |pod: &&Pod| {
        let has_ended = pod.is_terminating() || pod.is_terminal();
        expected.contains(&pod.meta().uid) && !has_ended
    };
    let (ready, unready): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().filter(is_expected).partition(|pod| pod.condition_true("Ready"));

    match unready.first() {
        Some(pod) if unready.len() > ready.len() => Err(format!(
            "{} of its pods are no longer ready, such as {}/{}",
            unready.len(),
            pod.meta().namespace,
            pod.name()
        )),
        _ => Ok(()),
    }
}
