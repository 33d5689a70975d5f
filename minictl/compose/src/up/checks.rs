//! The checks that `compose up` runs against the cluster before it changes a service.

use std::path::Path;

use futures_util::stream::{self, StreamExt};
use minictl_core::commands::apply;
use minictl_core::connection::WITHOUT_WARNINGS;
use minictl_core::console::{self, print_note};
use minictl_core::error::{CliError, if_found};
use minictl_core::objects;
use minipod_client::ClientError;
use minipod_compose::ComposePlan;
use minipod_compose_file::ComposeProblems;
use minipod_proto::Kind;
use minipod_proto::v1::Object;

use super::super::changes::{find_by_kind_and_name, needs_new_service};
use super::super::context::UpContext;
use super::super::follow::ProjectWriter;
use super::super::{docker_data, project, stored};

/// The number of concurrent dry runs: enough to hide network latency without monopolizing the API server.
const CHECKS_AT_ONCE: usize = 8;

fn namespaced(object: &&Object) -> bool {
    object.kind_of() != Some(Kind::Namespace)
}

/// Fails if an external object is missing, or if a planned object would overwrite one that the project does not own.
/// An external volume that `engine` has can still be imported.
pub async fn names(context: &UpContext<'_>, plan: &ComposePlan, engine: Option<&Path>) -> Result<(), CliError> {
    let UpContext { connection, namespace, choice, stored, .. } = *context;
    let client = &connection.client;

    let mut missing = Vec::new();
    let used = plan.external_objects.iter().filter(|external| !external.services.is_empty());
    for external in used.filter(|external| choice.needs(&external.services)) {
        let is_missing = if_found(client.get_object(external.kind, namespace, &external.name).await)?.is_none();
        let is_claim = external.kind == Kind::PersistentVolumeClaim;
        if is_missing && !(is_claim && docker_data::has_external_volume(context.project, engine, &external.name)) {
            missing.push(external.if_missing.clone());
        }
    }

    if !missing.is_empty() {
        return Err(project::invalid_project_error(ComposeProblems(missing)));
    }

    let mut foreign = Vec::new();
    for object in choice.objects(plan).filter(namespaced) {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let name = objects::name(object);
        match find_by_kind_and_name(stored, object) {
            Some(own) if own.meta().deletion_timestamp.is_some() => {
                let hint = format!("run `up` again when it is gone; see: minictl why {name} -n {namespace}");
                return Err(CliError::failed(format!("{name} is being deleted"), hint));
            }
            Some(_) => {}
            None => {
                foreign.extend(if_found(client.get_object(kind, namespace, &object.meta().name).await)?.map(|_| name))
            }
        }
    }

    if foreign.is_empty() {
        return Ok(());
    }

    Err(CliError::failed(
        format!("the namespace {namespace} has objects that are not the project's: {}", foreign.join(", ")),
        format!(
            "choose another project with -p. If they are meant for it, as after a restore, hand them over: {}",
            stored::hand_over_command(&foreign, namespace)
        ),
    ))
}

/// Validates each write with a server-side dry run, which requires the namespace to exist. Returns the objects as they
/// would be stored, except those that would be deleted first.
pub async fn writes(
    writer: &ProjectWriter<'_>,
    planned: impl Iterator<Item = &Object>,
) -> Result<Vec<Object>, CliError> {
    let checks = planned.filter(namespaced).map(|object| write(writer, object));
    // The warnings would mention objects that `up` is about to create. The real writes return the relevant ones.
    let results: Vec<_> = WITHOUT_WARNINGS.scope((), stream::iter(checks).buffered(CHECKS_AT_ONCE).collect()).await;

    let mut accepted = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(object) => accepted.extend(object),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() {
        return Ok(accepted);
    }

    // A missing permission gives nearly the same error for each object.
    let (denials, others): (Vec<&CliError>, Vec<&CliError>) =
        errors.iter().partition(|error| matches!(error, CliError::Client(ClientError::Denied { .. })));
    others.into_iter().chain(denials.first().copied()).for_each(console::report);
    if denials.len() > 1 {
        print_note!("{} more objects are denied too. `up` needs at least the role edit", denials.len() - 1);
    }

    Err(CliError::FailedWithoutHint("the API server refuses the project, so no service was changed".to_owned()))
}

async fn write(writer: &ProjectWriter<'_>, object: &Object) -> Result<Option<Object>, CliError> {
    let old = find_by_kind_and_name(writer.stored, object);
    if old.is_some_and(|old| object.kind_of() == Some(Kind::Job) || needs_new_service(old, object)) {
        // The stored object will be deleted first. Until then it occupies the name and part of the quota.
        return match writer.connection.client.create_object(object.clone(), true).await {
            Err(error @ ClientError::Invalid { .. }) => Err(error.into()),
            _ => Ok(None),
        };
    }

    let applied = apply::apply_built_in(writer.connection, object, writer.apply_options(object, true)).await?;
    Ok(Some(applied.object))
}
