//! The steps that keep an upgrade from stopping, replacing or deleting pods. None changes a pod template.

use minipod_api_types::{
    image_pins::ImagePin,
    namespace::NAMESPACE_CONTENTS,
    revision_record::{RevisionPins, UNKNOWN_ARCHITECTURE},
};
use minipod_apiserver_storage::level::{self, FIRST_LEVEL, Levels};
use minipod_kube_schema::{defaults, elements, text};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts, sleep,
    sleep_ignore::{CLIENTS, PATHS, PORTS},
    v1::{Object, ObjectMeta, Taint, object},
};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

use super::{Draft, ENFORCED, Facts, IgnoredOwners, json};

const SLEEP_IGNORE_MARKER: &str = "minipod.dev/sleep-ignore-enforced";
const GUARDED_ROLLOUTS_MARKER: &str = "minipod.dev/release-enforced";
/// A ReplicaSet's cluster images, as `app:v1=sha256:ID,tool=sha256:ID`.
const PINNED_IMAGES: &str = "minipod.dev/images";
const SERVICE_LINKS: &str = "minipod.dev/service-links";

pub(super) fn autoscaler(draft: &mut Draft) {
    const SCALE_DOWN: &str = "/spec/behavior/scaleDown/selectPolicy";
    const CONSEQUENCE: &str = "it may lower the replicas";
    if draft.has_annotation(ENFORCED) {
        return;
    }

    let content = draft.content();
    let group = text(json::get(&content, "/spec/scaleTargetRef/apiVersion")).split_once('/').unwrap_or_default().0;
    let stored = elements(json::get(&content, "/spec/metrics"));
    let mut metrics = stored.to_vec();
    metrics.retain(|metric| !matches!(text(&metric["type"]), "Pods" | "Object" | "External"));
    let has_adapter = metrics.len() < stored.len();

    if Kind::is_custom_group(group) || (has_adapter && metrics.is_empty()) {
        draft.set_aside_object(CONSEQUENCE);
        return;
    }

    // The metrics of adapters failed, and a failed metric prevents scaling down.
    if has_adapter {
        let policy = Some(json::get(&content, SCALE_DOWN)).filter(|policy| !policy.is_null());
        draft.fields.insert(SCALE_DOWN.to_owned(), policy.cloned().unwrap_or_else(|| "Max".into()));
        draft.remember("/spec/metrics");
        draft.edit_content(|content| {
            json::set(content, "/spec/metrics", Json::Array(metrics));
            json::set(content, SCALE_DOWN, "Disabled".into());
            // A behavior without its default policies would scale up without a limit.
            defaults::apply_to_json(Kind::HorizontalPodAutoscaler, &mut ObjectMeta::default(), content);
        });
        draft.explain_set_aside("the metrics that need an adapter", CONSEQUENCE);
    }
    for tolerance in ["/spec/behavior/scaleUp/tolerance", "/spec/behavior/scaleDown/tolerance"] {
        draft.set_aside_field(tolerance, "it may change the replicas");
    }
}

pub(super) fn sleep_and_rollouts(draft: &mut Draft) {
    if draft.has_annotation(sleep::AFTER) && !draft.has_annotation(ENFORCED) {
        let all = [sleep::AFTER, sleep::DEPTH, sleep::WAKE_TIMEOUT, PORTS, PATHS, CLIENTS];
        draft.set_aside_annotations(&all, "its pods sleep when they are idle");
    }
    if draft.has_annotation(sleep::AFTER) && !draft.has_annotation(SLEEP_IGNORE_MARKER) {
        draft.set_aside_annotations(&[PORTS, PATHS, CLIENTS], "this traffic no longer keeps its pods awake");
    }

    let is_guarded =
        draft.original.kind_of() == Some(Kind::Deployment) && guarded_rollouts::is_guarded(draft.original.meta());
    if is_guarded && !draft.has_annotation(GUARDED_ROLLOUTS_MARKER) {
        draft.set_aside_annotations(&[guarded_rollouts::RELEASE], "its rollouts are guarded, and one may begin");
    }
}

/// The previous release prefers the pins too. Unreadable ones stay as they are.
pub(super) fn pinned_images(draft: &mut Draft) {
    let meta = draft.original.meta();
    let (Some(images), Ok(stored)) = (meta.annotations.get(PINNED_IMAGES), RevisionPins::read(meta)) else { return };

    let mut pins = stored.unwrap_or_default();
    for (reference, id) in images.split(',').filter_map(|entry| entry.split_once('=')) {
        let ids = [(UNKNOWN_ARCHITECTURE.to_owned(), id.to_owned())].into();
        pins.0.0.entry(reference.to_owned()).or_insert(ImagePin { ids, ..ImagePin::default() });
    }

    draft.edit_meta(|meta| {
        meta.annotations.remove(PINNED_IMAGES);
        pins.write(meta);
    });
}

pub(super) fn namespace(draft: &mut Draft, facts: &Facts) {
    // A variable such as `REDIS_PORT` breaks an app that expects a number under that name.
    if facts.predates_format_3 && !draft.has_annotation(SERVICE_LINKS) {
        draft.annotate(SERVICE_LINKS, "off");
    }

    if !draft.has_annotation(ENFORCED)
        && let Some(object::Kind::Namespace(namespace)) = &mut draft.object.to_mut().kind
        && let Some(spec) = &mut namespace.spec
        && spec.finalizers.iter().any(|name| name != NAMESPACE_CONTENTS)
    {
        spec.finalizers.retain(|name| name == NAMESPACE_CONTENTS);
        draft.remember("/spec/finalizers");
        draft.explain(
            "set aside, because it had no effect: spec.finalizers. Once written to the subresource finalize, a \
             deletion waits for them",
        );
    }
}

pub(super) fn node(draft: &mut Draft) {
    let Object { kind: Some(object::Kind::Node(node)) } = draft.object.to_mut() else { return };

    // The levels tell a node with an agent from one that a user has created.
    let status = node.status();
    let has_agent =
        status.node_info.as_ref().is_some_and(|info| info.container_runtime_version.starts_with("minipod://"));
    if has_agent && status.levels.is_none() {
        node.status_mut().levels = Some(level::to_api(Levels { lowest: FIRST_LEVEL, highest: FIRST_LEVEL }));
    }

    if node.spec().taints.iter().any(is_undated) {
        weaken_undated(&mut node.spec_mut().taints);
        draft.remember("/spec/taints");
        draft.explain("its NoExecute taints evicted no pods, and are now NoSchedule. Once applied, they evict pods");
    }
}

fn is_undated(taint: &Taint) -> bool {
    taint.effect == "NoExecute" && taint.time_added.is_none()
}

/// A node cannot have two taints with the same key and effect.
fn weaken_undated(taints: &mut Vec<Taint>) {
    let undated: Vec<Taint> = taints.extract_if(.., |taint| is_undated(taint)).collect();
    for taint in undated {
        if !taints.iter().any(|other| other.key == taint.key && other.effect == "NoSchedule") {
            taints.push(Taint { effect: "NoSchedule".to_owned(), ..taint });
        }
    }
}

pub(crate) fn uid_digest(uid: &str) -> [u8; 8] {
    Sha256::digest(uid).first_chunk().copied().unwrap_or_default()
}

/// Format 1 had no garbage collector, and stored the owners of objects that came from another cluster.
pub(super) fn owners(draft: &mut Draft, facts: &Facts) {
    let meta = draft.original.meta();
    if draft.is_removed || meta.owner_references.is_empty() {
        return;
    }

    let are_ignored = match &facts.ignored_owners {
        IgnoredOwners::OfNone => false,
        IgnoredOwners::Of(digests) => digests.contains(&uid_digest(&meta.uid)),
        IgnoredOwners::OfAll => true,
    };
    let (removed, owners): (Vec<_>, Vec<_>) =
        meta.owner_references.iter().cloned().partition(|owner| are_ignored || facts.removed_uids.contains(&owner.uid));
    if removed.is_empty() {
        return;
    }

    // They are only named, because applying a reference to a missing owner would delete the object.
    draft.edit_meta(|meta| meta.owner_references = owners);
    for owner in removed {
        draft.explain(format!("it no longer has the owner {} {} (uid {})", owner.kind, owner.name, owner.uid));
    }
}
