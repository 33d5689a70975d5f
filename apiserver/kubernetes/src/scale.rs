//! The subresource `scale`: reads and sets the number of replicas of a workload or a custom resource.

use minipod_apiserver_custom::Scale;
use minipod_apiserver_http::{Answer, Call, Failure, answer};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::extensions::Operation;
use minipod_kube_schema::rules::{at, pod_selector};
use minipod_proto::v1::Object;
use serde_json::{Value as Json, json};

use crate::{KubernetesApi, Request, edit::Edit, target::Target, user, write::manager};

impl KubernetesApi {
    pub(super) async fn scale(&self, target: &Target, call: &Call, request: Request) -> Result<Answer, Failure> {
        let usual =
            || Scale { wanted: "spec.replicas".into(), present: "status.replicas".into(), selector: String::new() };
        let paths = target.custom().and_then(|version| version.scale.clone()).unwrap_or_else(usual);
        if call.verb == "get" {
            return Ok(answer::json(200, &scale_of(target, &paths, &self.read(target, call).await?)));
        }
        let (user, manager) = (user(&request)?, manager(call, &request));
        let (attempt, edit) =
            (target.attempt(&user, Operation::Update, call)?, Edit::read(target, "Scale", call, request).await?);
        let rescale = |old: &Object| {
            let (scale, mut json) = (edit.change(target, || scale_of(target, &paths, old))?, target.json(old));
            let wanted = &scale["spec"]["replicas"];
            let replicas =
                if wanted.is_null() { Some(0) } else { wanted.as_u64().and_then(|count| i32::try_from(count).ok()) };
            let replicas =
                replicas.ok_or_else(|| ApiError::Invalid(format!("spec.replicas: found {wanted}: want 0 or more")))?;
            let change = paths.wanted.rsplit('.').fold(json!(replicas), |inner, name| json!({name: inner}));
            json_patch::merge(&mut json, &change);
            json["metadata"]["resourceVersion"] = scale["metadata"]["resourceVersion"].clone();
            target.object(json, call)
        };
        let object = self.writes.update(&attempt, &target.key(call)?, Some(&manager), rescale).await;
        Ok(answer::json(200, &scale_of(target, &paths, &object.map_err(|error| target.failure(error, &call.name))?)))
    }
}

fn scale_of(target: &Target, paths: &Scale, object: &Object) -> Json {
    let mut json = object.to_json();
    let count = |path: &str| at(&json, path).as_i64().unwrap_or(0);
    let mut status = json!({"replicas": count(&paths.present)});
    let selector = match target.served {
        Some(_) => at(&json, &paths.selector).as_str().map(str::to_owned),
        None => pod_selector(target.kind, &json["spec"]).ok().map(|selector| selector.to_string()),
    };
    selector.into_iter().for_each(|selector| status["selector"] = selector.into());
    let (spec, mut metadata) = (json!({"replicas": count(&paths.wanted)}), json["metadata"].take());
    let is_shown = |name: &str| matches!(name, "name" | "namespace" | "uid" | "resourceVersion" | "creationTimestamp");
    metadata.as_object_mut().into_iter().for_each(|fields| fields.retain(|name, _| is_shown(name)));
    json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata, "spec": spec, "status": status})
}
