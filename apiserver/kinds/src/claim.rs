//! The strategy of PersistentVolumeClaims.

use minipod_proto::v1::PersistentVolumeClaim as Claim;

use crate::{WriteContext, strategy::Strategy};

pub struct ClaimStrategy;

impl Strategy for ClaimStrategy {
    type Resource = Claim;

    fn prepare_create(&self, claim: &mut Claim, _: &WriteContext) {
        claim.place(None);
    }

    /// Keeps the annotations that say where the claim's data is. A manifest that a client sends again lacks them.
    fn prepare_update(&self, old: &Claim, new: &mut Claim, _: &WriteContext) {
        new.keep_place_of(old);
    }

    /// The data on the claim's node goes first.
    fn needs_cleanup(&self, claim: &Claim) -> bool {
        claim.node().is_some()
    }
}
