//! Admission steps that inject the containers of Sidecar objects into a new pod, and preserve them in every later
//! write. The API types call an injected sidecar a `helper` (`PodSidecar`, `spec.helpers`).

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::sidecar::{Injector, sort_by_precedence, versions::used_volumes};
use minipod_proto::{
    Kind, Resource,
    injected_sidecars::{self, ANNOTATION},
    sidecars::{self, Sidecar},
    v1::{Container, Object, Pod, PodSidecar, Time},
};

use crate::registry::Registry;

/// Caches the parsed Sidecars by resourceVersion, so that creating a pod does not parse them.
#[derive(Default)]
pub struct Injectors(Mutex<HashMap<(Kind, String), Parsed>>);

type Parsed = (String, Arc<Injector>);

impl Injectors {
    /// Replaces the injected sidecars that a new pod was sent with by those of the Sidecars that select it.
    pub(crate) async fn inject(&self, registry: &Registry, pod: &mut Pod, now: Time) -> Result<(), ApiError> {
        let cache = &*registry.cache;
        injected_sidecars::edit(pod, Vec::clear);
        if sidecars::KINDS.into_iter().all(|kind| cache.count(kind) == 0) {
            return Ok(());
        }

        // The namespace may have just been created, and the selectors need its labels.
        if !cache.has(Kind::Namespace, pod.namespace()) {
            Box::pin(registry.catch_up()).await?;
        }

        let mut objects = ClusterView::list(cache, Kind::ClusterSidecar, "");
        objects.extend(ClusterView::list(cache, Kind::Sidecar, pod.namespace()));
        sort_by_precedence(&mut objects);
        for injector in objects.iter().filter_map(|object| self.parsed(cache, object)) {
            if let Err(warning) = injector.inject(pod, cache, now) {
                notes::add(|notes| notes.warnings.push(warning));
            }
        }

        Ok(())
    }

    fn parsed(&self, cache: &Cache, object: &Object) -> Option<Arc<Injector>> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (object.kind_of()?, object.key());
        let resource_version = &object.meta().resource_version;
        match known.get(&key) {
            Some((parsed_at, injector)) if parsed_at == resource_version => return Some(Arc::clone(injector)),
            Some(_) => {}
            None => known.retain(|(kind, key), _| cache.has(*kind, key)),
        }

        let injector = Arc::new(Injector::of(&Sidecar::read(object.as_document()?)?));
        known.insert(key, (resource_version.clone(), Arc::clone(&injector)));
        Some(injector)
    }
}

/// Copies the changes that defaults, webhooks and LimitRanges made to a sidecar in `pod` back into its `version`.
pub(crate) fn take_changes(version: &mut PodSidecar, pod: &Pod) {
    let spec = pod.spec();
    if let Some(changed) = spec.init_containers.iter().find(|container| container.name == version.name()) {
        let restart_policy = "Always".to_owned();
        version.container = Some(Container { restart_policy, restart_policy_rules: Vec::new(), ..changed.clone() });
    }

    for volume in &mut version.volumes {
        let changed = spec.volumes.iter().find(|other| other.name == volume.name);
        if let Some(changed) = changed.filter(|changed| minipod_proto::claims::of_volume(pod, changed).is_none()) {
            volume.clone_from(changed);
        }
    }
}

/// Makes `versions` the injected sidecars of a pod, whatever it was sent with.
///
/// # Errors
/// When the rest of the pod depends on an injected sidecar, which may be removed at any time.
pub(crate) fn set(pod: &mut Pod, versions: Vec<PodSidecar>) -> Result<(), ApiError> {
    // The first call removes the injected sidecars that the sender has seen, and the second one those of `versions`.
    injected_sidecars::hide(pod)?;
    pod.spec_mut().helpers = versions;
    if pod.spec().helpers.is_empty() {
        return Ok(());
    }

    injected_sidecars::hide(pod)?;
    let spec = pod.spec();
    let debug: Vec<Container> = spec.ephemeral_containers.iter().map(|debug| debug.as_container()).collect();
    for container in spec.all_containers().chain(&debug) {
        for injected in &spec.helpers {
            let name = &container.name;
            let source = &injected.source;
            if injected.run_name == *name || injected.previous_run_name == *name {
                return Err(ApiError::invalid_field(
                    "spec",
                    format!("container {name:?}: want another name, {source} has it"),
                ));
            }

            let is_of_sidecar = |name: &&String| injected.volumes.iter().any(|volume| volume.name == **name);
            if let Some(volume) = used_volumes(container).find(is_of_sidecar) {
                return Err(ApiError::invalid_field(
                    "spec",
                    format!(
                        "container {name:?} uses the volume {volume:?} of {source}: want a volume of the pod itself"
                    ),
                ));
            }
        }
    }

    injected_sidecars::show(pod);
    Ok(())
}

/// Gives the new state of a pod the stored injected sidecars. Warns a sender that has changed one.
///
/// # Errors
/// Same as [`set`], and for the resize of an injected sidecar.
pub(crate) fn keep(old: &Pod, new: &mut Pod, subresource: Subresource) -> Result<(), ApiError> {
    // A sender with a different sidecar annotation has an older state of the pod, or only the manifest.
    if old.meta().annotations.get(ANNOTATION) == new.meta().annotations.get(ANNOTATION) {
        for injected in old.spec().current_helpers() {
            let name = injected.name();
            let source = &injected.source;
            let (Some(sent), Some(stored)) = (new.spec().container(name), &injected.container) else { continue };
            let advice = || format!("container {name:?} comes from {source}, and changes only with that object");
            let amounts = |container: &Container| container.resources.clone().unwrap_or_default();
            if subresource == Subresource::Resize && amounts(sent) != amounts(stored) {
                return Err(ApiError::invalid_field("spec.initContainers", advice()));
            } else if (&sent.image, &sent.command, &sent.args) != (&stored.image, &stored.command, &stored.args) {
                notes::add(|notes| notes.warnings.push(advice()));
            }
        }
    }

    set(new, old.spec().helpers.clone())
}

/// Adds to a new pod's admission error which Sidecar objects injected containers. The pod's author may not know of
/// them.
pub(crate) fn add_sources_to_error(mut error: ApiError, refused: &Object) -> ApiError {
    let message = match &mut error {
        ApiError::Forbidden(message)
        | ApiError::ForbiddenBecause { message, .. }
        | ApiError::Refused { message, .. } => message,
        ApiError::Denied(denial) => &mut denial.message,
        _ => return error,
    };
    for injected in refused.as_pod().iter().flat_map(|pod| pod.spec().current_helpers()) {
        *message += &format!("; container {:?} comes from {}", injected.name(), injected.source);
    }
    error
}
