//! A rule of `minictl check`: warns about the objects and fields that a migration of the datastore has set aside.

use crate::check::cluster_state::ClusterState;
use crate::check::finding::Evaluation;
use crate::view::set_aside;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    match &cluster_state.set_aside {
        Some(Ok(entries)) => out.warnings.extend(entries.iter().map(set_aside::warning)),
        Some(Err(error)) => out.notes.push(format!("what a migration has set aside is not listed: {}", error.reason)),
        None => {}
    }
}
