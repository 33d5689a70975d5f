//! Adds the sleep of a workload, or of the workloads behind a Service, to the answer of `why`.

use std::collections::BTreeMap;
use std::time::SystemTime;

use minipod_client::Query;
use minipod_kube_schema::selection::selects;
use minipod_proto::Kind;
use minipod_proto::sleep::Sleeping;
use minipod_proto::v1::Pod;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::connection::Connection;
use crate::view::why_sleep;

/// `lines` begins with the object and its state. That line counts ready pods, so it is replaced while there are none
/// because of sleep.
pub async fn add_to(lines: &mut Vec<String>, connection: &Connection, kind: Kind, object: &Json, pods: &[Pod]) {
    let found = match kind {
        Kind::Service => behind(connection, object).await,
        _ => Sleeping::of(&object["status"]).map(|sleeping| (String::new(), sleeping)).into_iter().collect(),
    };
    let now = SystemTime::now().into();
    for (workload, sleeping) in found {
        let state = format!("{workload}{}", why_sleep::state(&sleeping, now));
        let is_the_answer = sleeping.state.is_asleep() && (kind != Kind::Service || pods.is_empty());
        match lines.first().and_then(|first| first.split_once(": ")) {
            Some((subject, _)) if is_the_answer => lines[0] = format!("{subject}: {state}"),
            _ => lines.insert(lines.len().min(1), format!("  {state}")),
        }
        let failures = pods.iter().filter_map(why_sleep::failure);
        lines.extend(failures.take(1).map(|failure| format!("  {failure}")));
    }
}

/// The workloads of a Service that can sleep, each with its name. Leaves out those that the user may not read.
async fn behind(connection: &Connection, service: &Json) -> Vec<(String, Sleeping)> {
    let Ok(selector) = BTreeMap::deserialize(&service["spec"]["selector"]) else { return Vec::new() };
    let mut found = Vec::new();
    for kind in [Kind::Deployment, Kind::StatefulSet] {
        let listed = connection.client.list_objects(kind, &Query::namespace(&connection.namespace)).await;
        for workload in listed.into_iter().flat_map(|list| list.items) {
            let json = workload.to_json();
            let is_selected = selects(&selector, kind, &workload.meta().name, &json["spec"]["template"]);
            let name = format!("{}/{}: ", kind.name().to_ascii_lowercase(), workload.meta().name);
            found.extend(Sleeping::of(&json["status"]).filter(|_| is_selected).map(|it| (name, it)));
        }
    }
    found
}
