//! Simulated node agents: which image a pod gets, and how a node responds to a controller's query.

use std::collections::BTreeMap;

use minipod_api_types::image_pins::{ImagePin, ImagePins, without_digest};
use minipod_cluster_images::{ClusterImage, ImageVersion, object_name, version_for};
use minipod_decisions::node_queries::{
    NodeQuery, NodeQueryError, NodeQueryErrorKind, NodeQueryResult, NodeRequest, NodeResponse, WantedImage,
};
use minipod_proto::{
    Kind, Resource, defaults,
    v1::{Container, Pod},
};

use super::images::{ARCHITECTURES, LocalImage, Registry, digest_of, query_error};
use crate::ClusterView;

const ALWAYS: &str = "Always";

/// The state of one node that the API does not show.
#[derive(Default)]
pub struct Agent {
    pub images: Vec<LocalImage>,
    /// How long it takes to provide an image.
    pub pull_s: i64,
    /// Whether it has no room for a new pod, even without the pod's predecessor.
    pub is_full: bool,
    /// Whether it sends nothing, although its node is ready.
    pub(super) is_stalled: bool,
    /// After a stall, it responds from this second on, when it has sent its pods' statuses.
    pub(super) caught_up_s: i64,
}

impl Agent {
    pub fn has(&self, build: &str) -> bool {
        self.images.iter().any(|image| image.build == build)
    }

    fn find(&self, wanted: &WantedImage, pin: Option<&ImagePin>) -> Option<LocalImage> {
        let found = self.images.iter().find(|image| match pin {
            Some(pin) => pin.keys().any(|key| key == image.id || key == image.digest),
            None => wanted.pull_policy != ALWAYS && image.tag == wanted.reference,
        });
        found.cloned()
    }

    fn store(&mut self, image: &LocalImage) {
        if self.images.contains(image) {
            return;
        }

        for earlier in self.images.iter_mut().filter(|earlier| earlier.tag == image.tag) {
            earlier.tag.clear();
        }
        self.images.push(image.clone());
    }
}

/// All agents, and the places from which they get images.
#[derive(Default)]
pub struct Nodes {
    pub registry: Registry,
    /// Whether no node can fetch a cluster image.
    pub are_holders_down: bool,
    agents: BTreeMap<String, Agent>,
    /// The build behind each id or digest that was loaded or pulled.
    pub(super) builds: BTreeMap<String, String>,
}

impl Nodes {
    pub fn agent(&mut self, node: &str) -> &mut Agent {
        self.agents.entry(node.to_owned()).or_default()
    }

    /// Carries out a query without delay.
    pub fn respond(&mut self, query: &NodeQuery, view: &dyn ClusterView) -> NodeQueryResult {
        let node = query.node.as_str();
        if !is_ready(node, view) || self.agent(node).is_stalled {
            return Err(query_error(NodeQueryErrorKind::NodeUnreachable, "the node does not respond"));
        }

        match query.request.split_delay().1 {
            NodeRequest::AdmitPod(_) | NodeRequest::SampleRequests { .. } | NodeRequest::Delayed(..) => {
                panic!("a node got {query:?}")
            }
            NodeRequest::ConfirmPods(_) => Ok(NodeResponse::Confirmed),
            NodeRequest::ResolveImage(wanted) => self.resolve(node, wanted, view).map(NodeResponse::Image),
            NodeRequest::ProvideImage(wanted, pin) => {
                let image = self.provide(node, wanted, pin.as_ref(), view)?;
                let mut pin = pin.clone().unwrap_or_else(|| ImagePin::of_digest(&image.digest));
                pin.ids.insert(image.architecture, image.id);
                Ok(NodeResponse::Image(pin))
            }
        }
    }

    /// Gets the image with which a container starts.
    pub fn image_for(
        &mut self,
        node: &str,
        pod: &Pod,
        container: &Container,
        view: &dyn ClusterView,
    ) -> Result<LocalImage, NodeQueryError> {
        let pull_policy = match container.image_pull_policy.as_str() {
            "" => defaults::pull_policy(&container.image),
            stated => stated,
        };
        let secrets = pod.spec().image_pull_secrets.iter();
        let wanted = WantedImage {
            reference: container.image.clone(),
            pull_policy: pull_policy.to_owned(),
            pull_secrets: secrets.map(|secret| format!("{}/{}", pod.namespace(), secret.name)).collect(),
        };

        let pins = ImagePins::of_pod(pod.meta()).expect("readable pins");
        self.provide(node, &wanted, pins.get(&container.image), view)
    }

    fn resolve(
        &mut self,
        node: &str,
        wanted: &WantedImage,
        view: &dyn ClusterView,
    ) -> Result<ImagePin, NodeQueryError> {
        if wanted.pull_policy != ALWAYS
            && let Some(pin) = cluster_image(wanted, view).and_then(|image| image.pin_of(&wanted.reference))
        {
            return Ok(pin);
        }

        let named = pin_in(&wanted.reference);
        if let Some(image) = self.agent(node).find(wanted, named.as_ref()) {
            return Ok(ImagePin { digest: image.digest, ..ImagePin::of_id(&image.architecture, &image.id) });
        }

        let build = self.registry.resolve(wanted, named.as_ref().map(|pin| pin.digest.as_str()))?;
        Ok(ImagePin::of_digest(&digest_of(&build)))
    }

    fn provide(
        &mut self,
        node: &str,
        wanted: &WantedImage,
        pin: Option<&ImagePin>,
        view: &dyn ClusterView,
    ) -> Result<LocalImage, NodeQueryError> {
        let named = pin_in(&wanted.reference);
        let pin = named.as_ref().or(pin);
        let architecture = architecture_of(node, view);

        let image = if let Some(version) = loaded_version(wanted, pin, &architecture, view) {
            self.fetch(node, version)?
        } else if let Some(image) = self.agent(node).find(wanted, pin) {
            image
        } else if wanted.pull_policy == "Never" || pin.is_some_and(|pin| pin.digest.is_empty()) {
            return Err(query_error(NodeQueryErrorKind::ImageNotFound, "the image is not on the node"));
        } else {
            let image = self.registry.pull(wanted, pin.map(|pin| pin.digest.as_str()), &architecture)?;
            self.builds.insert(image.digest.clone(), image.build.clone());
            image
        };

        self.agent(node).store(&image);
        Ok(image)
    }

    fn fetch(&mut self, node: &str, version: ImageVersion) -> Result<LocalImage, NodeQueryError> {
        let ImageVersion { id, architecture, .. } = version;
        let build = self.builds.entry(id.clone()).or_insert_with(|| id.clone()).clone();
        if self.are_holders_down && !self.agent(node).has(&build) {
            return Err(query_error(NodeQueryErrorKind::Unavailable, "no replica holder is reachable"));
        }

        Ok(LocalImage { build, architecture, id, digest: String::new(), tag: String::new() })
    }
}

pub(super) fn is_ready(node: &str, view: &dyn ClusterView) -> bool {
    view.get(Kind::Node, node).is_some_and(|node| node.as_node().is_some_and(|node| node.is_ready()))
}

fn architecture_of(node: &str, view: &dyn ClusterView) -> String {
    let info = view.get(Kind::Node, node).and_then(|node| node.as_node()?.status().node_info.clone());
    info.map_or_else(|| ARCHITECTURES[0].to_owned(), |info| info.architecture)
}

/// The digest in a reference.
fn pin_in(reference: &str) -> Option<ImagePin> {
    reference.split_once('@').map(|(_, digest)| ImagePin::of_digest(digest))
}

fn cluster_image(wanted: &WantedImage, view: &dyn ClusterView) -> Option<ClusterImage> {
    ClusterImage::read(&*view.get(Kind::ClusterImage, &object_name(without_digest(&wanted.reference)))?)
}

fn loaded_version(
    wanted: &WantedImage,
    pin: Option<&ImagePin>,
    architecture: &str,
    view: &dyn ClusterView,
) -> Option<ImageVersion> {
    let image = cluster_image(wanted, view)?;
    let versions = match pin {
        None if wanted.pull_policy == ALWAYS => return None,
        None => image.named_by(&wanted.reference),
        Some(pin) => {
            let key = pin.id_for(architecture).or(pin.keys().next())?;
            image.named_by(&format!("{}@{key}", image.spec.image))
        }
    };
    version_for(versions, architecture).cloned()
}
