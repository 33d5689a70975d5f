//! The inputs that the HorizontalPodAutoscaler controller cannot get from the cache: a workload's scale, and values
//! from metrics adapters.

use minipod_api_types::CrossVersionObjectReference;
use minipod_proto::{selector::LabelSelector, v1::Object};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{ObjectRef, owner::StoredDocument};

/// An object in the namespace of an autoscaler.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "the names are Kubernetes'")]
pub struct Reference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

impl Reference {
    /// The API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }
}

impl From<&CrossVersionObjectReference> for Reference {
    fn from(stated: &CrossVersionObjectReference) -> Reference {
        Reference { api_version: stated.api_version.clone(), kind: stated.kind.clone(), name: stated.name.clone() }
    }
}

/// A query to a metrics adapter, within the autoscaler's namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricQuery {
    /// The name of the metric.
    pub metric: String,
    /// The metric's label selector; empty selects all.
    pub selector: String,
    /// The thing that the metric describes.
    pub subject: MetricSubject,
}

/// The thing that a metric describes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetricSubject {
    /// Each pod with this label selector.
    Pods(String),
    /// One object.
    Object(Reference),
    /// Something outside of the cluster.
    External,
}

/// One value in a metrics adapter's response.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The name of the described object; empty for an external metric.
    pub object: String,
    /// The value, in thousandths.
    pub milli: i64,
}

/// The subresource `scale` of a workload.
#[derive(Debug, Clone)]
pub struct Scale {
    /// The state of the workload that was read.
    pub workload: ObjectRef,
    /// The desired replica count.
    pub replicas: i64,
    /// The current replica count.
    pub status_replicas: i64,
    /// The selector of the workload's pods, or the reason why there is none.
    pub selector: Result<LabelSelector, String>,
    /// Whether the workload is asleep: paused or scaled to zero while idle. Its pods then have no load, or do not
    /// exist.
    pub is_asleep: bool,
}

impl Scale {
    /// Reads `scale`, which is the `Scale` of a custom resource.
    #[must_use]
    pub fn of_custom(workload: &Object, scale: &Json) -> Scale {
        let count = |part: &str| scale[part]["replicas"].as_i64().unwrap_or(0).clamp(0, i32::MAX.into());
        let selector = match LabelSelector::parse(scale["status"]["selector"].as_str().unwrap_or_default()) {
            Ok(selector) if selector.is_everything() => Err("the HPA target's scale is missing a selector: want a \
                value at the labelSelectorPath of its CustomResourceDefinition"
                .to_owned()),
            parsed => parsed.map_err(|error| format!("the selector of the workload's scale: {error}")),
        };
        let workload = ObjectRef::unchanged(workload);
        Scale { workload, replicas: count("spec"), status_replicas: count("status"), selector, is_asleep: false }
    }

    /// Reads a built-in workload.
    ///
    /// # Errors
    /// The message for the user.
    pub fn of_built_in(workload: &StoredDocument) -> Result<Scale, String> {
        let fields = workload.workload_fields().ok_or("scaleTargetRef names no workload")?;
        if let Some(fault) = fields.type_errors.first() {
            return Err(format!("cannot read {} {}: {fault}", workload.kind, workload.name()));
        }

        Ok(Scale {
            workload: ObjectRef::unchanged(&workload.object),
            replicas: fields.replicas,
            status_replicas: fields.status_replicas,
            selector: fields.selector().map_err(|problem| problem.to_string()),
            is_asleep: crate::sleep::is_down_for_sleep(workload),
        })
    }
}
