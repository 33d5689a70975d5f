//! `debug`: starts a debug container in a running pod, in a copy of the pod, or in a new pod on a node.

mod args;
mod pods;

pub use args::DebugArgs;

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::time::Duration;

use minipod_client::DeleteOptions;
use minipod_proto::v1::{Node, Object, Pod};
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::container_states::{status_of, terminated_state};
use crate::containers::streams::{self, AttachOptions};
use crate::error::CliError;
use crate::view::text;
use crate::{targets, waiting};

/// How long to wait for the node's report that the container has exited.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The alphabet for generated names. There are no vowels, so that a name cannot spell a word by accident.
const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Creates the debug container. With `-i` or `--attach` it also waits until the container runs, and attaches to it.
pub async fn run(connection: &Connection, options: &DebugArgs) -> Result<(), CliError> {
    let (pod, container) = match (options.target_node(), &options.copy_to) {
        (Some(node), _) => on_node(connection, node, options).await?,
        (None, Some(copy)) => in_copy(connection, copy, options).await?,
        (None, None) => in_pod(connection, options).await?,
    };

    if !options.attach.unwrap_or(options.stdin) {
        return Ok(());
    }

    let started = wait_for_start(connection, &pod, &container, options.quiet).await?;
    let stdin = options.stdin;
    let tty = options.tty;
    let is_quiet = options.quiet;
    let how = AttachOptions { stdin, tty, from_start: true, is_quiet };
    let outcome = streams::attach(connection, &started, &container, how).await;
    if !matches!(outcome, Err(CliError::Client(_))) {
        return outcome;
    }

    // The container may have exited before minictl could attach to it. Then its node will soon report the exit code.
    let deadline = waiting::deadline(EXIT_TIMEOUT);
    let ended = waiting::within(connection, Kind::Pod, (&connection.namespace, &pod), deadline, |now| {
        Some(terminated_state(status_of(now?.as_pod()?, &container)?)?.exit_code)
    });
    let Some(code) = ended.await? else { return outcome };
    if !options.quiet {
        print_stderr!("it ended before it could be attached to; its output: minictl logs {pod} -c {container}");
    }

    if code == 0 { Ok(()) } else { Err(CliError::Exit(code)) }
}

/// Adds the container to a running pod. Returns the names of the pod and the container.
async fn in_pod(connection: &Connection, options: &DebugArgs) -> Result<(String, String), CliError> {
    let name = targets::pod_name(&options.pod)?;
    let debug = pods::ephemeral(options, &container_name(options))?;
    let add = async || {
        let mut pod: Pod = connection.client.get(&connection.namespace, name).await?;
        pod.spec_mut().ephemeral_containers.push(debug.clone());
        Ok(connection.client.update_ephemeral_containers(pod).await?)
    };
    let pod = waiting::retry_on_conflict(add).await?;
    if !options.quiet {
        print_stderr!("debug container {:?} added to pod {}", text::line(&debug.name), text::line(&pod.meta().name));
    }

    Ok((name.to_owned(), debug.name))
}

/// Creates a copy of the pod with the container. Returns the names of the copy and the container.
async fn in_copy(connection: &Connection, copy: &str, options: &DebugArgs) -> Result<(String, String), CliError> {
    let name = targets::pod_name(&options.pod)?;
    let pod: Pod = connection.client.get(&connection.namespace, name).await?;
    let (pod_copy, container) = pods::copy(&pod, copy, options, &container_name(options))?;

    // Creates the copy before `--replace` deletes the original, so that the original stays if the creation fails.
    connection.client.create(pod_copy).await?;
    if options.replace {
        let same = DeleteOptions { uid: pod.uid().to_owned(), ..DeleteOptions::default() };
        connection.client.delete::<Pod>(&connection.namespace, name, &same).await?;
    }

    if !options.quiet {
        print_stderr!(
            "pod {copy:?} created, a copy of {}; when you are done: minictl delete pod {copy}",
            text::line(name)
        );
    }

    Ok((copy.to_owned(), container))
}

/// Creates a debug pod on the node. Returns the names of the pod and its container.
async fn on_node(connection: &Connection, node: &str, options: &DebugArgs) -> Result<(String, String), CliError> {
    let node: Node = connection.client.get("", node).await?;
    let pod = pods::on_node(node.name(), &connection.namespace, options, &generated_name("node-debugger-"))?;
    let name = pod.name().to_owned();
    let container = pod.spec().containers.first().map(|first| first.name.clone());
    connection.client.create(pod).await?;
    if !options.quiet {
        let node = text::line(node.name());
        print_stderr!("pod {name:?} created for node {node}; when you are done: minictl delete pod {name}");
    }

    Ok((name, container.unwrap_or_default()))
}

/// The name of the debug container: the value of `-c`, or else a generated name.
fn container_name(options: &DebugArgs) -> String {
    if options.container.is_empty() { generated_name("debugger-") } else { options.container.clone() }
}

/// Returns `prefix` followed by five random characters. Each new `RandomState` has random keys, so its hash of a
/// constant is a random number.
fn generated_name(prefix: &str) -> String {
    let mut random = RandomState::new().hash_one(());
    let mut name = prefix.to_owned();
    for _ in 0..5 {
        let length = LETTERS.len() as u64;
        // The remainder is less than the length of `LETTERS`, so the cast loses nothing.
        name.push(LETTERS.get((random % length) as usize).copied().map_or('x', char::from));
        random /= length;
    }
    name
}

/// Waits until the container runs or has exited, and returns the pod. Meanwhile prints why the container is not running
/// yet, unless `is_quiet` is true.
async fn wait_for_start(connection: &Connection, pod: &str, container: &str, is_quiet: bool) -> Result<Pod, CliError> {
    let mut last_reason = String::new();
    let found = waiting::until(connection, Kind::Pod, (&connection.namespace, pod), |now| {
        let Some(now) = now.and_then(Object::as_pod) else { return Some(None) };
        let state = status_of(now, container).and_then(|status| status.state.as_ref());
        if state.is_some_and(|state| state.running.is_some() || state.terminated.is_some()) {
            return Some(Some(now.clone()));
        }
        if now.is_terminal() || now.is_terminating() {
            return Some(None);
        }

        let scheduled = now.condition("PodScheduled").filter(|condition| condition.status == "False");
        let reason = match (state.and_then(|state| state.waiting.as_ref()), scheduled) {
            (Some(waiting), _) if !waiting.message.is_empty() => format!("{} {}", waiting.reason, waiting.message),
            (_, Some(unbound)) => unbound.message.clone(),
            _ => String::new(),
        };
        if reason != last_reason && !reason.is_empty() && !is_quiet {
            print_stderr!("waiting: {}", text::line(&reason));
            last_reason = reason;
        }
        None
    });
    found.await?.ok_or_else(|| {
        let ended = format!("pod {pod:?} ends before the debug container starts");
        CliError::usage(ended, format!("see what it says: minictl describe pod {pod}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_names_are_unique_dns_labels() {
        let names: std::collections::HashSet<String> = (0..50).map(|_| generated_name("debugger-")).collect();
        assert!(names.len() > 45 && names.iter().all(|name| name.len() == 14), "{names:?}");
    }
}
