//! Decodes create, update and patch requests, and passes them to the write chain (admission, validation and storage).

use std::sync::Arc;

use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, body, notes};
use minipod_apiserver_kinds::{Subresource, properties_of};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::CommitObserver,
    registry::CreatedObject,
    request::{Operation, WriteRequest},
};
use minipod_component_base::trace;
use minipod_identity::User;
use minipod_proto::{manifest, problem::Problem, v1::Object, validate};
use serde_json::Value as Json;
use tonic::codegen::http::header::USER_AGENT;

use crate::{
    KubernetesApi, Request,
    decoding::BodyValidator,
    edit::{Apply, Edit},
    output::{NewPodJson, OutputFormat},
    scope::RequestScope,
    user,
};

/// The write parameters that come from the request's URL and headers.
pub struct WriteParams {
    user: Arc<User>,
    /// The parameter `fieldManager`, or else the client's name from `User-Agent`.
    field_manager: String,
    traceparent: String,
    subresource: Subresource,
    dry_run: bool,
}

impl WriteParams {
    pub fn read(call: &ResourceRequest, request: &Request) -> Result<WriteParams, HttpError> {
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

/// An object from a request, without the parts that a new object cannot have.
fn prepared(object: Object) -> Box<Object> {
    Box::new(manifest::for_creation(object))
}

impl KubernetesApi {
    pub(super) async fn create(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let params = WriteParams::read(call, &request)?;
        let format = OutputFormat::wanted(request.headers(), &call.query);
        let (mut json, decoding) =
            BodyValidator::of(body::sent_object(request, scope.resource.kind_name()).await?, call)?;
        let name: String = json["metadata"]["name"].as_str().unwrap_or_default().chars().take(253).collect();
        let failure = |error| scope.failure(error, &name);

        decoding.check(&scope.resource, &mut json, None).map_err(failure)?;
        let object = scope.object(json, call).map(prepared).map_err(failure)?;

        let create = params.request(Operation::Create, scope);
        let mut pod_json = None;
        let mut render = |admitted: &Object| pod_json = NewPodJson::render(format, admitted);
        let stored = self.commit_new(&create, object, Some(&mut render)).await.map_err(failure)?;

        if let Some(response) = pod_json.and_then(|json| json.respond(&stored)) {
            return Ok(response);
        }

        let object = Box::pin(self.in_version_of(&create, &stored)).await.map_err(failure)?;
        Ok(format.respond(201, scope, object, self.chain.registry.now()))
    }

    /// Creates the object that an update has not found.
    async fn store_new(&self, update: &WriteRequest<'_>, object: Object) -> Result<Object, ApiError> {
        let stored = self.commit_new(update, prepared(object), None).await?;
        self.in_version_of(update, &stored).await
    }

    async fn in_version_of(&self, request: &WriteRequest<'_>, stored: &CreatedObject) -> Result<Object, ApiError> {
        self.chain.extensions.convert_one(request.resource.custom(), stored.object()?).await
    }

    /// `request` is a create, or an update whose object does not exist. Only a create calls `observer`.
    async fn commit_new<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        object: Box<Object>,
        observer: Option<CommitObserver<'a>>,
    ) -> Result<CreatedObject, ApiError> {
        let warnings = validate::warnings(&object);
        let stored = match request.operation {
            Operation::Update => Box::pin(self.chain.create_missing(request, *object)).await?,
            _ => self.chain.create_observed(request, object, observer).await?,
        };

        notes::audit(|facts| stored.key.rsplit('/').next().unwrap_or_default().clone_into(&mut facts.name));
        notes::add(|notes| notes.warnings.extend(warnings.iter().map(ToString::to_string)));
        Ok(stored)
    }

    /// Updates, patches or applies an object, or one of its subresources.
    pub(super) async fn change(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let params = WriteParams::read(call, &request)?;
        let format = OutputFormat::wanted(request.headers(), &call.query);
        let (edit, decoding) = Edit::read(scope, scope.resource.kind_name(), call, request).await?;
        let changed = async {
            match edit {
                Edit::Apply(mut body) => {
                    decoding.check_applied(&scope.resource, &mut body)?;
                    self.apply(scope, call, &params, body).await
                }
                Edit::Replace(_) => self.replace(scope, call, &params, &edit, &decoding).await,
                _ => {
                    let request = params.request(Operation::Update, scope);
                    let edited = |old: &Object| edit.update(scope, call, &decoding, old);
                    Ok((200, self.chain.update(&request, &scope.key(call)?, &edited).await?))
                }
            }
        };
        let (code, object) = changed.await.map_err(|error| scope.failure(error, &call.name))?;
        if call.subresource.is_empty() {
            notes::add(|notes| notes.warnings.extend(scope.resource.kind().idle_warning()));
        }

        Ok(format.respond(code, scope, object, self.chain.registry.now()))
    }

    /// Updates or creates an object with server-side apply. Also returns the HTTP status code.
    pub(super) async fn apply(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        params: &WriteParams,
        body: Json,
    ) -> Result<(u16, Object), ApiError> {
        let key = scope.key(call)?;
        let update = WriteRequest { is_apply: true, ..params.request(Operation::Update, scope) };
        let apply = Apply::new(scope, call, body, update.field_owner(self.chain.registry.now()))?;
        let applied = |old: &Object| apply.apply_to_object(Some(old));
        match self.chain.update(&update, &key, &applied).await {
            Err(error) if update.falls_back_to_create(&error) => {}
            updated => return Ok((200, updated?)),
        }

        match self.store_new(&update, apply.apply_to_object(None)?).await {
            // Another client has created the object since the update failed.
            Err(ApiError::Exists { .. }) => Ok((200, self.chain.update(&update, &key, &applied).await?)),
            created => Ok((201, created?)),
        }
    }

    /// Performs a PUT. Also returns the HTTP status code.
    async fn replace(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        params: &WriteParams,
        edit: &Edit,
        decoding: &BodyValidator,
    ) -> Result<(u16, Object), ApiError> {
        let needs_version = properties_of(scope.resource.kind()).put_needs_version
            && (call.subresource.is_empty() || scope.resource.custom().is_some());
        let replaced = |old: &Object| {
            let new = edit.update(scope, call, decoding, old)?;
            if needs_version && new.meta().resource_version.is_empty() {
                let rule = "must be specified for an update: read the object first, or send a patch";
                return Err(ApiError::invalid([Problem::invalid("metadata.resourceVersion", 0, rule)]));
            }
            Ok(new)
        };

        let update = params.request(Operation::Update, scope);
        match self.chain.update(&update, &scope.key(call)?, &replaced).await {
            Err(error) if update.falls_back_to_create(&error) => {}
            updated => return Ok((200, updated?)),
        }

        let mut json = edit.change(scope, Json::default)?;
        decoding.check(&scope.resource, &mut json, None)?;
        Ok((201, self.store_new(&update, scope.object(json, call)?).await?))
    }
}
