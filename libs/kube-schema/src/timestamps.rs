//! Repairs stored timestamps that Go's types cannot decode. One such object makes every typed list of its kind fail.

use minipod_proto::{
    Kind,
    v1::{Object, Time},
};

use crate::managed_fields::ManagedFields;

/// Converts the timestamps of a stored Lease, and those in any object's `managedFields`, into a form that Go can
/// decode. It parses JSON only for a Lease or when it has found an invalid timestamp.
pub fn repair_timestamps(object: &mut Object) {
    if let Some(lease) = object.as_document_mut().filter(|document| document.kind_of() == Some(Kind::Lease)) {
        crate::defaults::apply(lease);
    }
    if let Some(meta) = object.meta_mut().filter(|meta| has_wrong_time(&meta.managed_fields_json))
        && let Some(owners) = ManagedFields::parse(&meta.managed_fields_json)
    {
        meta.managed_fields_json = owners.to_text();
    }
}

/// `record` is compact JSON, as [`ManagedFields::to_text`] writes it.
fn has_wrong_time(record: &str) -> bool {
    let mut times = record.split(r#""time":""#).skip(1).filter_map(|rest| rest.split('"').next());
    times.any(|text| !text.parse::<Time>().is_ok_and(|time| time.to_string() == text))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn times_get_the_form_that_go_reads() {
        let spec = json!({"renewTime": "2030-01-01t01:00:00.123+01:00"});
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": spec});
        let mut lease = Object::from(Document::from_json(lease).expect("an object"));
        let entry = |time: &str| json!({"manager": time, "time": time, "fieldsV1": {"f:spec": {}}});
        lease.meta_mut().expect("metadata").managed_fields_json =
            json!([entry("soon"), entry("2030-01-01t00:00:00z")]).to_string();
        repair_timestamps(&mut lease);

        let json = lease.to_json();
        assert_eq!(json["spec"]["renewTime"], "2030-01-01T00:00:00.123000Z");
        let record: serde_json::Value = serde_json::from_str(&lease.meta().managed_fields_json).expect("JSON");
        assert_eq!((&record[0]["manager"], record[0].get("time")), (&json!("soon"), None));
        assert_eq!(record[1]["time"], "2030-01-01T00:00:00Z");
    }
}
