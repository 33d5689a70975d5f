//! Runs the plans' node queries as the controller manager does: a response arrives after the plan, triggers its task,
//! and is forgotten when a plan omits the query.

use std::collections::{BTreeMap, BTreeSet};

use minipod_decisions::node_queries::{NodeQuery, NodeQueryResult, NodeRequest, NodeResponses};

use super::{Cluster, agents::is_ready};
use crate::ControllerTask;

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
        let outcome = overridden.unwrap_or_else(|| self.nodes.respond(&query, &self.objects));

        let queries = self.queries.get_mut(&task)?;
        queries.pending.remove(&query);
        queries.responses.insert(query, outcome);
        Some(task)
    }

    fn is_finished(&mut self, query: &NodeQuery, sent_s: i64) -> bool {
        if !is_ready(&query.node, &self.objects) {
            return true;
        }

        let agent = self.nodes.agent(&query.node);
        let duration_s = match query.request {
            _ if agent.is_stalled => QUERY_TIMEOUT_S,
            NodeRequest::ProvideImage(..) => agent.pull_s,
            NodeRequest::ResolveImage(_) | NodeRequest::ConfirmPods(_) => 0,
        };
        self.now.seconds >= agent.caught_up_s.max(sent_s + duration_s)
    }
}
