//! The subresource `scale`: reads and sets the number of replicas of a workload or a custom resource.

use minipod_apiserver_http::{Answer, Call, Failure, answer};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::extensions::{Operation, scale};
use minipod_proto::v1::Object;
use serde_json::json;

use crate::{KubernetesApi, Request, edit::Edit, target::Target, user, write::manager};

impl KubernetesApi {
    pub(super) async fn scale(&self, target: &Target, call: &Call, request: Request) -> Result<Answer, Failure> {
        let paths = scale::paths(target.served.as_ref());
        if call.verb == "get" {
            return Ok(answer::json(200, &scale::of(&self.read(target, call).await?, &paths)));
        }
        let (user, manager) = (user(&request)?, manager(call, &request));
        let (attempt, edit) =
            (target.attempt(&user, Operation::Update, call)?, Edit::read(target, "Scale", call, request).await?);
        let rescale = |old: &Object| {
            let (scale, mut json) = (edit.change(target, || scale::of(old, &paths))?, target.json(old));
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
        Ok(answer::json(200, &scale::of(&object.map_err(|error| target.failure(error, &call.name))?, &paths)))
    }
}
