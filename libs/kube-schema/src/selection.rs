//! Checks whether a Service selects the pods that a workload would create.

use std::collections::BTreeMap;

use minipod_proto::Kind;
pub use minipod_proto::templates::{POD_INDEX, POD_NAME};
use serde_json::Value as Json;

/// Whether a Service's selector matches a pod of the workload with this kind, name and pod template.
#[must_use]
pub fn selects(selector: &BTreeMap<String, String>, kind: Kind, name: &str, template: &Json) -> bool {
    let is_set = kind == Kind::StatefulSet;
    let is_met = |(key, value): (&String, &String)| match key.as_str() {
        POD_NAME if is_set => value.rsplit_once('-').is_some_and(|(set, _)| set == name),
        POD_INDEX if is_set => true,
        _ => template["metadata"]["labels"][key] == *value,
    };
    !selector.is_empty() && selector.iter().all(is_met)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_may_name_one_pod_of_a_stateful_set() {
        let template = serde_json::json!({"metadata": {"labels": {"app": "db"}}});
        for (pairs, kind, want) in [
            (&[("app", "db")][..], Kind::Deployment, true),
            (&[("app", "web")], Kind::Deployment, false),
            (&[], Kind::Deployment, false),
            (&[("app", "db"), (POD_NAME, "db-0")], Kind::StatefulSet, true),
            (&[(POD_NAME, "db-old-0")], Kind::StatefulSet, false),
            (&[(POD_INDEX, "1")], Kind::StatefulSet, true),
            (&[(POD_NAME, "db-0")], Kind::Deployment, false),
        ] {
            let selector = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            assert_eq!(selects(&selector, kind, "db", &template), want, "{pairs:?}");
        }
    }
}
