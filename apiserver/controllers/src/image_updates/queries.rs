//! Resolves and pulls the images of an automatic update through nodes. The API server never contacts a registry.

use std::collections::BTreeSet;

use minipod_api_types::{image_pins::ImagePin, image_updates::ImageChange};
use minipod_decisions::node_queries::{NodeQuery, NodeQueryErrorKind, NodeRequest, NodeResponse, WantedImage};
use minipod_proto::{Kind, Resource};

use super::{UpdateError, schedule, subject::UpdateSubject};
use crate::{ControllerPlan, PlanContext};

/// How many nodes are asked for one image. The rollout itself pulls on any others, before it stops a pod.
const MAX_NODES: usize = 3;
/// The limits of the delay after a failed request.
const MIN_BACKOFF_S: i64 = 300;
pub(super) const MAX_BACKOFF_S: i64 = 86_400;

/// The queries of one attempt. A result of `Ok(None)` means that a response is outstanding.
pub(super) struct ImageQueries<'a> {
    context: &'a PlanContext<'a>,
    images: Vec<WantedImage>,
    /// The nodes to ask, those with the object's pods first.
    nodes: Vec<String>,
    /// How many of `nodes` have such pods.
    hosts: usize,
    attempt: i64,
}

impl<'a> ImageQueries<'a> {
    pub fn new(subject: &UpdateSubject, attempt: i64, context: &'a PlanContext<'a>) -> ImageQueries<'a> {
        let pods = subject.pods(context.view);
        let with_pods: BTreeSet<&str> = pods.iter().filter_map(|pod| pod.as_pod()?.node_name()).collect();

        let all = context.view.list(Kind::Node, "");
        let mut names: Vec<&str> = all
            .iter()
            .filter_map(|object| object.as_node())
            .filter(|node| node.is_ready() && node.has_agent())
            .map(Resource::name)
            .collect();
        let first = (schedule::seed(subject.meta()) as usize).checked_rem(names.len()).unwrap_or(0);
        names.rotate_left(first);
        names.sort_by_key(|name| !with_pods.contains(name));
        names.truncate(MAX_NODES);

        ImageQueries {
            context,
            images: subject.registry_images(context.view),
            hosts: names.iter().filter(|name| with_pods.contains(*name)).count(),
            nodes: names.into_iter().map(str::to_owned).collect(),
            attempt,
        }
    }

    /// Each reference with the content of its tag. The requests are sequential, so that none follows a rate limit.
    pub fn resolve(&self, plan: &mut ControllerPlan) -> Result<Option<Vec<(String, ImagePin)>>, UpdateError> {
        let mut resolved = Vec::new();
        for image in &self.images {
            let request = NodeRequest::ResolveImage(image.clone());
            let action = format!("resolve {}", image.reference);
            let Some(pin) = self.ask_any(&self.nodes, &request, &action, plan)? else { return Ok(None) };
            resolved.push((image.reference.clone(), pin));
        }

        Ok(Some(resolved))
    }

    /// Pulls the new images on the nodes of the object's pods, or else on any node. Returns the changes with the image
    /// ids that these nodes got.
    pub fn pull(
        &self,
        changes: &[ImageChange],
        plan: &mut ControllerPlan,
    ) -> Result<Option<Vec<ImageChange>>, UpdateError> {
        let groups: Vec<&[String]> = match self.hosts {
            0 => vec![&self.nodes],
            hosts => self.nodes[..hosts].chunks(1).collect(),
        };

        let mut pulled = changes.to_vec();
        for change in &mut pulled {
            let Some(image) = self.images.iter().find(|image| image.reference == change.reference) else {
                return Err(UpdateError::Blocked(format!("{} is no longer a registry image", change.reference)));
            };

            let request = NodeRequest::ProvideImage(image.clone(), Some(change.to.clone()));
            let action = format!("pull {}", image.reference);
            for nodes in &groups {
                let Some(pin) = self.ask_any(nodes, &request, &action, plan)? else { return Ok(None) };
                change.to.ids.extend(pin.ids);
            }
        }

        Ok(Some(pulled))
    }

    /// The ids of the images that the changes replace, as far as the nodes of the object's pods report them.
    pub fn replaced_ids(&self, changes: &[ImageChange], plan: &mut ControllerPlan) -> Option<Vec<String>> {
        let mut ids = Vec::new();
        for change in changes {
            let Some(image) = self.images.iter().find(|image| image.reference == change.reference) else { continue };

            // This policy keeps the node from contacting the registry.
            let reference = format!("{}@{}", change.reference, change.from);
            let request =
                NodeRequest::ResolveImage(WantedImage { reference, pull_policy: "Never".to_owned(), ..image.clone() });
            for node in &self.nodes[..self.hosts] {
                let query = NodeQuery { node: node.clone(), request: request.clone(), attempt: self.attempt };
                if let Ok(NodeResponse::Image(pin)) = self.context.query_node(query, plan)? {
                    ids.extend(pin.ids.values().cloned());
                }
            }
        }

        Some(ids)
    }

    /// Asks one node after another, for as long as the failures may be the nodes' own.
    fn ask_any(
        &self,
        nodes: &[String],
        request: &NodeRequest,
        action: &str,
        plan: &mut ControllerPlan,
    ) -> Result<Option<ImagePin>, UpdateError> {
        let mut message = format!("no node with a current agent is ready to {action}");
        for node in nodes {
            let query = NodeQuery { node: node.clone(), request: request.clone(), attempt: self.attempt };
            let error = match self.context.query_node(query, plan) {
                None => return Ok(None),
                Some(Ok(NodeResponse::Image(pin))) => return Ok(Some(pin.clone())),
                Some(Ok(NodeResponse::Confirmed | NodeResponse::Admitted(_) | NodeResponse::Requests(_))) => continue,
                Some(Err(error)) => error,
            };

            message = format!("node {node} cannot {action}: {}", error.message);
            match error.kind {
                NodeQueryErrorKind::NodeUnreachable | NodeQueryErrorKind::Unavailable => {}
                NodeQueryErrorKind::RateLimited { retry_after_s } => {
                    let retry_after_s = i64::from(retry_after_s).clamp(MIN_BACKOFF_S, MAX_BACKOFF_S);
                    return Err(UpdateError::Transient { message, retry_after_s });
                }
                NodeQueryErrorKind::ImageNotFound
                | NodeQueryErrorKind::AccessDenied
                | NodeQueryErrorKind::InvalidImage => {
                    return Err(UpdateError::Blocked(message));
                }
            }
        }

        Err(UpdateError::Transient { message, retry_after_s: MIN_BACKOFF_S })
    }
}
