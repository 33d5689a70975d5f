//! Carries out the writes of clients, from gRPC and from Kubernetes' HTTP API. A write passes these steps:
//!
//! 1. The server records who owns the changed fields.
//! 2. The mutating webhooks change the object.
//! 3. A custom resource is checked against its definition. Any other object is checked by a dry run of the registry.
//! 4. The validating webhooks allow or refuse the result.
//! 5. The registry stores the object. A custom resource is first converted to its storage version.
//!
//! Most writes concern no webhook and no custom kind, so they skip steps 2 to 4.

use std::sync::Arc;

use minipod_apiserver_auth::{Access, Caller, roles};
use minipod_apiserver_cache::entry::Entry;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_component_base::trace::{self, PodName, Span};
use minipod_identity::User;
use minipod_kube_schema::owners::Writer;
use minipod_proto::{
    Kind, Resource,
    v1::{CreateRequest, DeleteResponse, EvictRequest, Object, ResizeRequest},
};
use serde_json::{Value as Json, json};
use tonic::{Request, codegen::http::HeaderMap};

use crate::{
    binding::Binder,
    events::Recorder,
    extensions::{self, Attempt, Extensions, Operation, Served},
    registry::{
        self, ATTEMPTS, Changed, Registry, Stored,
        delete::{Deletion, ORPHAN_GRACE},
        owners,
    },
};

/// The sender of a request to create objects.
pub struct Creator {
    user: Arc<User>,
    /// The trace that the request belongs to; empty if the request names none.
    traceparent: String,
    /// For a custom resource: the version that the sender uses.
    pub served: Option<Served>,
}

impl Creator {
    /// The sender of this request.
    pub fn of<T>(request: &Request<T>) -> Creator {
        Creator::new(Caller::of(request).user, request.metadata().as_ref())
    }

    /// The sender of a request with these headers.
    pub fn new(user: Arc<User>, headers: &HeaderMap) -> Creator {
        let header = headers.get(trace::HEADER).and_then(|value| value.to_str().ok());
        Creator { user, traceparent: header.unwrap_or_default().to_owned(), served: None }
    }
}

/// The parts of the server that carry out writes.
#[expect(missing_docs, reason = "the types say what the fields are")]
pub struct Writes {
    pub registry: Arc<Registry>,
    pub binder: Arc<Binder>,
    pub recorder: Recorder,
    pub access: Arc<Access>,
    pub extensions: Arc<Extensions>,
}

impl Writes {
    /// Creates an object.
    ///
    /// # Errors
    /// As [`Registry::create`], and when a webhook refuses the object, or it would grant rights that the user lacks.
    pub async fn create(&self, mut request: CreateRequest, creator: &Creator) -> Result<Stored, ApiError> {
        let is_usable = |kind: &Kind| (*kind == Kind::Custom) == creator.served.is_some();
        let kind = request.object.as_ref().and_then(Object::kind_of).filter(is_usable);
        let kind =
            kind.ok_or_else(|| ApiError::Invalid("object: missing, or of a kind that is not known here".into()))?;
        let (served, dry_run) = (creator.served.as_ref(), request.dry_run);
        let attempt = Attempt { served, dry_run, ..Attempt::new(&creator.user, Operation::Create, kind) };
        // The futures of rare steps are boxed, so that they do not enlarge the future of every creation.
        if let Some(object) = request.object.take_if(|_| self.extensions.concern(&attempt)) {
            request.object = Some(Box::pin(self.review_creation(&attempt, object)).await?);
        }
        request.object.iter().try_for_each(|object| self.access.may_write(&creator.user, None, object))?;
        if let Some(object) = request.object.as_ref().filter(|object| self.registry.has_quota(object)) {
            Box::pin(self.charge_creation(object.clone(), dry_run)).await?;
        }
        let span = begin_trace(&mut request, &creator.traceparent);
        let pod = request.object.as_ref().and_then(Object::as_pod);
        let stored = if pod.is_some_and(|pod| pod.node_name().is_some()) {
            Box::pin(self.binder.create(request)).await
        } else {
            self.registry.create_stored(request).await
        };
        let stored = stored.inspect_err(|error| span.fail(error))?;
        if span.is_on() {
            let (namespace, name) = stored.key.split_once('/').unwrap_or_default();
            span.set_pod(PodName { namespace, name, uid: &stored.uid });
        }
        self.take_effect(kind).await;
        Ok(stored)
    }

    async fn charge_creation(&self, object: Object, dry_run: bool) -> Result<(), ApiError> {
        match self.registry.admitted(object).await? {
            // The object already exists. The creation will fail with that error, which is more useful than a quota
            // error.
            (kind, key, _) if self.registry.cache.get(kind, &key).is_some() => Ok(()),
            (.., admitted) => self.registry.charge_quotas(None, &admitted, dry_run).await,
        }
    }

    async fn review_creation(&self, attempt: &Attempt<'_>, object: Object) -> Result<Object, ApiError> {
        let mut object = self.extensions.mutate(attempt, None, object).await?;
        if let Some(served) = attempt.served {
            self.extensions.check_open(served)?;
            object = served.settle(None, object, Changed::Spec).await?;
        }
        if self.extensions.validates(attempt) {
            let (.., admitted) = self.registry.admitted(object.clone()).await?;
            self.extensions.validate(attempt, None, &admitted).await?;
            // The object keeps the generated name that the webhooks have seen.
            object.meta_mut().into_iter().for_each(|meta| meta.name.clone_from(&admitted.meta().name));
        }
        self.extensions.convert_one(attempt.served.map(Served::stored).as_ref(), object).await
    }

    /// Updates one part of an object, such as its spec or its status. `edit` gets the current object and returns the
    /// new one, from which that part is taken. If the object has changed meanwhile, `edit` is called again.
    ///
    /// `manager` becomes the owner of the changed fields. If `manager` is `None`, `edit` must set the owners itself.
    /// For a custom resource, the argument of `edit` and the result have the version that `attempt` names.
    ///
    /// # Errors
    /// As [`Registry::rewrite`], and when a webhook refuses the change.
    pub async fn update(
        &self,
        attempt: &Attempt<'_>,
        key: &str,
        manager: Option<&str>,
        edit: impl Fn(&Object) -> Result<Object, ApiError> + Sync,
    ) -> Result<Object, ApiError> {
        let edit = |old: &Object| {
            let (mut new, custom) = (edit(old)?, attempt.served.map(Served::version));
            if let Some(manager) = manager {
                owners::note(Some(old), &mut new, Changed::by(attempt.subresource), custom, || {
                    self.writer(manager, attempt)
                });
            }
            Ok(new)
        };
        let can_grow =
            matches!(attempt.kind, Kind::Service | Kind::PersistentVolumeClaim) && attempt.subresource.is_empty();
        if let Some(old) = can_grow.then(|| self.limited(attempt.kind, key)).flatten() {
            Box::pin(self.registry.charge_quotas(Some(&old.object), &edit(&old.object)?, attempt.dry_run)).await?;
        }
        let object = if self.extensions.concern(attempt) {
            Box::pin(self.review_update(attempt, key, &edit)).await?
        } else {
            self.rewrite(attempt, key, &edit).await?
        };
        self.take_effect(attempt.kind).await;
        Ok(object)
    }

    /// The cached object, if it exists and its namespace has a quota.
    fn limited(&self, kind: Kind, key: &str) -> Option<Arc<Entry>> {
        self.registry.cache.get(kind, key).filter(|old| self.registry.has_quota(&old.object))
    }

    /// Describes a client as an owner of fields, for `managedFields`.
    pub fn writer(&self, manager: &str, attempt: &Attempt) -> Writer {
        let [manager, api_version, subresource] =
            [manager, attempt.api_version(), attempt.subresource].map(str::to_owned);
        Writer { manager, api_version, subresource, time: self.registry.now().to_string() }
    }

    async fn rewrite(&self, attempt: &Attempt<'_>, key: &str, edit: Edit<'_>) -> Result<Object, ApiError> {
        let may_write = |old: Option<&Object>, new: &Object| self.access.may_write(attempt.user, old, new);
        self.registry
            .rewrite((attempt.kind, key, Changed::by(attempt.subresource)), (attempt.dry_run, &may_write), edit)
            .await
    }

    async fn review_update(&self, attempt: &Attempt<'_>, key: &str, edit: Edit<'_>) -> Result<Object, ApiError> {
        let (kind, stored_version) = (attempt.kind, attempt.served.map(Served::stored));
        for _ in 0..ATTEMPTS {
            let old = self.extensions.convert_one(attempt.served, self.registry.get_by_key(kind, key).await?).await?;
            let mut new = edit(&old)?;
            registry::check_stated(&old, &new)?;
            new.meta_mut().into_iter().for_each(|meta| meta.uid.clone_from(&old.meta().uid));
            new = self.extensions.mutate(attempt, Some(&old), new).await?;
            // The write must fail if the object is no longer the one that the webhooks have seen.
            new.meta_mut().into_iter().for_each(|meta| meta.resource_version.clone_from(&old.meta().resource_version));
            let written = async {
                if let Some(served) = attempt.served {
                    new = served.settle(Some(&old), new, Changed::by(attempt.subresource)).await?;
                }
                new = self.extensions.convert_one(stored_version.as_ref(), new).await?;
                if self.extensions.validates(attempt) {
                    let result =
                        self.rewrite(&Attempt { dry_run: true, ..*attempt }, key, &|_| Ok(new.clone())).await?;
                    self.extensions.validate(attempt, Some(&old), &result).await?;
                }
                self.rewrite(attempt, key, &|_| Ok(new.clone())).await
            };
            match written.await {
                Err(ApiError::Stale { .. }) => {}
                written => return self.extensions.convert_one(attempt.served, written?).await,
            }
        }
        Err(ApiError::Stale {
            kind,
            key: key.to_owned(),
            detail: format!("others changed it {ATTEMPTS} times meanwhile"),
        })
    }

    /// Deletes an object. For a node it also records an event, because the node's pods are removed with it.
    ///
    /// # Errors
    /// As [`Registry::delete`], and when a webhook refuses the deletion.
    pub async fn delete(&self, attempt: &Attempt<'_>, key: &str, how: &Deletion) -> Result<DeleteResponse, ApiError> {
        self.permit(attempt, key, || None).await?;
        let deleted = self.registry.delete_by_key(attempt.kind, key, how).await?;
        minipod_apiserver_auth::lingering::warn(&deleted);
        self.take_effect(attempt.kind).await;
        if let Some(node) = deleted.object.as_ref().filter(|_| deleted.gone && !how.dry_run).and_then(Object::as_node) {
            let seconds = ORPHAN_GRACE.as_secs();
            let message = format!("the Node object was deleted; its pods are removed after {seconds} s");
            self.recorder.of_node(node.meta(), ("Warning", "NodeDeleted", message));
        }
        Ok(deleted)
    }

    /// Deletes a pod if its disruption budgets and the webhooks allow that.
    ///
    /// # Errors
    /// As [`Registry::evict`], and when a webhook refuses the eviction.
    pub async fn evict(&self, user: &User, request: EvictRequest) -> Result<DeleteResponse, ApiError> {
        let attempt = Attempt {
            subresource: "eviction",
            dry_run: request.dry_run,
            ..Attempt::new(user, Operation::Create, Kind::Pod)
        };
        let meta = || json!({"namespace": request.namespace, "name": request.pod});
        let eviction = || Some(json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": meta()}));
        self.permit(&attempt, &keys::object_key(Kind::Pod, &request.namespace, &request.pod)?, eviction).await?;
        self.registry.evict(request).await
    }

    /// Changes the resources of a pod's containers, if the validating webhooks allow that.
    ///
    /// # Errors
    /// As [`Registry::resize`], and when a webhook refuses the change.
    pub async fn resize(&self, user: &User, request: ResizeRequest) -> Result<Object, ApiError> {
        let attempt = Attempt {
            subresource: "resize",
            dry_run: request.dry_run,
            ..Attempt::new(user, Operation::Update, Kind::Pod)
        };
        if self.extensions.validates(&attempt) {
            let new = Box::pin(self.registry.resize(ResizeRequest { dry_run: true, ..request.clone() })).await?;
            Box::pin(self.extensions.validate(
                &attempt,
                Some(&self.registry.get_by_key(Kind::Pod, &new.key()).await?),
                &new,
            ))
            .await?;
        }
        if let Some(old) = self.limited(Kind::Pod, &format!("{}/{}", request.namespace, request.name)) {
            let new = Box::pin(self.registry.resize(ResizeRequest { dry_run: true, ..request.clone() })).await?;
            Box::pin(self.registry.charge_quotas(Some(&old.object), &new, request.dry_run)).await?;
        }
        self.registry.resize(request).await
    }

    /// Asks the webhooks about a request that they can only allow or refuse, see [`Extensions::permit`].
    ///
    /// # Errors
    /// When a webhook refuses the request.
    pub async fn permit(
        &self,
        attempt: &Attempt<'_>,
        key: &str,
        options: impl FnOnce() -> Option<Json>,
    ) -> Result<(), ApiError> {
        if !self.extensions.concern(attempt) {
            return Ok(());
        }
        let options = options();
        Box::pin(async {
            self.extensions.permit(attempt, &self.registry.get_by_key(attempt.kind, key).await?, options.as_ref()).await
        })
        .await
    }

    /// After a write of a role, a custom resource definition or a webhook configuration, waits until this server uses
    /// the change. So the change applies to the caller's next request.
    async fn take_effect(&self, written: Kind) {
        if !roles::KINDS.contains(&written) && !extensions::KINDS.contains(&written) {
            return;
        }
        match Box::pin(self.registry.catch_up()).await {
            Ok(()) if roles::KINDS.contains(&written) => self.access.roles.refresh(),
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, kind = %written, "a change is stored, and counts only later"),
        }
    }
}

/// Makes the new state of an object from the old one.
type Edit<'a> = &'a (dyn Fn(&Object) -> Result<Object, ApiError> + Sync);

/// Begins the trace of a new pod, and writes its traceparent into the pod. `caller` is the request's traceparent.
fn begin_trace(request: &mut CreateRequest, caller: &str) -> Span {
    let is_traced = !request.dry_run && request.object.as_ref().is_some_and(|object| object.as_pod().is_some());
    let span = if is_traced { Span::first("create pod", caller) } else { Span::default() };
    // The field is always overwritten, because a client may send a copy of another pod.
    if let Some(meta) = request.object.as_mut().and_then(Object::meta_mut) {
        meta.traceparent = match (is_traced, span.is_on()) {
            (false, _) => String::new(),
            (true, false) => trace::passed_on(caller),
            (true, true) => span.traceparent(),
        };
    }
    span
}
