//! Distinguishes spec changes from status and metadata changes.

use minipod_proto::v1::{Document, Object};

/// Whether the spec has changed between two states of an object, or its deletion has begun. For kinds without a
/// generation, the function compares the specs of JSON-encoded objects (`Document`) and PVCs. Other specs count as
/// unchanged.
#[must_use]
pub fn has_new_spec(old: &Object, new: &Object) -> bool {
    let generation = new.meta().generation;
    if old.meta().generation != generation {
        return true;
    }
    if generation != 0 {
        return false;
    }

    let spec = |document: &Document| document.fields().ok().and_then(|mut fields| fields.swap_remove("spec"));
    let documents = old.as_document().zip(new.as_document());
    old.meta().deletion_timestamp != new.meta().deletion_timestamp
        || documents.is_some_and(|(old, new)| old.content != new.content && spec(old) != spec(new))
        || old.as_claim().zip(new.as_claim()).is_some_and(|(old, new)| old.spec != new.spec)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_spec_of_a_service_counts() {
        let service = |port: u16, address: &str| {
            let status = json!({"loadBalancer": {"ingress": [{"ip": address}]}});
            let json = json!({"kind": "Service", "spec": {"ports": [{"port": port}]}, "status": status});
            Object::from(Document::from_json(json).expect("a document"))
        };
        assert!(has_new_spec(&service(80, "192.0.2.1"), &service(81, "192.0.2.1")));
        assert!(!has_new_spec(&service(80, "192.0.2.1"), &service(80, "192.0.2.2")));
    }
}
