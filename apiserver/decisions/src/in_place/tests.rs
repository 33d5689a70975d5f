//! Tests which changes allow an update in place, and the versions that containers get.

use minipod_api_types::image_pins::ImagePin;
use minipod_proto::{Kind, manifest, v1::Object};
use serde_json::{Value as Json, json};

use super::*;

fn template() -> Json {
    let mount = |name: &str| json!({"name": name, "mountPath": format!("/{name}")});
    json!({
        "metadata": {"labels": {"app": "shop"}},
        "spec": {
            "initContainers": [
                {"name": "setup", "image": "setup", "volumeMounts": [mount("schema")]},
                {"name": "vpn", "image": "vpn", "restartPolicy": "Always"},
            ],
            "containers": [
                {"name": "proxy", "image": "proxy", "volumeMounts": [mount("site")]},
                {"name": "app", "image": "app", "volumeMounts": [mount("data")]},
            ],
            "volumes": [
                {"name": "site", "configMap": {"name": "site-1"}},
                {"name": "schema", "secret": {"secretName": "schema-1"}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            ],
        },
    })
}

fn pod(json: Json) -> Pod {
    Pod::try_from(manifest::from_value(Kind::Pod, json).expect("a template")).expect("a pod")
}

fn revision(edit: impl FnOnce(&mut Json)) -> RevisionContent {
    let mut json = template();
    edit(&mut json);
    RevisionContent { pod: pod(json), pins: ImagePins::default() }
}

fn outcome(old: &RevisionContent, new: &RevisionContent) -> String {
    old.changes_to(new).map_or_else(|FixedField(field)| field, |changes| changes.describe())
}

#[test]
fn only_the_image_command_environment_and_configuration_change_in_place() {
    for (parent, field, value, expected) in [
        ("/spec/containers/1", "image", json!("app:2"), "only container app"),
        ("/spec/containers/1", "args", json!(["-v"]), "only container app"),
        ("/spec/containers/0", "env", json!([{"name": "A", "value": "1"}]), "only container proxy"),
        ("/spec/containers/0", "volumeMounts", json!([]), "only container proxy"),
        ("/spec/initContainers/1", "command", json!(["up"]), "only container vpn"),
        ("/spec/volumes/0/configMap", "name", json!("site-2"), "only container proxy"),
        ("/spec/volumes/1/secret", "secretName", json!("schema-2"), "spec.volumes"),
        ("/spec/volumes/2/persistentVolumeClaim", "claimName", json!("other"), "spec.volumes"),
        ("/spec/containers/1", "volumeMounts", json!([]), "spec.containers[1].volumeMounts"),
        ("/spec/containers/1", "ports", json!([{"containerPort": 80}]), "spec.containers[1].ports"),
        ("/spec/initContainers/0", "image", json!("setup:2"), "spec.initContainers[0].image"),
        ("/metadata", "annotations", json!({format!("{RESTART_PREFIX}app"): "1"}), "only container app"),
        ("/metadata", "annotations", json!({minipod_proto::in_place::RETRIED_AT: "1"}), "no container"),
        ("/metadata", "annotations", json!({"checksum": "1"}), "metadata.annotations"),
        ("/spec", "hostname", json!("shop"), "spec.hostname"),
        ("/metadata/labels", "tier", json!("web"), "metadata.labels.tier"),
    ] {
        let new = revision(|json| json.pointer_mut(parent).expect("a field")[field] = value);
        assert_eq!(outcome(&revision(|_| {}), &new), expected, "{parent}/{field}");
    }
}

#[test]
fn a_moved_tag_changes_the_containers_that_run_it() {
    let pinned = |image: &str, digest: &str| RevisionContent {
        pins: ImagePins([(image.to_owned(), ImagePin::of_digest(digest))].into()),
        ..revision(|_| {})
    };

    assert_eq!(outcome(&pinned("app", "1"), &pinned("app", "1")), "no container");
    assert_eq!(outcome(&pinned("app", "1"), &pinned("app", "2")), "only container app");
    assert_eq!(outcome(&revision(|_| {}), &pinned("app", "2")), "only container app");
    assert_eq!(outcome(&pinned("setup", "1"), &pinned("setup", "2")), "the image setup");
}

fn changes_of(container: &str) -> ContainerChanges {
    ContainerChanges { containers: [container.to_owned()].into(), ..Default::default() }
}

#[test]
fn only_a_container_that_writes_to_a_volume_touches_data() {
    let mut spec = pod(template()).spec().clone();
    assert_eq!(["proxy", "app"].map(|name| changes_of(name).touches_data(&spec)), [false, true]);

    spec.containers[1].volume_mounts[0].read_only = true;
    assert!(!changes_of("app").touches_data(&spec));
}

#[test]
fn dependents_restart_with_their_dependency() {
    for (changed, expected) in [("vpn", "only the containers app, proxy, vpn"), ("proxy", "only container proxy")] {
        let mut changes = changes_of(changed);
        changes.add_dependents("proxy=app,app=vpn,setup=vpn,absent=vpn", pod(template()).spec());
        assert_eq!(changes.describe(), expected);
    }
}

/// The pod of a ReplicaSet whose app and site have these versions.
fn pod_of_set(set: &str, app: u32, site: u32) -> Pod {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set, "uid": set, "controller": true});
    let mut json = template();
    json["metadata"]["ownerReferences"] = json!([owner]);
    json["metadata"]["labels"][HASH_LABEL] = set.into();
    json["spec"]["containers"][1]["image"] = format!("app:{app}").into();
    json["spec"]["volumes"][0]["configMap"]["name"] = format!("site-{site}").into();
    pod(json)
}

fn revise(stored: &Pod, wanted: &Pod) -> Result<Pod, FixedField> {
    let content = |pod: &Pod| {
        let spec = PodSpec { additions: None, ..pod.spec().clone() };
        RevisionContent { pod: Pod { spec: Some(spec), ..Pod::default() }, pins: ImagePins::default() }
    };
    let revision = PodRevision {
        target: ObjectRef::of(&Object::from(stored.clone())),
        owner: stored.meta().controller().expect("an owner").uid.clone(),
        changes: content(stored).changes_to(&content(wanted)).expect("an update in place"),
        wanted: wanted.clone(),
    };
    revision.apply(stored, wanted, Time::default())
}

#[test]
fn a_return_restores_the_versions_and_any_other_move_makes_new_ones() {
    let mut pod = pod_of_set("a", 1, 1);
    for (wanted, versions) in [
        (pod_of_set("b", 2, 1), [0, 1]),
        (pod_of_set("a", 1, 1), [0, 0]),
        (pod_of_set("c", 1, 2), [3, 0]),
        (pod_of_set("d", 2, 2), [3, 4]),
        (pod_of_set("a", 1, 1), [5, 5]),
        (pod_of_set("d", 2, 2), [3, 4]),
    ] {
        pod = revise(&pod, &wanted).expect("an update in place");

        assert_eq!(["proxy", "app"].map(|name| pod.spec().container_version(name)), versions);
        assert_eq!(PodSpec { additions: None, ..pod.spec().clone() }, *wanted.spec());
        assert_eq!(pod.meta().labels, wanted.meta().labels);
        assert_eq!(pod.meta().owner_references, wanted.meta().owner_references);
        assert!(minipod_proto::in_place::is_pending(&pod));
    }
}

#[test]
fn a_resize_is_kept_and_another_difference_from_admission_needs_a_new_pod() {
    let mut stored = pod_of_set("a", 1, 1);
    let wanted = pod_of_set("b", 2, 1);
    let revision = PodRevision {
        target: ObjectRef::of(&Object::from(stored.clone())),
        owner: "a".to_owned(),
        changes: changes_of("app"),
        wanted: wanted.clone(),
    };

    let resources = serde_json::from_value(json!({"requests": {"cpu": "2"}})).expect("resources");
    stored.spec_mut().containers[1].resources = Some(resources);
    let revised = revision.apply(&stored, &wanted, Time::default()).expect("an update in place");
    assert_eq!(revised.spec().containers[1].resources, stored.spec().containers[1].resources);

    stored.spec_mut().containers[1].working_dir = "/of-a-webhook".into();
    let refusal = revision.apply(&stored, &wanted, Time::default()).expect_err("a fixed field");
    assert_eq!(refusal.0, "workingDir of container app");
}
