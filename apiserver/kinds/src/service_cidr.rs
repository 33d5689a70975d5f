//! The write rules (strategy) for ServiceCIDRs.

use minipod_api_types::inactive;

use crate::{KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub struct ServiceCidrStrategy;

impl Strategy for ServiceCidrStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { status_metadata: &[], ..KindProperties::DEFAULT };

    /// Only a client's write activates a ServiceCIDR. Earlier releases stored them without effect, and the hosts'
    /// network may use such a range.
    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_some() {
            inactive::enforce(new.meta_mut());
        }
    }
}
