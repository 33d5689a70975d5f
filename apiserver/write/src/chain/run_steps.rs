//! Runs the admission [`steps`] of a write, from defaulting to quota.
//!
//! For a pod without a webhook, a policy or a quota, no step has to wait. The futures of the other steps are boxed, so
//! that they do not enlarge the future of every write.

use minipod_api_types::{DecodedObject, Service};
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::{self as kinds, ObjectDraft, Subresource, WriteContext, managed_fields};
use minipod_apiserver_storage::{error::ApiError, growth::Growth};
use minipod_decisions::{closed_apps, dependencies};
use minipod_kube_schema::ineffective;
use minipod_proto::{
    Kind, Resource,
    v1::{Object, Pod, PodSidecar, object},
};
use minipod_volume_binding::host_claims;
use prost::Message;

use super::{
    HostPathUse, WriteChain,
    pod_preview::PodPreview,
    steps::{self, Step},
};
use crate::{
    admission::{
        addresses, claim_placement, editors, escalation, exposure, ingress, ingress_class, levels, limit_range,
        pod_additions, pod_security, priority, publishing, quota, resize, service_account, sidecars, signers, silences,
        storage_class,
    },
    extensions::{Payload, validate_custom},
    previous_release,
    registry::{OBJECT_LIMIT_BYTES, addresses::AddressChange},
    request::{Origin, WriteRequest},
};

/// The admission state of one create or update. After a conflict, the steps run again.
pub(super) struct Admission<'a> {
    chain: &'a WriteChain,
    request: &'a WriteRequest<'a>,
    /// Whether a webhook or a policy has a rule for the request.
    pub has_admission_rules: bool,
    /// For [`Origin::Trial`], the dry run for a new injected sidecar: the pod before the steps, and the Sidecar object
    /// whose container alone they may change.
    pub trial: Option<(&'a Pod, &'a str)>,
    /// Whether the caller checks the quotas itself.
    pub skips_quotas: bool,
    /// The object for which the quotas were charged, so that the next attempt is not charged again.
    charged: Option<Box<DecodedObject>>,
    /// The addresses that the commit of a Service must reserve and free.
    pub addresses: AddressChange,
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
            addresses: AddressChange::default(),
        })
    }

    /// Checks that the datastore and this server's memory have room for the write.
    async fn check_room(&self, old: Option<&Object>, new: &Object) -> Result<(), ApiError> {
        let registry = &self.chain.registry;
        if old.is_none() && new.as_pod().is_some() && !registry.cache.has_room_for_pods() {
            return Err(ApiError::StoreFull(format!(
                "the API server's memory has no room for more than these {} pods: delete finished ones, lower the \
                 replicas, or restart the API server with more memory",
                registry.cache.count(Kind::Pod)
            )));
        }
        registry.storage.admit(|| growth(old, new, self.request.origin)).await
    }

    /// Turns `new`, the object as it was sent, into the object to store. `old` is the stored object of an update. Both
    /// have the request's API version at first.
    pub async fn run_steps(&mut self, old: Option<&Object>, new: &mut Object) -> Result<(), ApiError> {
        if steps::of(self.request).any(|step| step == Step::StoreSpace) {
            self.check_room(old, new).await?;
        }

        let old = old.cloned().map(ObjectDraft::from);
        let mut draft = ObjectDraft::from(std::mem::take(new));
        let result = self.run_steps_on_draft(old.as_ref(), &mut draft).await;

        *new = draft.into_object();
        if !self.request.is_apply {
            drop_owners_if_too_large(new);
        }
        result
    }

    /// Runs the steps in order. Those up to [`Step::Prepare`], which build the object, are handled here. `ObjectDraft`
    /// lets all steps share the parsed content of both objects.
    async fn run_steps_on_draft(&mut self, old: Option<&ObjectDraft>, new: &mut ObjectDraft) -> Result<(), ApiError> {
        let Admission { chain, request, .. } = *self;
        let registry = &*chain.registry;
        let kind = request.resource.kind();
        let subresource = request.subresource;
        let has_spec = matches!(subresource, Subresource::None | Subresource::EphemeralContainers);
        let context = WriteContext {
            now: registry.now(),
            client: (request.origin == Origin::Client).then_some(request.user),
            custom_version: request.resource.custom_schema(),
        };

        // A webhook's patch goes through JSON, which lacks `spec.helpers` (the injected sidecars). The pod of a trial
        // brings its own injected sidecars.
        let mut injected = match new.as_pod() {
            Some(pod) if request.origin == Origin::Trial && self.trial.is_none() => pod.spec().helpers.clone(),
            _ => Vec::new(),
        };
        let mut additions = None;
        self.addresses = AddressChange::default();

        for step in steps::of(request) {
            match step {
                Step::StoreSpace => {}
                Step::IneffectiveFields if has_spec && ineffective::may_have_warnings(kind, new.as_pod()) => {
                    notes::add(|notes| notes.warnings.extend(ineffective::warnings(kind, &new.to_json())));
                }
                Step::Defaults => {
                    kinds::check_content(new)?;
                    kinds::set_defaults(new, &context);
                }
                Step::Lifecycle => self.check_lifecycle(&new.meta().namespace).await?,
                Step::FieldOwners if !request.is_apply => {
                    let owner = || request.field_owner(context.now);
                    managed_fields::record_update(old, new, subresource, context.custom_version, owner);
                }
                Step::IngressClass if kind == Kind::Ingress => ingress_class::set_default(&registry.cache, new),
                Step::InjectSidecars if let Some(pod) = new.as_pod_mut() => {
                    chain.injectors.inject(registry, pod, context.now).await?;
                    injected.clone_from(&pod.spec().helpers);
                }
                Step::EarlyAdditions if let Some(pod) = new.as_pod_mut() => {
                    additions = pod_additions::before_webhooks(&registry.cache, pod, self.has_admission_rules);
                }
                Step::Mutation if self.has_admission_rules => Box::pin(self.mutate(old, new)).await?,
                Step::StorageClass if let Some(object) = new.as_protobuf_mut() => {
                    storage_class::set_default(registry, object).await?;
                }
                Step::LimitDefaults if let Some(object) = new.as_protobuf_mut() => {
                    limit_range::apply_to_new(&registry.cache, object)?;
                }
                Step::KeepSidecars if let Some(pod) = new.as_pod_mut() => {
                    self.keep_sidecars(old.and_then(ObjectDraft::as_pod), pod, std::mem::take(&mut injected))?;
                }
                Step::Priority if let Some(pod) = new.as_pod_mut() => priority::resolve(registry, pod).await?,
                Step::ServiceAccount if let Some(pod) = new.as_pod_mut() => {
                    service_account::resolve(registry, pod).await?
                }
                Step::Additions if let Some(pod) = new.as_pod_mut() => {
                    pod_additions::after_webhooks(registry, pod, additions.take(), context.client.is_some()).await?;
                }
                Step::HostClaim if let Some(pod) = new.as_pod_mut() => host_claims::admit(pod, &*registry.cache),
                Step::Prepare => match old {
                    None => kinds::prepare_create(new, &context)?,
                    Some(old) => {
                        previous_release::keep_markers(registry.cache.level().level, old, new);
                        kinds::prepare_update(old, new, subresource, &context)?;
                    }
                },
                _ => self.run_late_step(step, old, new).await?,
            }
        }

        Ok(())
    }

    /// Runs one of the steps from [`Step::Validate`] on, most of which only check the object. Ignores earlier steps.
    async fn run_late_step(
        &mut self,
        step: Step,
        old: Option<&ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), ApiError> {
        let Admission { chain, request, .. } = *self;
        let registry = &*chain.registry;
        let extensions = &*chain.extensions;
        let kind = request.resource.kind();
        let subresource = request.subresource;

        match step {
            Step::Validate => self.validate(old, new).await?,
            Step::ClusterLevel if !registry.gated_features.is_empty() => {
                Box::pin(levels::check(registry, request, old, new)).await?;
            }
            Step::Escalation => escalation::check(&chain.access, request.user, old, new)?,
            Step::ClaimPlacement if kind == Kind::PersistentVolumeClaim => Box::pin(self.place_claim(old, new)).await?,
            Step::ParamPermissions => extensions.check_param_permissions(request.user, old, new)?,
            Step::Signers if kind == Kind::CertificateSigningRequest => {
                signers::admit(&chain.access, request, old, new)?
            }
            // A no-op update allocates no address.
            Step::Addresses if kind == Kind::Service && old != Some(&*new) => {
                let is_edited_by_client = request.origin == Origin::Client && subresource == Subresource::None;
                self.addresses = Box::pin(addresses::assign(registry, old, new, is_edited_by_client)).await?;
            }
            Step::Addresses if let Some(node) = new.maybe_without_text().as_node() => {
                publishing::check_node(old.map(ObjectDraft::meta), node)?;
                if old.is_none() {
                    let mut node = node.clone();
                    publishing::default_policy(&registry.cache, &mut node);
                    new.meta_mut().labels.clone_from(&node.meta().labels);
                }
            }
            Step::Addresses if kind == Kind::Namespace => {
                exposure::check_balancer_switch(old.map(ObjectDraft::meta), new.meta())?;
            }
            Step::Markers => previous_release::set_markers(registry.cache.level().level, request, new),
            Step::LimitBounds if let Some((old, new)) = old.zip(new.as_protobuf_mut()) => {
                limit_range::check_update(&registry.cache, old.maybe_without_text(), new)?;
            }
            Step::Expansion if let Some((old, new)) = old.zip(new.as_protobuf_mut()) => {
                storage_class::check_expansion(registry, old.maybe_without_text(), new).await?;
            }
            Step::Resize if subresource == Subresource::Resize => {
                if let Some((old, new)) = old.and_then(ObjectDraft::as_pod).zip(new.as_pod()) {
                    Box::pin(resize::check(registry, old, new)).await?;
                }
            }
            Step::ClosedApp if dependencies::KINDS.contains(&kind) && old.is_some_and(|old| new.has_new_spec(old)) => {
                if let Some(refusal) = closed_apps::change_refusal(new.meta(), &*registry.cache) {
                    return Err(ApiError::Precondition(refusal));
                }
            }
            Step::Editors if kind != Kind::Pod => Box::pin(editors::check(registry, old, new)).await?,
            Step::PodSecurity => match old {
                None => pod_security::check_create(registry, new).await?,
                Some(old) => pod_security::check_update(registry, old, new)?,
            },
            Step::TypeChecking
                if kind == Kind::ValidatingAdmissionPolicy
                    && old.is_none_or(|old| old.meta().generation != new.meta().generation) =>
            {
                Box::pin(extensions.check_types(new)).await?;
            }
            Step::IngressAnnotations if kind == Kind::Ingress && subresource == Subresource::None => {
                ingress::admit(&registry.cache, new, request.dry_run);
            }
            Step::IngressAnnotations if kind == Kind::IngressClass => ingress_class::check(&registry.cache, old, new)?,
            Step::WorkloadAnnotations => {
                publishing::check_host_ports(old, new)?;
                notes::add(|notes| notes.warnings.extend(kinds::misspelled_sleep_annotations(new)));
                notes::add(|notes| notes.warnings.extend(kinds::misspelled_rollout_annotations(new)));
                notes::add(|notes| notes.warnings.extend(kinds::misspelled_update_annotations(new)));
            }
            Step::Policies if self.has_admission_rules => {
                Box::pin(extensions.check_policies(request, Payload::Object { old, new })).await?;
            }
            Step::ValidatingWebhooks if self.has_admission_rules => {
                Box::pin(extensions.call_validating_webhooks(request, Payload::Object { old, new })).await?;
            }
            Step::StorageVersion if let Some(custom) = request.resource.custom() => {
                Box::pin(extensions.convert_draft(&custom.storage_version(), new)).await?;
            }
            Step::Quota if !self.skips_quotas => self.charge_quotas(old, new).await?,
            // The step has no work for this object.
            _ => {}
        }

        Ok(())
    }

    async fn validate(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft) -> Result<(), ApiError> {
        let is_from_client = self.request.origin == Origin::Client;
        let validate = if is_from_client { kinds::validate } else { kinds::validate_own };
        let checked = validate(old, new, self.request.subresource).map_err(ApiError::from);
        match self.request.resource.custom() {
            Some(custom) => merge_results(checked, Box::pin(validate_custom(custom, old, new)).await)?,
            None => checked?,
        }

        if is_from_client {
            ApiError::unless_valid(silences::errors(old, new))?;
        }

        if old.is_none()
            && is_from_client
            && let Some(pod) = new.as_pod()
        {
            kinds::pod::check_pod_of_client(pod).map_err(ApiError::Invalid)?;
        }

        if self.request.resource.kind() == Kind::CustomResourceDefinition {
            self.chain.extensions.accept_names(old, new);
        }

        Ok(())
    }

    async fn place_claim(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft) -> Result<(), ApiError> {
        let Some(Object { kind: Some(object::Kind::PersistentVolumeClaim(claim)) }) = new.as_protobuf_mut() else {
            return Ok(());
        };
        let old = old.and_then(|old| old.maybe_without_text().as_claim());

        // A controller copies annotations from a user's template, but writes with its own permissions.
        let is_host_claim = self.request.origin == Origin::Server && old.is_none();
        if self.request.origin != Origin::Client && !is_host_claim {
            if let Some(old) = old {
                claim_placement::keep(old, claim);
            }
            return Ok(());
        }

        let admitted = match old {
            Some(old) => claim_placement::admit_change(old, claim),
            None => claim_placement::admit_new(claim, |node| self.chain.registry.cache.has(Kind::Node, node)),
        };
        let Some(paths) = admitted? else { return Ok(()) };
        if is_host_claim {
            return Ok(());
        }

        let paths = &paths.absolute();
        let wanted = HostPathUse { user: self.request.user, namespace: claim.namespace(), node: claim.node(), paths };
        self.chain.check_host_paths(wanted).await
    }

    async fn mutate(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft) -> Result<(), ApiError> {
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

    fn keep_sidecars(&self, old: Option<&Pod>, pod: &mut Pod, mut injected: Vec<PodSidecar>) -> Result<(), ApiError> {
        if let Some(old) = old {
            return sidecars::keep(old, pod, self.request.subresource);
        }

        let Some((running, source)) = self.trial else {
            for version in &mut injected {
                sidecars::take_changes(version, pod);
            }
            return sidecars::set(pod, injected);
        };

        let mut versions = running.spec().helpers.clone();
        for version in versions.iter_mut().filter(|version| version.source == source) {
            sidecars::take_changes(version, pod);
        }

        pod.clone_from(running);
        sidecars::set(pod, versions)
    }

    /// The commit checks the namespace again, within its transaction, and reports a missing one.
    async fn check_lifecycle(&self, namespace: &str) -> Result<(), ApiError> {
        if let Some(custom) = self.request.resource.custom() {
            self.chain.extensions.check_not_terminating(custom)?;
        }

        match self.chain.registry.cache.get(Kind::Namespace, namespace) {
            Some(entry) if entry.summary.is_terminating => {
                Err(ApiError::NamespaceTerminating { namespace: namespace.to_owned() })
            }
            Some(_) => Ok(()),
            None => self.chain.ensure_well_known_namespace(namespace).await,
        }
    }

    async fn charge_quotas(&mut self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Result<(), ApiError> {
        // Quotas count only what is in a spec.
        if old.is_some_and(|old| !new.has_new_spec(old)) {
            return Ok(());
        }

        let registry = &*self.chain.registry;
        let kind = self.request.resource.kind();
        let quotas = quota::quotas_for(&registry.cache, kind, &new.meta().namespace);
        if quotas.is_empty() {
            return Ok(());
        }

        // A name that is taken must not be charged. The commit of a dry run reports it, after its other checks.
        let key = new.maybe_without_text().key();
        if old.is_none() && Box::pin(registry.read(kind, &key)).await?.is_some() {
            return if self.request.dry_run { Ok(()) } else { Err(ApiError::Exists { kind, key }) };
        }

        // Services are the only JSON-encoded objects whose quota usage depends on their content.
        let decoded = |object: &ObjectDraft| Box::new(object.to_decoded::<Service>());
        let stored = old.map(decoded);
        let new = decoded(new);
        let counted = self.charged.as_deref().or(stored.as_deref());
        Box::pin(quota::charge(registry, quotas, counted, &new, self.request.dry_run)).await?;

        self.charged = Some(new);
        Ok(())
    }
}

/// As in Kubernetes, `managedFields` alone never make an object too large for the datastore.
fn drop_owners_if_too_large(object: &mut Object) {
    if !object.meta().managed_fields_json.is_empty()
        && object.encoded_len() > OBJECT_LIMIT_BYTES
        && let Some(meta) = object.meta_mut()
    {
        meta.managed_fields_json.clear();
    }
}

impl WriteChain {
    /// Performs the steps of a deletion or an action such as exec. These have no object to store, so only webhooks and
    /// policies have work to do.
    pub(super) async fn run_steps_without_object(
        &self,
        request: &WriteRequest<'_>,
        payload: Payload<'_>,
    ) -> Result<(), ApiError> {
        for step in steps::of(request) {
            match step {
                Step::Mutation => Box::pin(self.extensions.call_mutating_webhooks(request, payload)).await?,
                Step::Policies => Box::pin(self.extensions.check_policies(request, payload)).await?,
                Step::ValidatingWebhooks => {
                    Box::pin(self.extensions.call_validating_webhooks(request, payload)).await?
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Joins the results of two checks, so that a client gets all errors at once.
fn merge_results(first: Result<(), ApiError>, second: Result<(), ApiError>) -> Result<(), ApiError> {
    match (first, second) {
        (Err(ApiError::Invalid(mut first)), Err(ApiError::Invalid(second))) => {
            first.list.extend(second.list);
            first.more += second.more;
            Err(ApiError::Invalid(first))
        }
        (first, second) => first.and(second),
    }
}

/// Controllers and the server itself must be able to record what they do, such as the end of a backup.
fn growth(old: Option<&Object>, new: &Object, origin: Origin) -> Growth {
    match old {
        // A user may want a backup before deleting anything.
        None if new.kind_of() == Some(Kind::BackupPlan) => Growth::Bytes(1),
        None => Growth::Object,
        Some(old) if origin == Origin::Client => Growth::Bytes(new.encoded_len().saturating_sub(old.encoded_len())),
        Some(_) => Growth::Bytes(0),
    }
}
