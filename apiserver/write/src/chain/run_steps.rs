//! Performs the [`steps`] of a write.
//!
//! A pod without a webhook, a policy or a quota waits for nothing here. The futures of the other steps are boxed, so
//! that they do not enlarge the future of every write.

use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::{self as kinds, ObjectDraft, WriteContext, managed_fields};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::ineffective;
use minipod_proto::{
    Kind,
    v1::{Object, Pod, PodHelper},
};
use prost::Message;

use super::{
    WriteChain,
    pod_preview::PodPreview,
    steps::{self, Step},
};
use crate::{
    admission::{
        addresses, exposure, helpers, ingress, ingress_class, limit_range, pod_additions, pod_security, priority,
        quota, service_account, service_links, signers, storage_class,
    },
    extensions::{Payload, validate_custom},
    registry::OBJECT_LIMIT_BYTES,
    request::{Origin, WriteRequest},
};

/// A creation or an update on its way through the steps. After a conflict it takes that way again.
pub(super) struct Admission<'a> {
    chain: &'a WriteChain,
    request: &'a WriteRequest<'a>,
    /// Whether a webhook or a policy has a rule for the request.
    pub has_admission_rules: bool,
    /// For [`Origin::Trial`]: the pod before the steps, and the source of the only helper that they may change.
    pub trial: Option<(&'a Pod, &'a str)>,
    /// Whether the caller judges the quotas itself.
    pub skips_quotas: bool,
    /// The object for which the quotas were charged, so that the next attempt is not charged again.
    charged: Option<Box<Object>>,
}

impl<'a> Admission<'a> {
    pub async fn begin(chain: &'a WriteChain, request: &'a WriteRequest<'a>) -> Result<Admission<'a>, ApiError> {
        Ok(Admission {
            chain,
            request,
            has_admission_rules: chain.has_admission_rules(request).await?,
            trial: None,
            skips_quotas: false,
            charged: None,
        })
    }

    /// Turns `new`, the object as it was sent, into the object to store. `old` is the stored object of an update. Both
    /// have the request's version at first.
    pub async fn run_steps(&mut self, old: Option<&Object>, new: &mut Object) -> Result<(), ApiError> {
        let mut draft = ObjectDraft::from(std::mem::take(new));
        let result = self.run_steps_on_draft(old, &mut draft).await;
        *new = draft.into_object();
        if !self.request.is_apply {
            drop_owners_if_too_large(new);
        }
        result
    }

    /// The steps share the parsed content of both objects. A step that takes `printed_mut` makes the next step parse
    /// again, so it does that only for the kinds that it changes.
    async fn run_steps_on_draft(&mut self, old: Option<&Object>, new: &mut ObjectDraft) -> Result<(), ApiError> {
        let stored = old.cloned().map(ObjectDraft::from);
        let stored = stored.as_ref();
        let Admission { chain, request, .. } = *self;
        let registry = &*chain.registry;
        let context = WriteContext {
            now: registry.now(),
            client: (request.origin == Origin::Client).then_some(request.user),
            custom_version: request.resource.custom_schema(),
        };
        // A webhook's patch goes through JSON, which lacks `spec.helpers`. The pod of a trial brings its own helpers.
        let tried = new.as_pod().filter(|_| request.origin == Origin::Trial && self.trial.is_none());
        let mut injected = tried.map(|pod| pod.spec().helpers.clone()).unwrap_or_default();
        let mut additions = None;
        for step in steps::of(request) {
            match (step, old) {
                (Step::StoreSpace, _) => registry.space.admit()?,
                (Step::IneffectiveFields, _) => {
                    let kind = request.resource.kind();
                    if request.subresource == kinds::Subresource::None && ineffective::concerns(kind) {
                        let warnings = ineffective::warnings(kind, &new.to_json());
                        notes::add(|notes| notes.warnings.extend(warnings));
                    }
                }
                (Step::Defaults, _) => {
                    kinds::check_content(new)?;
                    kinds::set_defaults(new, &context);
                }
                (Step::Lifecycle, _) => self.check_lifecycle(&new.meta().namespace).await?,
                (Step::FieldOwners, _) if request.is_apply => {}
                (Step::FieldOwners, _) => {
                    let owner = || request.field_owner(context.now);
                    managed_fields::record_update(stored, new, request.subresource, context.custom_version, owner);
                }
                (Step::MutatingWebhooks | Step::Policies | Step::ValidatingWebhooks, _)
                    if !self.has_admission_rules => {}
                (Step::MutatingWebhooks, _) => Box::pin(self.mutate(old, new.with_text_mut())).await?,
                (Step::IngressClass, _) => {
                    if request.resource.kind() == Kind::Ingress {
                        ingress_class::set_default(&registry.cache, new.with_text_mut());
                    }
                }
                (Step::StorageClass, _) => {
                    if let Some(typed) = new.as_protobuf_mut() {
                        storage_class::set_default(registry, typed).await?;
                    }
                }
                (Step::LimitDefaults, _) => {
                    if let Some(typed) = new.as_protobuf_mut() {
                        limit_range::apply_to_new(&registry.cache, typed)?;
                    }
                }
                (Step::InjectHelpers, _) => {
                    if let Some(pod) = new.as_pod_mut() {
                        chain.injectors.inject(registry, pod, context.now).await?;
                        injected.clone_from(&pod.spec().helpers);
                    }
                }
                (Step::EarlyAdditions, _) => match new.as_pod_mut() {
                    Some(pod) => {
                        additions = pod_additions::before_webhooks(&registry.cache, pod, self.has_admission_rules)
                    }
                    None if request.resource.kind() == Kind::Namespace => {
                        service_links::mark_old_namespaces(registry).await?
                    }
                    None => {}
                },
                (Step::Additions, _) => {
                    if let Some(pod) = new.as_pod_mut() {
                        pod_additions::after_webhooks(registry, pod, additions.take(), context.client.is_some())
                            .await?;
                    }
                }
                (Step::KeepHelpers, _) => self.keep_helpers(old, new, std::mem::take(&mut injected))?,
                (Step::Priority, _) => {
                    if let Some(pod) = new.as_pod_mut() {
                        priority::resolve(registry, pod).await?;
                    }
                }
                (Step::ServiceAccount, _) => {
                    if let Some(pod) = new.as_pod_mut() {
                        service_account::resolve(registry, pod).await?;
                    }
                }
                (Step::Prepare, _) => match stored {
                    None => kinds::prepare_create(new, &context)?,
                    Some(stored) => kinds::prepare_update(stored, new, request.subresource, &context)?,
                },
                (Step::Validate, _) => {
                    let validate = if context.client.is_some() { kinds::validate } else { kinds::validate_own };
                    let checked = validate(stored, new, request.subresource).map_err(ApiError::from);
                    match request.resource.custom() {
                        Some(custom) => both(checked, Box::pin(validate_custom(custom, stored, new)).await)?,
                        None => checked?,
                    }
                    if let Some(pod) = new.as_pod().filter(|_| old.is_none() && context.client.is_some()) {
                        kinds::pod::check_pod_of_client(pod).map_err(|problems| ApiError::invalid([problems]))?;
                    }
                    if request.resource.kind() == Kind::CustomResourceDefinition {
                        chain.extensions.accept_names(old, new.with_text_mut());
                    }
                }
                // An update that changes nothing grants nothing, and takes no address.
                (Step::Escalation | Step::Addresses, Some(old)) if old == new.with_text() => {}
                (Step::Escalation, _) => chain.access.may_write(request.user, old, new.with_text())?,
                (Step::Signers, _) => {
                    if request.resource.kind() == Kind::CertificateSigningRequest {
                        signers::admit(&chain.access, request, old, new.with_text_mut())?;
                    }
                }
                (Step::Addresses, _) => {
                    exposure::check(registry, old, new.with_text())?;
                    if request.resource.kind() == Kind::Service {
                        Box::pin(addresses::assign(registry, old, new.with_text_mut())).await?;
                    }
                }
                (Step::LimitBounds | Step::Expansion, None) => {}
                (Step::Expansion, Some(old)) => storage_class::check_expansion(registry, old, new.with_text()).await?,
                (Step::LimitBounds, Some(old)) => limit_range::check_update(&registry.cache, old, new.with_text())?,
                (Step::PodSecurity, _) => match stored {
                    None => pod_security::check_create(registry, new).await?,
                    Some(stored) => pod_security::check_update(registry, stored, new)?,
                },
                (Step::TypeChecking, _) => {
                    if request.resource.kind() == Kind::ValidatingAdmissionPolicy
                        && old.is_none_or(|old| old.meta().generation != new.meta().generation)
                        && let Some(policy) = new.with_text_mut().as_document_mut()
                    {
                        Box::pin(chain.extensions.check_types(policy)).await?;
                    }
                }
                (Step::IngressAnnotations, _) => match (request.resource.kind(), request.subresource) {
                    (Kind::Ingress, kinds::Subresource::None) => {
                        ingress::admit(&registry.cache, new.with_text_mut(), request.dry_run)
                    }
                    (Kind::IngressClass, _) => ingress_class::check(&registry.cache, old, new.with_text())?,
                    _ => {}
                },
                (Step::SleepAnnotations, _) => {
                    notes::add(|notes| notes.warnings.extend(kinds::misspelled_sleep_annotations(new)));
                }
                (Step::Policies, _) => {
                    Box::pin(chain.extensions.check_policies(request, Payload::Object { old, new: new.with_text() }))
                        .await?
                }
                (Step::ValidatingWebhooks, _) => {
                    Box::pin(
                        chain
                            .extensions
                            .ask_validating_webhooks(request, Payload::Object { old, new: new.with_text() }),
                    )
                    .await?;
                }
                (Step::StorageVersion, _) => {
                    if let Some(custom) = request.resource.custom() {
                        chain
                            .extensions
                            .convert(&custom.storage_version(), std::slice::from_mut(new.with_text_mut()))
                            .await?;
                    }
                }
                (Step::Quota, _) if self.skips_quotas => {}
                (Step::Quota, _) => self.charge_quotas(old, new.with_text()).await?,
            }
        }
        Ok(())
    }

    async fn mutate(&self, old: Option<&Object>, new: &mut Object) -> Result<(), ApiError> {
        let preview = match new.as_pod_mut() {
            Some(pod) if old.is_none() && self.trial.is_none() => {
                Some(PodPreview::begin(&self.chain.registry, pod).await)
            }
            _ => None,
        };
        self.chain.extensions.mutate(self.request, old, new).await?;
        if let (Some(preview), Some(pod)) = (preview, new.as_pod_mut()) {
            preview.end(pod);
        }
        Ok(())
    }

    fn keep_helpers(
        &self,
        old: Option<&Object>,
        new: &mut ObjectDraft,
        mut injected: Vec<PodHelper>,
    ) -> Result<(), ApiError> {
        let Some(pod) = new.as_pod_mut() else { return Ok(()) };
        if let Some(old) = old.and_then(Object::as_pod) {
            return helpers::keep(old, pod, self.request.subresource);
        }
        let Some((running, source)) = self.trial else {
            injected.iter_mut().for_each(|version| helpers::take_changes(version, pod));
            return helpers::set(pod, injected);
        };
        let mut versions = running.spec().helpers.clone();
        versions.iter_mut().filter(|it| it.source == source).for_each(|version| helpers::take_changes(version, pod));
        pod.clone_from(running);
        helpers::set(pod, versions)
    }

    /// The commit checks the namespace again, within its transaction, and reports a missing one.
    async fn check_lifecycle(&self, namespace: &str) -> Result<(), ApiError> {
        if let Some(custom) = self.request.resource.custom() {
            self.chain.extensions.check_open(custom)?;
        }
        match self.chain.registry.cache.get(Kind::Namespace, namespace) {
            Some(entry) if entry.outline.is_terminating => {
                Err(ApiError::NamespaceTerminating { namespace: namespace.to_owned() })
            }
            Some(_) => Ok(()),
            None => self.chain.ensure_well_known_namespace(namespace).await,
        }
    }

    async fn charge_quotas(&mut self, old: Option<&Object>, new: &Object) -> Result<(), ApiError> {
        // Quotas count only what is in a spec.
        if old.is_some_and(|old| !minipod_api_types::has_new_spec(old, new)) {
            return Ok(());
        }
        let registry = &*self.chain.registry;
        let kind = self.request.resource.kind();
        let quotas = quota::quotas_for(&registry.cache, kind, &new.meta().namespace);
        if quotas.is_empty() {
            return Ok(());
        }
        // A name that is taken must cost nothing. The commit of a dry run reports it, after its other checks.
        let key = new.key();
        if old.is_none() && Box::pin(registry.read(kind, &key)).await?.is_some() {
            return if self.request.dry_run { Ok(()) } else { Err(ApiError::Exists { kind, key }) };
        }
        Box::pin(quota::charge(registry, quotas, self.charged.as_deref().or(old), new, self.request.dry_run)).await?;
        self.charged = Some(Box::new(new.clone()));
        Ok(())
    }
}

/// As in Kubernetes, `managedFields` alone never make an object too large for the store.
fn drop_owners_if_too_large(object: &mut Object) {
    if !object.meta().managed_fields_json.is_empty()
        && object.encoded_len() > OBJECT_LIMIT_BYTES
        && let Some(meta) = object.meta_mut()
    {
        meta.managed_fields_json.clear();
    }
}

impl WriteChain {
    /// Performs the steps of a deletion or an action. These have no object to store, so only webhooks and policies have
    /// work to do.
    pub(super) async fn run_steps_without_object(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        for step in steps::of(request) {
            match step {
                Step::MutatingWebhooks => Box::pin(self.extensions.ask_mutating_webhooks(request, payload)).await?,
                Step::Policies => Box::pin(self.extensions.check_policies(request, payload)).await?,
                Step::ValidatingWebhooks => Box::pin(self.extensions.ask_validating_webhooks(request, payload)).await?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Joins the results of two checks, so that a client gets all problems at once.
fn both(first: Result<(), ApiError>, second: Result<(), ApiError>) -> Result<(), ApiError> {
    match (first, second) {
        (Err(ApiError::Invalid(first)), Err(ApiError::Invalid(second))) => {
            Err(ApiError::Invalid(format!("{first}\n{second}")))
        }
        (first, second) => first.and(second),
    }
}
