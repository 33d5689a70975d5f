//! Tests of replica placement and version retention for cluster images, which the cluster stores without a registry.

use std::time::Duration;

use minipod_cluster_images::{ClusterImage, ClusterImageStatus, ImageVersion};
use minipod_proto::{
    Kind,
    v1::{Container, ContainerStatus, Document, Object, Pod, Time},
};

use super::{
    HolderState, HolderStates, ImageTimers, add_load, candidate_holders, reconcile_status, remove_named,
    unused_versions, versions_for_node,
};
use crate::consumers::ImageUsage;

fn digest(letter: &str) -> String {
    format!("sha256:{}", letter.repeat(64))
}

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

/// The states of the nodes a, b, c and so on, one letter each: `f` healthy, `c` cordoned, `l` leaving, `a` unavailable,
/// `x` lost, `-` deleted.
fn states(letters: &str) -> HolderStates {
    let state = |letter| match letter {
        'f' => Some(HolderState::Healthy),
        'c' => Some(HolderState::Cordoned),
        'l' => Some(HolderState::Leaving),
        'a' => Some(HolderState::Unavailable),
        'x' => Some(HolderState::Lost),
        _ => None,
    };
    ('a'..).zip(letters.chars()).filter_map(|(node, letter)| Some((node.to_string(), state(letter)?))).collect()
}

/// A version of a cluster image (one from `minictl image load`) with its replica holders. `ab/c`: nodes a and b have
/// intact replicas, and c has a damaged one.
fn kept_by(nodes: &str) -> ImageVersion {
    let (whole, damaged) = nodes.split_once('/').unwrap_or((nodes, ""));
    ImageVersion { nodes: names(whole), damaged_nodes: names(damaged), ..ImageVersion::default() }
}

#[test]
fn copies_follow_the_nodes() {
    // Columns: the node states, the holders, the candidates for a replica, the remaining holders, and the conditions
    // Available and Redundant.
    for (nodes, holders, next, staying, conditions) in [
        ("fff", "ab", "", "ab", "True True"),
        ("f", "a", "", "a", "True False"),
        ("fff", "a", "bc", "a", "True False"),
        ("aff", "ab", "", "ab", "True"),
        ("aaf", "ab", "", "ab", ""),
        ("xff", "ab", "c", "ab", "True False"),
        ("xff", "abc", "", "bc", "True True"),
        ("xf", "ab", "", "ab", "True False"),
        ("-ff", "ab", "c", "b", "True False"),
        ("--f", "ab", "", "/ab", "False False"),
        ("f-f", "/ab", "ac", "/ab", "False False"),
        ("-af", "ab", "", "b/a", "False"),
        ("cff", "ab", "", "ab", "True True"),
        ("lff", "ab", "c", "ab", "True True"),
        ("lfl", "ab", "", "ab", "True True"),
        ("lff", "abc", "", "bc", "True True"),
        ("fl", "a", "b", "a", "True False"),
        ("cff", "abc", "", "bc", "True True"),
        ("ff", "b/a", "a", "b/a", "True False"),
        ("ff", "/ab", "ab", "/ab", "False False"),
        ("fff", "bc/a", "", "bc", "True True"),
    ] {
        let states = states(nodes);
        let case = format!("{nodes} {holders}");
        assert_eq!(candidate_holders(&kept_by(holders), &states), names(next), "{case}");

        let mut status = ClusterImageStatus { versions: vec![kept_by(holders)], ..Default::default() };
        reconcile_status(&mut status, &states, Time::default());
        assert_eq!(status.versions, [kept_by(staying)], "{case}");

        let values: Vec<&str> = status.conditions.iter().map(|condition| condition.status.as_str()).collect();
        assert_eq!(values.join(" "), conditions, "{case}");
        let settled = status.clone();
        reconcile_status(&mut status, &states, "2030-01-01T00:00:00Z".parse().expect("a time"));
        assert_eq!(status, settled, "{case}: a second round writes");
    }
}

#[test]
fn an_absent_holder_is_replaced_after_five_minutes_in_a_row() {
    let mut timers = ImageTimers::default();
    // Columns: the time in seconds, the node states, and the candidates for a replica.
    for (second, nodes, next) in [
        (0, "aff", ""),
        (299, "aff", ""),
        (300, "fff", ""),
        (301, "aff", ""),
        (600, "aff", ""),
        (601, "aff", "c"),
        (602, "fcf", ""),
        (901, "fcf", ""),
        (902, "fcf", "c"),
    ] {
        let states = timers.mark_overdue(states(nodes), Duration::from_secs(15), Duration::from_secs(second));
        assert_eq!(candidate_holders(&kept_by("ab"), &states), names(next), "second {second}");
    }
}

#[test]
fn a_node_does_not_rely_on_replicas_of_lost_holders() {
    let mut image = ClusterImage::new("web:1");
    image.status.versions.push(kept_by("ab"));
    // Columns: the node states, and the holders reported to nodes a and c. The last row is after an API server restart.
    for (nodes, reported) in
        [("aaf", ["ab", "ab"]), ("xxf", ["a", ""]), ("fxf", ["ab", "ab"]), ("xxf", ["a", ""]), ("aaf", ["a", ""])]
    {
        reconcile_status(&mut image.status, &states(nodes), Time::default());
        assert_eq!(["a", "c"].map(|node| versions_for_node(node, &image)[0].nodes.concat()), reported, "{nodes}");
    }
}

/// An image after these `minictl image load` runs. `a:amd+b:arm` is one load of two versions.
fn loaded(loads: &str) -> ClusterImage {
    let mut image = ClusterImage::new("docker.io/library/web:1");
    for load in loads.split(' ') {
        let parts = load.split('+').map(|version| version.split_once(':').unwrap_or((version, "")));
        let version =
            |(id, arch): (&str, &str)| ImageVersion { id: digest(id), architecture: arch.into(), ..kept_by("a") };
        add_load(&mut image.status, &parts.map(version).collect::<Vec<_>>());
    }
    image
}

/// Each version as its letter and its load number, in upper case if it is current.
fn shown<'a>(versions: impl IntoIterator<Item = &'a ImageVersion>) -> String {
    let words = versions.into_iter().map(|version| (version.current, format!("{}{}", &version.id[70..], version.load)));
    words.map(|(is_current, word)| if is_current { word.to_uppercase() } else { word }).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_load_replaces_the_version_of_its_architecture() {
    for (loads, wanted) in [
        ("a:amd a:amd", "A1"),
        ("a:amd b:amd", "a1 B2"),
        ("a:amd b:amd a:amd", "b2 A3"),
        ("a:amd b:arm", "A1 B2"),
        ("a:amd+b:arm a:amd", "A1 B1"),
        ("a:amd+b:arm a:amd+c:arm", "b1 A2 C2"),
        ("a:amd+b:arm c", "a1 b1 C2"),
        ("a b:amd", "a1 B2"),
    ] {
        assert_eq!(shown(&loaded(loads).status.versions), wanted, "{loads}");
    }
}

#[test]
fn a_second_load_repairs_and_forgets_no_copy() {
    let mut status = ClusterImageStatus { versions: vec![kept_by("a/bc")], ..Default::default() };
    add_load(&mut status, &[kept_by("ba")]);
    assert_eq!(status.versions, [ImageVersion { load: 1, current: true, ..kept_by("ab/c") }]);
}

#[test]
fn a_rebuilt_image_is_found_by_its_newest_manifests() {
    let mut image = ClusterImage::new("web:1");
    let index = |build: usize| format!("sha256:{build:064}");
    for build in 0..40 {
        let version = [ImageVersion { manifests: vec![index(build), digest("f")], ..kept_by("a") }];
        add_load(&mut image.status, &version);
        let once = image.clone();
        add_load(&mut image.status, &version);
        assert_eq!(image, once, "the same archive changes nothing");
    }

    let found = [index(8), index(9), index(39), digest("f")].map(|manifest| image.named_by(&manifest).len());
    assert_eq!((found, image.status.versions[0].load), ([0, 1, 1, 1], 1));
}

#[test]
fn a_removal_takes_a_name_or_one_load() {
    for (reference, left) in
        [("web:1".into(), ""), ("web".into(), "a1 B2"), (digest("a"), "B2"), (digest("c"), "a1 B2")]
    {
        let mut image = loaded("a b");
        remove_named(&mut image, &reference);
        assert_eq!(shown(&image.status.versions), left, "{reference}");
    }
}

#[test]
fn an_older_version_stays_while_an_object_names_its_load() {
    let pinned = format!("web:1@{}", digest("a"));
    let pod = |image: &str, id: &str, phase: &str| {
        let mut pod = Pod::default();
        pod.spec_mut().containers.push(Container { image: image.into(), ..Container::default() });
        pod.status_mut().container_statuses.push(ContainerStatus { image_id: id.into(), ..Default::default() });
        pod.status_mut().phase = phase.into();
        Object::from(pod)
    };

    let revision = |text: &str| Document {
        content: format!("{{\"data\":{text:?}}}"),
        ..Document::empty(Kind::ControllerRevision)
    };

    let image = loaded("a:amd+b:arm c:amd+d:arm e:amd+f:arm");
    for (object, wanted) in [
        (pod("web:1", "", "Running"), "a1 b1 c2 d2"),
        (pod(&pinned, "", "Pending"), "c2 d2"),
        (pod(&pinned, "", "Succeeded"), "a1 b1 c2 d2"),
        (pod("web:1", &digest("d"), "Running"), "a1 b1"),
        (revision(&pinned).into(), "c2 d2"),
        (revision("sha256:ää").into(), "a1 b1 c2 d2"),
    ] {
        let mut usage = ImageUsage::default();
        usage.add(&object);
        assert_eq!(shown(unused_versions(&image, &usage)), wanted, "{object:?}");
    }
}

#[test]
fn an_older_version_goes_ten_minutes_after_its_last_user() {
    let mut timers = ImageTimers::default();
    let images = [loaded("a b c")];

    // Columns: the time in seconds, the versions that objects refer to, and the loads that are removed.
    for (second, named, due) in [
        (0, "b", &[][..]),
        (599, "", &[]),
        (600, "", &[1]),
        (700, "a", &[]),
        (1199, "", &[2]),
        (1798, "", &[2]),
        (1799, "", &[1, 2]),
    ] {
        let mut pod = Pod::default();
        pod.spec_mut().containers.push(Container { image: digest(named), ..Container::default() });
        let mut usage = ImageUsage::default();
        usage.add(&pod.into());

        let keys = timers.due_versions(&images, &usage, Duration::from_secs(second));
        let mut loads = Vec::from_iter(keys.into_iter().map(|(_, _, load)| load));
        loads.sort_unstable();
        assert_eq!(loads, due, "second {second}");
    }
}
