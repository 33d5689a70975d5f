//! Decides which PVCs and objects `minictl backup restore` restores, and in which order. To
//! *fill* a PVC is to restore its data. No I/O.

use std::collections::BTreeSet;

use minipod_api_types::rollout_sources::SourceName;
use minipod_api_types::{Job, JobCondition, ReclaimPolicy, StatefulSet, template};
use minipod_proto::accounts::TOKEN_SECRET;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::claims::Directory;
use minipod_proto::data_kinds::BackupPlan;
use minipod_proto::v1::{Object, PersistentVolumeClaim, object};
use minipod_proto::{Kind, Resource};
use minipod_volume_binding::volume::Volume;

/// The ConfigMap with the cluster's CA, which the API server creates in each namespace.
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
/// The labels of the Endpoints and EndpointSlices that the API server generates for Services.
const MANAGED: [(&str, &str); 3] = [
    ("endpoints.kubernetes.io/managed-by", "endpoint-controller"),
    ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io"),
    ("endpointslice.kubernetes.io/managed-by", "endpointslicemirroring-controller.k8s.io"),
];

/// The inputs that decide how one PVC is restored.
#[derive(Clone, Copy)]
pub struct ClaimRestoreInputs<'a> {
    /// The object in the backup.
    pub saved: Option<&'a PersistentVolumeClaim>,
    /// Whether the backup has the PVC's files.
    pub has_data: bool,
    /// Whether the PVC was excluded: no backup has saved it, and none has failed on it.
    pub is_excluded: bool,
    /// The object in the cluster.
    pub existing: Option<&'a PersistentVolumeClaim>,
    pub overwrites: bool,
}

/// What a restore does with one PVC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimStep {
    CreateAndFill,
    Fill,
    /// The PVC never had data.
    CreateEmpty,
    /// The backup plan deliberately excluded the PVC's data.
    CreateExcluded,
    /// The data is on a PersistentVolume, which may still exist.
    BindAgain,
    /// The PVC exists, and needs no data or must not be overwritten.
    Keep,
    /// The PVC is an ephemeral volume, which is deleted with its pod.
    Ephemeral,
    /// The PVC had data that the backup lacks. An empty PVC would hide that loss.
    LacksData,
    /// The backup has the files, but the user cannot read the object.
    LacksObject,
}

pub fn claim_step(inputs: ClaimRestoreInputs<'_>) -> Result<ClaimStep, RecordError> {
    let ClaimRestoreInputs { saved, has_data, is_excluded, existing, overwrites } = inputs;
    if saved.or(existing).is_some_and(minipod_volume_binding::removal::is_scratch) {
        return Ok(ClaimStep::Ephemeral);
    }

    Ok(match (existing, saved) {
        (Some(claim), _) if has_data && (needs_data(claim)? || overwrites) => ClaimStep::Fill,
        (Some(claim), _) if needs_data(claim)? => ClaimStep::LacksData,
        (Some(_), _) => ClaimStep::Keep,
        (None, None) => ClaimStep::LacksObject,
        (None, Some(_)) if has_data => ClaimStep::CreateAndFill,
        (None, Some(claim)) if !had_data(claim)? => ClaimStep::CreateEmpty,
        (None, Some(claim)) if needs_data(claim)? => ClaimStep::LacksData,
        (None, Some(claim)) if !claim.is_directory() => ClaimStep::BindAgain,
        (None, Some(_)) if is_excluded => ClaimStep::CreateExcluded,
        (None, Some(_)) => ClaimStep::LacksData,
    })
}

/// Whether a PersistentVolume retains its data and has not been bound to a different PVC since the backup.
pub fn is_retained_for(volume: &Volume, saved: &PersistentVolumeClaim) -> bool {
    let keeps_data = volume.spec.persistent_volume_reclaim_policy == ReclaimPolicy::Retain;
    volume.spec.claim_ref.as_ref().is_none_or(|last| {
        last.namespace == saved.namespace() && last.name == saved.name() && (keeps_data || last.uid.is_empty())
    })
}

pub fn is_deleted(claim: &PersistentVolumeClaim) -> bool {
    claim.meta().deletion_timestamp.is_some()
}

pub fn needs_data(claim: &PersistentVolumeClaim) -> Result<bool, RecordError> {
    Ok(claim.data()?.awaits_restore || claim.is_lost())
}

fn had_data(claim: &PersistentVolumeClaim) -> Result<bool, RecordError> {
    let has_place = claim.node().is_some() || !claim.volume_name().is_empty();
    Ok(needs_data(claim)? || (has_place && claim.directory() != Directory::NotMade))
}

/// Whether a restore creates this object after the namespace and the PVCs. It skips objects that controllers recreate,
/// and those that have completed.
pub fn is_wanted(object: &Object) -> bool {
    let meta = object.meta();
    // An operator would generate a new password, which would not match the restored data.
    let has_own_content = matches!(object.kind_of(), Some(Kind::Secret | Kind::ConfigMap));
    if (meta.controller().is_some() && !has_own_content) || meta.deletion_timestamp.is_some() {
        return false;
    }

    match object.kind_of() {
        // This per-revision copy of a ConfigMap or Secret belongs to a ReplicaSet. Without that owner, it would never
        // be garbage-collected.
        _ if SourceName::of_copy(object).is_some() && !meta.owner_references.is_empty() => false,
        Some(Kind::Namespace | Kind::PersistentVolumeClaim) => false,
        Some(Kind::Event | Kind::Lease | Kind::VolumeMove | Kind::VolumeRestore) => false,
        Some(Kind::Endpoints | Kind::EndpointSlice) => {
            !MANAGED.iter().any(|(key, value)| meta.labels.get(*key).is_some_and(|found| found == value))
        }
        Some(Kind::ConfigMap) => meta.name != ROOT_CA_CONFIG_MAP,
        Some(Kind::Secret) => !matches!(&object.kind, Some(object::Kind::Secret(it)) if it.r#type == TOKEN_SECRET),
        Some(Kind::Pod) => object.as_pod().is_some_and(|pod| !pod.is_terminal()),
        Some(Kind::Job) => {
            let is_end =
                |end: &JobCondition| end.status == "True" && matches!(end.r#type.as_str(), "Complete" | "Failed");
            !Job::of(object).status.conditions.iter().any(is_end)
        }
        Some(Kind::BackupPlan) => BackupPlan::read(object).is_some_and(|plan| !plan.spec.schedule.is_empty()),
        _ => true,
    }
}

/// Whether this is the ServiceAccount `default` as the API server creates it in each namespace.
pub fn is_unmodified_default_account(object: &Object) -> bool {
    let meta = object.meta();
    object.kind_of() == Some(Kind::ServiceAccount)
        && meta.name == "default"
        && meta.labels.is_empty()
        && meta.annotations.is_empty()
        && object.as_document().is_some_and(|account| account.fields().is_ok_and(|fields| fields.is_empty()))
}

/// If this object is a StatefulSet, the PVC among `missing` that it would create empty.
pub fn would_create_empty_claim<'a>(object: &Object, missing: &'a BTreeSet<String>) -> Option<&'a String> {
    if object.kind_of() != Some(Kind::StatefulSet) {
        return None;
    }
    StatefulSet::of(object).spec.volume_claim_templates.iter().find_map(|claim| {
        let start = format!("{}-{}-", template::name(claim), object.meta().name);
        missing.iter().find(|name| name.strip_prefix(&start).is_some_and(|number| number.parse::<u32>().is_ok()))
    })
}

/// The object's position in the creation order. Everything that configures or restricts pods comes before the pods.
pub fn rank(object: &Object) -> u8 {
    match object.kind_of() {
        Some(Kind::ServiceAccount | Kind::Secret | Kind::ConfigMap | Kind::Role) => 0,
        Some(Kind::RoleBinding | Kind::LimitRange | Kind::NetworkPolicy | Kind::Sidecar | Kind::Service) => 1,
        Some(Kind::Pod | Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicaSet) => 3,
        Some(Kind::ReplicationController | Kind::Job | Kind::CronJob) => 3,
        Some(Kind::HorizontalPodAutoscaler) => 4,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::super::sanitize::tests::saved;
    use super::*;

    fn claim(state: &str) -> Option<PersistentVolumeClaim> {
        let owner =
            |kind| format!("ownerReferences: [{{apiVersion: v1, kind: {kind}, name: o, uid: u, controller: true}}]");
        let meta = if matches!(state, "Pod" | "StatefulSet") { owner(state) } else { String::new() };
        let fields = if state == "csi" { "spec: {volumeName: disk}" } else { "spec: {}" };
        let mut claim = saved(Kind::PersistentVolumeClaim, &meta, fields).as_claim()?.clone();

        claim.meta_mut().name = "o-cache".to_owned();
        match state {
            "none" => return None,
            "awaiting" => claim.change_data(|data| data.awaits_restore = true).expect("readable"),
            "bound" | "failed" | "lost" => {
                claim.bind("a");
                if state == "lost" { claim.mark_lost() } else { claim.mark_made() }
            }
            _ => {}
        }

        Some(claim)
    }

    #[test]
    fn no_claim_is_overwritten_unasked_or_made_empty() {
        use ClaimStep::*;
        for (saved, has_data, existing, overwrites, want) in [
            ("bound", true, "none", false, CreateAndFill),
            ("StatefulSet", true, "none", false, CreateAndFill),
            ("bound", true, "awaiting", false, Fill),
            ("bound", true, "lost", false, Fill),
            ("bound", true, "bound", false, Keep),
            ("bound", true, "pending", false, Keep),
            ("bound", true, "bound", true, Fill),
            ("csi", false, "csi", true, Keep),
            ("csi", false, "none", false, BindAgain),
            ("bound", false, "none", false, CreateExcluded),
            ("failed", false, "none", false, LacksData),
            ("lost", false, "none", false, LacksData),
            ("awaiting", false, "none", false, LacksData),
            ("bound", false, "lost", false, LacksData),
            ("pending", false, "none", false, CreateEmpty),
            ("Pod", true, "none", false, Ephemeral),
            ("none", true, "none", false, LacksObject),
        ] {
            let [in_backup, in_cluster] = [saved, existing].map(claim);
            let inputs = ClaimRestoreInputs {
                saved: in_backup.as_ref(),
                has_data,
                is_excluded: saved != "failed",
                existing: in_cluster.as_ref(),
                overwrites,
            };
            assert_eq!(claim_step(inputs), Ok(want), "{saved} {existing}");
        }
    }

    #[test]
    fn objects_that_controllers_make_or_that_are_done_are_left_out() {
        for (kind, meta, fields, want) in [
            (Kind::Deployment, "", "", true),
            (Kind::ReplicaSet, "ownerReferences: [{kind: Deployment, controller: true}]", "", false),
            (Kind::ConfigMap, "ownerReferences: [{kind: Deployment}]", "", true),
            (Kind::Secret, "ownerReferences: [{kind: Database, controller: true}]", "", true),
            (Kind::Endpoints, "", "", true),
            (Kind::Endpoints, "labels: {endpoints.kubernetes.io/managed-by: endpoint-controller}", "", false),
            (Kind::Secret, "", "type: Opaque", true),
            (Kind::Secret, "ownerReferences: [{kind: ReplicaSet}], annotations: {minipod.dev/copy-of: b}", "", false),
            (Kind::Secret, "", "type: kubernetes.io/service-account-token", false),
            (Kind::Job, "", "status: {conditions: [{type: Suspended, status: 'True'}]}", true),
            (Kind::Job, "", "status: {conditions: [{type: Complete, status: 'True'}]}", false),
            (Kind::Pod, "", "status: {phase: Running}", true),
            (Kind::Pod, "", "status: {phase: Succeeded}", false),
            (Kind::BackupPlan, "", "spec: {schedule: '@daily'}", true),
            (Kind::BackupPlan, "", "spec: {}", false),
            (Kind::Lease, "", "", false),
        ] {
            assert_eq!(is_wanted(&saved(kind, meta, fields)), want, "{kind} {meta} {fields}");
        }
    }

    #[test]
    fn a_claim_gets_only_a_volume_that_was_kept_for_it() {
        let mut former = claim("csi").expect("a claim");
        former.meta_mut().namespace = "shop".into();
        former.meta_mut().name = "a".into();
        for (spec, want) in [
            ("", true),
            ("claimRef: {namespace: shop, name: a, uid: old}", true),
            ("claimRef: {namespace: shop, name: a, uid: old}, persistentVolumeReclaimPolicy: Delete", false),
            ("claimRef: {namespace: shop, name: b}", false),
            ("claimRef: {namespace: bank, name: a}", false),
        ] {
            let object = saved(Kind::PersistentVolume, "", &format!("spec: {{{spec}}}"));
            let volume = object.as_document().and_then(Volume::read).expect("a volume");
            assert_eq!(is_retained_for(&volume, &former), want, "{spec}");
        }
    }

    #[test]
    fn a_stateful_set_is_found_by_the_name_of_its_claim() {
        let set = saved(Kind::StatefulSet, "", "spec: {volumeClaimTemplates: [{metadata: {name: data}}]}");
        for (name, want) in [("data-a-0", true), ("data-a-b-0", false), ("data", false)] {
            assert_eq!(would_create_empty_claim(&set, &[name.to_owned()].into()).is_some(), want, "{name}");
        }
    }
}
