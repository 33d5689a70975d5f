//! Pre-pulls pod images on the target node of a volume move or restore.

use minipod_apiserver_tunnels::Tenant;
use minipod_proto::{
    v1::open_stream::Request,
    volume_work::{self, WantedImage, Work},
};
use tokio::time::{Duration, Instant, timeout_at};
use tonic::Code;

use crate::{
    Cluster,
    job_error::{JobError, JobResult},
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

    /// This function and the next return the reason if the node cannot get the image.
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
        let request = Request::VolumeWork(volume_work::encode(&Work::ProvideImage(image.clone())));
        let tunnel = self.cluster.tunnels.open_for(Tenant::claims(self.namespace), node, request, "").await?;

        match tunnel.finish().await {
            Ok(_) => Ok(None),
            Err(refusal) if refusal.code() == Code::FailedPrecondition => Ok(Some(refusal.message().to_owned())),
            Err(error) => Err(JobError::wait(format!("node {node}: {}", error.message()))),
        }
    }
}
