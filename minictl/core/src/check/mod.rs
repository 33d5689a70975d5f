//! Checks the invariants of a live cluster without changing anything. Used by `minictl check` and the chaos tests.
//!
//! A *pass* reads the datastore at one revision, and then the API servers' lists, the datastore's members and the
//! nodes' kernels. The cluster keeps running, so a difference between two sources may just be a change in progress.
//! Such a finding is a *suspect*, which later passes confirm or clear.
//!
//! ```text
//! gather         reads the cluster's state
//! cluster_state  the data that has been read
//! rules          pure functions from that data to findings
//! params         finds admission policies whose parameters are missing
//! finding        the invariants, and the results of the rules
//! suspects       confirms findings, and decides what the next pass reads
//! report         the result, as text and as JSON
//! ```

mod cluster_state;
mod finding;
mod gather;
mod params;
mod report;
mod rules;
mod suspects;

use std::time::Instant;

use minipod_client::{Client, ClientError};

use self::cluster_state::ClusterState;
pub use self::report::Report;
use self::suspects::FindingTracker;
use crate::network::public_ports;

/// Checks the cluster. A healthy, idle cluster needs one pass. With suspects the check takes about 15 s more, and at
/// most about 45 s more.
///
/// # Errors
/// If no API server can read the datastore, or the user lacks a permission. It is not an error if a node or a
/// datastore member does not respond: the report lists it.
pub async fn run(client: &Client) -> Result<Report, ClientError> {
    let mut cluster_state = ClusterState::default();
    let mut suspects = FindingTracker::default();
    gather::refresh(client, &mut cluster_state, None).await?;
    let begun = Instant::now();
    loop {
        let mut evaluation = rules::evaluate(&cluster_state);
        let Some(next) = suspects.note(&evaluation, begun.elapsed()) else {
            evaluation.notes.extend(public_ports::note(client).await);
            return Ok(Report::new(&cluster_state, suspects.into_confirmed_violations(), &evaluation));
        };
        tokio::time::sleep(next.delay).await;
        gather::refresh(client, &mut cluster_state, Some(&next.sources)).await?;
    }
}
