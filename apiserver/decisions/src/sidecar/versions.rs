//! Edits `spec.helpers`, the list of a pod's injected sidecars and their versions. An outgoing version stays in the
//! list until the node reports that it has terminated, so that the node's resource ledger (the record of its pods'
//! requests) counts it and the node keeps its Secrets.
//!
//! A version is *on trial* during its observation period, in which the pod does not count as healthy.

use minipod_proto::{
    Resource, defaults,
    injected_sidecars::{self, Role},
    resources::MEMORY,
    sidecars::{Handover, PullSecret, Revision, Sidecar, Start},
    v1::{Container, ContainerPort, Object, Pod, PodSidecar, Time, Volume},
    validate,
};

use super::steps;
use crate::owner::{hash_for_name, name_with_suffix};

/// Maximum length of a container or volume name.
const MAX_NAME_CHARS: usize = 63;
/// The length of the suffix that tells the versions of an injected sidecar apart.
const SUFFIX_CHARS: usize = 6;

/// Why a pod does not get a revision. The variant names appear in the Sidecar's status; `NoRoom` means insufficient
/// node capacity or quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "docs/reference/sidecars.md has the table")]
pub enum BlockerReason {
    NoRoom,
    Delayed,
    DisruptionBudget,
    NodeNotReady,
    MissingVolume,
    NameConflict,
    Invalid,
    Refused,
}

impl BlockerReason {
    /// Whether the pod waits. Otherwise it is skipped.
    pub fn is_temporary(self) -> bool {
        matches!(
            self,
            BlockerReason::NoRoom
                | BlockerReason::Delayed
                | BlockerReason::DisruptionBudget
                | BlockerReason::NodeNotReady
        )
    }

    /// A blocker with this reason.
    pub fn because(self, message: impl Into<String>) -> InjectionBlocker {
        InjectionBlocker { reason: self, message: message.into() }
    }
}

/// Why a pod does not get a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InjectionBlocker {
    /// The cause in one word.
    pub reason: BlockerReason,
    /// The cause in one sentence.
    pub message: String,
}

/// A change to one of a pod's injected sidecars. `source` identifies the Sidecar object that injects it.
#[derive(Debug, Clone, PartialEq)]
#[expect(missing_docs, reason = "the fields are described above")]
pub enum SidecarChange {
    /// Adds the injected sidecar, or replaces its current version. Only this change needs admission.
    Install(Box<PodSidecar>),
    /// Makes the predecessor the current version again. If it still runs, it keeps running.
    RollBack { source: String, on_trial: bool },
    /// Lets the pod count as healthy again for its workload and its disruption budgets.
    EndTrial { source: String },
    /// Terminates all versions.
    Remove { source: String },
    /// Drops the versions that have terminated.
    DropTerminated { source: String },
}

impl SidecarChange {
    fn source(&self) -> &str {
        match self {
            SidecarChange::Install(version) => &version.source,
            SidecarChange::RollBack { source, .. }
            | SidecarChange::EndTrial { source }
            | SidecarChange::Remove { source }
            | SidecarChange::DropTerminated { source } => source,
        }
    }

    /// Whether the pod's disruption budgets must allow the change.
    pub fn starts_observation(&self) -> bool {
        matches!(self, SidecarChange::RollBack { on_trial: true, .. })
            || matches!(self, SidecarChange::Install(version) if version.on_trial)
    }

    /// The sidecar versions in a pod that the change affects.
    pub fn source_versions<'a>(&'a self, pod: &'a Pod) -> impl Iterator<Item = &'a PodSidecar> {
        pod.spec().helpers.iter().filter(|version| version.source == self.source())
    }

    /// The revision that the change installs or rolls back to; 0 for other changes.
    pub fn revision(&self, pod: &Pod) -> i64 {
        let version = match self {
            SidecarChange::Install(version) => Some(&**version),
            SidecarChange::RollBack { source, .. } => pod.spec().helper_from(source, Role::Predecessor),
            SidecarChange::EndTrial { .. } | SidecarChange::Remove { .. } | SidecarChange::DropTerminated { .. } => {
                None
            }
        };
        version.map_or(0, |version| version.revision)
    }

    /// The changed pod.
    ///
    /// # Errors
    /// When a new version does not fit the pod.
    pub fn apply(&self, old: &Pod, now: Time) -> Result<Pod, InjectionBlocker> {
        let mut list = old.spec().helpers.clone();
        match self {
            SidecarChange::Install(version) => {
                check_names(old, version)?;
                install(&mut list, PodSidecar { since: Some(now), ..PodSidecar::clone(version) }, old);
            }
            SidecarChange::RollBack { source, on_trial } => roll_back(&mut list, source, *on_trial, old),
            SidecarChange::EndTrial { source } => {
                list.iter_mut().filter(|it| it.source == *source).for_each(|it| it.on_trial = false);
            }
            SidecarChange::Remove { source } => {
                list.iter_mut().filter(|it| it.source == *source).for_each(|it| it.set_role(Role::Leaving));
            }
            SidecarChange::DropTerminated { source } => {
                list.retain(|it| !droppable(old, source).any(|gone| gone == it))
            }
        }

        for version in &mut list {
            if old.spec().helper_run_as(&version.run_name).is_none_or(|before| before.role != version.role) {
                version.since = Some(now);
            }
        }

        if old.node_name().is_none() {
            list.retain(|version| version.role() == Role::Current);
        }

        let mut new = old.clone();
        if list != old.spec().helpers {
            injected_sidecars::edit(&mut new, |helpers| *helpers = list);
            new.meta_mut().generation += 1;
        }
        Ok(new)
    }
}

/// Converts a revision into a `spec.helpers` entry.
pub fn of(sidecar: &Sidecar, revision: &Revision, joined_later: bool) -> PodSidecar {
    let template = &revision.template;
    let key_of = |secret: &PullSecret| match sidecar.metadata.namespace.as_str() {
        "" => format!("{}/{}", secret.namespace, secret.name),
        own => format!("{own}/{}", secret.name),
    };
    let mut injected = PodSidecar {
        source: sidecar.source(),
        source_uid: sidecar.metadata.uid.clone(),
        revision: revision.number,
        run_name: template.container.name.clone(),
        container: Some(Container { restart_policy: "Always".to_owned(), ..template.container.clone() }),
        volumes: template.volumes.clone(),
        files: template.files.clone(),
        image_pull_secrets: template.image_pull_secrets.iter().map(key_of).collect(),
        service_account_token: template.service_account_token,
        required: template.required.unwrap_or(!joined_later),
        starts_with_app: template.order.start == Start::WithApp,
        position: template.order.position,
        overlaps: sidecar.spec.handover == Handover::Overlap,
        pinned_image: revision.image.clone(),
        joined_later,
        ..PodSidecar::default()
    };
    if revision.number != sidecar.status.stable_revision {
        let rules = steps::rules(sidecar);
        (injected.watch_seconds, injected.deadline_seconds) = (rules.observation_s(), rules.deadline_s);
    }

    injected.set_role(Role::Current);
    injected
}

/// The names of the volumes that a container reads.
pub fn used_volumes(container: &Container) -> impl Iterator<Item = &String> {
    let files = container.env.iter().filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref());
    container.volume_mounts.iter().map(|mount| &mount.name).chain(files.map(|file| &file.volume_name))
}

/// Checks that the names of a version are free in a pod, and that the pod has the volumes which it mounts.
pub fn check_names(pod: &Pod, version: &PodSidecar) -> Result<(), InjectionBlocker> {
    let spec = pod.spec();
    let check_owner = |what: &str, name: &str, owner: Option<&PodSidecar>| match owner {
        Some(owner) if owner.source == version.source => Ok(()),
        Some(owner) => {
            Err(BlockerReason::NameConflict.because(format!("the {what} {name:?} comes from {}", owner.source)))
        }
        None => Err(BlockerReason::NameConflict.because(format!("the pod has a {what} {name:?} of its own"))),
    };

    let name = version.name();
    if spec.container(name).is_some() || spec.ephemeral_container(name).is_some() {
        check_owner("container", name, spec.helper(name))?;
    }

    let has = |volumes: &[Volume], name: &str| volumes.iter().any(|volume| volume.name == name);
    // The pod may still roll back to the predecessor of another injected sidecar.
    for other in spec.helpers.iter().filter(|other| other.role() == Role::Predecessor) {
        if other.name() == name {
            check_owner("container", name, Some(other))?;
        } else if let Some(volume) = version.volumes.iter().find(|volume| has(&other.volumes, &volume.name)) {
            check_owner("volume", &volume.name, Some(other))?;
        }
    }

    let owner_of = |name: &str| spec.current_helpers().find(|injected| has(&injected.volumes, name));
    for volume in version.volumes.iter().filter(|volume| has(&spec.volumes, &volume.name)) {
        check_owner("volume", &volume.name, owner_of(&volume.name))?;
    }

    // The volume of another injected sidecar does not count, because it may be removed at any time.
    let is_there = |name: &str| has(&version.volumes, name) || (has(&spec.volumes, name) && owner_of(name).is_none());
    match version.container.iter().flat_map(used_volumes).find(|name| !is_there(name)) {
        Some(name) => Err(BlockerReason::MissingVolume.because(format!("the pod has no volume {name:?}"))),
        None => Ok(()),
    }
}

/// A pod as it would be created with this version of an injected sidecar.
///
/// # Errors
/// When the injected sidecar does not fit the pod, or makes it invalid.
pub fn new_pod_with(pod: &Pod, version: PodSidecar) -> Result<Pod, InjectionBlocker> {
    check_names(pod, &version)?;
    let mut new = pod.clone();
    injected_sidecars::edit(&mut new, |list| {
        list.retain(|other| other.source != version.source);
        list.push(version);
    });

    let mut new = Object::from(new);
    defaults::apply(&mut new);
    let mut problems = validate::create(&new);
    if !problems.is_empty() {
        // The paths and messages of the pod's own validation errors change with the injected sidecar, so only the
        // counts are compared.
        let own = validate::create(&pod.clone().into());
        if problems.len() > own.len() {
            problems.retain(|problem| !own.contains(problem));
            let texts: Vec<String> = problems.iter().map(ToString::to_string).collect();
            return Err(BlockerReason::Invalid.because(texts.join("; ")));
        }
    }

    Ok(Pod::try_from(new).unwrap_or_default())
}

fn install(list: &mut Vec<PodSidecar>, mut version: PodSidecar, pod: &Pod) {
    let current = pod.spec().helper_from(&version.source, Role::Current);
    let is_ready = |version: &&PodSidecar| pod.status().of_helper(version).is_some_and(|status| status.ready);

    // If the previous update has not progressed far, the version before it is still serving.
    let serving = pod.spec().helper_from(&version.source, Role::Predecessor).filter(is_ready);
    let predecessor = current.filter(is_ready).or(serving).or(current);

    // A datastore that is restored from a snapshot repeats generations, but not times.
    let seed = format!("{} {} {:?}", pod.meta().uid, pod.meta().generation, version.since);
    let suffix = hash_for_name(&seed, SUFFIX_CHARS);
    version.run_name = name_with_suffix(version.name(), &suffix, MAX_NAME_CHARS);
    for volume in &version.volumes {
        let unchanged = predecessor.filter(|old| old.volumes.contains(volume));
        let run_name = unchanged.map(|old| old.volume_run_name(&volume.name).to_owned()).unwrap_or_else(|| {
            name_with_suffix(
                &volume.name,
                &hash_for_name(&format!("{seed} {}", volume.name), SUFFIX_CHARS),
                MAX_NAME_CHARS,
            )
        });
        version.volume_run_names.insert(volume.name.clone(), run_name);
    }

    if let Some(old) = predecessor {
        // A pod-level limit does not grow, so a second version would use up the app's memory.
        let is_capped = pod.spec().resources.as_ref().is_some_and(|of_pod| of_pod.limits.contains_key(MEMORY));
        version.overlaps &= !is_capped && host_ports(old).eq(host_ports(&version));
        inherit(&mut version, old, pod);
    }

    for old in list.iter_mut().filter(|old| old.source == version.source) {
        let is_predecessor = predecessor.is_some_and(|predecessor| predecessor.run_name == old.run_name);
        old.set_role(if is_predecessor { Role::Predecessor } else { Role::Leaving });
    }
    list.push(version);
}

fn host_ports(version: &PodSidecar) -> impl Iterator<Item = &ContainerPort> {
    version.container.iter().flat_map(|container| &container.ports).filter(|port| port.host_port > 0)
}

/// Carries the restart count and the log of `old` over to its successor.
fn inherit(version: &mut PodSidecar, old: &PodSidecar, pod: &Pod) {
    let restarts = |version: &PodSidecar| pod.status().of_helper(version).map_or(0, |status| status.restarts);
    let total = old.earlier_restarts.saturating_add(restarts(old));
    version.earlier_restarts = total.saturating_sub(restarts(version)).max(version.earlier_restarts);
    let has_run = pod.status().of_helper(old).is_some_and(|status| status.attempt.is_some());
    let previous = if has_run { &old.run_name } else { &old.previous_run_name };
    if *previous != version.run_name {
        version.previous_run_name.clone_from(previous);
    }
}

fn roll_back(list: &mut [PodSidecar], source: &str, on_trial: bool, pod: &Pod) {
    let find = |role| pod.spec().helper_from(source, role);
    let (Some(failed), Some(_)) = (find(Role::Current), find(Role::Predecessor)) else { return };
    for version in list.iter_mut().filter(|version| version.source == source) {
        match version.role() {
            Role::Current => version.set_role(Role::Predecessor),
            Role::Predecessor => {
                version.set_role(Role::Current);
                // With the same overlap mode, the rollback needs no extra resources.
                version.overlaps = failed.overlaps;
                version.replaces_unready = failed.replaces_unready;
                version.on_trial = on_trial;
                version.watch_seconds = 0;
                inherit(version, failed, pod);
            }
            Role::Leaving => {}
        }
    }
}

/// The versions that can be dropped. A predecessor stays until the current version is ready, so that a rollback needs
/// no admission and finds its volumes. If the pod was rolled back, the predecessor is the version that has failed.
pub fn droppable<'a>(pod: &'a Pod, source: &'a str) -> impl Iterator<Item = &'a PodSidecar> {
    let status = pod.status();
    let current = pod.spec().helper_from(source, Role::Current);
    let unready = current.filter(|current| !status.of_helper(current).is_some_and(|status| status.ready));
    pod.spec().helpers.iter().filter(move |version| {
        let is_needed = match version.role() {
            Role::Current => true,
            Role::Predecessor => unready.is_some_and(|current| current.revision >= version.revision),
            Role::Leaving => false,
        };
        version.source == source
            && !is_needed
            && status.observed_generation == pod.meta().generation
            && status.of_helper(version).is_some_and(|status| status.gone)
    })
}
