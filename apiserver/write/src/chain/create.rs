//! The create path of the API server's write chain (admission pipeline): runs the admission steps on a new object, and
//! commits it.

use futures_util::future::BoxFuture;
use minipod_apiserver_kinds::kind_of;
use minipod_apiserver_storage::{Guard, error::ApiError};
use minipod_component_base::trace::{self, PodName, Span};
use minipod_proto::{
    Kind,
    v1::{Node, Object},
};

use super::{WriteChain, run_steps::Admission};
use crate::{
    admission::sidecars::add_sources_to_error,
    registry::{CreatedObject, MAX_WRITE_ATTEMPTS, addresses::AddressChange},
    request::{Operation, Origin, WriteRequest},
};

/// Sees a new object as it will be stored, apart from its resourceVersion. See [`WriteChain::create_observed`].
pub type CommitObserver<'a> = &'a mut (dyn FnMut(&Object) + Send);

impl WriteChain {
    /// Creates an object, which must be of the request's resource.
    ///
    /// # Errors
    /// When a step refuses the object, its namespace does not exist, or its name is taken. The name is checked last,
    /// so a dry run can tell whether an object could replace the existing one.
    pub fn create<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        object: Object,
    ) -> BoxFuture<'a, Result<CreatedObject, ApiError>> {
        self.create_observed(request, Box::new(object), None)
    }

    /// Same as [`WriteChain::create`], but shows the admitted object to `observer` before the cache takes it over, so
    /// that the caller need not decode the result. Each attempt to commit calls `observer`, with a new uid. Dry runs,
    /// Services and pods that have a node never call it.
    ///
    /// The object is boxed, because each of the nested futures would otherwise reserve 2 kB for it.
    ///
    /// # Errors
    /// Same as [`WriteChain::create`].
    pub fn create_observed<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        object: Box<Object>,
        observer: Option<CommitObserver<'a>>,
    ) -> BoxFuture<'a, Result<CreatedObject, ApiError>> {
        Box::pin(async move {
            let is_traced = !request.dry_run && request.resource.kind() == Kind::Pod;
            let span = if is_traced { Span::first("create pod", request.traceparent) } else { Span::default() };
            let traceparent = if !is_traced {
                String::new()
            } else if span.is_on() {
                span.traceparent()
            } else {
                trace::propagated_traceparent(request.traceparent)
            };

            let stored = self
                .create_with_retries(request, object, &traceparent, observer)
                .await
                .inspect_err(|error| span.fail(error))?;
            if span.is_on() {
                let (namespace, name) = stored.key.split_once('/').unwrap_or_default();
                span.set_pod(PodName { namespace, name, uid: &stored.uid });
            }

            self.until_in_effect(request).await;
            Ok(stored)
        })
    }

    /// Creates the Node object for an agent.
    ///
    /// # Errors
    /// Same as [`WriteChain::create`], and [`ApiError::Stale`] if the datastore key in the precondition `guard` has
    /// changed.
    pub fn create_node(&self, node: Node, guard: Guard) -> BoxFuture<'_, Result<Object, ApiError>> {
        Box::pin(async move {
            let request =
                WriteRequest { origin: Origin::Node, ..WriteRequest::by_server(Operation::Create, Kind::Node) };
            let mut node = Box::new(Object::from(node));
            Admission::begin(self, &request).await?.run_steps(None, &mut node).await?;

            let stored = self.registry.insert(Kind::Node, &node.key(), node, Some(guard)).await?;
            stored.object()
        })
    }

    /// Returns a new object as the built-in steps would leave it. Unlike a dry run, this skips webhooks and quotas, and
    /// the name may already be in use.
    ///
    /// # Errors
    /// When a step refuses the object, or its namespace does not exist.
    pub fn preview(&self, mut object: Object) -> BoxFuture<'_, Result<Object, ApiError>> {
        Box::pin(async move {
            let kind = kind_of(&object)?;
            let request = WriteRequest::by_server(Operation::Create, kind).with_dry_run(true);
            Admission::begin(self, &request).await?.run_steps(None, &mut object).await?;

            self.registry.namespace_guard(kind, &object.key()).await?;
            Ok(object)
        })
    }

    /// Returns a controller's new object as all steps except the quota check would leave it. Its predecessor may still
    /// hold the name and the quota.
    ///
    /// # Errors
    /// When a step refuses the object.
    pub fn dry_run_without_quotas(&self, mut object: Object) -> BoxFuture<'_, Result<Object, ApiError>> {
        Box::pin(async move {
            let request = WriteRequest::by_controller(Operation::Create, kind_of(&object)?).with_dry_run(true);
            let mut admission = Admission::begin(self, &request).await?;
            admission.skips_quotas = true;

            admission.run_steps(None, &mut object).await?;
            Ok(object)
        })
    }

    /// Retries if a name or an address that the server chose turns out to be taken.
    async fn create_with_retries(
        &self,
        request: &WriteRequest<'_>,
        sent: Box<Object>,
        traceparent: &str,
        mut observer: Option<CommitObserver<'_>>,
    ) -> Result<CreatedObject, ApiError> {
        let kind = request.resource.kind();
        let is_name_generated = sent.meta().name.is_empty();
        let may_retry = is_name_generated || kind == Kind::Service;
        let mut admission = Admission::begin(self, request).await?;
        let mut taken_key = None;
        let mut sent = Some(sent);

        for _ in 0..MAX_WRITE_ATTEMPTS {
            let copy = if may_retry { sent.clone() } else { sent.take() };
            let Some(mut new) = copy else { break };

            let admitted = self.admit_new(request, &mut admission, &mut new, traceparent).await;
            let stored = match admitted {
                Ok(()) => self.commit_new(request, new, &admission.addresses, &mut observer).await,
                Err(error) => Err(error),
            };

            match stored {
                Ok(Some(stored)) => return Ok(stored),
                Ok(None) => {}
                // A name that collides twice is not random: a webhook chose it.
                Err(ApiError::Exists { key, .. }) if is_name_generated && taken_key.as_ref() != Some(&key) => {
                    taken_key = Some(key)
                }
                Err(error) => return Err(error),
            }
        }

        Err(ApiError::Unavailable(format!(
            "{MAX_WRITE_ATTEMPTS} generated names or addresses for the {kind} were taken; try again"
        )))
    }

    /// Turns a new object, as it was sent, into the object to store.
    async fn admit_new(
        &self,
        request: &WriteRequest<'_>,
        admission: &mut Admission<'_>,
        new: &mut Object,
        traceparent: &str,
    ) -> Result<(), ApiError> {
        if let Err(error) = admission.run_steps(None, new).await {
            if !request.dry_run
                && let Some(pod) = new.as_pod()
            {
                self.blame_sidecars(pod).await;
            }
            return Err(add_sources_to_error(error, new));
        }

        // The field is always overwritten, because a client may send a copy of another pod.
        if let Some(meta) = new.meta_mut() {
            traceparent.clone_into(&mut meta.traceparent);
        }

        Ok(())
    }

    /// Returns `None` if an address of a Service was taken meanwhile.
    async fn commit_new(
        &self,
        request: &WriteRequest<'_>,
        new: Box<Object>,
        addresses: &AddressChange,
        observer: &mut Option<CommitObserver<'_>>,
    ) -> Result<Option<CreatedObject>, ApiError> {
        let kind = request.resource.kind();
        let key = new.key();
        let dry_run = request.dry_run;

        let stored = if new.as_pod().is_some_and(|pod| pod.node_name().is_some()) {
            self.binder.create_on_node(key, &new, dry_run).await?
        } else if dry_run {
            self.registry.namespace_guard(kind, &key).await?;
            CreatedObject::new(kind, key, &new, 0)?
        } else if kind == Kind::Service {
            let Some(revision) = Box::pin(self.registry.write_service(None, &new, addresses)).await? else {
                return Ok(None);
            };
            CreatedObject::new(kind, key, &new, revision)?
        } else {
            if let Some(observer) = observer {
                observer(&new);
            }

            let span = Span::child("commit", &new.meta().traceparent);
            self.registry.insert(kind, &key, new, None).await.inspect_err(|error| span.fail(error))?
        };

        if dry_run && self.registry.read(kind, &stored.key).await?.is_some() {
            return Err(ApiError::Exists { kind, key: stored.key });
        }

        Ok(Some(stored))
    }
}
