//! The `NodeVolumes` gRPC service, with which agents get mount instructions and report CSI drivers and volume
//! expansion. The logic is in [`minipod_apiserver_nodes::volumes`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_api_types::CSITokenRequest;
use minipod_apiserver_nodes::{
    pod_tokens::token_of_pod,
    volumes::{
        describe::{DescribedVolume, TOKENS_ATTRIBUTE, describe},
        drivers, expansion,
    },
};
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::{chain::WriteChain, registry::UpdateDecision};
use minipod_component_base::grpc_service;
use minipod_decisions::volumes;
use minipod_proto::{
    Kind, Resource,
    v1::{
        DescribeVolumeRequest, DriverVolume, ExpansionAnswer, ExpansionReport, NodeVolumesAnswer, NodeVolumesReport,
        Object, Pod, PodVolumeName, VolumeDescription, node_volumes_server::NodeVolumes,
    },
};
use minipod_volume_binding::volume::{CsiVolume, Volume};
use tonic::{Request, Response, Status};

/// How long to wait for a volume to be attached. The node is then told why it is not, and retries.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to poll the cache meanwhile.
const ATTACH_POLL: Duration = Duration::from_millis(100);

/// The `NodeVolumes` gRPC service.
pub struct NodeVolumesApi {
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
    /// Has the key that signs the pods' tokens.
    pub pki: SharedPki,
}

impl NodeVolumesApi {
    /// Reads one of the node's pods and describes its volume. Afterwards the cache reflects all earlier writes, such as
    /// a detach that started before the node reported the volume as in use.
    async fn find(&self, node: &str, name: &PodVolumeName) -> Result<(Pod, DescribedVolume), Status> {
        let registry = &self.chain.registry;
        let key = keys::object_key(Kind::Pod, &name.namespace, &name.pod)?;
        registry.catch_up().await?;
        let pod = registry.cache.get(Kind::Pod, &key).and_then(|entry| entry.object.as_pod().cloned());
        let Some(pod) = pod.filter(|pod| pod.uid() == name.uid && pod.node_name() == Some(node)) else {
            return Err(Status::not_found(format!("node {node:?} has no pod {key} with uid {:?}", name.uid)));
        };
        let described = describe(&*registry.cache, &pod, &name.volume).map_err(Status::failed_precondition)?;
        Ok((pod, described))
    }

    async fn publish_context(&self, csi: &DriverVolume, node: &str) -> Result<BTreeMap<String, String>, Status> {
        let volume = CsiVolume { driver: csi.driver.clone(), volume_handle: csi.handle.clone() };
        let deadline = tokio::time::Instant::now() + ATTACH_TIMEOUT;
        loop {
            match volumes::publish_context(&volume, node, &*self.chain.registry.cache) {
                Err(_) if tokio::time::Instant::now() < deadline => tokio::time::sleep(ATTACH_POLL).await,
                result => return result.map_err(Status::failed_precondition),
            }
        }
    }

    /// The pod's tokens in the form that CSI drivers expect.
    async fn tokens(&self, pod: &Pod, requests: Vec<CSITokenRequest>) -> Result<String, Status> {
        let mut tokens = serde_json::Map::new();
        for CSITokenRequest { audience, expiration_seconds, .. } in requests {
            let made =
                token_of_pod(&self.chain, &self.pki, pod, audience.clone(), expiration_seconds.unwrap_or(0)).await?;
            tokens.insert(audience, serde_json::json!({"token": made.token, "expirationTimestamp": made.expires}));
        }
        Ok(serde_json::Value::Object(tokens).to_string())
    }
}

grpc_service! {
    impl NodeVolumes for NodeVolumesApi {
        fn describe(DescribeVolumeRequest) -> VolumeDescription;
        fn report(NodeVolumesReport) -> NodeVolumesAnswer;
        fn report_expansion(ExpansionReport) -> ExpansionAnswer;
    }
}

impl NodeVolumesApi {
    async fn describe(&self, request: Request<DescribeVolumeRequest>) -> Result<Response<VolumeDescription>, Status> {
        let DescribeVolumeRequest { node, volume, await_attachment } = request.into_inner();
        let (pod, DescribedVolume { mut volume, tokens, are_tokens_secrets }) =
            self.find(&node, &volume.unwrap_or_default()).await?;
        if let Some(csi) = &mut volume.csi {
            if await_attachment && csi.needs_attachment {
                csi.publish_context = self.publish_context(csi, &node).await?;
            }
            if !tokens.is_empty() {
                let place = if are_tokens_secrets { &mut csi.publish_secrets } else { &mut csi.pod_attributes };
                place.insert(TOKENS_ATTRIBUTE.to_owned(), self.tokens(&pod, tokens).await?);
            }
        }

        Ok(Response::new(volume))
    }

    async fn report(&self, request: Request<NodeVolumesReport>) -> Result<Response<NodeVolumesAnswer>, Status> {
        let mut report = request.into_inner();
        let registry = &self.chain.registry;
        let key = keys::object_key(Kind::Node, "", &report.node)?;

        // Without this, an outdated Node in the cache could make a required write look redundant.
        registry.catch_up().await?;
        let mut refused_drivers = BTreeMap::new();
        let decide = |object: &Object| {
            let Some(stored) = object.as_node() else { return Ok(UpdateDecision::Keep) };
            let recorded = drivers::record(stored, &report);
            refused_drivers = recorded.refused;
            Ok(if recorded.node == *stored { UpdateDecision::Keep } else { UpdateDecision::put(recorded.node) })
        };
        let written = registry.modify_without_admission(Kind::Node, &key, decide).await?.object;
        for (driver, reason) in &refused_drivers {
            let message = format!("The CSI driver {driver:?} is not registered: {reason}");
            self.chain.recorder.of_node(written.meta(), ("Warning", "DriverRefused", message));
        }

        report.drivers.retain(|driver| !refused_drivers.contains_key(&driver.name));
        let entry = registry.cache.get(Kind::CSINode, &key);
        let stored = entry.as_ref().and_then(|entry| entry.object.as_document());
        match written.as_node().and_then(|node| drivers::csi_node(node, &report.drivers, stored)) {
            Some(object) if stored.is_some() => self.chain.update_as_server(object).await?,
            Some(object) => self.chain.create_if_missing(object).await?,
            None => {}
        }

        Ok(Response::new(NodeVolumesAnswer { refused_drivers }))
    }

    async fn report_expansion(&self, request: Request<ExpansionReport>) -> Result<Response<ExpansionAnswer>, Status> {
        let report = request.into_inner();
        let registry = &self.chain.registry;
        let (pod, DescribedVolume { volume, .. }) =
            self.find(&report.node, &report.volume.clone().unwrap_or_default()).await?;
        let key = keys::object_key(Kind::PersistentVolumeClaim, pod.namespace(), &volume.claim)?;
        let decide = |object: &Object| {
            let entry = registry.cache.get(Kind::PersistentVolume, &volume.name);
            let persistent = entry.and_then(|entry| Volume::read(entry.object.as_document()?));
            let both = object.as_claim().zip(persistent);
            let next =
                both.and_then(|(claim, persistent)| expansion::record(claim, &persistent, &report, registry.now()));
            Ok(next.map_or(UpdateDecision::Keep, UpdateDecision::put))
        };
        let claim = registry.modify_without_admission(Kind::PersistentVolumeClaim, &key, decide).await?.object;
        let subject = format!("for volume {:?} on node {}", volume.name, report.node);
        let event = match report.error.as_str() {
            "" => ("Normal", "FileSystemResizeSuccessful", format!("MountVolume.NodeExpandVolume succeeded {subject}")),
            error => ("Warning", "VolumeResizeFailed", format!("NodeExpandVolume failed {subject}: {error}")),
        };
        self.chain.recorder.of_node_work(&report.node, Kind::Pod, pod.meta(), event.clone());
        self.chain.recorder.of_node_work(&report.node, Kind::PersistentVolumeClaim, claim.meta(), event);
        Ok(Response::new(ExpansionAnswer {}))
    }
}
