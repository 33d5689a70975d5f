//! Pre-pulls pod images on the target node of a volume move or restore.

use minipod_apiserver_tunnels::Tenant;
use minipod_proto::{
    volume_work::{self, WantedImage, Work},
    images,
    v1::{ImagePullRequest, open_stream::Request},
};
use tokio::time::{Duration, Instant, timeout_at};
use tonic::{Code, Status};

use crate::{
    Cluster,
    error::{JobError, JobResult},
};

/// Timeout for a move's image pulls. The registry may be under a tenant's control.
pub const MOVE_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Timeout for a restore's image pulls. After it, the restore continues without the images.
pub const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pull policy that never contacts a registry.
const NEVER: &str = "Never";

/// Pulls the images for the pods of one namespace.
pub struct ImagePuller<'a> {
    pub cluster: &'a Cluster,
    pub namespace: &'a str,
    pub wanted: &'a [WantedImage],
    /// After this time, only images that are already on the node count as available.
    pub deadline: Instant,
}

impl ImagePuller<'_> {
    /// Has a node pull its missing images. Returns a message for each one that it cannot get.
    pub async fn missing_on(&self, node: &str) -> JobResult<Vec<String>> {
        let mut missing = Vec::new();
        for image in self.wanted {
            let why = self.cluster.while_reachable(&[node], self.provide_in_time(node, image)).await?;
            missing.extend(why.map(|why| format!("node {node} lacks image {}: {why}", image.reference)));
        }
        Ok(missing)
    }

    /// This function and the next two return the reason if the node cannot get the image.
    async fn provide_in_time(&self, node: &str, image: &WantedImage) -> JobResult<Option<String>> {
        if Instant::now() < self.deadline
            && let Ok(response) = timeout_at(self.deadline, self.provide(node, image)).await
        {
            return response;
        }
        let why = self.provide(node, &WantedImage { policy: NEVER.to_owned(), ..image.clone() }).await?;
        Ok(why.map(|_| "the pulls have taken too long; try minictl image pull".to_owned()))
    }

    async fn provide(&self, node: &str, image: &WantedImage) -> JobResult<Option<String>> {
        let work = Work::ProvideImage(image.clone());
        let Some(refusal) = self.refusal(node, Request::VolumeWork(volume_work::encode(&work))).await? else {
            return Ok(None);
        };
        match refusal.code() {
            Code::FailedPrecondition => Ok(Some(refusal.message().to_owned())),
            Code::Unimplemented => self.provide_by_earlier_agent(node, image).await,
            _ => Err(JobError::wait(format!("node {node}: {}", refusal.message()))),
        }
    }

    async fn provide_by_earlier_agent(&self, node: &str, image: &WantedImage) -> JobResult<Option<String>> {
        let is_listed = self.cluster.node_state(node).node.is_some_and(|node| images::is_on(&node, &image.reference));
        // A node's status does not list image ids.
        if (is_listed && image.policy != "Always") || image.reference.starts_with("sha256:") {
            return Ok(None);
        }
        if image.policy == NEVER {
            return Ok(Some("imagePullPolicy is Never: load it with minictl image load".to_owned()));
        }

        let mut first_refusal = None;
        let mut pull_secrets = image.secrets.clone();
        pull_secrets.push(Default::default());
        for credentials in pull_secrets {
            let secret = credentials.into_iter().map(|(key, value)| (key, value.0.into())).collect();
            let pull = ImagePullRequest { image: image.reference.clone(), secret, ..ImagePullRequest::default() };
            let Some(refusal) = self.refusal(node, Request::ImagePull(pull)).await? else { return Ok(None) };
            first_refusal.get_or_insert(refusal.message().to_owned());
        }

        Ok(first_refusal)
    }

    /// Waits for a request to finish, and returns the agent's error, if any.
    async fn refusal(&self, node: &str, request: Request) -> JobResult<Option<Status>> {
        let tunnel = self.cluster.tunnels.open_for(Tenant::claims(self.namespace), node, request, "").await?;
        Ok(tunnel.last_response(|_| Some(())).await.err())
    }
}
