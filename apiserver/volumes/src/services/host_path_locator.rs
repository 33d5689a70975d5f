//! Finds the nodes on which a path is the caller's own file.

use std::time::Duration;

use futures_util::future::join_all;
use minipod_api_types::ClusterView;
use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::chain::HostPathUse;
use minipod_proto::{
    Kind, Resource,
    v1::{HostPathLocation, LocateHostPathRequest},
    volume_work::{HostPathWork, Report},
};
use tonic::{Request, Response, Status};

use super::VolumesApi;
use crate::{
    host_paths::ask,
    job_error::{JobError, JobResult},
    jobs::node_task::unexpected_response,
};

/// Timeout for a node to look at one path.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(8);
/// Linux's limit for a path.
const MAX_PATH_BYTES: usize = 4096;

impl VolumesApi {
    pub(super) async fn locate_host_path(
        &self,
        request: Request<LocateHostPathRequest>,
    ) -> Result<Response<HostPathLocation>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        keys::object_key(Kind::Namespace, "", &request.namespace)?;
        let path = &request.path;
        if !path.starts_with('/') || path.len() > MAX_PATH_BYTES || path.split('/').any(|name| name == "..") {
            return Err(Status::invalid_argument(format!(
                "path: found {path:?}, want an absolute path without \"..\""
            )));
        }

        self.0.registry().catch_up().await?;
        let paths = std::slice::from_ref(path);
        let wanted = HostPathUse { user: &user, namespace: &request.namespace, node: None, paths };
        match self.0.chain.check_host_paths(wanted).await {
            Err(ApiError::Forbidden(refusal)) => {
                return Ok(Response::new(HostPathLocation { refusal, ..HostPathLocation::default() }));
            }
            other => other?,
        }

        let nodes = self.nodes_with_boot_id(&request.boot_id);
        let answers = join_all(nodes.iter().map(|node| self.has_file(node, &request))).await;
        let mut location = HostPathLocation { may_mount: true, ..HostPathLocation::default() };
        for (node, answer) in nodes.into_iter().zip(answers) {
            match answer {
                Ok(true) => location.nodes.push(node),
                Ok(false) => {}
                Err(error) => drop(location.unchecked_nodes.insert(node, error.message().to_owned())),
            }
        }

        Ok(Response::new(location))
    }

    /// Containers share their machine's boot id, so these nodes may still see other files.
    fn nodes_with_boot_id(&self, boot_id: &str) -> Vec<String> {
        let all = ClusterView::list(self.0.cache(), Kind::Node, "");
        let mut names = Vec::new();
        for node in all.iter().filter_map(|object| object.as_node()) {
            if !boot_id.is_empty() && node.status().node_info.as_ref().is_some_and(|info| info.boot_id == boot_id) {
                names.push(node.name().to_owned());
            }
        }

        names.sort();
        names
    }

    async fn has_file(&self, node: &str, request: &LocateHostPathRequest) -> JobResult<bool> {
        let work = HostPathWork::Locate { path: request.path.clone(), device: request.device, inode: request.inode };
        let late = |_| JobError::wait(format!("node {node} has not responded in {} s", LOCATE_TIMEOUT.as_secs()));
        match tokio::time::timeout(LOCATE_TIMEOUT, ask(&self.0, node, work)).await.map_err(late)?? {
            Some(Report::Located { is_same_file }) => Ok(is_same_file),
            _ => Err(unexpected_response(node)),
        }
    }
}
