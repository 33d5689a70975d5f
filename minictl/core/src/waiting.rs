//! Waits until an object reaches a state, and retries writes that conflict. Waiting uses a watch, so that no change is
//! missed.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use minipod_client::{ChangeKind, ClientError, Query};
use minipod_proto::v1::{Object, ObjectMeta, Pod};
use minipod_proto::{Kind, Phase, Resource};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::container_states::{is_running, status_of, terminated_state};
use crate::error::CliError;
use crate::view::pod_status::summary;
use crate::view::text;

/// The delay after a failed read or a broken watch, before reading and watching again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long calls may fail, after the API server has responded once, before the wait fails too.
const MAX_OUTAGE: Duration = Duration::from_secs(30);
/// How long the first read of the object may take if the deadline comes earlier. With `--timeout=0` the user does not
/// want to wait, but does want to know the object's state.
const FIRST_READ: Duration = Duration::from_secs(5);
/// Maximum length of a wait, 136 years. A much longer one would overflow the clock.
const MAX_WAIT: Duration = Duration::from_secs(u32::MAX as u64);

/// Maximum number of attempts to change an object that other clients write too.
const MAX_ATTEMPTS: usize = 20;

/// Repeats `attempt`, which reads an object and writes it, if another client has written the object in between.
pub async fn retry_on_conflict<T>(mut attempt: impl AsyncFnMut() -> Result<T, CliError>) -> Result<T, CliError> {
    for _ in 1..MAX_ATTEMPTS {
        match attempt().await {
            Err(CliError::Client(error)) if error.is_conflict() || error.is_already_exists() => {}
            done => return done,
        }
    }
    attempt().await
}

/// The deadline of a wait that begins now.
pub fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(MAX_WAIT)
}

/// Calls `check` with the current object and again after each change, until `check` returns a value. `check(None)`
/// means that the object does not exist.
pub async fn until<T>(
    connection: &Connection,
    kind: Kind,
    (namespace, name): (&str, &str),
    mut check: impl FnMut(Option<&Object>) -> Option<T>,
) -> Result<T, CliError> {
    let query = Query::namespace(namespace).with_fields(format!("metadata.name={name}"));
    until_all(connection, kind, &query, |found| check(found.by_name.values().next().map(Arc::as_ref))).await
}

/// The objects that a query selects in one namespace.
#[derive(Clone, Default)]
pub struct WatchedObjects {
    /// The latest state of each object.
    pub by_name: BTreeMap<String, Arc<Object>>,
    /// The objects have all changes up to this datastore revision.
    pub revision: i64,
}

/// Like [`until`], for all objects that match a query.
pub async fn until_all<T>(
    connection: &Connection,
    kind: Kind,
    query: &Query,
    mut check: impl FnMut(&WatchedObjects) -> Option<T>,
) -> Result<T, CliError> {
    let mut has_answered = false;
    let mut outage_since = None;
    loop {
        let list = match connection.client.list_objects(kind, query).await {
            Ok(list) => list,
            // The API server has responded before, so the outage is probably short. Retry for up to `MAX_OUTAGE`.
            Err(error) if has_answered && is_temporary(&error) => {
                if outage_since.is_none() {
                    print_stderr!("{}; trying again for {} s", text::line(&error.to_string()), MAX_OUTAGE.as_secs());
                }
                if outage_since.get_or_insert_with(Instant::now).elapsed() > MAX_OUTAGE {
                    return Err(error.into());
                }
                sleep(RETRY_DELAY).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };

        (has_answered, outage_since) = (true, None);
        let by_name = list.items.into_iter().map(|object| (object.meta().name.clone(), Arc::new(object))).collect();
        let mut found = WatchedObjects { by_name, revision: list.revision };
        if let Some(result) = check(&found) {
            return Ok(result);
        }

        if let Ok(mut watch) = connection.client.watch_objects(kind, query, list.revision).await {
            while let Ok(Some(change)) = watch.next().await {
                match change.kind {
                    ChangeKind::Added(object) | ChangeKind::Modified(object) => {
                        found.by_name.insert(object.meta().name.clone(), Arc::new(object))
                    }
                    ChangeKind::Deleted(object) => found.by_name.remove(&object.meta().name),
                    ChangeKind::Bookmark => continue,
                };
                found.revision = change.revision;
                if let Some(result) = check(&found) {
                    return Ok(result);
                }
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Same as [`until`], but returns `None` at the deadline. It reads the object once even if the deadline has passed.
pub async fn within<T>(
    connection: &Connection,
    kind: Kind,
    namespace_and_name: (&str, &str),
    deadline: Instant,
    mut check: impl FnMut(Option<&Object>) -> Option<T>,
) -> Result<Option<T>, CliError> {
    let has_read = Cell::new(false);
    let mut waiting = pin!(until(connection, kind, namespace_and_name, |object| {
        has_read.set(true);
        let result = check(object);
        (result.is_some() || Instant::now() >= deadline).then_some(result)
    }));
    let ended = timeout_at(deadline, waiting.as_mut()).await;
    match ended {
        Ok(ended) => ended,
        Err(_) if has_read.get() => Ok(None),
        Err(_) => timeout(FIRST_READ, waiting).await.unwrap_or(Ok(None)),
    }
}

/// Whether the same call may succeed a moment later.
pub fn is_temporary(error: &ClientError) -> bool {
    error.is_transient() || matches!(error, ClientError::Server { .. })
}

/// Waits until an object is gone. If the object still exists at the deadline, returns its last state as text.
pub async fn for_deletion(
    connection: &Connection,
    kind: Kind,
    meta: &ObjectMeta,
    deadline: Instant,
) -> Result<Option<String>, CliError> {
    let mut last = "still there".to_owned();
    let gone = within(connection, kind, (&meta.namespace, &meta.name), deadline, |object| {
        // An object with the same name and another uid is a new object.
        let Some(object) = object.filter(|object| object.meta().uid == meta.uid) else { return Some(()) };
        if let Some(pod) = object.as_pod() {
            last = summary(pod).status;
        }
        None
    });
    Ok(if gone.await?.is_some() { None } else { Some(last) })
}

/// Returns the pod. With a `timeout` it first waits until the container has started, or until the pod runs if
/// `container` is empty. It does not wait for a pod that has terminated.
pub(crate) async fn for_start(
    connection: &Connection,
    (namespace, name): (&str, &str),
    container: &str,
    timeout: Option<Duration>,
) -> Result<Pod, CliError> {
    let Some(timeout) = timeout else { return Ok(connection.client.get(namespace, name).await?) };
    let mut last = String::new();
    let waiting = within(connection, Kind::Pod, (namespace, name), deadline(timeout), |object| {
        let Some(pod) = object.and_then(Object::as_pod) else { return Some(None) };
        last = summary(pod).status;
        (has_started(pod, container) || pod.is_terminal()).then(|| Some(pod.clone()))
    });

    match waiting.await? {
        Some(Some(pod)) => Ok(pod),
        // The pod does not exist. Reading the pod again produces the usual "not found" error.
        Some(None) => Ok(connection.client.get(namespace, name).await?),
        None => {
            let what = format!("the start of pod {name:?}");
            Err(CliError::Waited { what, seconds: timeout.as_secs(), last })
        }
    }
}

fn has_started(pod: &Pod, container: &str) -> bool {
    if container.is_empty() {
        return pod.phase() == Phase::Running;
    }
    status_of(pod, container).is_some_and(|status| {
        is_running(status) || terminated_state(status).is_some()
        // The container has terminated and is waiting to restart.
        || status.last_state.as_ref().is_some_and(|state| state.terminated.is_some())
    })
}

/// Waits until a pod is deleted or has terminated. Returns a message that says what happened, such as `it was deleted`.
pub async fn for_termination(connection: &Connection, pod: &Pod) -> Result<String, CliError> {
    until(connection, Kind::Pod, (pod.namespace(), pod.name()), |object| match object.and_then(Object::as_pod) {
        None => Some("it was deleted".to_owned()),
        Some(now) if now.uid() != pod.uid() => Some("it was deleted, and another one has its name".to_owned()),
        Some(now) if now.is_terminal() => Some(format!("it has ended: {}", summary(now).status)),
        Some(_) => None,
    })
    .await
}
