//! Reads status conditions in the same way for all kinds, although each kind has its own condition type.

use minipod_api_types::{JsonField, StatusCondition};
use minipod_decisions::{Conditions, owner::StoredDocument};
use minipod_proto::v1::Time;

/// The object's condition of this type, if it has this status.
pub(crate) fn condition(stored: &StoredDocument, name: &str, status: &str) -> Option<StatusCondition> {
    let conditions = Conditions::of(stored.status_json(), Time::default(), None);
    let mut condition = StatusCondition::default();
    condition.read(conditions.get(name).clone(), &mut Vec::new());
    (condition.status == status).then_some(condition)
}
