//! Creates, updates and patches objects.

use std::sync::Arc;

use minipod_identity::User;
use minipod_proto::{
    Kind, manifest,
    v1::{Container, CreateRequest, GetRequest, Object, Pod, ResizeRequest, resize_request},
    validate,
};

use super::{
    KubernetesApi, Request,
    edit::{Edit, read_object},
    form::Form,
};
use crate::{
    auth::Caller,
    error::ApiError,
    keys, notes,
    registry::Changed,
    rest::{Answer, Call, Failure},
    services::objects::Creator,
};

impl KubernetesApi {
    pub(super) async fn create(&self, kind: Kind, call: &Call, request: Request) -> Result<Answer, Failure> {
        let (dry_run, form) = (call.query.is_dry_run()?, Form::wanted(request.headers(), &call.query));
        let creator = Creator::new(user(&request)?, request.headers());
        let object = manifest::for_creation(read_object(kind, call, request).await?);
        let name = object.meta().name.clone();
        notes::add(|notes| notes.warnings.extend(validate::warnings(&object).iter().map(ToString::to_string)));
        let created = self.objects.create_encoded(CreateRequest { object: Some(object), dry_run }, &creator).await;
        let created = created.map_err(|error| Failure::of_write(error, kind, &name))?;
        let object = Object::decode_inner(kind, &created.inner);
        let object = object.map_err(|source| ApiError::Corrupt { kind: kind.name(), key: name, source })?;
        Ok(form.answer(201, kind, object, self.registry.now()))
    }

    /// Updates or patches an object, or a part of it.
    pub(super) async fn change(&self, kind: Kind, call: &Call, request: Request) -> Result<Answer, Failure> {
        let (dry_run, form) = (call.query.is_dry_run()?, Form::wanted(request.headers(), &call.query));
        let (user, key) = (user(&request)?, keys::object_key(kind, &call.namespace, &call.name)?);
        let edit = Edit::read(kind, call, request).await?;
        let may_write = |old: Option<&Object>, new: &Object| self.access.may_write(&user, old, new);
        let rewrite =
            |part| self.registry.rewrite((kind, &key, part), (dry_run, &may_write), |old| edit.apply(kind, old));
        let changed = match call.subresource {
            "resize" => self.resize(call, &edit, dry_run).await,
            "status" => rewrite(Changed::Status).await,
            "ephemeralcontainers" => rewrite(Changed::DebugContainers).await,
            _ => rewrite(Changed::Spec).await,
        };
        let object = changed.map_err(|error| Failure::of_write(error, kind, &call.name))?;
        self.objects.apply_roles(Some(kind)).await;
        Ok(form.answer(200, kind, object, self.registry.now()))
    }

    async fn resize(&self, call: &Call, edit: &Edit, dry_run: bool) -> Result<Object, ApiError> {
        let (namespace, name) = (call.namespace.clone(), call.name.clone());
        let get = GetRequest { kind: Kind::Pod.name().into(), namespace: namespace.clone(), name: name.clone() };
        let old = self.registry.get(get).await?;
        let new = edit.apply(Kind::Pod, &old)?;
        let containers = resized(&old, &new)?;
        // A patch that names no resourceVersion must not fail because the pod's status changes meanwhile.
        let stated = &new.meta().resource_version;
        let is_stated = matches!(edit, Edit::Replace(_)) || *stated != old.meta().resource_version;
        let (uid, resource_version) = (new.meta().uid.clone(), if is_stated { stated.clone() } else { String::new() });
        self.registry.resize(ResizeRequest { namespace, name, uid, resource_version, containers, dry_run }).await
    }
}

fn user(request: &Request) -> Result<Arc<User>, ApiError> {
    let caller = request.extensions().get::<Caller>();
    caller.map(|caller| Arc::clone(&caller.user)).ok_or_else(|| ApiError::Forbidden("the request has no user".into()))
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
