//! Accessors for the metrics in a HorizontalPodAutoscaler's spec.

use minipod_api_types::{
    ContainerResourceMetricStatus, CrossVersionObjectReference, ExternalMetricStatus, MetricIdentifier,
    MetricSourceType, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricStatus, OtherFields,
    PodsMetricStatus, ResourceMetricStatus,
};

/// The field of a metric that its type selects.
pub(super) enum MetricSource<'a> {
    Resource(ResourceSource<'a>),
    Adapter(AdapterSource<'a>),
}

pub(super) struct ResourceSource<'a> {
    pub name: &'a str,
    pub container: Option<&'a str>,
    pub target: &'a MetricTarget,
}

pub(super) struct AdapterSource<'a> {
    pub kind: &'a MetricSourceType,
    pub metric: &'a MetricIdentifier,
    pub described_object: &'a CrossVersionObjectReference,
    pub target: &'a MetricTarget,
}

pub(super) fn source(spec: &MetricSpec) -> MetricSource<'_> {
    let kind = &spec.r#type;
    let described_object = &spec.object().described_object;
    let adapter = |metric, target| MetricSource::Adapter(AdapterSource { kind, metric, described_object, target });
    let resource = |name, container, target| MetricSource::Resource(ResourceSource { name, container, target });
    match kind {
        MetricSourceType::Pods => adapter(&spec.pods().metric, &spec.pods().target),
        MetricSourceType::Object => adapter(&spec.object().metric, &spec.object().target),
        MetricSourceType::External => adapter(&spec.external().metric, &spec.external().target),
        MetricSourceType::ContainerResource => {
            let stated = spec.container_resource();
            resource(stated.name.as_str(), Some(stated.container.as_str()), &stated.target)
        }
        _ => resource(spec.resource().name.as_str(), None, &spec.resource().target),
    }
}

/// The metric's name in messages.
pub(super) fn title(spec: &MetricSpec) -> String {
    match source(spec) {
        MetricSource::Resource(source) => format!("{:.200} resource", source.name),
        MetricSource::Adapter(source) => {
            format!("{} metric {:.200}", source.kind.as_str().to_lowercase(), source.metric.name)
        }
    }
}

/// The condition and event reason for a metric that has no value.
pub(super) fn failure_reason(spec: &MetricSpec) -> &'static str {
    match spec.r#type {
        MetricSourceType::ContainerResource => "FailedGetContainerResourceMetric",
        MetricSourceType::Pods => "FailedGetPodsMetric",
        MetricSourceType::Object => "FailedGetObjectMetric",
        MetricSourceType::External => "FailedGetExternalMetric",
        _ => "FailedGetResourceMetric",
    }
}

/// The metric's entry in `status.currentMetrics`. Without a value, the entry has only a type.
pub(super) fn status(spec: &MetricSpec, current: Option<MetricValueStatus>) -> MetricStatus {
    let mut status = MetricStatus { r#type: spec.r#type.clone(), ..MetricStatus::default() };
    let other_fields = OtherFields::new();
    match source(spec) {
        MetricSource::Resource(ResourceSource { name, container: None, .. }) => {
            status.r#type = MetricSourceType::Resource;
            status.resource = current.map(|current| ResourceMetricStatus { name: name.into(), current, other_fields });
        }
        MetricSource::Resource(ResourceSource { name, container: Some(container), .. }) => {
            let name = name.to_owned();
            let container = container.to_owned();
            status.container_resource =
                current.map(|current| ContainerResourceMetricStatus { name, container, current, other_fields });
        }
        MetricSource::Adapter(source) => {
            let metric = source.metric.clone();
            let described_object = source.described_object.clone();
            let Some(current) = current else { return status };
            match source.kind {
                MetricSourceType::Pods => status.pods = Some(PodsMetricStatus { metric, current, other_fields }),
                MetricSourceType::Object => {
                    status.object = Some(ObjectMetricStatus { metric, current, described_object, other_fields });
                }
                _ => status.external = Some(ExternalMetricStatus { metric, current, other_fields }),
            }
        }
    }

    status
}
