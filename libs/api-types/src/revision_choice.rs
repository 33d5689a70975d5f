//! Decides which [revision](crate::revision_record) of a guarded Deployment an undo or a restore returns to, and what
//! the client must write for it. No I/O.

use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    claims,
    guarded_rollouts::{GuardVerdict, RolloutPhase, RolloutWait},
    images, templates,
    v1::{Object, ObjectMeta, object},
};

use crate::{
    Deployment, KindContent, ReplicaSet,
    image_pins::ImagePins,
    revision_record::{
        DESIRED, HASH_LABEL, REQUEST, RevisionHistory, RevisionRecord, RevisionRequest, UNKNOWN_ARCHITECTURE,
        plain_template,
    },
    rollout_sources::{self, ABSENT, COPY_OF_VERSION, SourceName, SourceTable},
};

/// The outcome of [`plan_undo`].
#[derive(Debug, Clone)]
pub struct UndoPlan {
    /// The revision that will run. It returns exactly only if all its [`RevisionRecord::copy_names`] exist.
    pub target: RevisionRecord,
    /// The Deployment to write.
    pub deployment: Object,
}

/// Plans a return to the revision with this number, or else to the previous good one. `None` if there is none. `sets`
/// has the Deployment's ReplicaSets.
///
/// # Errors
/// If a record of the Deployment or of one of its ReplicaSets is unreadable.
pub fn plan_undo<'a>(
    deployment: &Object,
    sets: impl IntoIterator<Item = &'a Object>,
    number: Option<i64>,
) -> Result<Option<UndoPlan>, RecordError> {
    let history = RevisionHistory::of(deployment.meta(), sets)?;
    let target = match number {
        Some(number) => history.numbered(number),
        None if has_pending_change(deployment, &history) => history.last_good().or_else(|| history.previous_good()),
        None => history.previous_good(),
    };
    let Some(target) = target else { return Ok(None) };

    let mut meta = deployment.meta().clone();
    RevisionRequest::Revision(target.set.clone()).write(&mut meta);
    Ok(Some(UndoPlan { target: target.clone(), deployment: with_template(deployment, target, meta) }))
}

/// Whether the user's last change has no revision yet. An undo then takes back only that change.
fn has_pending_change(deployment: &Object, history: &RevisionHistory) -> bool {
    let Deployment { spec, status, .. } = Deployment::of(deployment);
    let settled = status.conditions.iter().find(|condition| condition.r#type == rollout_sources::CONDITION);

    settled.is_some_and(|settled| settled.status == "False")
        || deployment.meta().annotations.contains_key(REQUEST)
        || history.current().is_some_and(|current| current.template != plain_template(&spec.template))
}

fn with_template(deployment: &Object, revision: &RevisionRecord, meta: ObjectMeta) -> Object {
    let mut content = Deployment::of(deployment);
    content.spec.template = revision.template.clone();

    let selected_hash = content.spec.selector().match_labels.get(HASH_LABEL).cloned();
    if let Some(hash) = selected_hash {
        content.spec.template["metadata"]["labels"][HASH_LABEL] = hash.into();
    }
    content.to_document(meta).into()
}

/// The outcome of [`plan_restore`].
#[derive(Debug, Clone)]
pub struct RestorePlan {
    /// The saved Deployment with the revision's template. It still needs [`RestorePlan::request`].
    pub deployment: Object,
    /// The revision's number in the backup.
    pub number: i64,
    /// Whether the backup has a later change that is left out.
    pub drops_later_change: bool,
    /// The revision's images.
    pub pins: ImagePins,
    /// The sources whose saved content is not the revision's, each with the suffix of its copy.
    pub suffixes: SourceTable,
    /// The saved copies for `suffixes`. The client passes each through [`restored_copy`], and creates it before the
    /// Deployment.
    pub copies: Vec<Object>,
    /// The sources whose copies the backup lacks. The pods get the originals' content.
    pub lost: Vec<SourceName>,
}

impl RestorePlan {
    /// The request for the new Deployment.
    #[must_use]
    pub fn request(&self) -> RevisionRequest {
        RevisionRequest::Content { copies: self.suffixes.clone(), pins: self.pins.clone() }
    }
}

/// Plans the restore of a Deployment from all `saved` objects of its namespace. `None` if it is not guarded, or if the
/// backup lacks its revisions. The originals stay as they are, because other workloads may have moved on with them.
///
/// # Errors
/// If a record of the Deployment or of one of its ReplicaSets is unreadable.
pub fn plan_restore(deployment: &Object, saved: &[Object]) -> Result<Option<RestorePlan>, RecordError> {
    let Some(verdict) = GuardVerdict::of(deployment.meta())? else { return Ok(None) };
    let sets: Vec<&Object> = controlled(saved, Kind::ReplicaSet, &deployment.meta().name).collect();
    let history = RevisionHistory::of(deployment.meta(), sets.iter().copied())?;
    let Some(revision) = revision_to_restore(&verdict, &history, &sets) else { return Ok(None) };

    let mut meta = deployment.meta().clone();
    meta.annotations.remove(DESIRED);
    meta.annotations.remove(REQUEST);
    let restored = with_template(deployment, revision, meta);
    let mut plan = RestorePlan {
        pins: pins_to_restore(&restored, revision, saved),
        deployment: restored,
        number: revision.number,
        drops_later_change: revision.set != verdict.set || has_pending_change(deployment, &history),
        suffixes: SourceTable::default(),
        copies: Vec::new(),
        lost: Vec::new(),
    };

    for (source, suffix) in &revision.copies.0 {
        let original = find(saved, source.kind, &source.name);
        let copy = find(saved, source.kind, &source.copy_name(suffix));
        let is_deleted_secret = source.kind == Kind::Secret && original.is_none();

        if suffix != ABSENT && (copy.is_none() || is_deleted_secret) {
            plan.lost.push(source.clone());
        } else if !has_same_content(original, copy) {
            plan.suffixes.0.insert(source.clone(), suffix.clone());
            plan.copies.extend(copy.cloned());
        }
    }

    Ok(Some(plan))
}

/// The last good revision, unless a later one has replaced it or may have migrated the data.
fn revision_to_restore<'a>(
    verdict: &GuardVerdict,
    history: &'a RevisionHistory,
    sets: &[&Object],
) -> Option<&'a RevisionRecord> {
    let takes_last_good = match verdict.phase {
        RolloutPhase::Released | RolloutPhase::GoingBack | RolloutPhase::RolledBack | RolloutPhase::Waiting => true,
        RolloutPhase::Watching => !sets.iter().copied().any(has_claims),
        RolloutPhase::Held | RolloutPhase::Failed => false,
    };
    if takes_last_good {
        return history.last_good().or_else(|| history.current());
    }

    let running = history.revisions.iter().rfind(|revision| has_pods(revision, sets));
    let is_pulling = verdict.waits_for == Some(RolloutWait::Pull);
    running.or_else(|| if is_pulling { history.last_good() } else { None }).or_else(|| history.current())
}

/// Whether a workload's pods use PersistentVolumeClaims.
#[must_use]
pub fn has_claims(workload: &Object) -> bool {
    templates::pod_of(workload).is_some_and(|pod| !claims::of_pod(&pod).is_empty())
}

fn has_pods(revision: &RevisionRecord, sets: &[&Object]) -> bool {
    sets.iter().any(|set| set.meta().name == revision.set && ReplicaSet::of(set).status.replicas > 0)
}

/// For an image that the revision could not pin, the saved pods report the digest that they ran.
fn pins_to_restore(restored: &Object, revision: &RevisionRecord, saved: &[Object]) -> ImagePins {
    let pods = controlled(saved, Kind::Pod, &revision.set).filter_map(Object::as_pod);
    let mut proven = ImagePins::proven_by(pods.map(|pod| (pod, UNKNOWN_ARCHITECTURE)));
    proven.0.retain(|_, pin| !pin.digest.is_empty());

    let template = templates::pod_of(restored).unwrap_or_default();
    let mut pins = ImagePins::default();
    for (image, _) in images::of_spec(template.spec()) {
        if let Some(pin) = revision.pins.get(image).or_else(|| proven.get(image)) {
            pins.0.insert(image.to_owned(), pin.clone());
        }
    }

    pins
}

/// A saved copy without its owners, tied to the uid of the restored original. The garbage collector deletes the copy of
/// a Secret with any other uid.
#[must_use]
pub fn restored_copy(saved: &Object, original: Option<&Object>) -> Object {
    let mut copy = saved.clone();
    if let Some(meta) = copy.meta_mut() {
        meta.owner_references.clear();
        if let Some(original) = original
            && let Some(made_from) = meta.annotations.get_mut(COPY_OF_VERSION)
        {
            let version = made_from.rsplit('/').next().unwrap_or_default();
            *made_from = format!("{}/{version}", original.meta().uid);
        }
    }

    copy
}

fn controlled<'a>(saved: &'a [Object], kind: Kind, owner: &str) -> impl Iterator<Item = &'a Object> {
    let of_kind = saved.iter().filter(move |object| object.kind_of() == Some(kind));
    of_kind.filter(move |object| object.meta().controller().is_some_and(|controller| controller.name == owner))
}

fn find<'a>(saved: &'a [Object], kind: Kind, name: &str) -> Option<&'a Object> {
    saved.iter().find(|object| object.meta().name == name && object.kind_of() == Some(kind))
}

/// Whether two ConfigMaps or two Secrets have the same data, or are both missing.
#[must_use]
pub fn has_same_content(left: Option<&Object>, right: Option<&Object>) -> bool {
    match [left, right].map(|source| source?.kind.as_ref()) {
        [Some(object::Kind::ConfigMap(left)), Some(object::Kind::ConfigMap(right))] => {
            left.data == right.data && left.binary_data == right.binary_data
        }
        [Some(object::Kind::Secret(left)), Some(object::Kind::Secret(right))] => left.data == right.data,
        [left, right] => left.is_none() && right.is_none(),
    }
}
