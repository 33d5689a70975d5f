//! The parts of an image's config that Docker acts on and Kubernetes ignores: `VOLUME`, `HEALTHCHECK` and `EXPOSE`.

use serde::{Deserialize, Serialize};

use crate::{
    image_pins::ImagePin,
    v1::{ImageConfigHealthcheck, ImageConfigResponse, ResolvedTag},
};

/// A version of an image, and what it declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct InspectedImage {
    /// The version.
    pub version: ImagePin,
    /// Its declarations.
    pub declared: ImageDeclarations,
}

/// What one version of an image declares.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageDeclarations {
    /// The paths of `VOLUME`, as the image spells them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The ports of `EXPOSE`, such as `80/tcp`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_ports: Vec<String>,
    /// `HEALTHCHECK`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<ImageHealthcheck>,
    /// Only `volumes` is known, because an agent of an earlier release stored the image without the rest.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

/// An image's `HEALTHCHECK`. Its JSON is that of an image's config. Zero stands for Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageHealthcheck {
    /// `NONE`, or `CMD` and a command, or `CMD-SHELL` and a script.
    #[serde(rename = "Test")]
    pub test: Vec<String>,
    /// The time between two checks.
    #[serde(rename = "Interval")]
    pub interval_ns: u64,
    /// The time after which a check has failed.
    #[serde(rename = "Timeout")]
    pub timeout_ns: u64,
    /// The time after the start in which failures do not count.
    #[serde(rename = "StartPeriod")]
    pub start_period_ns: u64,
    /// The time between two checks in the start period.
    #[serde(rename = "StartInterval")]
    pub start_interval_ns: u64,
    /// The number of consecutive failures that make a container unhealthy.
    #[serde(rename = "Retries")]
    pub retries: u32,
}

impl From<InspectedImage> for ImageConfigResponse {
    fn from(image: InspectedImage) -> Self {
        let InspectedImage { version, declared } = image;
        let healthcheck = declared.healthcheck.map(|check| ImageConfigHealthcheck {
            test: check.test,
            interval_ns: check.interval_ns,
            timeout_ns: check.timeout_ns,
            start_period_ns: check.start_period_ns,
            start_interval_ns: check.start_interval_ns,
            retries: check.retries,
        });

        Self {
            volumes: declared.volumes,
            exposed_ports: declared.exposed_ports,
            healthcheck,
            is_partial: declared.is_partial,
            version: Some(ResolvedTag { digest: version.digest, ids: version.ids }),
        }
    }
}

impl From<ImageConfigResponse> for InspectedImage {
    fn from(response: ImageConfigResponse) -> Self {
        let healthcheck = response.healthcheck.map(|check| ImageHealthcheck {
            test: check.test,
            interval_ns: check.interval_ns,
            timeout_ns: check.timeout_ns,
            start_period_ns: check.start_period_ns,
            start_interval_ns: check.start_interval_ns,
            retries: check.retries,
        });
        let declared = ImageDeclarations {
            volumes: response.volumes,
            exposed_ports: response.exposed_ports,
            healthcheck,
            is_partial: response.is_partial,
        };

        let ResolvedTag { digest, ids } = response.version.unwrap_or_default();
        Self { version: ImagePin { digest, ids }, declared }
    }
}
