//! Runs the plans' node queries as the controller manager does: a response arrives after the plan, triggers its task,
//! and is forgotten when a plan omits the query.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_decisions::node_queries::{
    AdmittedPod, NodeQuery, NodeQueryErrorKind, NodeQueryResult, NodeRequest, NodeResponse, NodeResponses,
};
use minipod_proto::{Kind, v1::Pod};

use super::{Cluster, agents::is_ready, images::query_error};
use crate::{ClusterView, ControllerTask, NextPod};

/// How long a query waits for a stalled agent.
pub const QUERY_TIMEOUT_S: i64 = 30;

/// Returns an outcome in place of the node's, or `None` to let the node respond.
pub type QueryHook = Box<dyn FnMut(&NodeQuery) -> Option<NodeQueryResult>>;

/// The queries of one task.
#[derive(Default)]
pub(super) struct TaskQueries {
    /// The unfinished ones, with the second in which each was sent.
    pending: BTreeMap<NodeQuery, i64>,
    pub responses: NodeResponses,
}

impl Cluster {
    /// Sends the new queries of a plan, and forgets those that it omits.
    pub(super) fn update_queries(&mut self, task: &ControllerTask, wanted: BTreeSet<NodeQuery>) {
        if wanted.is_empty() {
            self.queries.remove(task);
            return;
        }

        let queries = self.queries.entry(task.clone()).or_default();
        queries.pending.retain(|query, _| wanted.contains(query));
        queries.responses.retain(|query, _| wanted.contains(query));

        for query in wanted {
            if !queries.pending.contains_key(&query) && !queries.responses.contains_key(&query) {
                self.sent_queries.push(query.clone());
                queries.pending.insert(query, self.now.seconds);
            }
        }
    }

    /// Delivers one response that is due, and returns its task.
    pub(super) fn deliver_response(&mut self) -> Option<ControllerTask> {
        let mut pending = Vec::new();
        for (task, queries) in &self.queries {
            pending.extend(queries.pending.iter().map(|(query, sent_s)| (task.clone(), query.clone(), *sent_s)));
        }
        let (task, query, _) = pending.into_iter().find(|(_, query, sent_s)| self.is_finished(query, *sent_s))?;

        let overridden = self.query_hook.as_mut().and_then(|hook| hook(&query));
        let outcome = overridden.unwrap_or_else(|| match query.request.split_delay().1 {
            NodeRequest::AdmitPod(set) => self.admit_pod(set),
            NodeRequest::SampleRequests { .. } => Ok(NodeResponse::Requests(Arc::default())),
            _ => self.nodes.respond(&query, &self.objects),
        });

        let queries = self.queries.get_mut(&task)?;
        queries.pending.remove(&query);
        queries.responses.insert(query, outcome);
        Some(task)
    }

    fn admit_pod(&mut self, set: &str) -> NodeQueryResult {
        let next = NextPod::of(set, &self.objects).ok_or(query_error(NodeQueryErrorKind::Unavailable, "it is gone"))?;
        let stored = self.mutated(&next.pod.into());
        if let Some(refusal) = self.admission.and_then(|admission| admission(self, &stored)) {
            return Err(query_error(NodeQueryErrorKind::AccessDenied, refusal));
        }

        let nodes = self.objects.list(Kind::Node, "");
        let full_nodes = nodes.iter().map(|node| node.key()).filter(|node| self.nodes.agent(node).is_full).collect();
        let pod = Pod::try_from(stored).expect("a pod");
        Ok(NodeResponse::Admitted(Box::new(AdmittedPod { pod, full_nodes })))
    }

    fn is_finished(&mut self, query: &NodeQuery, planned_s: i64) -> bool {
        let (delay_s, request) = query.request.split_delay();
        let sent_s = planned_s + i64::from(delay_s);
        if !is_ready(&query.node, &self.objects) {
            return self.now.seconds >= sent_s || delay_s == 0;
        }

        let agent = self.nodes.agent(&query.node);
        let duration_s = match request {
            _ if agent.is_stalled => QUERY_TIMEOUT_S,
            NodeRequest::ProvideImage(..) => agent.pull_s,
            _ => 0,
        };
        self.now.seconds >= agent.caught_up_s.max(sent_s + duration_s)
    }
}
