//! Decides what `compose down` removes, and why a PVC survives `--volumes`. No I/O.

use std::fmt;

use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_compose::{DeclaredClaim, NODE_CLAIM, object_name};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, claims, host_paths, templates};

use super::changes::{claims_of, is_workload};
use super::closing::accepts_external_traffic;
use super::origin::ClaimContent;
use super::scope::ProjectScope;
use super::stored::service_of;

/// The stateless objects that `down` removes.
#[derive(Default)]
pub struct ServiceRemoval<'a> {
    /// The objects that accept external traffic, and then the workloads.
    pub at_once: Vec<&'a Object>,
    /// Removed only after the pods, because a terminating pod still needs its NetworkPolicies and mounted files.
    pub after_pods: Vec<&'a Object>,
    /// The workloads that are not removed.
    pub staying: Vec<&'a Object>,
}

impl<'a> ServiceRemoval<'a> {
    /// `named` are the services on the command line.
    pub fn decide(scope: &ProjectScope<'a>, named: &[String]) -> Self {
        let workloads = scope.stored.iter().filter(|object| is_workload(object));
        let staying = workloads.filter(|workload| !is_chosen(scope, named, workload)).collect();
        let mut removal = ServiceRemoval { staying, ..ServiceRemoval::default() };

        for object in scope.stored {
            let is_removed = match object.kind_of() {
                Some(Kind::PersistentVolumeClaim | Kind::BackupPlan) => false,
                _ if is_workload(object) || service_of(object.meta()).is_some() => is_chosen(scope, named, object),
                _ => named.is_empty() && scope.may_remove_shared(object, &removal.staying),
            };

            if is_removed && (is_workload(object) || accepts_external_traffic(object)) {
                removal.at_once.push(object);
            } else if is_removed {
                removal.after_pods.push(object);
            }
        }

        removal.at_once.sort_by_key(|object| is_workload(object));
        removal
    }
}

/// The services on the command line, and those in their pods. Fails if a named service would run on in the pod of
/// another one.
pub fn with_pod_mates(stored: &[Object], named: &[String]) -> Result<Vec<String>, CliError> {
    let is_named = |service: &str| named.iter().any(|name| object_name(name) == service);
    let mut all = named.to_vec();

    for workload in stored.iter().filter(|object| is_workload(object)) {
        let owner = &workload.meta().name;
        let pod = templates::pod_of(workload).unwrap_or_default();
        let sidecars = pod.spec().init_containers.iter().filter(|container| container.is_sidecar());
        let mut services = pod.spec().containers.iter().chain(sidecars).map(|container| &container.name);

        if is_named(owner) {
            all.extend(services.filter(|service| !is_named(service)).cloned());
        } else if let Some(service) = services.find(|service| is_named(service)) {
            return Err(CliError::failed(
                format!("the service {service} shares the network of {owner}, so it is a part of that pod"),
                format!(
                    "nothing was changed. `down {owner}` removes both. To remove only {service}, delete it from the \
                     files and run `up`"
                ),
            ));
        }
    }

    Ok(all)
}

/// Whether `down` removes the service of this object or pod.
pub fn is_chosen(scope: &ProjectScope, named: &[String], object: &Object) -> bool {
    let Some(service) = service_of(object.meta()) else {
        return named.is_empty() && scope.may_remove_shared(object, &[]);
    };

    !scope.is_kept_orphan(object) && (named.is_empty() || named.iter().any(|name| object_name(name) == service))
}

/// Why `down --volumes` keeps a PVC.
#[derive(Debug, PartialEq, Eq)]
pub enum KeepReason {
    Directory,
    HostPaths,
    External,
    Undeclared,
    OtherVolume,
    Unrecorded,
    UnreadableOrigin,
    UsedBy(String),
}

impl fmt::Display for KeepReason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            KeepReason::Directory => "it holds the data of a mounted directory",
            KeepReason::HostPaths => "it binds services to the node that has their host paths",
            KeepReason::External => "the volume is external",
            KeepReason::Undeclared => "no service of the given files and profiles declares it",
            KeepReason::OtherVolume => "it was created for a volume with another key or name",
            KeepReason::Unrecorded => "it has no record of its project and volume, and its name is ambiguous",
            KeepReason::UnreadableOrigin => "the record of its project and volume is unreadable",
            KeepReason::UsedBy(user) => return write!(out, "{user} still uses it"),
        })
    }
}

/// `None` if `down --volumes` deletes the PVC. `remaining` are the pods and workloads that are left in the namespace.
pub fn reason_to_keep(scope: &ProjectScope, claim: &Object, remaining: &[Object]) -> Option<KeepReason> {
    let name = &claim.meta().name;
    let content = scope.content_of(claim);

    let reason = match scope.claims.get(name) {
        _ if scope.has_unreadable_origin(claim) => KeepReason::UnreadableOrigin,
        None if name == NODE_CLAIM || stands_for_host_paths(claim) => KeepReason::HostPaths,
        Some(DeclaredClaim::External) => KeepReason::External,
        declared if declared == Some(&DeclaredClaim::Directory) || content == Some(ClaimContent::Directory) => {
            KeepReason::Directory
        }
        None if scope.has_files() || !was_declared_at_last_up(scope, name) => KeepReason::Undeclared,
        Some(_) if !scope.declares_as_stored(name) => KeepReason::OtherVolume,
        Some(_) if content.is_none() && is_ambiguous(scope, claim) => KeepReason::Unrecorded,
        _ => KeepReason::UsedBy(objects::name(remaining.iter().find(|object| uses(object, name))?)),
    };
    Some(reason)
}

fn stands_for_host_paths(claim: &Object) -> bool {
    claim.meta().annotations.contains_key(host_paths::ANNOTATION)
}

fn was_declared_at_last_up(scope: &ProjectScope, claim: &str) -> bool {
    scope.stored.iter().filter_map(|object| scope.origin_of(object)).any(|origin| origin.volumes.contains(claim))
}

/// A hyphen in a name may stand for an underscore. A PVC without the annotation that records its source project then
/// needs a declared service as evidence of ownership.
fn is_ambiguous(scope: &ProjectScope, claim: &Object) -> bool {
    let meta = claim.meta();
    let mut declared = scope.stored.iter().filter(|object| scope.declares_service_of(object));

    (meta.namespace.contains('-') || meta.name.contains('-'))
        && !declared.any(|object| claims_of(object).contains(&meta.name))
}

/// Whether the object uses the PVC. A deleted PVC would linger while it is in use, and then vanish unexpectedly.
fn uses(object: &Object, claim: &str) -> bool {
    match object.as_pod() {
        Some(pod) => claims::of_pod(pod).contains(claim),
        // The ReplicaSets of a removed Deployment may outlive its pods for a moment.
        None if object.kind_of() == Some(Kind::ReplicaSet) && object.meta().controller().is_some() => false,
        None => templates::pod_with_claim(object, claim).is_some(),
    }
}
