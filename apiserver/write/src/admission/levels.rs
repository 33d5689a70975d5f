//! The table of the kinds, fields and annotations that need a cluster level above the first, and the admission step
//! that refuses them below that level. See docs/design/levels.md.

use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::{closed_apps, target_ports};
use minipod_proto::{Kind, in_place, planned_gaps};
use serde_json::Value as Json;

use crate::{
    registry::Registry,
    request::{Origin, WriteRequest},
};

/// Everything that was added after the first level. `apiserver/tests/levels/schema.rs` checks that no kind or field is
/// missing.
pub const GATED_FEATURES: &[GatedFeature] = &[
    GatedFeature { level: 2, feature: Feature::Field { definition: "NodeWarnings.blockedPorts", paths: &[] } },
    GatedFeature {
        level: 2,
        feature: Feature::Field { definition: "VolumeMoveSpec.wholeApp", paths: &["spec.wholeApp"] },
    },
    GatedFeature { level: 2, feature: Feature::Field { definition: "VolumeRestoreSpec.path", paths: &["spec.path"] } },
    GatedFeature {
        level: closed_apps::LEVEL,
        feature: Feature::Field { definition: "BackupPlanStatus.awaitsStop", paths: &["status.awaitsStop"] },
    },
    GatedFeature {
        level: in_place::LEVEL,
        feature: Feature::Field { definition: "PodAdditions.inPlaceUpdate", paths: &[] },
    },
    GatedFeature { level: planned_gaps::LEVEL, feature: Feature::Annotation(planned_gaps::ANNOTATION) },
    GatedFeature { level: target_ports::LEVEL, feature: Feature::Annotation(target_ports::TARGET_PORTS) },
];

/// A row of [`GATED_FEATURES`].
#[derive(Debug, Clone, Copy)]
pub struct GatedFeature {
    /// The first level at which it may be stored.
    pub level: i32,
    /// What is stored.
    pub feature: Feature,
}

/// Something that an earlier release would drop, misread or not act on.
#[derive(Debug, Clone, Copy)]
pub enum Feature {
    /// A kind, with all its fields.
    Kind(Kind),
    /// A field of a built-in kind, with everything below it.
    Field {
        /// `MESSAGE.FIELD` or `ENUM.VALUE` in the .proto file, such as `Container.stopSignal`.
        definition: &'static str,
        /// The ends of its paths in JSON, without list indexes, such as `containers.stopSignal`. They match in pod
        /// templates too. Empty if JSON omits the field: the daemon that writes it must then check the level.
        paths: &'static [&'static str],
    },
    /// An annotation of any object or template.
    Annotation(&'static str),
}

impl Feature {
    /// Names the feature if a write begins or changes its use. `old` is null for a new object. An unchanged value
    /// passes, because an earlier release may have stored it without knowing it.
    fn new_use(self, kind: Kind, old: &Json, new: &Json) -> Option<String> {
        match self {
            Feature::Kind(gated) => (kind == gated).then(|| format!("the kind {kind}")),
            Feature::Field { .. } if kind == Kind::Custom => None,
            Feature::Field { paths, .. } => {
                let path = paths.iter().find(|path| has_new_value(&Vec::from_iter(path.split('.')), old, new))?;
                Some(format!("the field {path}"))
            }
            Feature::Annotation(key) => {
                has_new_value(&["metadata", "annotations", key], old, new).then(|| format!("the annotation {key}"))
            }
        }
    }
}

fn has_new_value(path_end: &[&str], old: &Json, new: &Json) -> bool {
    let old_values = values_at(path_end, old);
    values_at(path_end, new).iter().any(|value| !old_values.contains(value))
}

/// The values whose paths end with these field names.
fn values_at<'a>(path_end: &[&str], object: &'a Json) -> Vec<&'a Json> {
    let mut found = Vec::new();
    let mut unvisited = vec![(Vec::new(), object)];

    while let Some((path, value)) = unvisited.pop() {
        match value {
            Json::Null => {}
            _ if path.ends_with(path_end) => found.push(value),
            Json::Array(elements) => unvisited.extend(elements.iter().map(|element| (path.clone(), element))),
            Json::Object(fields) => {
                let below = fields.iter().map(|(name, field)| ([path.as_slice(), &[name.as_str()]].concat(), field));
                unvisited.extend(below);
            }
            _ => {}
        }
    }

    found
}

/// Refuses a write that uses a feature above the cluster's level.
pub(crate) async fn check(
    registry: &Registry,
    request: &WriteRequest<'_>,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    let level = registry.cache.level().level;
    if registry.gated_features.iter().all(|row| row.level <= level) {
        return Ok(());
    }

    let write = GatedWrite {
        kind: request.resource.kind(),
        is_from_client: request.origin == Origin::Client,
        old: old.map_or(Json::Null, ObjectDraft::to_json),
        new: new.to_json(),
    };
    if write.refusal(registry.gated_features, level).is_none() {
        return Ok(());
    }

    // Another API server may have raised the level a moment ago.
    registry.catch_up().await?;
    let refusal = write.refusal(registry.gated_features, registry.cache.level().level);
    refusal.map_or(Ok(()), |refusal| Err(ApiError::Precondition(refusal)))
}

struct GatedWrite {
    kind: Kind,
    is_from_client: bool,
    old: Json,
    new: Json,
}

impl GatedWrite {
    fn refusal(&self, table: &[GatedFeature], level: i32) -> Option<String> {
        // Controllers copy the annotations of stored templates, and must go on creating pods.
        let applies = |row: &&GatedFeature| self.is_from_client || !matches!(row.feature, Feature::Annotation(_));
        let uses: Vec<String> = table
            .iter()
            .filter(|row| row.level > level)
            .filter(applies)
            .filter_map(|row| {
                let feature = row.feature.new_use(self.kind, &self.old, &self.new)?;
                Some(format!("{feature} needs `minictl upgrade finish` (level {})", row.level))
            })
            .collect();

        (!uses.is_empty())
            .then(|| format!("{}: the cluster stays at level {level} while its upgrade can be undone", uses.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TABLE: &[GatedFeature] = &[
        GatedFeature { level: 2, feature: Feature::Kind(Kind::Lease) },
        GatedFeature { level: 2, feature: Feature::Annotation("minipod.dev/new") },
        GatedFeature { level: 3, feature: Feature::Field { definition: "Container.x", paths: &["containers.x"] } },
    ];

    #[test]
    fn only_a_new_use_above_the_level_is_refused() {
        let none = || Json::Null;
        let annotated = |value| json!({"metadata": {"annotations": {"minipod.dev/new": value}}});
        let pod = |value: Json| json!({"spec": {"containers": [{}, {"x": value}]}});
        let template = |pod| json!({"spec": {"template": pod}});

        for (level, kind, is_from_client, old, new, expected) in [
            (1, Kind::Lease, false, none(), json!({}), "the kind Lease needs `minictl upgrade finish` (level 2)"),
            (2, Kind::Lease, true, none(), annotated("a"), ""),
            (1, Kind::Pod, true, none(), annotated("a"), "the annotation minipod.dev/new needs"),
            (1, Kind::Job, true, none(), template(annotated("a")), "the annotation minipod.dev/new needs"),
            (1, Kind::Pod, true, annotated("a"), annotated("b"), "the annotation minipod.dev/new needs"),
            (1, Kind::Pod, true, annotated("a"), annotated("a"), ""),
            (1, Kind::Pod, true, annotated("a"), json!({}), ""),
            (1, Kind::Pod, false, none(), annotated("a"), ""),
            (2, Kind::Pod, false, none(), pod(json!(1)), "the field containers.x needs"),
            (2, Kind::Job, true, none(), template(pod(json!([1]))), "the field containers.x needs"),
            (2, Kind::Pod, true, none(), pod(none()), ""),
            (2, Kind::Pod, true, none(), json!({"spec": {"x": 1}}), ""),
            (2, Kind::Custom, true, none(), pod(json!(1)), ""),
            (3, Kind::Pod, true, none(), pod(json!(1)), ""),
        ] {
            let write = GatedWrite { kind, is_from_client, old, new };
            let found = write.refusal(TABLE, level).unwrap_or_default();

            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{}: {found}", write.new);
        }
    }
}
