//! Checks the hand-written Rust types against the .proto files that define their kinds' schemas.

use std::collections::BTreeSet;

use minipod_cluster_images as images;
use minipod_identity::rbac;
use minipod_kube_schema::{Message, inlined};
use minipod_proto::{Kind, alerts, data_kinds as data, sidecars, v1::PinnedImage};
use serde::{
    Deserializer,
    de::{DeserializeOwned, Error, Visitor, value},
};
use serde_json::{Value as Json, json};

type Names = BTreeSet<String>;

/// A deserializer that only records the fields that a struct requests.
struct FieldRecorder<'a>(&'a mut Names);

impl<'de> Deserializer<'de> for FieldRecorder<'_> {
    type Error = value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, value::Error> {
        Err(Error::custom("there is no value"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, value::Error> {
        self.0.extend(fields.iter().map(|name| (*name).to_owned()));
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

fn fields<T: DeserializeOwned>() -> Names {
    let mut names = Names::new();
    assert!(T::deserialize(FieldRecorder(&mut names)).is_err());
    names
}

fn keys(map: &Json) -> Names {
    map.as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect()
}

/// The fields of the message at a path such as `spec.hooks`. The empty path is the whole object.
fn fields_in_schema(kind: Kind, path: &str) -> Names {
    let schema = inlined::of_built_in(Message::of(kind).expect("a message"));
    let part = path.split('.').filter(|name| !name.is_empty()).fold(&schema, |parent, name| {
        let field = &parent["properties"][name];
        field.get("items").unwrap_or(field)
    });
    keys(&part["properties"])
}

#[test]
fn a_hand_written_type_has_the_fields_of_its_message() {
    let sidecar: &[Kind] = &sidecars::KINDS;
    let plan: &[Kind] = &data::PLAN_KINDS;
    let role: &[Kind] = &[Kind::Role, Kind::ClusterRole];
    let binding: &[Kind] = &[Kind::RoleBinding, Kind::ClusterRoleBinding];
    for (kinds, path, own) in [
        // A struct with a flattened field does not declare its fields to serde, but this one serializes all of them.
        (sidecar, "spec", keys(&json!(sidecars::Spec::default()))),
        (sidecar, "spec.imagePullSecrets", fields::<sidecars::PullSecret>()),
        (sidecar, "spec.order", fields::<sidecars::Order>()),
        (sidecar, "spec.rollout", fields::<sidecars::Rollout>()),
        (sidecar, "status", fields::<sidecars::Status>()),
        (sidecar, "status.problems", fields::<sidecars::PodProblem>()),
        (sidecar, "status.revisions", fields::<sidecars::Revision>()),
        (sidecar, "status.revisions.image", fields::<PinnedImage>()),
        (sidecar, "status.revisions.template", fields::<sidecars::Template>()),
        (&[Kind::VolumeMove], "spec", fields::<data::MoveSpec>()),
        (&[Kind::VolumeMove, Kind::VolumeRestore], "status", fields::<data::Progress>()),
        (&[Kind::VolumeRestore], "spec", fields::<data::RestoreSpec>()),
        (&[Kind::VolumeRestore], "spec.claims", fields::<data::RestoredClaim>()),
        (&[Kind::BackupDestination], "spec", fields::<data::DestinationSpec>()),
        (&[Kind::BackupDestination], "spec.directory", fields::<data::DirectorySpec>()),
        (&[Kind::BackupDestination], "spec.s3", fields::<data::S3Spec>()),
        (plan, "spec", fields::<data::PlanSpec>()),
        (plan, "spec.exclude", fields::<data::Exclusion>()),
        (plan, "spec.hooks", fields::<data::Hook>()),
        (plan, "status", fields::<data::PlanStatus>()),
        (&[Kind::ClusterImage], "spec", fields::<images::ClusterImageSpec>()),
        (&[Kind::ClusterImage], "status", fields::<images::ClusterImageStatus>()),
        (&[Kind::ClusterImage], "status.versions", fields::<images::ImageVersion>()),
        (&[Kind::ClusterImage], "status.versions.config", fields::<images::ImageBlob>()),
        (&[Kind::ClusterImage], "status.versions.layers", fields::<images::ImageLayer>()),
        (&[Kind::AlarmTarget], "spec", fields::<alerts::AlarmTargetSpec>()),
        (&[Kind::AlarmTarget], "status", fields::<alerts::AlarmTargetStatus>()),
        (&[Kind::AlarmTarget], "status.alarms", fields::<alerts::Alert>()),
        (&[Kind::Role], "", fields::<rbac::Role>()),
        (&[Kind::ClusterRole], "", fields::<rbac::ClusterRole>()),
        (&[Kind::ClusterRole], "aggregationRule", fields::<rbac::AggregationRule>()),
        (role, "rules", fields::<rbac::PolicyRule>()),
        (&[Kind::RoleBinding], "", fields::<rbac::RoleBinding>()),
        (&[Kind::ClusterRoleBinding], "", fields::<rbac::ClusterRoleBinding>()),
        (binding, "roleRef", fields::<rbac::RoleRef>()),
        (binding, "subjects", fields::<rbac::Subject>()),
    ] {
        assert!(!own.is_empty(), "{kinds:?} {path}");
        for kind in kinds {
            assert_eq!(own, fields_in_schema(*kind, path), "{kind} {path}");
        }
    }
}
