//! Lists and deletes *orphans*: volume data on the nodes that nothing owns.

use std::collections::HashMap;

use futures_util::{StreamExt, stream};
use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_proto::{
    Kind,
    v1::{
        ListVolumeDirectoriesRequest, Node, RemoveVolumeDirectoryRequest, VolumeDirectory, VolumeDirectoryList,
        volume_directory::Form,
    },
};
use tonic::{Request, Response, Status};

use super::VolumesApi;
use crate::{decide::deleted::Viewer, directories::survey::NodeSurvey};

/// How many nodes are asked at once. Each request costs a TLS connection.
const CONCURRENT_NODES: usize = 32;

/// An image's name has only the PVC's uid. The PVC's directory on another node may have the rest.
fn complete_names(copies: &mut [VolumeDirectory]) {
    let named = copies.iter().filter(|copy| !copy.name.is_empty());
    let names: HashMap<_, _> =
        named.map(|copy| (copy.uid.clone(), (copy.namespace.clone(), copy.name.clone()))).collect();

    for copy in copies.iter_mut().filter(|copy| copy.name.is_empty()) {
        (copy.namespace, copy.name) = names.get(&copy.uid).cloned().unwrap_or_default();
    }
}

impl VolumesApi {
    pub(super) fn survey_of<'a>(&'a self, node: &'a str) -> Result<NodeSurvey<'a>, ApiError> {
        keys::object_key(Kind::Node, "", node)?;
        let entry = self.0.cache().get(Kind::Node, node);
        let entry = entry.ok_or_else(|| ApiError::Precondition(format!("there is no node {node}")))?;
        if !entry.object.as_node().is_some_and(Node::has_agent) {
            return Err(ApiError::Precondition(format!("no agent has registered node {node}")));
        }

        Ok(NodeSurvey { registry: self.0.registry(), tunnels: &self.0.tunnels, node })
    }

    /// With a `viewer`, only the deleted volumes that it sees.
    async fn measured_copies(&self, node: &str, viewer: Option<&Viewer>) -> Result<Vec<VolumeDirectory>, ApiError> {
        let survey = self.survey_of(node)?;
        let Some(viewer) = viewer else { return survey.other_copies(true).await };

        let mut copies = survey.list(Vec::new()).await?;
        copies.retain(|copy| viewer.sees(copy));
        if !copies.is_empty() {
            copies = survey.list(copies.into_iter().map(|copy| copy.path).collect()).await?;
            copies.retain(|copy| viewer.sees(copy));
        }
        Ok(copies)
    }

    pub(super) async fn list_directories(
        &self,
        request: Request<ListVolumeDirectoriesRequest>,
    ) -> Result<Response<VolumeDirectoryList>, Status> {
        let caller = Caller::of(&request);
        let ListVolumeDirectoriesRequest { node: wanted, namespace } = request.into_inner();
        self.0.registry().catch_up().await?;
        let viewer = (!namespace.is_empty()).then(|| self.viewer(&caller, "list", &namespace));
        let viewer = viewer.as_ref();
        let nodes = if wanted.is_empty() {
            self.0.cache().all(Kind::Node).iter().map(|entry| entry.key.clone()).collect()
        } else {
            vec![wanted]
        };

        let mut list = VolumeDirectoryList::default();
        let ask = |node: String| async move { (self.measured_copies(&node, viewer).await, node) };
        let mut responses = stream::iter(nodes).map(ask).buffer_unordered(CONCURRENT_NODES);
        while let Some((response, node)) = responses.next().await {
            match response {
                Ok(copies) => list.directories.extend(copies),
                Err(error) => drop(list.unchecked_nodes.insert(node, Status::from(error).message().to_owned())),
            }
        }

        complete_names(&mut list.directories);
        list.directories.sort_by(|a, b| (&a.node, &a.path).cmp(&(&b.node, &b.path)));
        Ok(Response::new(list))
    }

    pub(super) async fn remove_directory(
        &self,
        request: Request<RemoveVolumeDirectoryRequest>,
    ) -> Result<Response<VolumeDirectory>, Status> {
        let caller = Caller::of(&request);
        let user = &caller.user;
        let RemoveVolumeDirectoryRequest { node, path, namespace } = request.into_inner();
        let survey = self.survey_of(&node)?;
        if !namespace.is_empty() {
            self.0.registry().catch_up().await?;
            self.find_deleted(&self.viewer(&caller, "delete", &namespace), &node, &path).await?;
        }

        let before = survey.other_copies(false).await?;
        let Some(copy) = before.iter().find(|copy| copy.path == path) else {
            let message = format!("node {node} has no orphan at {path}: `minictl volume orphans` lists them");
            return Err(Status::failed_precondition(message));
        };
        if !copy.kept_as.is_empty() {
            return Err(Status::failed_precondition(format!("{path} is kept on purpose: {}", copy.kept_as)));
        }

        survey.remove(&path).await?;
        if let Some(entry) = self.0.cache().get(Kind::Node, &node) {
            let message = format!("{} has deleted {path}, which no PVC owned", user.name);
            self.0.chain.recorder.of_node(entry.object.meta(), ("Normal", "OrphanRemoved", message));
        }

        // The directory may have been the last link into an image. A deleted volume takes its image along.
        if !copy.deleted.is_empty() {
            return Ok(Response::new(copy.clone()));
        }
        for image in survey.other_copies(false).await? {
            let is_unlinked = image.form() == Form::Image && before.iter().all(|known| known.path != image.path);
            if is_unlinked && image.uid == copy.uid && image.kept_as.is_empty() {
                survey.remove(&image.path).await?;
            }
        }

        Ok(Response::new(copy.clone()))
    }
}
