//! Shows an object as a `Scale`, which clients, webhooks and policies get for the subresource `scale`.

use minipod_apiserver_custom::Scale;
use minipod_kube_schema::rules::{at, pod_selector};
use minipod_proto::{Kind, v1::Object};
use serde_json::{Value as Json, json};

use super::Served;

/// The fields of a kind that its `Scale` shows. `served` is the version of a custom kind.
pub fn paths(served: Option<&Served>) -> Scale {
    let usual = || Scale { wanted: "spec.replicas".into(), present: "status.replicas".into(), selector: String::new() };
    served.and_then(|served| served.version().scale.clone()).unwrap_or_else(usual)
}

/// The `Scale` of an object.
pub fn of(object: &Object, paths: &Scale) -> Json {
    let mut json = object.to_json();
    let count = |path: &str| at(&json, path).as_i64().unwrap_or(0);
    let mut status = json!({"replicas": count(&paths.present)});
    let selector = match object.kind_of() {
        Some(Kind::Custom) | None => at(&json, &paths.selector).as_str().map(str::to_owned),
        Some(kind) => pod_selector(kind, &json["spec"]).ok().map(|selector| selector.to_string()),
    };
    if let Some(selector) = selector {
        status["selector"] = selector.into();
    }
    let spec = json!({"replicas": count(&paths.wanted)});
    let mut metadata = json["metadata"].take();
    if let Some(fields) = metadata.as_object_mut() {
        fields.retain(|name, _| {
            matches!(&**name, "name" | "namespace" | "uid" | "resourceVersion" | "creationTimestamp")
        });
    }
    json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata, "spec": spec, "status": status})
}
