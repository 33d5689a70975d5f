//! Decodes creations, updates and patches, and hands them to the write chain.

use std::sync::Arc;

use minipod_apiserver_auth::table::of_call;
use minipod_apiserver_http::{Answer, Call, Failure, body, notes};
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::request::{Operation, WriteRequest};
use minipod_component_base::trace;
use minipod_identity::User;
use minipod_proto::{manifest, v1::Object, validate};
use serde_json::Value as Json;
use tonic::codegen::http::header::USER_AGENT;

use crate::{
    KubernetesApi, Request,
    edit::{Apply, Edit},
    output::OutputFormat,
    scope::{FieldValidation, RequestScope},
    user,
};

/// The facts of a write that are in the URL and the headers of its request.
pub struct WriteParams {
    user: Arc<User>,
    /// The parameter `fieldManager`, or else the program's name from `User-Agent`.
    field_manager: String,
    traceparent: String,
    subresource: Subresource,
    dry_run: bool,
}

impl WriteParams {
    pub fn read(call: &Call, request: &Request) -> Result<WriteParams, Failure> {
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let field_manager = match call.query.text("fieldManager") {
            "" => header(USER_AGENT.as_str()).and_then(|agent| agent.split('/').next()).unwrap_or("unknown"),
            name => name,
        };
        let dry_run = call.query.is_dry_run()?;
        notes::audit(|facts| facts.is_dry_run |= dry_run);
        Ok(WriteParams {
            user: user(request)?,
            field_manager: field_manager.to_owned(),
            traceparent: header(trace::HEADER).unwrap_or_default().to_owned(),
            subresource: Subresource::from_name(call.subresource),
            dry_run,
        })
    }

    pub fn request(&self, operation: Operation, scope: &RequestScope) -> WriteRequest<'_> {
        WriteRequest {
            subresource: self.subresource,
            dry_run: self.dry_run,
            field_manager: &self.field_manager,
            traceparent: &self.traceparent,
            ..WriteRequest::by_client(&self.user, operation, scope.resource.clone())
        }
    }
}

impl KubernetesApi {
    pub(super) async fn create(&self, scope: &RequestScope, call: &Call, request: Request) -> Result<Answer, Failure> {
        let params = WriteParams::read(call, &request)?;
        let format = OutputFormat::wanted(request.headers(), &call.query);
        let validation = FieldValidation::wanted(&call.query)?;
        let mut json = body::object(request, scope.resource.kind_name()).await?;
        let name: String = json["metadata"]["name"].as_str().unwrap_or_default().chars().take(253).collect();
        let created = async {
            scope.remove_unknown(&mut json, validation, call)?;
            self.store_new(&params.request(Operation::Create, scope), scope.object(json, call)?).await
        };
        let object = created.await.map_err(|error| scope.failure(error, &name))?;
        Ok(format.answer(201, scope, object, self.registry.now()))
    }

    async fn store_new(&self, request: &WriteRequest<'_>, object: Object) -> Result<Object, ApiError> {
        let object = manifest::for_creation(object);
        let warnings = validate::warnings(&object);
        let stored = self.chain.create(request, object).await?;
        notes::audit(|facts| stored.key.rsplit('/').next().unwrap_or_default().clone_into(&mut facts.name));
        notes::add(|notes| notes.warnings.extend(warnings.iter().map(ToString::to_string)));
        self.extensions.convert_one(request.resource.custom(), stored.object()?).await
    }

    /// Updates, patches or applies an object, or a part of it.
    pub(super) async fn change(&self, scope: &RequestScope, call: &Call, request: Request) -> Result<Answer, Failure> {
        let params = WriteParams::read(call, &request)?;
        let format = OutputFormat::wanted(request.headers(), &call.query);
        let validation = FieldValidation::wanted(&call.query)?;
        let edit = Edit::read(scope, scope.resource.kind_name(), call, request).await?;
        let changed = async {
            match edit {
                Edit::Apply(body) => self.apply(scope, call, &params, body).await,
                Edit::Replace(body)
                    if scope.resource.custom().is_some() && body["metadata"]["resourceVersion"].is_null() =>
                {
                    Err(ApiError::Invalid(
                        "metadata.resourceVersion: missing: the update of a custom resource needs it".into(),
                    ))
                }
                _ => {
                    let request = params.request(Operation::Update, scope);
                    let edited = |old: &Object| edit.update(scope, call, validation, old);
                    Ok((200, self.chain.update(&request, &scope.key(call)?, &edited).await?))
                }
            }
        };
        let (code, object) = changed.await.map_err(|error| scope.failure(error, &call.name))?;
        if call.subresource.is_empty() {
            scope.warn_if_idle();
        }
        Ok(format.answer(code, scope, object, self.registry.now()))
    }

    /// Changes an object by a server-side apply, or creates it. Returns the HTTP code too.
    pub(super) async fn apply(
        &self,
        scope: &RequestScope,
        call: &Call,
        params: &WriteParams,
        body: Json,
    ) -> Result<(u16, Object), ApiError> {
        if call.query.text("fieldManager").is_empty() {
            return Err(ApiError::Invalid("fieldManager: missing: an apply needs it".into()));
        }
        let key = scope.key(call)?;
        let update = WriteRequest { is_apply: true, ..params.request(Operation::Update, scope) };
        let apply = Apply::new(scope, call, body, update.field_owner(self.registry.now()))?;
        let applied = |old: &Object| apply.onto(Some(old));
        match self.chain.update(&update, &key, &applied).await {
            Err(ApiError::NotFound { kind, .. }) if kind == scope.resource.kind() && call.subresource.is_empty() => {}
            updated => return Ok((200, updated?)),
        }
        let right = of_call(&Call { verb: "create", ..call.clone() });
        self.chain
            .access
            .check(update.user, &[right])
            .map_err(|status| ApiError::Forbidden(status.message().to_owned()))?;
        let create = WriteRequest { operation: Operation::Create, ..update.clone() };
        match self.store_new(&create, apply.onto(None)?).await {
            // Another client has created the object since the update failed.
            Err(ApiError::Exists { .. }) => Ok((200, self.chain.update(&update, &key, &applied).await?)),
            created => Ok((201, created?)),
        }
    }
}
