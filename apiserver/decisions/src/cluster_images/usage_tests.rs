//! Tests of what uses an image, and of the removals that follow from that.

use std::time::Duration;

use minipod_api_types::revision_record::{NUMBER, PINS, SERVED};
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::{
    Kind, guarded_rollouts, manifest,
    v1::{ImageInfo, Node, Object, OwnerReference, image_list_summary::PerNode},
};

use super::{
    ImageCopies, ImageTimers, add_load, is_mistaken_load, leftover_ids, renew_expiry, unused_tags, unused_versions,
};
use crate::{consumers::ImageUsage, fake::Objects};

/// `#a` stands for the digest that consists of this letter, and `SPEC` for a pod spec with the image `web:1`.
fn expand(text: &str) -> String {
    let mut text = text.replace("SPEC", "spec: {containers: [{name: app, image: 'web:1'}]}");
    for letter in ["a", "b", "c", "d"] {
        text = text.replace(&format!("#{letter}"), &format!("sha256:{}", letter.repeat(64)));
    }
    text
}

fn object(kind: Kind, name: &str, fields: &str) -> Object {
    let metadata = format!("{{name: {name}, uid: {name}, namespace: shop}}");
    let text = expand(&format!("{{apiVersion: {}, kind: {kind}, metadata: {metadata}, {fields}}}", kind.api_version()));
    Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object")
}

fn annotated(mut object: Object, annotations: &[(&str, &str)]) -> Object {
    let own = &mut object.meta_mut().expect("metadata").annotations;
    own.extend(annotations.iter().map(|(key, value)| ((*key).to_owned(), expand(value))));
    object
}

fn owned(mut object: Object, owner: &str) -> Object {
    let reference = OwnerReference { uid: owner.into(), controller: Some(true), ..Default::default() };
    object.meta_mut().expect("metadata").owner_references.push(reference);
    object
}

/// A revision of the Deployment `web` that pins `web:1` to the id with this letter.
fn revision(letter: &str) -> Object {
    let pins = format!(r##"{{"web:1": {{"ids": {{"amd64": "#{letter}"}}}}}}"##);
    annotated(owned(object(Kind::ReplicaSet, letter, "spec: {template: {SPEC}}"), "web"), &[(PINS, &pins)])
}

fn view_of(objects: impl IntoIterator<Item = Object>) -> Objects {
    let entries = objects.into_iter().map(|object| ((object.kind_of().expect("a kind"), object.key()), object.into()));
    Objects(entries.collect())
}

/// The usage with one pod that names this image.
fn used_as(reference: &str) -> ImageUsage {
    let fields = format!("spec: {{containers: [{{name: app, image: '{reference}'}}]}}");
    ImageUsage::of(&view_of([object(Kind::Pod, "user", &fields)]))
}

/// The id `#d` is for arm64, and all others are for amd64.
fn version(letter: char) -> ImageVersion {
    let architecture = if letter == 'd' { "arm64" } else { "amd64" }.to_owned();
    ImageVersion { id: expand(&format!("#{letter}")), architecture, nodes: vec!["n0".into()], ..Default::default() }
}

/// An image with one load for each letter.
fn image(name: &str, letters: &str) -> ClusterImage {
    let mut image = ClusterImage::new(name);
    for letter in letters.chars() {
        add_load(&mut image.status, &[version(letter)]);
    }
    image
}

fn node(architecture: &str) -> Node {
    let mut node = Node::default();
    node.status_mut().node_info.get_or_insert_default().architecture = architecture.into();
    node
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(expand).collect()
}

fn unpacked(names: &str, id: &str) -> ImageInfo {
    ImageInfo { names: words(names), digest: expand(id), ..ImageInfo::default() }
}

#[test]
fn every_kind_of_use_keeps_a_tag() {
    let images = [image("docker.io/library/web:1", "ab"), image("web:10", "c"), image("other/web:1", "c")];
    for (kind, fields) in [
        (Kind::Pod, "SPEC"),
        (Kind::Pod, "spec: {initContainers: [{name: a, image: 'web@#a'}]}"),
        (Kind::Pod, "spec: {ephemeralContainers: [{name: a, image: 'web:1'}]}"),
        (Kind::Pod, "spec: {volumes: [{name: a, image: {reference: 'web:1'}}]}"),
        (Kind::Pod, "status: {containerStatuses: [{name: a, imageID: '#a'}]}"),
        (Kind::Deployment, "spec: {replicas: 0, template: {SPEC}}"),
        (Kind::StatefulSet, "spec: {template: {SPEC}}"),
        (Kind::DaemonSet, "spec: {template: {SPEC}}"),
        (Kind::ReplicaSet, "spec: {replicas: 0, template: {SPEC}}"),
        (Kind::ReplicationController, "spec: {template: {SPEC}}"),
        (Kind::Job, "spec: {template: {SPEC}}"),
        (Kind::CronJob, "spec: {jobTemplate: {spec: {template: {SPEC}}}}"),
        (Kind::PodTemplate, "template: {SPEC}"),
        (Kind::ControllerRevision, "data: {spec: {template: {$patch: replace, SPEC}}}"),
        (Kind::Sidecar, "spec: {container: {image: 'web:1'}}"),
        (Kind::Sidecar, "status: {revision: 3, revisions: [{number: 1, template: {container: {image: 'web:1'}}}]}"),
    ] {
        let usage = ImageUsage::of(&view_of([object(kind, "user", fields)]));
        assert_eq!(unused_tags(&images, &usage), [&images[1], &images[2]], "{kind} {fields}");
    }

    let finished = ImageUsage::of(&view_of([object(Kind::Pod, "user", "SPEC, status: {phase: Failed}")]));
    assert_eq!(unused_tags(&images, &finished).len(), 3);
    assert!(finished.mentions("web:1"));
}

#[test]
fn pods_and_revisions_count_as_their_workload_and_only_for_those_who_may_list_it() {
    let usage = ImageUsage::of(&view_of([
        object(Kind::Deployment, "web", "spec: {template: {spec: {containers: [{name: app, image: 'web:2'}]}}}"),
        revision("a"),
        owned(object(Kind::ReplicaSet, "old", "spec: {template: {SPEC}}"), "web"),
        owned(object(Kind::Pod, "replica", "spec: {containers: [{name: app, image: 'web:1@#a'}]}"), "a"),
        object(Kind::Pod, "bare", "SPEC"),
    ]));

    assert_eq!(usage.users(words("#a")).visible(&|_, _| true).to_string(), "Deployment shop/web");
    assert_eq!(usage.followers("web:1").visible(&|_, _| true).to_string(), "Pod shop/bare");

    let users = usage.users(["web:1"]);
    assert_eq!(users.visible(&|kind, _| kind == Kind::Pod).to_string(), "Pod shop/bare and 1 more");
    assert_eq!(users.visible(&|_, namespace| namespace == "other").to_string(), "2 workloads that you may not list");
}

#[test]
fn a_node_keeps_the_images_for_a_rollback_and_an_undo() {
    for (guard, stable, kept) in
        [(guarded_rollouts::GUARDED, "b", "#b #d"), (guarded_rollouts::GUARDED, "d", "#b #d"), ("", "b", "")]
    {
        let record = format!(r#"{{"set": "d", "stable": "{stable}"}}"#);
        let annotations = [(guarded_rollouts::RELEASE, guard), (guarded_rollouts::RECORD, &record)];
        let mut objects = vec![annotated(object(Kind::Deployment, "web", "spec: {template: {SPEC}}"), &annotations)];
        for (letter, number, served) in
            [("a", "1", "true"), ("b", "2", "true"), ("c", "3", "false"), ("d", "4", "false")]
        {
            objects.push(annotated(revision(letter), &[(NUMBER, number), (SERVED, served)]));
        }

        let needed = ImageUsage::needed_on(&view_of(objects), "n0");
        let mut present = words("#a #b #c #d web:1");
        present.retain(|reference| needed.mentions(reference));
        assert_eq!(present, words(kept), "{guard} {stable}");
    }
}

#[test]
fn a_removal_takes_no_needed_last_copy() {
    let mut lost = image("web:1", "a");
    lost.status.versions[0].nodes.clear();
    let local = unpacked("web:1", "#a");
    let pulled = ImageInfo { is_pulled: true, ..local.clone() };
    let aliases = vec![image("web:1", "a"), image("other:1", "a")];

    // Columns: the cluster images, the image of each node, the pod's image, the arguments of `rm` and of `--node`.
    for (cluster, on_nodes, used, removed, only, is_refused) in [
        (vec![image("web:1", "ab")], vec![], "web:1", "web:1", "", true),
        (vec![image("web:1", "ab")], vec![], "web:10", "web:1", "", false),
        (vec![image("web:1", "ab")], vec![], "web:1", "#a", "", false),
        (vec![image("web:1", "ab")], vec![], "web:1", "#a #b", "", true),
        (vec![image("web:1", "ab")], vec![], "web:1@#a", "web:1", "", true),
        (vec![image("web:1", "ad")], vec![], "web:1", "#d", "", false),
        (vec![image("web:1", "ad")], vec![], "web:1", "#a", "", true),
        (aliases.clone(), vec![], "web:1@#a", "other:1", "", false),
        (aliases, vec![], "web:1@#a", "web:1", "", true),
        (vec![image("web:1", "a")], vec![&local], "web:1", "web:1", "n0", false),
        (vec![lost.clone()], vec![], "web:1", "#a", "", false),
        (vec![lost], vec![&local], "web:1", "#a", "", true),
        (vec![], vec![&local, &local], "web:1", "web:1", "n0", false),
        (vec![], vec![&local, &local], "web:1", "web:1", "n0 n1", true),
        (vec![], vec![&local], "web:1@#a", "web:1", "", true),
        (vec![], vec![&pulled], "web:1", "web:1", "", false),
    ] {
        let mut lists = Vec::new();
        for (index, image) in on_nodes.into_iter().enumerate() {
            lists.push(PerNode { node: format!("n{index}"), images: vec![image.clone()], ..PerNode::default() });
        }

        let copies = ImageCopies { cluster, unpacked: lists, nodes: &[&node("amd64")] };
        let case = format!("{used}, rm {removed} on {only:?}: {copies:?}");
        assert_eq!(copies.first_needed(&words(removed), &words(only), &used_as(used)).is_some(), is_refused, "{case}");
    }
}

#[test]
fn a_pruned_tag_takes_only_its_own_unpacked_copies() {
    let on_node = [unpacked("", "#a"), unpacked("", "#b"), unpacked("mine:1", "#c"), unpacked("web:1", "#d")];
    assert_eq!(leftover_ids(&on_node, &[image("web:1", "abc")], &[image("web:2", "b")]), words("#a"));
}

#[test]
fn a_load_for_no_node_is_mistaken_if_the_tag_runs() {
    for (earlier, second_node, is_mistaken) in
        [("a", "amd64", true), ("a", "arm64", false), ("", "amd64", false), ("d", "amd64", false)]
    {
        let nodes = [&node("amd64"), &node(second_node)];
        assert_eq!(is_mistaken_load(&image("web:1", earlier), &[version('d')], &nodes), is_mistaken, "{earlier}");
    }
}

#[test]
fn unreadable_pins_keep_every_version_of_their_own_images() {
    let damaged = annotated(revision("a"), &[(PINS, "{")]);
    let [web, other] = ["web:1", "other:1"].map(|name| image(name, "abc"));

    let usage = ImageUsage::of(&view_of([damaged]));
    assert!(unused_versions(&web, &usage).is_empty());
    assert_eq!(unused_versions(&other, &usage).len(), 2);
}

#[test]
fn a_tag_expires_only_on_request_and_after_an_unbroken_period() {
    // One letter for each scan, 10 minutes apart. Before it: `e` a load that expires after 50 minutes, `l` a load
    // without expiry, `u` a use, `r` a restart of the server. `-` is a scan that another server makes.
    for (scans, expired_at) in [
        ("l...........", None),
        ("e...........", Some(5)),
        ("e...e.......", Some(9)),
        ("e...l.......", None),
        ("e...u.......", Some(10)),
        ("e...r.......", Some(9)),
        ("e-----......", Some(11)),
    ] {
        let mut images = [image("web:1", "a")];
        let mut timers = ImageTimers::default();
        let first = (0_u64..).zip(scans.chars()).find(|(scan, step)| {
            match step {
                'e' => renew_expiry(&mut images[0].status, 3000),
                'l' => renew_expiry(&mut images[0].status, 0),
                'r' => timers = ImageTimers::default(),
                '-' => return false,
                _ => {}
            }
            let usage = used_as(if *step == 'u' { "web:1" } else { "web:2" });
            !timers.expired_tags(&images, &usage, Duration::from_secs(600 * *scan)).is_empty()
        });
        assert_eq!(first.map(|(scan, _)| scan), expired_at, "{scans}");
    }
}
