//! Tracks the [node queries](minipod_decisions::node_queries) of each task: runs them in the background, keeps their
//! responses, and cancels those that the task no longer needs.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, Mutex},
};

use futures_util::future::BoxFuture;
use minipod_component_base::lock;
use minipod_controllers::ControllerTask;
use minipod_decisions::node_queries::{NodeQuery, NodeQueryResult, NodeResponses};
use tokio::{sync::Notify, task::AbortHandle};

/// The queries of all tasks. A task without queries has no entry.
#[derive(Default)]
pub(super) struct PendingQueries {
    by_task: Mutex<HashMap<ControllerTask, BTreeMap<NodeQuery, SentQuery>>>,
    /// The tasks that have a new response.
    responded: Mutex<VecDeque<ControllerTask>>,
    has_response: Notify,
}

/// Dropping this cancels the query.
struct SentQuery {
    handle: AbortHandle,
    outcome: Option<NodeQueryResult>,
}

impl Drop for SentQuery {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl PendingQueries {
    /// The outcomes of a task's finished queries.
    pub fn responses(&self, task: &ControllerTask) -> NodeResponses {
        lock(&self.by_task)
            .get(task)
            .into_iter()
            .flatten()
            .filter_map(|(query, sent)| Some((query.clone(), sent.outcome.clone()?)))
            .collect()
    }

    /// Starts the new queries of a task's latest plan with `send`, and forgets those that the plan omits.
    pub fn update(
        self: &Arc<Self>,
        task: &ControllerTask,
        wanted: BTreeSet<NodeQuery>,
        send: impl Fn(NodeQuery) -> BoxFuture<'static, NodeQueryResult>,
    ) {
        if wanted.is_empty() {
            return self.forget(task);
        }

        let mut by_task = lock(&self.by_task);
        let queries = by_task.entry(task.clone()).or_default();
        queries.retain(|query, _| wanted.contains(query));

        for query in wanted {
            queries.entry(query).or_insert_with_key(|query| {
                let work = Arc::clone(self).keep_outcome(task.clone(), query.clone(), send(query.clone()));
                SentQuery { handle: tokio::spawn(work).abort_handle(), outcome: None }
            });
        }
    }

    /// Cancels a task's queries, and drops its responses.
    pub fn forget(&self, task: &ControllerTask) {
        lock(&self.by_task).remove(task);
    }

    /// Waits for a task that has a new response. It is cancel safe.
    pub async fn next_responded(&self) -> ControllerTask {
        loop {
            if let Some(task) = lock(&self.responded).pop_front() {
                return task;
            }
            self.has_response.notified().await;
        }
    }

    async fn keep_outcome(
        self: Arc<Self>,
        task: ControllerTask,
        query: NodeQuery,
        response: BoxFuture<'static, NodeQueryResult>,
    ) {
        let outcome = response.await;

        if let Some(sent) = lock(&self.by_task).get_mut(&task).and_then(|queries| queries.get_mut(&query)) {
            sent.outcome = Some(outcome);
        }
        lock(&self.responded).push_back(task);
        self.has_response.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use minipod_decisions::node_queries::{NodeRequest, NodeResponse};
    use minipod_proto::Kind;

    use super::*;

    fn task() -> ControllerTask {
        ControllerTask::Control(Kind::Deployment, "shop/web".to_owned())
    }

    fn query(attempt: i64) -> NodeQuery {
        NodeQuery { node: "a".to_owned(), request: NodeRequest::ConfirmPods(Vec::new()), attempt }
    }

    #[tokio::test]
    async fn a_response_triggers_the_task_and_stays_while_plans_repeat_the_query() {
        let queries = Arc::new(PendingQueries::default());
        queries.update(&task(), [query(1)].into(), |_| async { Ok(NodeResponse::Confirmed) }.boxed());
        assert_eq!(queries.next_responded().await, task());

        queries.update(&task(), [query(1)].into(), |_| panic!("the query is sent twice"));
        assert_eq!(queries.responses(&task()), [(query(1), Ok(NodeResponse::Confirmed))].into());

        queries.update(&task(), [query(2)].into(), |_| std::future::pending().boxed());
        assert_eq!(queries.responses(&task()), NodeResponses::new());
    }

    #[tokio::test]
    async fn an_omitted_query_is_cancelled() {
        let queries = Arc::new(PendingQueries::default());
        queries.update(&task(), [query(1)].into(), |_| std::future::pending().boxed());
        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&queries), 2, "the query runs");

        queries.update(&task(), BTreeSet::new(), |_| panic!("there is no query"));
        tokio::task::yield_now().await;

        assert_eq!(Arc::strong_count(&queries), 1);
        assert!(lock(&queries.by_task).is_empty());
    }
}
