//! Serves the Kubernetes API's delete, deletecollection and pod eviction requests, through the write chain (admission,
//! validation and storage).

use minipod_apiserver_http::{HttpError, HttpResponse, Query, ResourceRequest, body, notes, response};
use minipod_apiserver_kinds::properties_of;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{registry::delete::DeleteOptions, request::Operation};
use minipod_decisions::Propagation;
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{DeleteResponse, EvictRequest},
};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::{KubernetesApi, Request, read::ListEncoding, scope::RequestScope, user, write::WriteParams};

/// Maximum number of concurrent deletions when deleting a collection.
const DELETIONS_AT_ONCE: usize = 64;

/// The body of a delete request.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Options {
    grace_period_seconds: Option<i64>,
    preconditions: Option<Preconditions>,
    dry_run: Option<Vec<String>>,
    propagation_policy: Option<String>,
    orphan_dependents: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Preconditions {
    uid: Option<String>,
    resource_version: Option<String>,
}

/// Parses the delete options from the request's body (`options`) and its query. Also returns whether the deletion is a
/// dry run.
fn read(kind: Kind, options: &Json, query: &Query) -> Result<(DeleteOptions, bool), HttpError> {
    let options = Option::<Options>::deserialize(options);
    let options = options.map_err(|error| HttpError::bad_request(format!("body: {error}")))?.unwrap_or_default();
    let Preconditions { uid, resource_version } = options.preconditions.unwrap_or_default();
    for (field, value) in [("UID", &uid), ("ResourceVersion", &resource_version)] {
        // The write chain treats an empty string as no precondition, and would delete any object.
        if value.as_deref() == Some("") {
            let message = format!("the {field} in the precondition () does not match that of any object: leave it out");
            return Err(HttpError::new(409, "Conflict", message));
        }
    }

    let dry_run = options.dry_run.unwrap_or_default();
    if let Some(other) = dry_run.iter().find(|value| *value != "All") {
        return Err(HttpError::found("dryRun", other, "All"));
    }

    let (policy, orphan_dependents) = match (options.propagation_policy.as_deref(), options.orphan_dependents) {
        (None, None) => {
            let orphans = (!query.text("orphanDependents").is_empty()).then(|| query.is_on("orphanDependents"));
            (query.text("propagationPolicy"), orphans)
        }
        (policy, orphans) => (policy.unwrap_or_default(), orphans),
    };

    let invalid = |problem: Problem| HttpError::of_options("DeleteOptions", &problem);
    if !policy.is_empty() && orphan_dependents.is_some() {
        let why = "orphanDependents and deletionPropagation cannot be both set: leave orphanDependents out";
        return Err(invalid(Problem::invalid("propagationPolicy", policy, why)));
    }

    let orphans = orphan_dependents.unwrap_or(properties_of(kind).orphans_by_default);
    let propagation = match policy {
        "" if orphans => Propagation::Orphan,
        "Orphan" => Propagation::Orphan,
        "" | "Background" => Propagation::Background,
        "Foreground" => Propagation::Foreground,
        other => {
            let policies = ["Foreground", "Background", "Orphan"];
            return Err(invalid(Problem::not_supported("propagationPolicy", other, &policies)));
        }
    };

    let dry_run = query.is_dry_run()? || !dry_run.is_empty();
    notes::audit(|facts| facts.is_dry_run = dry_run);
    let deletion = DeleteOptions {
        grace_period_seconds: options.grace_period_seconds.or(query.number("gracePeriodSeconds")?),
        uid: uid.unwrap_or_default(),
        resource_version: resource_version.unwrap_or_default(),
        propagation,
        is_propagation_chosen: !policy.is_empty() || orphan_dependents.is_some(),
    };
    Ok((deletion, dry_run))
}

impl KubernetesApi {
    /// Deletes one object, or all objects that match the selectors.
    pub(super) async fn delete(
        &self,
        scope: RequestScope,
        call: ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let params = WriteParams::read(&call, &request)?;
        let encoding = ListEncoding::wanted(&scope, &call, &request);
        let (deletion, dry_run) =
            read(scope.resource.kind(), &body::object(request, "DeleteOptions").await?, &call.query)?;
        let request = params.request(Operation::Delete, &scope).with_dry_run(dry_run);

        if !call.name.is_empty() {
            let DeleteResponse { object, gone } = self.chain.delete(&request, &scope.key(&call)?, &deletion).await?;
            let object = object.unwrap_or_default();
            if gone && !properties_of(scope.resource.kind()).returns_deleted_object {
                let mut status = response::success();
                status["details"] = response::details(call.group(), &call.resource, &call.name);
                status["details"]["uid"] = object.meta().uid.as_str().into();
                return Ok(response::json(200, &status));
            }

            let object = self.chain.extensions.convert_one(scope.resource.custom(), object).await?;
            return Ok(encoding.format.respond(200, &scope, object, self.chain.registry.now()));
        }

        let mut list = self.select(&scope, &call).await?;
        // A deletion decodes the cache's entry, which the response must not keep.
        list.items.iter_mut().for_each(|entry| *entry = entry.undecoded().into());

        let keys: Vec<String> = list.items.iter().map(|entry| entry.key.clone()).collect();
        let sizes = list.items.iter().map(|entry| entry.inner.len());
        for some in keys.chunks(minipod_apiserver_cache::batch_size(sizes, DELETIONS_AT_ONCE)) {
            let deletions = some.iter().map(|key| self.chain.delete(&request, key, &deletion));
            let mut errors = futures_util::future::join_all(deletions).await.into_iter().filter_map(Result::err);
            if let Some(error) = errors.find(|error| !matches!(error, ApiError::NotFound { .. })) {
                return Err(error.into());
            }
            // The history would hold a second copy of what the response holds.
            self.chain.registry.storage.compact_if_nearly_full().await;
        }

        self.list_response(scope, list, encoding).await
    }

    /// Deletes a pod if its disruption budgets allow that.
    pub(super) async fn evict(&self, call: ResourceRequest, request: Request) -> Result<HttpResponse, HttpError> {
        let user = user(&request)?;
        let eviction = body::object(request, "Eviction").await?;
        let (DeleteOptions { grace_period_seconds, uid, resource_version, .. }, dry_run) =
            read(Kind::Pod, &eviction["deleteOptions"], &call.query)?;
        let ResourceRequest { namespace, name: pod, .. } = call;
        self.chain
            .evict(&user, EvictRequest { namespace, pod, grace_period_seconds, uid, resource_version, dry_run })
            .await?;
        Ok(response::created())
    }
}
