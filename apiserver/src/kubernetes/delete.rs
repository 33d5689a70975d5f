//! Deletes objects, and evicts pods.

use minipod_proto::{
    Kind,
    v1::{DeleteRequest, EvictRequest, Object},
};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{KubernetesApi, Request, form::Form, read::list_answer};
use crate::{
    error::ApiError,
    rest::{Answer, Call, Failure, Query, answer, body},
};

/// Maximum number of objects of a collection that are deleted at the same time.
const DELETIONS_AT_ONCE: usize = 64;

/// Kubernetes' `DeleteOptions`. `propagationPolicy` makes no difference, because minipod deletes no object with its
/// owner.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Options {
    grace_period_seconds: Option<i64>,
    preconditions: Option<Preconditions>,
    dry_run: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Preconditions {
    uid: Option<String>,
    resource_version: Option<String>,
}

/// A deletion as the body and the query describe it.
struct Deletion {
    grace_period_seconds: Option<i64>,
    uid: String,
    resource_version: String,
    dry_run: bool,
}

impl Deletion {
    fn read(options: &Json, query: &Query) -> Result<Deletion, Failure> {
        let options = Option::<Options>::deserialize(options);
        let options = options.map_err(|error| Failure::bad_request(format!("body: {error}")))?.unwrap_or_default();
        let Preconditions { uid, resource_version } = options.preconditions.unwrap_or_default();
        let dry_run = options.dry_run.unwrap_or_default();
        if let Some(other) = dry_run.iter().find(|value| *value != "All") {
            return Err(Failure::found("dryRun", other, "All"));
        }
        Ok(Deletion {
            grace_period_seconds: options.grace_period_seconds.or(query.number("gracePeriodSeconds")?),
            uid: uid.unwrap_or_default(),
            resource_version: resource_version.unwrap_or_default(),
            dry_run: query.is_dry_run()? || !dry_run.is_empty(),
        })
    }
}

impl KubernetesApi {
    /// Deletes one object, or all that the selectors choose.
    pub(super) async fn delete(&self, kind: Kind, call: Call, request: Request) -> Result<Answer, Failure> {
        let form = Form::wanted(request.headers(), &call.query);
        let deletion = Deletion::read(&body::object(request, "DeleteOptions").await?, &call.query)?;
        if !call.name.is_empty() {
            let object = self.delete_one(kind, &call.namespace, &call.name, &deletion).await?;
            return Ok(form.answer(200, kind, object, self.registry.now()));
        }
        let list = self.select(kind, &call).await?;
        let names: Vec<String> = list.items.iter().map(|entry| entry.object.meta().name.clone()).collect();
        for some in names.chunks(DELETIONS_AT_ONCE) {
            let deletions = some.iter().map(|name| self.delete_one(kind, &call.namespace, name, &deletion));
            let mut errors = futures_util::future::join_all(deletions).await.into_iter().filter_map(Result::err);
            if let Some(error) = errors.find(|error| !matches!(error, ApiError::NotFound { .. })) {
                return Err(error.into());
            }
        }
        Ok(list_answer(list, form, self.registry.now()))
    }

    async fn delete_one(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        deletion: &Deletion,
    ) -> Result<Object, ApiError> {
        let request = DeleteRequest {
            kind: kind.name().into(),
            namespace: namespace.into(),
            name: name.into(),
            grace_period_seconds: deletion.grace_period_seconds,
            uid: deletion.uid.clone(),
            resource_version: deletion.resource_version.clone(),
        };
        if deletion.dry_run {
            return self.registry.try_delete(request).await;
        }
        Ok(self.objects.delete_with_event(request).await?.object.unwrap_or_default())
    }

    /// Deletes a pod if its disruption budgets allow that.
    pub(super) async fn evict(&self, call: Call, request: Request) -> Result<Answer, Failure> {
        let eviction = body::object(request, "Eviction").await?;
        let Deletion { grace_period_seconds, uid, resource_version, dry_run } =
            Deletion::read(&eviction["deleteOptions"], &call.query)?;
        let Call { namespace, name: pod, .. } = call;
        self.registry
            .evict(EvictRequest { namespace, pod, grace_period_seconds, uid, resource_version, dry_run })
            .await?;
        Ok(answer::json(201, &answer::success()))
    }
}
