//! The inputs of a controller's reconcile pass, which is a pure function that produces a plan of writes.

use minipod_api_types::ClusterView;
use minipod_clock::Timers;
use minipod_proto::v1::Time;

use crate::{
    ControllerPlan,
    node_queries::{NO_RESPONSES, NodeQuery, NodeQueryResult, NodeRequest, NodeResponses},
};

/// Everything that a controller knows when it computes a plan.
pub struct PlanContext<'a> {
    /// The cluster.
    pub view: &'a dyn ClusterView,
    /// The wall clock.
    pub now: Time,
    /// Since when the process has run without a wall clock jump; see [`Timers::steady_since_ms`].
    pub steady_since_ms: i64,
    /// Why the task's previous reconcile pass could not create an object or scale a workload, if that happened.
    pub last_refusal: Option<&'a str>,
    /// The responses to the queries of the task's earlier plans. Read them with [`Self::query_node`].
    pub node_responses: &'a NodeResponses,
}

impl<'a> PlanContext<'a> {
    /// The context of a task's first plan, in a process whose clock has never jumped.
    pub fn new(view: &'a dyn ClusterView, now: Time) -> PlanContext<'a> {
        PlanContext { view, now, steady_since_ms: 0, last_refusal: None, node_responses: &NO_RESPONSES }
    }

    /// Adds a query to the plan, and returns its outcome. `None`: the task runs again when there is one.
    pub fn query_node(&self, query: NodeQuery, plan: &mut ControllerPlan) -> Option<&'a NodeQueryResult> {
        let outcome = self.node_responses.get(&query);
        plan.node_queries.insert(query);
        outcome
    }

    /// Sends a request, and returns its newest outcome. `repeat_after_s` gets the number of outcomes so far and the newest
    /// one, and returns the delay before the request is sent again, if it should be.
    pub fn poll_node(
        &self,
        node: &str,
        request: &NodeRequest,
        repeat_after_s: impl FnOnce(u32, &NodeQueryResult) -> Option<u32>,
        plan: &mut ControllerPlan,
    ) -> Option<&'a NodeQueryResult> {
        let newest = self
            .node_responses
            .iter()
            .filter(|(query, _)| query.node == node && query.request.split_delay().1 == request)
            .max_by_key(|(query, _)| query.attempt);
        let Some((query, outcome)) = newest else {
            return self.query_node(NodeQuery { node: node.to_owned(), request: request.clone(), attempt: 1 }, plan);
        };

        plan.node_queries.insert(query.clone());
        if let Some(delay_s) = repeat_after_s(u32::try_from(query.attempt).unwrap_or(u32::MAX), outcome) {
            let request = NodeRequest::Delayed(delay_s, Box::new(request.clone()));
            plan.node_queries.insert(NodeQuery { node: node.to_owned(), request, attempt: query.attempt + 1 });
        }
        Some(outcome)
    }

    /// The clock for timers that must survive wall clock jumps.
    pub fn timers(&self) -> Timers {
        Timers { now_ms: self.now.unix_ms(), steady_since_ms: self.steady_since_ms }
    }

    /// Whether this time has been reached.
    pub fn is_past(&self, time: Time) -> bool {
        time.unix_ms() <= self.now.unix_ms()
    }

    /// Same as [`Self::is_past`]. If the time is still in the future, this requeues the task for that time.
    pub fn is_due_or_requeue(&self, time: Time, plan: &mut ControllerPlan) -> bool {
        if !self.is_past(time) {
            plan.wake_at(time);
        }
        self.is_past(time)
    }

    /// Whether the stored time of a past event comes from a clock that was ahead. Nothing may wait for such a time.
    pub fn is_ahead(&self, event: Time) -> bool {
        self.timers().is_ahead(event.unix_ms())
    }

    /// The stored time of a past event, or the present if that time [is ahead](Self::is_ahead).
    pub fn corrected(&self, event: Time) -> Time {
        if self.is_ahead(event) { self.now } else { event }
    }
}
