//! How pins compare, reach a pod, and follow from pod statuses.

use super::*;
use crate::v1::{Container, ContainerState, ContainerStatus};

fn pod(image: &str, policy: &str, image_id: &str) -> Pod {
    let mut pod = Pod::default();
    let container = Container { image: image.into(), image_pull_policy: policy.into(), ..Container::default() };
    pod.spec_mut().containers.push(container);
    pod.status_mut().container_statuses.push(ContainerStatus { image_id: image_id.into(), ..Default::default() });
    pod
}

#[test]
fn a_new_pod_gets_a_digest_only_where_every_node_understands_it() {
    let pulled = ImagePin::of_digest("sha256:d");
    let loaded = ImagePin::of_id("amd64", "sha256:a");
    for (image, policy, pin, common_id, expected) in [
        ("app", "", &pulled, None, "app@sha256:d Always"),
        ("app:1", "Never", &pulled, None, "app:1 Never"),
        ("app:1", "", &loaded, Some("sha256:a"), "app:1@sha256:a IfNotPresent"),
        ("app:1", "", &loaded, None, "app:1 IfNotPresent"),
        ("app@sha256:e", "Always", &pulled, None, "app@sha256:e Always"),
    ] {
        let pins = ImagePins([(image.to_owned(), pin.clone())].into());
        let mut pod = pod(image, policy, "");
        pins.apply_to_new_pod(&mut pod, |_, _| common_id.map(str::to_owned));

        let container = &pod.spec().containers[0];
        assert_eq!(format!("{} {}", container.image, container.image_pull_policy), expected);

        let mut meta = pod.metadata.unwrap_or_default();
        assert_eq!(ImagePins::of_pod(&meta).as_ref(), Ok(&pins));
        assert!(!pins.annotate(&mut meta));
    }
}

#[test]
fn pods_prove_only_the_content_on_which_they_agree() {
    for (first, second, architecture, expected) in [
        ("app@d", "app@d", "arm64", "d"),
        ("app@d", "app@e", "arm64", ""),
        ("app@d", "a", "amd64", ""),
        ("a", "b", "amd64", ""),
        ("a", "b", "arm64", "a b"),
        ("a", "", "amd64", "a"),
    ] {
        let pods = [pod("app:1", "", first), pod("app:1@x", "", second)];
        let proven = ImagePins::proven_by([(&pods[0], "amd64"), (&pods[1], architecture), (&pods[0], "amd64")]);
        assert_eq!(Vec::from_iter(proven.keys()).join(" "), expected, "{first} {second} {architecture}");
    }

    let mut waiting = pod("app:1", "", "a");
    let state = ContainerState { waiting: Some(Default::default()), ..Default::default() };
    waiting.status_mut().container_statuses[0].state = Some(state);
    assert!(ImagePins::proven_by([(&waiting, "amd64")]).is_empty());
}

#[test]
fn sidecar_pins_without_ids_differ_by_digest() {
    let old = ImagePin::of_digest("d").to_pinned_image("app");
    assert!(old.contradicts(&ImagePin::of_digest("e").to_pinned_image("app")));
    assert!(!old.contradicts(&PinnedImage { id: "a".into(), ..old.clone() }));
    assert_eq!(ImagePin::from(&old), ImagePin::of_digest("d"));
}
