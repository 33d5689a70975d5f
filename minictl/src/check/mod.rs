//! Checks the invariants of a live cluster, and changes nothing. `minictl check` and the chaos tests use this module.
//!
//! A *look* reads the store at one revision, and then the API servers' lists, the store's members and the nodes'
//! kernels. The cluster keeps running meanwhile, so a difference between two of these sources may only be a change in
//! progress. Such a finding is a *suspect*, and later looks confirm or clear it.
//!
//! ```text
//! gather     reads the facts; the only module with I/O
//! suspects   decides which findings are proven, and what the next look reads
//! judge      the rules: facts go in, findings come out
//! report     the result, as text and as JSON
//! facts      the result of the looks
//! finding    the invariants, and what a rule can say about them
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

/// Checks the cluster. A healthy, idle cluster needs one look. With suspects the check takes about 15 s more, and at
/// most about 45 s more.
///
/// # Errors
/// When no API server can read the store, the user lacks a right, or the API server has version 0.1.0. It is not an
/// error if a node or a member of the store does not answer: the report names it.
pub async fn run(client: &Client) -> Result<Report, ClientError> {
    let mut facts = ClusterState::default();
    let mut suspects = FindingTracker::default();
    gather::refresh(client, &mut facts, None).await?;
    let begun = Instant::now();
    loop {
        let evaluation = rules::evaluate(&facts);
        let Some(next) = suspects.note(&evaluation, begun.elapsed()) else {
            return Ok(Report::new(&facts, suspects.into_proven(), &evaluation));
        };
        tokio::time::sleep(next.pause).await;
        gather::refresh(client, &mut facts, Some(&next.sources)).await?;
    }
}
