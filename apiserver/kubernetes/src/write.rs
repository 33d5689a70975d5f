//! Creates, updates and patches objects.

use minipod_apiserver_auth::table::of_call;
use minipod_apiserver_http::{Answer, Call, Failure, body, notes};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::Creator,
    extensions::{Attempt, Operation},
    registry::{Changed, owners},
};
use minipod_identity::User;
use minipod_proto::{
    Kind, manifest,
    v1::{Container, CreateRequest, Object, Pod, ResizeRequest, resize_request},
    validate,
};
use tonic::codegen::http::header::USER_AGENT;

use crate::{
    KubernetesApi, Request,
    edit::{Apply, Edit},
    form::Form,
    target::{Target, Unknown},
    user,
};

/// Maximum length of a field manager's name, as in Kubernetes.
const MANAGER_CHARS: usize = 128;

impl KubernetesApi {
    pub(super) async fn create(&self, target: &Target, call: &Call, request: Request) -> Result<Answer, Failure> {
        let (user, manager, form) =
            (user(&request)?, manager(call, &request), Form::wanted(request.headers(), &call.query));
        let attempt = target.attempt(&user, Operation::Create, call)?;
        let creator = creator(target, &request)?;
        let (unknown, mut json) = (Unknown::wanted(&call.query)?, body::object(request, target.name()).await?);
        let name: String = json["metadata"]["name"].as_str().unwrap_or_default().chars().take(253).collect();
        let created = async {
            target.remove_unknown(&mut json, unknown, call)?;
            let mut object = target.object(json, call)?;
            object.meta_mut().into_iter().for_each(|meta| meta.managed_fields_json.clear());
            owners::note(None, &mut object, Changed::Spec, target.custom(), || self.writes.writer(&manager, &attempt));
            self.store_new(object, &creator, attempt.dry_run).await
        };
        let object = created.await.map_err(|error| target.failure(error, &name))?;
        Ok(form.answer(201, target, object, self.registry.now()))
    }

    async fn store_new(&self, object: Object, creator: &Creator, dry_run: bool) -> Result<Object, ApiError> {
        let object = manifest::for_creation(object);
        let warnings = validate::warnings(&object);
        let stored = self.writes.create(CreateRequest { object: Some(object), dry_run }, creator).await?;
        notes::audit(|facts| stored.key.rsplit('/').next().unwrap_or_default().clone_into(&mut facts.name));
        notes::add(|notes| notes.warnings.extend(warnings.iter().map(ToString::to_string)));
        self.extensions.convert_one(creator.served.as_ref(), stored.object()?).await
    }

    /// Updates, patches or applies an object, or a part of it.
    pub(super) async fn change(&self, target: &Target, call: &Call, request: Request) -> Result<Answer, Failure> {
        let (user, manager, form) =
            (user(&request)?, manager(call, &request), Form::wanted(request.headers(), &call.query));
        let (attempt, unknown) = (target.attempt(&user, Operation::Update, call)?, Unknown::wanted(&call.query)?);
        let (creator, edit) = (creator(target, &request)?, Edit::read(target, target.name(), call, request).await?);
        let changed = async {
            let (key, update) = (target.key(call)?, |old: &Object| edit.update(target, call, unknown, old));
            match &edit {
                _ if call.subresource == "resize" => {
                    Ok((200, self.resize(&user, (&key, attempt.dry_run), &edit, update).await?))
                }
                Edit::Apply(_) if call.query.text("fieldManager").is_empty() => {
                    Err(ApiError::Invalid("fieldManager: missing: an apply needs it".into()))
                }
                Edit::Apply(body) => {
                    let apply = Apply::new(target, call, body, self.writes.writer(&manager, &attempt))?;
                    self.apply(&attempt, (call, &key), &apply, &creator).await
                }
                Edit::Replace(body) if target.served.is_some() && body["metadata"]["resourceVersion"].is_null() => {
                    Err(ApiError::Invalid(
                        "metadata.resourceVersion: missing: the update of a custom resource needs it".into(),
                    ))
                }
                _ => Ok((200, self.writes.update(&attempt, &key, Some(&manager), update).await?)),
            }
        };
        let (code, object) = changed.await.map_err(|error| target.failure(error, &call.name))?;
        if call.subresource.is_empty() {
            target.warn_if_idle();
        }
        Ok(form.answer(code, target, object, self.registry.now()))
    }

    /// Changes an object by a server-side apply, or creates it. Returns the HTTP code too.
    async fn apply(
        &self,
        attempt: &Attempt<'_>,
        (call, key): (&Call, &str),
        apply: &Apply<'_>,
        creator: &Creator,
    ) -> Result<(u16, Object), ApiError> {
        let update = || self.writes.update(attempt, key, None, |old| apply.onto(Some(old)));
        match update().await {
            Err(ApiError::NotFound { kind, .. }) if kind == attempt.kind && call.subresource.is_empty() => {}
            updated => return Ok((200, updated?)),
        }
        let right = of_call(&Call { verb: "create", ..call.clone() });
        self.writes
            .access
            .check(attempt.user, &[right])
            .map_err(|status| ApiError::Forbidden(status.message().to_owned()))?;
        match self.store_new(apply.onto(None)?, creator, attempt.dry_run).await {
            // Another client has created the object since the update failed.
            Err(ApiError::Exists { .. }) => Ok((200, update().await?)),
            created => Ok((201, created?)),
        }
    }

    async fn resize(
        &self,
        user: &User,
        (key, dry_run): (&str, bool),
        edit: &Edit,
        update: impl Fn(&Object) -> Result<Object, ApiError>,
    ) -> Result<Object, ApiError> {
        let old = self.registry.get_by_key(Kind::Pod, key).await?;
        let mut new = update(&old)?;
        minipod_kube_schema::meaning::keep_spelling(&old, &mut new);
        let (containers, meta) = (resized(&old, &new)?, new.meta().clone());
        // A patch that names no resourceVersion must not fail because the pod's status changes meanwhile.
        let is_stated = matches!(edit, Edit::Replace(_)) || meta.resource_version != old.meta().resource_version;
        let resource_version = if is_stated { meta.resource_version } else { String::new() };
        let request = ResizeRequest {
            namespace: meta.namespace,
            name: meta.name,
            uid: meta.uid,
            resource_version,
            containers,
            dry_run,
        };
        self.writes.resize(user, request).await
    }
}

fn creator(target: &Target, request: &Request) -> Result<Creator, ApiError> {
    let mut creator = Creator::new(user(request)?, request.headers());
    creator.served.clone_from(&target.served);
    Ok(creator)
}

/// The field manager of a request, that is, the name under which the client owns fields. It is the parameter
/// `fieldManager`, or else the program's name from `User-Agent`.
pub fn manager(call: &Call, request: &Request) -> String {
    let agent = request.headers().get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("unknown");
    let name = Some(call.query.text("fieldManager")).filter(|name| !name.is_empty()).or(agent.split('/').next());
    name.unwrap_or_default().chars().filter(|c| !c.is_control()).take(MANAGER_CHARS).collect()
}

/// The containers whose resources differ between two states of a pod. Nothing else in the spec may differ.
fn resized(old: &Object, new: &Object) -> Result<Vec<resize_request::Container>, ApiError> {
    let spec = |object: &Object| object.as_pod().map(Pod::spec).cloned().unwrap_or_default();
    let (old, mut new) = (spec(old), spec(new));
    let mut changes = Vec::new();
    for container in new.init_containers.iter_mut().chain(&mut new.containers) {
        let Some(before) = old.container(&container.name).filter(|old| old.resources != container.resources) else {
            continue;
        };
        let mut merged: Container = before.clone();
        minipod_proto::resize::merge(&mut merged, &container.resources.clone().unwrap_or_default());
        if merged.resources != container.resources {
            let name = &container.name;
            return Err(ApiError::Invalid(format!(
                "spec: a resize cannot remove requests or limits of container {name}"
            )));
        }
        let resources = std::mem::replace(&mut container.resources, before.resources.clone());
        changes.push(resize_request::Container { name: container.name.clone(), resources });
    }
    if old == new {
        Ok(changes)
    } else {
        Err(ApiError::Invalid("spec: a resize changes only the resources of containers".into()))
    }
}
