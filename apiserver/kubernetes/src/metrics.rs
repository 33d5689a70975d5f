//! Serves the `metrics.k8s.io` API group: CPU and memory usage, for `kubectl top`. The nodes take a fresh measurement
//! for each request.

use std::collections::BTreeMap;

use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, notes, response};
use minipod_proto::v1::{Amounts, UsageRequest};
use serde_json::{Value as Json, json};

use crate::KubernetesApi;

/// The CPU sampling window, rounded up.
const WINDOW: &str = "1s";

impl KubernetesApi {
    pub(super) async fn metrics(&self, call: &ResourceRequest) -> Result<HttpResponse, HttpError> {
        if !call.query.text("fieldSelector").is_empty() {
            return Err(HttpError::found("fieldSelector", call.query.text("fieldSelector"), "only a labelSelector"));
        }

        let namespace = call.namespace.clone();
        let name = call.name.clone();
        let label_selector = call.query.text("labelSelector").into();
        let request = UsageRequest { namespace, name, label_selector };
        let storage = &self.chain.registry.storage;
        let (kind, report) = match call.resource.as_str() {
            "nodes" => ("NodeMetrics", self.tunnels.usage_of_nodes(storage, &request).await?),
            _ => ("PodMetrics", self.tunnels.usage_of_pods(storage, &request).await?),
        };

        let now = self.chain.registry.now();
        let item = |metadata: Json| json!({"kind": kind, "apiVersion": call.api_version, "metadata": metadata, "timestamp": now, "window": WINDOW});
        let mut items = BTreeMap::new();
        for node in report.nodes {
            if !node.problem.is_empty() {
                notes::add(|notes| notes.warnings.push(format!("no figures of node {}: {}", node.node, node.problem)));
            } else if call.resource == "nodes" {
                let key = (String::new(), node.node.clone());
                items.entry(key).or_insert_with(|| item(json!({"name": node.node})))["usage"] = usage(node.used);
            }

            for one in node.containers {
                let metadata = json!({"name": one.pod, "namespace": one.namespace});
                let containers =
                    &mut items.entry((one.namespace, one.pod)).or_insert_with(|| item(metadata))["containers"];
                let mut list = containers.as_array_mut().map(std::mem::take).unwrap_or_default();
                list.push(json!({"name": one.container, "usage": usage(one.used)}));
                *containers = list.into();
            }
        }

        let mut items: Vec<Json> = items.into_values().collect();
        if call.name.is_empty() {
            let list =
                json!({"kind": format!("{kind}List"), "apiVersion": call.api_version, "metadata": {}, "items": items});
            return Ok(response::json(200, &list));
        }

        let missing = || HttpError::new(404, "NotFound", format!("there are no figures of {}", call.name));
        Ok(response::json(200, &items.pop().ok_or_else(missing)?))
    }
}

fn usage(used: Option<Amounts>) -> Json {
    let Amounts { cpu_micros, memory_bytes } = used.unwrap_or_default();
    json!({"cpu": format!("{cpu_micros}u"), "memory": format!("{}Ki", memory_bytes / 1024)})
}
