//! Finds and reads the logs that nodes retain for deleted pods. The datastore has no record of these pods, so
//! a search queries every node.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::{CallTarget, FindRetainedPods, Tenant, Tunnels, streams::Output};
use minipod_apiserver_write::registry::Registry;
use minipod_identity::User;
use minipod_proto::{
    Kind,
    retained_logs::MAX_RECORD_BYTES,
    v1::{
        FindRetainedPodsRequest, LogChunk, RetainedLogsQuery, RetainedPodList, RetainedPodLogsRequest, open_stream,
        retained_logs_query::Question,
    },
};
use prost::Message;
use tokio::time::Instant;

use crate::{origins::retains_logs, pod_streams::log_chunks};

/// Timeout for one node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the whole search. It is shorter than the client timeout.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of nodes queried concurrently. It matches the tunnels' per-tenant limit on pending requests.
const NODES_AT_ONCE: usize = 128;
/// Maximum request size. The request travels on each agent's control stream, which an oversized message would break.
const MAX_REQUEST_BYTES: usize = 2_000;
/// Maximum length of a node's failure reason, chosen so that 5,000 of them fit into one response.
const MAX_REASON_CHARS: usize = 200;

/// Serves requests for the logs of deleted pods.
pub struct DeletedPodLogs {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

impl DeletedPodLogs {
    /// Queries all nodes that retain logs.
    ///
    /// # Errors
    /// When the request is invalid, its namespace does not exist, or the datastore cannot be read.
    pub fn find(
        &self,
        user: &User,
        request: FindRetainedPodsRequest,
    ) -> BoxFuture<'_, Result<RetainedPodList, ApiError>> {
        let tenant = Tenant::user(user);
        Box::pin(async move {
            check_size(&Question::Find(request.clone()))?;
            let namespace_uid = self.namespace_uid(&request.namespace).await?;
            let query = FindRetainedPods { namespace_uid, request: request.clone() };

            let nodes = self.registry.cache.all(Kind::Node);
            let retaining: Vec<String> =
                nodes.iter().filter(|node| retains_logs(node)).map(|node| node.key.clone()).collect();
            let nodes_without_keeping = u32::try_from(nodes.len() - retaining.len()).unwrap_or(u32::MAX);
            let deadline = Instant::now() + TIMEOUT;
            let queries = retaining.into_iter().map(|node| self.ask(tenant.clone(), node, query.clone(), deadline));
            let mut responses = stream::iter(queries.collect::<Vec<_>>()).buffer_unordered(NODES_AT_ONCE);
            let mut all = RetainedPodList { nodes_without_keeping, ..RetainedPodList::default() };

            while let Some((node, response)) = responses.next().await {
                match response {
                    Ok(list) => merge_response(&mut all, &request, &node, list),
                    Err(reason) => drop(all.silent_nodes.insert(node, reason.chars().take(MAX_REASON_CHARS).collect())),
                }
            }
            Ok(all)
        })
    }

    /// Reads a retained log from the node that the request refers to.
    ///
    /// # Errors
    /// As [`Self::find`], and when the node does not respond.
    pub async fn open_logs(&self, user: &User, request: RetainedPodLogsRequest) -> Result<Output<LogChunk>, ApiError> {
        let logs = request.logs.clone().unwrap_or_default();
        keys::object_key(Kind::Pod, &logs.namespace, &logs.pod)?;
        let node = keys::object_key(Kind::Node, "", &request.node)?;
        let question = Question::Logs(request);
        check_size(&question)?;

        let namespace_uid = self.namespace_uid(&logs.namespace).await?;
        let query = open_stream::Request::RetainedLogs(RetainedLogsQuery { namespace_uid, question: Some(question) });
        Ok(log_chunks(self.tunnels.open_for(Tenant::user(user), &node, query, "").await?))
    }

    /// Each query has the namespace's current uid, so that a recreated namespace cannot read its predecessor's logs.
    async fn namespace_uid(&self, namespace: &str) -> Result<String, ApiError> {
        let key = keys::object_key(Kind::Namespace, "", namespace)?;
        self.registry.catch_up().await?;

        let found = self.registry.cache.get(Kind::Namespace, &key);
        let found = found.ok_or(ApiError::NotFound { kind: Kind::Namespace, key })?;
        Ok(found.summary.uid.to_string())
    }

    /// Returns the node's name with its response, or with the reason why there is none.
    async fn ask(
        &self,
        tenant: Tenant,
        node: String,
        query: FindRetainedPods,
        deadline: Instant,
    ) -> (String, Result<RetainedPodList, String>) {
        let time_left = deadline.saturating_duration_since(Instant::now());
        if time_left.is_zero() {
            return (node, Err("other nodes have used up the time of the search".to_owned()));
        }

        let target = CallTarget::node(&node).tenant(tenant);
        let response = self.tunnels.call(target, query, time_left.min(NODE_TIMEOUT)).await;
        (node, response.map_err(|status| status.message().to_owned()))
    }
}

fn check_size(question: &Question) -> Result<(), ApiError> {
    let bytes = question.encoded_len();
    if bytes > MAX_REQUEST_BYTES {
        let problem = format!("the names in the request have {bytes} bytes, want at most {MAX_REQUEST_BYTES}");
        return Err(ApiError::invalid_request(problem));
    }
    Ok(())
}

/// Merges a node's response without trusting it: it must not impersonate another node, list unrequested pods, or be too
/// large.
fn merge_response(all: &mut RetainedPodList, request: &FindRetainedPodsRequest, node: &str, response: RetainedPodList) {
    for mut pod in response.pods {
        node.clone_into(&mut pod.node);
        if pod.namespace == request.namespace && request.selects(&pod) && pod.encoded_len() <= MAX_RECORD_BYTES {
            all.pods.push(pod);
        }
    }
    all.omitted = all.omitted.saturating_add(response.omitted);
    all.shorten();
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{RetainedPod, Time};

    use super::*;

    #[test]
    fn the_answers_of_a_thousand_nodes_become_one_short_list() {
        let request = FindRetainedPodsRequest { namespace: "shop".into(), pod: "db-0".into(), workload: String::new() };
        let mut all = RetainedPodList::default();
        for number in 0..1_000 {
            let pod = RetainedPod {
                namespace: "shop".into(),
                name: "db-0".into(),
                node: "forged".into(),
                has_failed: number == 7,
                removed_at: Some(Time::from_unix(number, 0)),
                ..RetainedPod::default()
            };
            let pods = vec![
                RetainedPod { namespace: "other".into(), ..pod.clone() },
                RetainedPod { name: "db-1".into(), ..pod.clone() },
                RetainedPod { message: "x".repeat(MAX_RECORD_BYTES), ..pod.clone() },
                pod,
            ];
            merge_response(
                &mut all,
                &request,
                &number.to_string(),
                RetainedPodList { pods, omitted: 1, ..Default::default() },
            );
        }

        let nodes: Vec<String> = all.pods.into_iter().map(|pod| pod.node).collect();
        assert_eq!(nodes, (900..1_000).rev().chain([7]).map(|number| number.to_string()).collect::<Vec<_>>());
        assert_eq!(all.omitted, 1_899);
    }
}
