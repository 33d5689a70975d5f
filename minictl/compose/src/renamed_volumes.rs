//! A volume with a new `name` gets a new PVC, as in Docker. This file refuses the cases in which
//! the user has not changed the name just now, so that a service would lose its data unasked. No I/O.

use minictl_core::error::CliError;
use minipod_compose::data_layout::DataLayout;
use minipod_compose::{ComposePlan, DeclaredClaim, object_name};
use minipod_proto::v1::Object;

use super::changes::{ServiceSelection, claims_of, find_by_kind_and_name};
use super::scope::ProjectScope;

pub fn check(plan: &ComposePlan, choice: &ServiceSelection, scope: &ProjectScope) -> Result<(), CliError> {
    let claims = choice.objects(plan).filter(|object| object.as_claim().is_some());

    for new in claims.filter(|claim| find_by_kind_and_name(scope.stored, claim).is_none()) {
        let Some(DeclaredClaim::Named { key, .. }) = scope.claims.get(&new.meta().name) else { continue };
        let name = DataLayout::default().claim_of_volume(key);
        let old = scope.stored_claims().find(|claim| claim.meta().name == name);
        let Some(old) = old.filter(|_| !scope.claims.contains_key(&name)) else { continue };

        if is_from_other_project(scope, old)
            || scope.stored.iter().any(|workload| runs_on_other_volume(scope, workload, &name))
        {
            return Err(CliError::failed(
                format!("volumes.{key}: the PVC {name} has the data, but was created for a volume with another name"),
                format!(
                    "nothing was changed. To go on with that data, declare the volume as `{{external: true, name: \
                     {name}}}`. For an empty volume, choose another key"
                ),
            ));
        }
    }
    Ok(())
}

/// A restore has brought it here, and a volume's name often contains that of its project.
fn is_from_other_project(scope: &ProjectScope, claim: &Object) -> bool {
    scope.origin_of(claim).is_some_and(|origin| object_name(&origin.project) != claim.meta().namespace)
}

/// Whether the workload's last `up` gave it this PVC although the files declared another volume, as minictl 0.1.3 did.
fn runs_on_other_volume(scope: &ProjectScope, workload: &Object, claim: &str) -> bool {
    claims_of(workload).contains(claim)
        && scope.origin_of(workload).is_some_and(|origin| !origin.volumes.contains(claim))
}
