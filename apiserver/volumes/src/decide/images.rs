//! Finds the images that the pods of a PVC group need, so that they can be pulled before a move or restore.

use minipod_api_types::ClusterView;
use minipod_decisions::pull_secrets::credentials;
use minipod_proto::{
    Resource,
    image_pins::ImagePins,
    images,
    v1::{Pod, PodSidecar},
    volume_work::WantedImage,
};

/// The distinct images, each with its pod's registry credentials. Optional injected sidecars (`helpers`) are left out:
/// the pod starts without them.
pub fn wanted_by(view: &dyn ClusterView, pods: &[Pod]) -> Vec<WantedImage> {
    let mut all = Vec::new();
    for pod in pods {
        let mut app = pod.clone();
        minipod_proto::injected_sidecars::edit(&mut app, Vec::clear);
        // A pod that was pinned while it ran still names the tag, but its replacement will name the digest. With
        // unreadable pins, the tag is pulled. That changes no pod, and a restore must not fail for it.
        if let Ok(pins) = ImagePins::of_pod(pod.meta()) {
            pins.apply_to_new_pod(&mut app, |_, _| None);
        }

        let own = images::of_spec(app.spec()).map(|(image, policy)| (image.to_owned(), policy, &[][..]));
        let sidecars = pod.spec().current_helpers().filter(|sidecar| sidecar.required).filter_map(sidecar_image);
        for (reference, policy, more_secrets) in own.chain(sidecars) {
            let keys =
                pod.spec().image_pull_secrets.iter().map(|secret| format!("{}/{}", pod.namespace(), secret.name));
            let secrets = keys.chain(more_secrets.iter().cloned()).filter_map(|key| credentials(view, &key)).collect();
            let wanted = WantedImage { reference, policy: policy.to_owned(), secrets };
            if !all.contains(&wanted) {
                all.push(wanted);
            }
        }
    }

    all
}

/// An injected sidecar's image, pull policy and pull Secret keys. The image has the same content as in other pods that
/// run this sidecar revision.
fn sidecar_image(sidecar: &PodSidecar) -> Option<(String, &str, &[String])> {
    let container = sidecar.container.as_ref()?;
    let tag = &container.image;
    let policy = &*container.image_pull_policy;
    let secrets = &*sidecar.image_pull_secrets;
    Some(match sidecar.pinned_image.as_ref().filter(|pin| pin.name == *tag && !tag.contains("sha256:")) {
        Some(pin) if pin.digest.is_empty() => (pin.id.clone(), "Never", secrets),
        Some(pin) => {
            let repository = tag.rsplit_once(':').filter(|(_, end)| !end.contains('/')).map_or(&**tag, |parts| parts.0);
            (format!("{repository}@{}", pin.digest), policy, secrets)
        }
        None => (tag.clone(), policy, secrets),
    })
}
