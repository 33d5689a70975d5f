//! Reads an object's problems for `minictl why`. If the API server cannot provide them, the result has the reason
//! among its caveats (`doubts`), and the command continues.

use std::time::Duration;

use futures_util::future::join_all;
use minipod_client::ClientError;
use minipod_proto::v1::{Object, Pod, ProblemList, ProblemSubject};
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::why::view::problems::{ProblemScope, controller_of};

/// The problems are only one part of the output.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of direct controllers that are considered.
const MAX_OWNERS: usize = 10;
/// The API server truncates the lasting and the pending problems to this length.
const MAX_LISTED: usize = 1_000;

/// The problems that explain an object with these pods.
pub async fn of_object(connection: &Connection, object: &Object, pods: &[Pod]) -> ProblemList {
    let owners = owners(connection, object, pods).await;
    read(connection, &ProblemScope::of_object(object, pods, &owners), &owners).await
}

/// The problems that concern these objects.
pub async fn of_subjects(connection: &Connection, subjects: Vec<ProblemSubject>) -> ProblemList {
    if subjects.is_empty() {
        return ProblemList::default();
    }
    read(connection, &ProblemScope::of_subjects(subjects), &[]).await
}

async fn read(connection: &Connection, scope: &ProblemScope, owners: &[ProblemSubject]) -> ProblemList {
    let caveat = match tokio::time::timeout(TIMEOUT, candidates(connection, scope, owners)).await {
        Ok(Ok(list)) => return scope.select(list),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the API server did not list the problems within {} s", TIMEOUT.as_secs()),
    };
    ProblemList { doubts: vec![caveat], ..ProblemList::default() }
}

/// A list that contains the problems in the scope.
async fn candidates(
    connection: &Connection,
    scope: &ProblemScope,
    owners: &[ProblemSubject],
) -> Result<ProblemList, ClientError> {
    // The list of one namespace would lack the causes of node problems, even for an administrator.
    let mut list = connection.client.problems("").await?;
    if list.problems.len().max(list.pending.len()) < MAX_LISTED {
        return Ok(list);
    }

    list.doubts.push("the cluster has too many problems to check all that this object depends on".to_owned());
    for subject in scope.subjects.iter().chain(owners) {
        let own = connection.client.problems_of(subject).await?;
        list.problems.extend(own.problems);
        list.pending.extend(own.pending);
    }

    Ok(list)
}

/// The controllers of the object and of its pods, and the Deployments and CronJobs above those.
async fn owners(connection: &Connection, object: &Object, pods: &[Pod]) -> Vec<ProblemSubject> {
    let mut owners = Vec::new();
    for owner in [object.meta()].into_iter().chain(pods.iter().map(|pod| pod.meta())).filter_map(controller_of) {
        if owners.len() < MAX_OWNERS && !owners.contains(&owner) {
            owners.push(owner);
        }
    }

    let parents = join_all(owners.iter().map(|owner| parent(connection, owner))).await;
    owners.extend(parents.into_iter().flatten());
    owners
}

async fn parent(connection: &Connection, owner: &ProblemSubject) -> Option<ProblemSubject> {
    let kind = Kind::from_name(&owner.kind).filter(|kind| matches!(kind, Kind::ReplicaSet | Kind::Job))?;
    let stored = connection.client.get_object(kind, &owner.namespace, &owner.name).await.ok()?;
    controller_of(stored.meta())
}
