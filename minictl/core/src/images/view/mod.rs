//! Describes the replicas of cluster images (uploaded with `minictl image load`), and how missing ones affect pods and
//! nodes.

pub(crate) mod list_json;

use std::collections::BTreeSet;

use minipod_cluster_images::{AVAILABLE, ClusterImage, ImageVersion};
use minipod_proto::Resource;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::images::key;
use minipod_proto::v1::{ImageUser, ImageUsers, ImageUsersResponse, Node, Pod};

use crate::view::table::Table;
use crate::view::text::size;

/// The title of the last column of `image ls`.
pub(crate) const USED_BY: &str = "USED-BY";
const MAX_USERS_IN_CELL: usize = 3;

/// A cell without spaces, such as `shop/cronjob/report,+2`.
pub(crate) fn used_by(users: Option<&ImageUsers>) -> String {
    let Some(users) = users else { return "<unknown>".to_owned() };
    let mut words = Vec::new();
    for ImageUser { kind, namespace, name } in users.listed.iter().take(MAX_USERS_IN_CELL) {
        let separator = if namespace.is_empty() { "" } else { "/" };
        words.push(format!("{namespace}{separator}{}/{name}", kind.to_lowercase()));
    }

    let others = users.listed.len() - words.len() + users.others as usize;
    if others > 0 {
        words.push(format!("+{others}"));
    }
    if words.is_empty() { "<none>".to_owned() } else { words.join(",") }
}

/// The users of one version of a cluster image.
pub(crate) fn version_users<'a>(
    all: &'a ImageUsersResponse,
    image: &ClusterImage,
    version: &ImageVersion,
) -> Option<&'a ImageUsers> {
    all.cluster_images.get(&format!("{}@{}", image.spec.image, version.id))
}

/// Twelve hexadecimal digits are enough to tell images apart.
pub fn short_digest(digest: &str) -> String {
    digest.strip_prefix("sha256:").unwrap_or(digest).chars().take(12).collect()
}

/// One row per version. With `nodes`, only the versions with a replica on one of them. Replicas on `unready_nodes` do
/// not count.
pub(crate) fn copies(
    images: &[ClusterImage],
    nodes: &[String],
    unready_nodes: &[String],
    users: Option<&ImageUsersResponse>,
) -> Table {
    let mut header = vec!["IMAGE", "DIGEST", "VERSION", "ARCH", "SIZE", "COPIES", "NODES"];
    header.extend(users.is_some().then_some(USED_BY));
    let mut table = Table::new(&header);

    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let shown = |node: &String| if unready_nodes.contains(node) { format!("{node}(away)") } else { node.clone() };
    for image in images {
        let is_wanted =
            |version: &&ImageVersion| nodes.is_empty() || nodes.iter().any(|node| version.nodes.contains(node));
        for version in image.status.versions.iter().rev().filter(is_wanted) {
            let cells = [
                image.spec.image.clone(),
                short_digest(&version.id),
                if version.current { "current" } else { "older" }.to_owned(),
                or_dash(version.architecture.clone()),
                size(version.bytes()),
                version.nodes.iter().filter(|node| !unready_nodes.contains(node)).count().to_string(),
                or_dash(Vec::from_iter(version.nodes.iter().map(shown)).join(",")),
            ];
            table.row(cells.into_iter().chain(users.map(|users| used_by(version_users(users, image, version)))));
        }
    }

    table
}

/// Whether nodes can fetch a version. The image's status condition does not identify a version, so it applies to all.
pub(crate) fn has_copy(image: &ClusterImage, version: &ImageVersion) -> bool {
    let is_about_another = image.status.versions.iter().any(|other| other.nodes.is_empty());
    !version.nodes.is_empty() && (image.false_condition(AVAILABLE).is_none() || is_about_another)
}

/// Whether a pod's image reference resolves to a cluster image that has a replica.
pub fn resolves_to_replica(images: &[ClusterImage], reference: &str) -> bool {
    images.iter().any(|image| image.named_by(reference).iter().any(|version| has_copy(image, version)))
}

/// A sentence about an image that no node can fetch, with the remedies.
pub(crate) fn unavailable(image: &ClusterImage) -> Option<String> {
    let name = &image.spec.image;
    let reason = &image.false_condition(AVAILABLE)?.message;

    // Removing the image by name would also delete an intact current version.
    let lost = image.status.versions.iter().find(|version| version.nodes.is_empty()).map(|version| &version.id);
    let removal = lost.map(|id| format!(". To give it up: minictl image rm {id}")).unwrap_or_default();
    let start = if lost.is_none() { "start a node that keeps it, or " } else { "" };
    Some(format!(
        "image {name} is not available: {reason}. To get it back, {start}run minictl backup restore latest \
         --cluster. If a node still has it unpacked, minictl image save and a new load do too{removal}"
    ))
}

/// The images that a pod's node has failed to pull, each with its pull policy.
pub(crate) fn failed_pulls(pod: &Pod) -> Vec<(&str, &str)> {
    let statuses = pod.status().init_container_statuses.iter().chain(&pod.status().container_statuses);
    let failed = statuses.filter(|status| status.waiting_reason().is_some_and(WaitingReason::awaits_image));
    let containers = failed.filter_map(|status| pod.spec().container(&status.name));
    containers.map(|container| (&*container.image, &*container.image_pull_policy)).collect()
}

/// One message for each cluster image that a pod is waiting for.
pub(crate) fn waits(pod: &Pod, node: Option<&Node>, images: &[ClusterImage]) -> Vec<String> {
    let explain = |(reference, policy): (&str, &str)| {
        let image = images.iter().find(|image| !image.named_by(reference).is_empty())?;
        let belongs = format!("image {} belongs to the cluster", image.spec.image);
        if policy == "Always" && !reference.contains("sha256:") {
            return Some(format!("{belongs}, but imagePullPolicy Always asks a registry: set IfNotPresent"));
        }

        let holders = BTreeSet::from_iter(image.named_by(reference).into_iter().flat_map(|version| &version.nodes));
        let holders = Vec::from_iter(holders.into_iter().map(String::as_str)).join(", ");
        let fetched = format!("{belongs}; the node's next attempt fetches it from {holders}");
        if resolves_to_replica(std::slice::from_ref(image), reference) { Some(fetched) } else { unavailable(image) }
    };
    failed_pulls(pod).into_iter().filter_map(|pull| explain(pull).or_else(|| near_name(pull.0, node, images))).collect()
}

/// Points to an image whose name differs only before the last `/`. podman saves `shop:1` as `localhost/shop:1`.
fn near_name(reference: &str, node: Option<&Node>, images: &[ClusterImage]) -> Option<String> {
    let wanted = key(reference);
    let on_node = node.into_iter().flat_map(|node| &node.status().images).flat_map(|image| &image.names);
    let names = Vec::from_iter(images.iter().map(|image| &image.spec.image).chain(on_node));
    if names.iter().any(|name| key(name) == wanted) {
        return None;
    }

    let near = names.into_iter().find(|name| key(name).rsplit('/').next() == wanted.rsplit('/').next())?;
    Some(format!(
        "image {near} is present, but the pod names {reference}: use that name, or load it with --name {reference}"
    ))
}

/// A message about the images that have a replica on the `leaving` nodes, but on no other ready node.
pub(crate) fn last_copies(images: &[ClusterImage], leaving: &[String], nodes: &[Node]) -> Option<String> {
    let ready = BTreeSet::from_iter(nodes.iter().filter(|node| node.is_ready()).map(Resource::name));
    let is_last = |version: &ImageVersion| {
        let (going, staying): (Vec<_>, Vec<_>) = version.nodes.iter().partition(|node| leaving.contains(node));
        !going.is_empty() && !staying.iter().any(|node| ready.contains(node.as_str()))
    };
    let names = images.iter().filter(|image| image.status.versions.iter().any(is_last)).map(|image| &*image.spec.image);
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "the last copy of these images is on {}: {names}. Without it, only a backup of the cluster or a new load \
             brings them back",
            leaving.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Condition, Object, Time};
    use minipod_proto::{Kind, manifest};

    use super::*;

    /// `web:1` on these nodes, with this condition false.
    fn image(nodes: &str, lack: &str) -> ClusterImage {
        let mut image = ClusterImage::new("docker.io/library/web:1");
        let nodes = nodes.split_whitespace().map(str::to_owned).collect();
        image.status.versions.push(ImageVersion {
            id: "sha256:abc".into(),
            current: true,
            nodes,
            ..Default::default()
        });

        let (r#type, status, message) = (lack.into(), "False".into(), "REASON".into());
        image.status.conditions.push(Condition { r#type, status, message, ..Default::default() });
        image
    }

    /// The node `off` is not ready.
    fn node(name: &str) -> Node {
        let mut node = Node::default();
        node.meta_mut().name = name.into();
        node.status_mut().levels = Some(Default::default());
        let ready = if name == "off" { "False" } else { "True" };
        node.status_mut().set_condition("Ready", ready, "", "", Time::from_unix(1, 0));
        node
    }

    fn assert_says(sentence: Option<String>, want: &str) {
        let sentence = sentence.unwrap_or_else(|| "nothing".to_owned());
        assert!(sentence.contains(want), "want {want:?}: {sentence}");
    }

    #[test]
    fn a_replica_on_an_unavailable_node_does_not_count() {
        let table = copies(&[image("a off", "")], &[], &["off".to_owned()], None).render(false);
        assert!(Vec::from_iter(table.split_whitespace()).ends_with(&["1", "a,off(away)"]), "{table}");
    }

    #[test]
    fn why_finds_the_name_that_podman_gave() {
        let images = [ClusterImage::new("localhost/shop:1")];
        assert_says(near_name("shop:1", None, &images), "localhost/shop:1 is present, but the pod names shop:1");
        assert_eq!(near_name("workshop:1", None, &images), None);
    }

    #[test]
    fn the_users_of_an_image_fit_one_cell() {
        let user = ImageUser { kind: "Job".into(), namespace: "a".into(), name: "b".into() };
        for (listed, others, want) in [(0, 0, "<none>"), (0, 2, "+2"), (4, 1, "a/job/b,a/job/b,a/job/b,+2")] {
            assert_eq!(used_by(Some(&ImageUsers { listed: vec![user.clone(); listed], others })), want);
        }
    }

    #[test]
    fn why_names_the_obstacle_between_a_pod_and_its_image() {
        for (reference, policy, reason, lack, want) in [
            ("web:1", "Never", "ErrImagePull", "", "fetches it from a"),
            ("web:1", "Always", "ImagePullBackOff", "", "set IfNotPresent"),
            ("web@sha256:abc", "Always", "ErrImagePull", AVAILABLE, "backup restore latest --cluster"),
            ("localhost/web:1", "Never", "ErrImageNeverPull", "", "docker.io/library/web:1 is present"),
            ("web:2", "Never", "ErrImagePull", "", "nothing"),
            ("web:1", "Always", "CrashLoopBackOff", "", "nothing"),
        ] {
            let text = format!(
                "{{spec: {{containers: [{{name: app, image: '{reference}', imagePullPolicy: {policy}}}]}}, \
                 status: {{containerStatuses: [{{name: app, state: {{waiting: {{reason: {reason}}}}}}}]}}}}"
            );
            let pod = Object::from_json(Kind::Pod, manifest::parse_value(&text).expect("YAML")).expect("an object");
            assert_says(waits(pod.as_pod().expect("a pod"), Some(&node("b")), &[image("a", lack)]).pop(), want);
        }
    }

    #[test]
    fn a_copy_is_the_last_one_if_no_ready_node_has_another() {
        for (holders, leaving, want) in [
            ("a", "a", "is on a: docker.io/library/web:1"),
            ("a off", "a", "is on a:"),
            ("a b", "a b", "is on a, b:"),
            ("a b", "a", "nothing"),
            ("off", "a", "nothing"),
            ("", "a", "nothing"),
        ] {
            let leaving = Vec::from_iter(leaving.split(' ').map(str::to_owned));
            assert_says(last_copies(&[image(holders, "")], &leaving, &["a", "b", "off"].map(node)), want);
        }
    }
}
