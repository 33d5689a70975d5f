//! Creates the pod of a `compose run`, connects the user to its command, and removes the pod.

use std::collections::BTreeSet;
use std::time::Duration;

use minictl_core::commands::apply::{self, ApplyOptions};
use minictl_core::commands::{cp, run};
use minictl_core::connection::Connection;
use minictl_core::console::{ProgressLine, print, print_warning};
use minictl_core::container_states::{statuses, waiting_state};
use minictl_core::containers::streams;
use minictl_core::containers::terminal::{self, TerminationSignals};
use minictl_core::error::{CliError, if_found};
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minictl_core::{objects, waiting};
use minipod_client::ClientError;
use minipod_compose::object_name;
use minipod_diagnosis::{Cause, Context, Crash, Exit, diagnose};
use minipod_proto::v1::{AttachStart, Object, OwnerReference, Pod};
use minipod_proto::{Kind, Resource, fill};
use serde_json::json;
use tokio::time::timeout;

use super::manifests::RunManifests;
use crate::daily::process_args::ProcessArgs;
use crate::daily::until_lasting_fault;
use crate::exits::{DockerState, state_of};
use crate::stored;

/// How long the pod may take to start, including the download of its image.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How long the pod's removal may take, in addition to its grace period.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if a pod has the service's ports.
pub async fn check_ports_are_free(connection: &Connection, service: &str) -> Result<(), CliError> {
    let pods = connection.client.list::<Pod>(&stored::query(&connection.namespace)).await?.items;
    let workload = object_name(service);

    match pods.iter().find(|pod| stored::service_of(pod.meta()) == Some(workload.as_str()) && !pod.is_terminal()) {
        None => Ok(()),
        Some(pod) => Err(CliError::failed(
            format!("pod {} has the ports of the service {service}", pod.name()),
            format!("omit --service-ports, or stop it first: minictl compose stop {service}"),
        )),
    }
}

/// Fails with the command's exit code unless that is 0. `removes` is `--rm`.
pub async fn run(
    connection: &Connection,
    manifests: &RunManifests,
    process: &ProcessArgs,
    removes: bool,
) -> Result<(), CliError> {
    let mut signals = TerminationSignals::listen()?;
    let pod = create(connection, manifests).await?;

    let mut has_started = false;
    let work = async {
        until_started(connection, manifests).await?;
        has_started = true;
        if process.detach { print(&format!("{}\n", pod.name())) } else { attach(connection, manifests, process).await }
    };
    let (outcome, is_interrupted) = tokio::select! {
        biased;
        code = signals.next() => (Err(CliError::Exit(code)), true),
        outcome = work => (outcome, false),
    };

    // A pod that has not started could still run the command later, when nobody expects that.
    if is_interrupted || !has_started || (removes && !process.detach) {
        tokio::select! {
            removed = remove(connection, &pod) => if let Err(error) = removed {
                print_warning!("pod {} may still exist: {}", pod.name(), error.message_with_causes());
            },
            _ = signals.next() => {}
        }
    }
    outcome
}

async fn create(connection: &Connection, manifests: &RunManifests) -> Result<Pod, CliError> {
    let client = &connection.client;
    let name = manifests.pod.name();
    if if_found(client.get_object(Kind::Pod, &connection.namespace, name).await)?.is_some() {
        let hint = format!("choose another --name, or: minictl delete pod {name} -n {}", connection.namespace);
        return Err(CliError::failed(format!("the pod {name} exists"), hint));
    }

    for object in &manifests.shared {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        if if_found(client.get_object(kind, &connection.namespace, &object.meta().name).await)?.is_none() {
            let options = ApplyOptions { dry_run: false, keeps_replicas: false };
            match apply::apply_built_in(connection, object, options).await {
                Err(CliError::Client(error)) if error.is_already_exists() => {}
                applied => drop(applied?),
            }
        }
    }

    let mut created = Vec::new();
    let result = create_own(connection, manifests, &mut created).await;
    if result.is_err() {
        for object in created.iter().rev() {
            if let Err(error) =
                operations::delete(connection, object.kind_of().unwrap_or(Kind::Custom), object.meta()).await
            {
                print_warning!("{} may still exist: {error}", objects::name(object));
            }
        }
    }
    result
}

/// The private objects come first, because the pod must not start without its NetworkPolicy. Then the pod owns them.
async fn create_own(
    connection: &Connection,
    manifests: &RunManifests,
    created: &mut Vec<Object>,
) -> Result<Pod, CliError> {
    let client = &connection.client;
    for object in &manifests.private {
        created.push(client.create_object(object.clone(), false).await?);
    }

    let pod = client.create_object(manifests.pod.clone().into(), false).await?;
    created.push(pod.clone());

    let owner = OwnerReference {
        api_version: Kind::Pod.api_version().to_owned(),
        kind: Kind::Pod.name().to_owned(),
        name: pod.meta().name.clone(),
        uid: pod.meta().uid.clone(),
        ..OwnerReference::default()
    };
    let patch = json!({"metadata": {"ownerReferences": [owner]}}).to_string();
    for object in &manifests.private {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        client.patch_object(kind, &connection.namespace, &object.meta().name, &patch).await?;
    }

    Ok(pod.as_pod().cloned().unwrap_or_default())
}

/// What a starting pod needs next.
#[derive(Debug, PartialEq, Eq)]
pub enum StartStep {
    Attach,
    Upload,
    /// With what the pod waits for.
    Wait(String),
    Fail(String),
}

pub fn next_step(pod: &Pod, container: &str) -> StartStep {
    let diagnosis = diagnose(pod, &Context::default());
    let awaits_upload = statuses(pod).filter_map(waiting_state).any(|state| state.reason == fill::AWAITS_UPLOAD);
    let has_failed_to_start = matches!(
        diagnosis.cause,
        Cause::Crashed(Crash { exit: Exit::StartError { .. }, .. }) | Cause::Misconfigured { .. }
    );

    if has_failed_to_start || diagnosis.missing_image().is_some() || pod.is_terminating() {
        StartStep::Fail(diagnosis.message())
    } else if state_of(pod, container) != DockerState::Created {
        StartStep::Attach
    } else if pod.is_terminal() {
        StartStep::Fail(diagnosis.message())
    } else if awaits_upload {
        StartStep::Upload
    } else {
        StartStep::Wait(diagnosis.message())
    }
}

async fn until_started(connection: &Connection, manifests: &RunManifests) -> Result<(), CliError> {
    let namespace = connection.namespace.as_str();
    let name = manifests.pod.name();
    let mut pending_uploads =
        BTreeSet::from_iter(manifests.uploads.iter().map(|upload| (&upload.volume, &upload.directory)));
    let mut line = ProgressLine::default();
    let mut last = String::new();

    loop {
        let watch = waiting::until(connection, Kind::Pod, (namespace, name), |object| {
            let Some(pod) = object.and_then(Object::as_pod) else {
                return Some(StartStep::Fail("it was deleted".into()));
            };
            match next_step(pod, &manifests.container) {
                StartStep::Upload if pending_uploads.is_empty() => None,
                StartStep::Wait(state) => {
                    line.show(&text::line(&format!("{name}: {state}")));
                    last = state;
                    None
                }
                step => Some(step),
            }
        });
        let step = tokio::select! {
            step = timeout(START_TIMEOUT, watch) => step,
            why = until_lasting_fault(connection, namespace, |pod| pod.name() == name) => Ok(Ok(StartStep::Fail(why))),
        };
        line.clear();

        match step.unwrap_or(Ok(StartStep::Wait(last.clone())))? {
            StartStep::Attach => return Ok(()),
            StartStep::Upload => {
                for (volume, directory) in std::mem::take(&mut pending_uploads) {
                    cp::upload_to_volume(&connection.client, namespace, name, volume, directory).await?;
                }
            }
            StartStep::Wait(why) | StartStep::Fail(why) => {
                return Err(CliError::FailedWithoutHint(
                    text::line(&format!("pod {name} cannot start: {why}")).into_owned(),
                ));
            }
        }
    }
}

async fn attach(connection: &Connection, manifests: &RunManifests, process: &ProcessArgs) -> Result<(), CliError> {
    let has_tty = process.wants_tty();
    let start = AttachStart {
        namespace: connection.namespace.clone(),
        pod: manifests.pod.name().to_owned(),
        container: manifests.container.clone(),
        stdin: true,
        size: has_tty.then(terminal::size),
        from_start: true,
    };

    let attached = async {
        let mut session = connection.client.attach(start, has_tty).await?;
        if !process.interactive
            && let Some(stdin) = session.take_stdin()
        {
            stdin.close().await;
        }
        streams::connect(session).await
    };
    match attached.await {
        // The command has exited already, so only its log has the output.
        Err(CliError::Client(ClientError::Refused { .. })) => {
            run::follow_until_exit(connection, manifests.pod.name(), &manifests.container).await
        }
        outcome => outcome,
    }
}

/// Waits for the removal, so that the next command finds the name and the volumes free.
async fn remove(connection: &Connection, pod: &Pod) -> Result<(), CliError> {
    operations::delete(connection, Kind::Pod, pod.meta()).await?;

    let grace = Duration::from_secs(pod.spec().grace_seconds().unsigned_abs());
    let deadline = waiting::deadline(grace.saturating_add(REMOVAL_TIMEOUT));
    match waiting::for_deletion(connection, Kind::Pod, pod.meta(), deadline).await? {
        Some(state) => Err(CliError::FailedWithoutHint(format!("it is {state}"))),
        None => Ok(()),
    }
}
