//! Negotiates the version of the `AdmissionReview` or `ConversionReview` that is sent to a webhook.

use serde_json::Value as Json;

use crate::{ProblemCollector, elements};

/// The versions that the API server can send. Both have the same fields.
const KNOWN: [&str; 2] = ["v1", "v1beta1"];

/// The version for a webhook that lists `versions`. As in Kubernetes, it is the first one that the API server knows.
#[must_use]
pub fn version(versions: &Json) -> Option<&'static str> {
    elements(versions).iter().find_map(|listed| KNOWN.into_iter().find(|known| listed == known))
}

/// Checks the field `path`, in which a webhook lists its versions.
pub fn check_versions(collector: &mut ProblemCollector, path: &str, versions: &Json) {
    collector.expect(version(versions).is_some(), path, versions, "a list with v1 or v1beta1");
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_known_version_is_sent() {
        for (listed, want) in [
            (json!(["v1", "v1beta1"]), Some("v1")),
            (json!(["v1beta1", "v1"]), Some("v1beta1")),
            (json!(["v1alpha1", "v1beta1"]), Some("v1beta1")),
            (json!(["v2"]), None),
            (json!(null), None),
        ] {
            let mut collector = ProblemCollector::default();
            check_versions(&mut collector, "versions", &listed);
            assert_eq!((version(&listed), collector.problems.is_empty()), (want, want.is_some()), "{listed}");
        }
    }
}
