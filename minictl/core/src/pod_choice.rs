//! Chooses the pod that `logs`, `exec`, `attach` and `port-forward` use for an argument such as `deploy/web`. Pods are
//! ranked as in kubectl (`ByLogging` and `ActivePods` in its package `podutils`), but terminating pods come after the
//! others. Unlike kubectl, it leaves out the pods of other workloads with the same labels. If a workload has no pods
//! because it sleeps (is scaled to zero while idle), the error says so.

use std::cmp::Reverse;
use std::time::Duration;

use minipod_client::Query;
use minipod_proto::v1::{Object, ObjectMeta, Pod};
use minipod_proto::{Kind, Phase, Resource};
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::error::CliError;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::targets::{self, OneObjectArgs};
use crate::{fields, objects};

/// The kinds whose objects select pods, and Pod itself for the hint about a wrong kind.
pub(crate) const KINDS: [Kind; 8] = [
    Kind::Pod,
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::DaemonSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Job,
    Kind::Service,
];
/// How often to check whether a pod has started.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What the pod is needed for, which determines the ranking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodPurpose {
    /// A terminated pod is acceptable, and one with many restarts has the most informative log.
    Logs,
    /// The pod must be running, and should be stable.
    Connect,
}

/// A workload or a Service, with its pods.
#[derive(Debug)]
pub(crate) struct PodSelection {
    /// The object that the user specified.
    pub object: Object,
    /// The best pod.
    pub first: Pod,
    /// The other pods, best first.
    pub others: Vec<Pod>,
}

/// The name of the pod for `NAME`, `pod/NAME` or `KIND/NAME`. `timeout` is as in [`select`].
pub async fn name(connection: &Connection, word: &str, timeout: Option<Duration>) -> Result<String, CliError> {
    match targets::pod_name(word) {
        Ok(name) => Ok(name.to_owned()),
        Err(_) => Ok(select(connection, word, PodPurpose::Connect, timeout).await?.first.name().to_owned()),
    }
}

/// The pods of the workload or Service `KIND/NAME`. With a `timeout` it waits that long for a pod that has started.
pub(crate) async fn select(
    connection: &Connection,
    word: &str,
    purpose: PodPurpose,
    timeout: Option<Duration>,
) -> Result<PodSelection, CliError> {
    let object = selecting(connection, word).await?;
    let name = objects::name(&object);
    let begun = Instant::now();
    loop {
        let mut pods = pods_of(connection, &object).await?;
        pods.sort_by_cached_key(|pod| Rank::of(pod, purpose));
        let has_started = pods.first().is_some_and(|pod| pod.phase() != Phase::Pending && !pod.is_terminating());
        if !has_started && timeout.is_some_and(|timeout| begun.elapsed() < timeout) {
            sleep(POLL_INTERVAL).await;
            continue;
        }

        let mut pods = pods.into_iter();
        return match (pods.next(), timeout) {
            (Some(first), Some(timeout)) if first.phase() == Phase::Pending && !timeout.is_zero() => {
                let what = format!("the start of a pod of {name}");
                Err(CliError::Waited { what, seconds: timeout.as_secs(), last: "all are Pending".to_owned() })
            }
            (Some(first), _) => Ok(PodSelection { object, first, others: pods.collect() }),
            (None, _) => {
                let asleep =
                    sleep_workloads::behind(connection, &object).await.iter().find_map(SleepWorkload::no_pods_error);
                let why = format!("minictl why {name} -n {}", connection.namespace);
                let hint = format!("see the reason: {why}; or wait for one: --pod-running-timeout=1m");
                Err(asleep.unwrap_or(CliError::failed(format!("{name} has no pod"), hint)))
            }
        };
    }
}

/// Reads the workload or Service `KIND/NAME`.
pub(crate) async fn selecting(connection: &Connection, word: &str) -> Result<Object, CliError> {
    Ok(OneObjectArgs { object: vec![word.to_owned()] }.get(connection, &KINDS).await?.1)
}

/// The current pods of a workload or a Service.
pub(crate) async fn pods_of(connection: &Connection, object: &Object) -> Result<Vec<Pod>, CliError> {
    let kind = object.kind_of().unwrap_or(Kind::Custom);
    let name = objects::name(object);
    let selector = fields::pod_selector(object);
    let selector = selector.ok_or_else(|| CliError::usage(format!("{name} selects no pods"), "name a pod instead"))?;
    let query = Query::namespace(&object.meta().namespace).with_labels(selector.to_string());
    let mut pods = connection.client.list::<Pod>(&query).await?.items;
    let sets = match kind {
        // A user may lack permission to list them. The pods of all ReplicaSets count then.
        Kind::Deployment => connection.client.list_objects(Kind::ReplicaSet, &query).await.ok(),
        _ => None,
    };
    let sets: Vec<&ObjectMeta> = sets.iter().flat_map(|list| &list.items).map(Object::meta).collect();
    pods.retain(|pod| !is_of_another(pod.meta(), kind, &object.meta().uid, &sets));
    Ok(pods)
}

/// Whether a pod belongs to a workload other than the one with this `kind` and `uid`. `sets` are the known ReplicaSets.
fn is_of_another(pod: &ObjectMeta, kind: Kind, uid: &str, sets: &[&ObjectMeta]) -> bool {
    let Some(owner) = pod.controller() else { return false };
    match kind {
        Kind::Service => false,
        Kind::Deployment if owner.kind == Kind::ReplicaSet.name() => {
            let set = sets.iter().find(|set| set.uid == owner.uid);
            set.and_then(|set| set.controller()).is_some_and(|deployment| deployment.uid != uid)
        }
        _ => owner.uid != uid,
    }
}

/// A pod's sort key; lower is better. The fields are in order of precedence.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    has_no_node: bool,
    phase: u8,
    is_terminating: bool,
    /// The pod that has been ready for the longest time is the greatest.
    ready_since_ms: Reverse<Option<Reverse<i64>>>,
    restarts: i32,
    created_ms: i64,
    name: String,
}

impl Rank {
    fn of(pod: &Pod, purpose: PodPurpose) -> Rank {
        let ready = pod.condition("Ready").filter(|ready| ready.status == "True");
        let ready_since = ready.map(|ready| ready.last_transition_time.map_or(i64::MAX, |time| time.unix_ms()));
        let restarts = pod.status().container_statuses.iter().map(|status| status.restart_count).max().unwrap_or(0);
        Rank {
            has_no_node: pod.node_name().is_none(),
            phase: match (pod.phase(), purpose) {
                (Phase::Running, _) | (Phase::Succeeded | Phase::Failed, PodPurpose::Logs) => 0,
                (Phase::Unknown, _) => 1,
                (Phase::Pending, _) => 2,
                (Phase::Succeeded | Phase::Failed, PodPurpose::Connect) => 3,
            },
            is_terminating: pod.is_terminating(),
            ready_since_ms: Reverse(ready_since.map(Reverse)),
            restarts: if purpose == PodPurpose::Logs { restarts.saturating_neg() } else { restarts },
            created_ms: pod.meta().creation_timestamp.map_or(i64::MAX, |time| time.unix_ms()),
            name: pod.name().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ContainerStatus, OwnerReference, Time};

    use super::*;

    /// The first word is the phase. The values of `ready=` and `created=` are times.
    fn pod(words: &str) -> Pod {
        let mut pod = Pod::default();
        pod.spec_mut().node_name = "a".into();
        for word in words.split(' ') {
            let (key, number) = word.split_once('=').unwrap_or((word, "0"));
            let number: i32 = number.parse().expect("a number");
            let time = Time::from_unix(number.into(), 0);
            match key {
                "unbound" => pod.spec_mut().node_name.clear(),
                "deleted" => pod.meta_mut().deletion_timestamp = Some(time),
                "created" => pod.meta_mut().creation_timestamp = Some(time),
                "ready" => assert!(pod.status_mut().set_condition("Ready", "True", "", "", time)),
                "restarts" => {
                    let status = ContainerStatus { restart_count: number, ..ContainerStatus::default() };
                    pod.status_mut().container_statuses.push(status);
                }
                phase => pod.status_mut().phase = phase.into(),
            }
        }

        pod
    }

    fn owned(uid: &str, owner_kind: &str, owner_uid: &str) -> ObjectMeta {
        let owner = OwnerReference {
            kind: owner_kind.into(),
            uid: owner_uid.into(),
            controller: Some(true),
            ..OwnerReference::default()
        };
        ObjectMeta { uid: uid.into(), owner_references: vec![owner], ..ObjectMeta::default() }
    }

    #[test]
    fn a_workload_leaves_out_the_pods_of_others_with_its_labels() {
        let own_set = owned("own-set", "Deployment", "named");
        let other_set = owned("other-set", "Deployment", "other");
        for (kind, pod, expected) in [
            (Kind::Deployment, owned("", "ReplicaSet", "own-set"), false),
            (Kind::Deployment, owned("", "ReplicaSet", "unknown-set"), false),
            (Kind::Deployment, owned("", "ReplicaSet", "other-set"), true),
            (Kind::Deployment, owned("", "DaemonSet", "other"), true),
            (Kind::Deployment, ObjectMeta::default(), false),
            (Kind::StatefulSet, owned("", "StatefulSet", "named"), false),
            (Kind::StatefulSet, owned("", "Job", "other"), true),
            (Kind::Service, owned("", "Job", "other"), false),
        ] {
            assert_eq!(is_of_another(&pod, kind, "named", &[&own_set, &other_set]), expected, "{kind} {pod:?}");
        }
    }

    #[test]
    fn pod_preference_order() {
        use PodPurpose::{Connect, Logs};
        for (purposes, better, worse) in [
            (&[Logs, Connect][..], "Pending created=2", "Pending unbound created=1"),
            (&[Logs, Connect], "Running created=2", "Pending created=1"),
            (&[Logs, Connect], "Running ready=9 created=2", "Running created=1"),
            (&[Logs, Connect], "Running ready=5 created=2", "Running ready=9 created=1"),
            (&[Logs, Connect], "Running created=1", "Running created=2"),
            (&[Logs, Connect], "Running ready=9", "Running ready=5 deleted"),
            (&[Logs], "Running restarts=3 created=2", "Running restarts=1 created=1"),
            (&[Connect], "Running restarts=1 created=2", "Running restarts=3 created=1"),
            (&[Logs], "Failed created=2", "Pending created=1"),
            (&[Connect], "Running created=2", "Succeeded created=1"),
        ] {
            for purpose in purposes {
                assert!(Rank::of(&pod(better), *purpose) < Rank::of(&pod(worse), *purpose), "{purpose:?}: {better}");
            }
        }
    }
}
