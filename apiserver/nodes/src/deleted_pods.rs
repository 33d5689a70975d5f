//! Finds and reads the logs that nodes retain for deleted pods (*kept logs* and *gone pods* in the API). The datastore
//! has no record of these pods, so a search queries every node.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::{Tenant, Tunnel, Tunnels, streams::Output};
use minipod_apiserver_write::registry::Registry;
use minipod_identity::User;
use minipod_proto::{
    Kind,
    retained_logs::MAX_RECORD_BYTES,
    v1::{
        FindRetainedPodsRequest, RetainedPodList, RetainedPodLogsRequest, RetainedLogsQuery, LogChunk, retained_logs_query::Question,
        open_stream, tunnel_frame::Frame,
    },
};
use prost::Message;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::{origins::keeps_logs, pod_streams::log_chunks};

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
    pub fn find(&self, user: &User, request: FindRetainedPodsRequest) -> BoxFuture<'_, Result<RetainedPodList, ApiError>> {
        let tenant = Tenant::user(user);
        Box::pin(async move {
            let query = self.question(&request.namespace, Question::Find(request.clone())).await?;
            let nodes = self.registry.cache.all(Kind::Node);
            let keeping: Vec<String> =
                nodes.iter().filter(|node| keeps_logs(node)).map(|node| node.key.clone()).collect();
            let nodes_without_keeping = u32::try_from(nodes.len() - keeping.len()).unwrap_or(u32::MAX);
            let deadline = Instant::now() + TIMEOUT;
            let queries = keeping.into_iter().map(|node| self.ask(tenant.clone(), node, query.clone(), deadline));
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
        let query = self.question(&logs.namespace, Question::Logs(request)).await?;
        Ok(log_chunks(self.open(Tenant::user(user), &node, query).await?))
    }

    /// Adds the namespace's current uid to a query, so that a recreated namespace cannot read its predecessor's logs.
    async fn question(&self, namespace: &str, query: Question) -> Result<RetainedLogsQuery, ApiError> {
        let key = keys::object_key(Kind::Namespace, "", namespace)?;
        let bytes = query.encoded_len();
        if bytes > MAX_REQUEST_BYTES {
            let problem = format!("the names in the request have {bytes} bytes, want at most {MAX_REQUEST_BYTES}");
            return Err(ApiError::invalid_request(problem));
        }

        self.registry.catch_up().await?;
        let found = self.registry.cache.get(Kind::Namespace, &key);
        let found = found.ok_or(ApiError::NotFound { kind: Kind::Namespace, key })?;
        Ok(RetainedLogsQuery { namespace_uid: found.summary.uid.to_string(), question: Some(query) })
    }

    async fn open(&self, tenant: Tenant, node: &str, query: RetainedLogsQuery) -> Result<Tunnel, ApiError> {
        self.tunnels.open_for(tenant, node, open_stream::Request::RetainedLogs(query), "").await
    }

    /// Returns the node's name with its response, or with the reason why there is none.
    async fn ask(
        &self,
        tenant: Tenant,
        node: String,
        query: RetainedLogsQuery,
        deadline: Instant,
    ) -> (String, Result<RetainedPodList, String>) {
        if Instant::now() >= deadline {
            return (node, Err("other nodes have used up the time of the search".to_owned()));
        }

        let response = async {
            let list_in = |frame| if let Frame::RetainedPods(list) = frame { Some(list) } else { None };
            let list = self.open(tenant, &node, query).await?.last_response(list_in).await?;
            list.ok_or_else(|| Status::unavailable("its stream has ended without a response"))
        };
        let response = match timeout_at(deadline.min(Instant::now() + NODE_TIMEOUT), Box::pin(response)).await {
            Ok(response) => response.map_err(|status| status.message().to_owned()),
            Err(_) => Err("it did not respond in time".to_owned()),
        };
        (node, response)
    }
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
