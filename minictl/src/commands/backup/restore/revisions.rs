//! Chooses which revision of a Deployment or Sidecar (an object that injects a container into pods) `minictl backup
//! restore` creates. A newly created object has nothing to roll back to, so the restore uses a known-good revision. The
//! API calls a rollout a "release".

use minipod_api_types::rollout_sources::pinned_images;
use minipod_api_types::{Deployment, KindContent, ReplicaSet};
use minipod_cluster_images::ClusterImage;
use minipod_proto::Kind;
use minipod_proto::data_kinds::new_object;
use minipod_proto::releases::{ReleasePhase, ReleaseVerdict};
use minipod_proto::sidecars::{Phase, Sidecar, Spec};
use minipod_proto::v1::{Object, object};
use serde_json::Value as Json;

use crate::console::{print_note, print_warning};
use crate::objects;
use crate::view::guarded_rollout;
use crate::view::images::{resolves_to_replica, short_digest};

/// The label that the controller adds to a ReplicaSet's pod template.
const HASH: &str = "pod-template-hash";

/// The object that a restore creates. It differs only for a Sidecar whose last rollout had failed or was incomplete.
pub fn with_last_good_revision(saved: &Object) -> Option<Object> {
    let unfinished = saved.as_document().and_then(Sidecar::read).filter(|it| it.status.phase != Phase::Complete);
    let Some(Sidecar { spec, status, .. }) = unfinished else { return Some(saved.clone()) };
    let name = objects::name(saved);
    match status.find(status.stable_revision).filter(|it| it.released && it.number != status.revision) {
        Some(stable) => {
            print_note!("the rollout of {name} had not succeeded; a restore takes revision {}", stable.number);
            let mut spec = serde_json::json!(Spec { template: stable.template.clone(), ..spec });
            spec.as_object_mut()?.retain(|_, value| !value.is_null());
            Some(new_object(Kind::Sidecar, saved.meta(), &spec))
        }
        None if matches!(status.phase, Phase::RollingBack | Phase::RolledBack) => {
            print_warning!("{name} is left out, because it was rolled back and no revision of it had worked");
            None
        }
        None => Some(saved.clone()),
    }
}

/// For each Deployment that had been rolled back, uses the template and ConfigMap contents that its pods were running.
/// `saved` has all objects of the backup.
pub fn take_last_good(created: &mut [Object], saved: &[Object]) {
    let find = |kind: Kind, name: &str| {
        saved.iter().find(|object| object.kind_of() == Some(kind) && object.meta().name == name)
    };
    let mut copies = Vec::new();
    for object in created.iter_mut().filter(|object| object.kind_of() == Some(Kind::Deployment)) {
        let Some(ReleaseVerdict { phase, set, stable, .. }) = ReleaseVerdict::of(object.meta()) else { continue };
        let Some((good, failed)) = find(Kind::ReplicaSet, &stable).zip(find(Kind::ReplicaSet, &set)) else { continue };
        if !has_rolled_back(phase) {
            continue;
        }

        print_note!("the rollout of {} had rolled back; a restore takes its last good revision", objects::name(object));
        let mut deployment = Deployment::of(object);
        deployment.spec.template = ReplicaSet::of(good).spec.template;
        if !deployment.spec.selector().match_labels.contains_key(HASH) {
            objects::remove_field(&mut deployment.spec.template, &["metadata", "labels", HASH]);
        }

        *object = deployment.to_document(object.meta().clone()).into();
        copies.extend(guarded_rollout::changed_sources(good.meta(), failed.meta()));
    }

    for (source, copy) in copies {
        let is_source =
            |object: &&mut Object| object.kind_of() == Some(source.kind) && object.meta().name == source.name;
        let original = created.iter_mut().find(is_source).and_then(|original| original.kind.as_mut());
        match original.zip(find(source.kind, &copy).and_then(|copy| copy.kind.as_ref())) {
            Some((object::Kind::ConfigMap(map), object::Kind::ConfigMap(kept))) => {
                map.data.clone_from(&kept.data);
                map.binary_data.clone_from(&kept.binary_data);
                print_note!("{source} gets the content of that revision");
            }
            // The old password may be revoked, and other workloads may need the new one.
            _ => print_warning!("{source} has the content of the failed rollout, which may fail again"),
        }
    }
}

fn has_rolled_back(phase: ReleasePhase) -> bool {
    matches!(phase, ReleasePhase::GoingBack | ReleasePhase::RolledBack | ReleasePhase::Waiting)
}

/// Pins each Deployment with guarded rollouts (automatic rollback) to the image versions that its restored revision
/// used. For images from `minictl image load`, a new ReplicaSet resolves a tag to the most recently loaded version, so
/// the template gets the digest if that version differs.
pub fn keep_image_versions(created: &mut [Object], saved: &[Object], loaded: &[ClusterImage]) {
    let find = |name: &str| saved.iter().find(|set| set.kind_of() == Some(Kind::ReplicaSet) && set.meta().name == name);
    for object in created.iter_mut().filter(|object| object.kind_of() == Some(Kind::Deployment)) {
        let Some(ReleaseVerdict { phase, set, stable, .. }) = ReleaseVerdict::of(object.meta()) else { continue };
        let Some(newest) = find(&set) else { continue };
        let restored = find(&stable).filter(|_| has_rolled_back(phase)).unwrap_or(newest);
        let name = objects::name(object);
        let changed = guarded_rollout::changed_images(restored.meta(), newest.meta());

        for (image, id) in pinned_images(restored.meta()) {
            if loaded.iter().flat_map(|kept| kept.named_by(image)).any(|version| version.id == id) {
                continue;
            }

            let pinned = format!("{image}@{id}");
            let short = short_digest(id);
            if resolves_to_replica(loaded, &pinned) {
                let mut deployment = Deployment::of(object);
                replace_image(&mut deployment.spec.template, image, &pinned);
                *object = deployment.to_document(object.meta().clone()).into();
                print_note!("{name} keeps version {short} of {image}: its template names it until the next apply");
            // `loaded` is also empty for a user who may not list images.
            } else if !loaded.is_empty() || changed.iter().any(|(other, _)| *other == image) {
                print_warning!("{name} had version {short} of {image}, which is not found; it gets the last load");
            }
        }
    }
}

fn replace_image(template: &mut Json, image: &str, pinned: &str) {
    for (list, field, policy) in [
        ("/spec/initContainers", "/image", "/imagePullPolicy"),
        ("/spec/containers", "/image", "/imagePullPolicy"),
        ("/spec/volumes", "/image/reference", "/image/pullPolicy"),
    ] {
        for user in template.pointer_mut(list).and_then(Json::as_array_mut).into_iter().flatten() {
            if user.pointer(policy).and_then(Json::as_str) != Some("Always")
                && let Some(named) = user.pointer_mut(field).filter(|named| named.as_str() == Some(image))
            {
                *named = pinned.into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_cluster_images::ImageVersion;

    use super::super::sanitize::tests::saved;
    use super::*;

    fn named(name: &str, kind: Kind, annotations: &str, fields: &str) -> Object {
        let mut object = saved(kind, &format!("annotations: {{{annotations}}}"), fields);
        name.clone_into(&mut object.meta_mut().expect("metadata").name);
        object
    }

    #[test]
    fn a_restore_keeps_the_version_of_a_tag_that_was_loaded_again() {
        let [good, bad, gone] = ["a", "b", "c"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let mut image = ClusterImage::new("web:1");
        for (id, current) in [(&good, false), (&bad, true)] {
            let nodes = vec!["n".to_owned()];
            image.status.versions.push(ImageVersion { id: id.clone(), current, nodes, ..Default::default() });
        }

        for (phase, stable, is_pinned) in
            [("RolledBack", &good, true), ("RolledBack", &gone, false), ("Held", &good, false)]
        {
            let guard = format!(
                "minipod.dev/release: Guarded, minipod.dev/release-enforced: 'true', \
                 minipod.dev/release-record: '{{\"phase\": \"{phase}\", \"set\": \"a-2\", \"stable\": \"a-1\"}}'"
            );

            let spec = "spec: {template: {spec: {containers: [{name: c, image: 'web:1'}]}}}";
            let set = |name: &str, id: &str| {
                named(name, Kind::ReplicaSet, &format!("minipod.dev/images: 'web:1={id}'"), spec)
            };
            let backup = [named("a", Kind::Deployment, &guard, spec), set("a-1", stable), set("a-2", &bad)];
            let mut created = backup[..1].to_vec();
            keep_image_versions(&mut created, &backup, std::slice::from_ref(&image));
            let want = if is_pinned { format!("web:1@{good}") } else { "web:1".to_owned() };
            assert_eq!(created[0].to_json()["spec"]["template"]["spec"]["containers"][0]["image"], want, "{phase}");
        }
    }

    #[test]
    fn only_a_rolled_back_deployment_is_restored_as_its_last_good_revision() {
        let spec = |label: &str| format!("spec: {{template: {{metadata: {{labels: {{version: {label}}}}}}}}}");
        for (phase, want, unwanted) in
            [("RolledBack", "good", "wrong"), ("Waiting", "good", "wrong"), ("Held", "wrong", "good")]
        {
            let guard = format!(
                "minipod.dev/release: Guarded, minipod.dev/release-enforced: 'true', \
                 minipod.dev/release-record: '{{\"phase\": \"{phase}\", \"set\": \"a-2\", \"stable\": \"a-1\"}}'"
            );
            let backup = [
                named("a", Kind::Deployment, &guard, &spec("wrong")),
                named("m", Kind::ConfigMap, "", "data: {a: wrong}"),
                named("m-old", Kind::ConfigMap, "", "data: {a: good}"),
                named(
                    "a-1",
                    Kind::ReplicaSet,
                    "minipod.dev/sources: ConfigMap/m=old",
                    &spec("good, pod-template-hash: h"),
                ),
                named("a-2", Kind::ReplicaSet, "minipod.dev/sources: ConfigMap/m=new", &spec("wrong")),
            ];
            let mut created = backup[..2].to_vec();
            take_last_good(&mut created, &backup);
            for text in created.iter().map(|object| object.to_json().to_string()) {
                assert!(text.contains(want) && !text.contains(unwanted) && !text.contains(HASH), "{phase}: {text}");
            }
        }
    }
}
