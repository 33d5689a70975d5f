//! `auth reconcile`: creates the roles and bindings in manifests, or adds their missing rules and subjects. Unlike
//! `apply`, it keeps the rules and subjects that others have added, and it can change a binding's role.

use clap::{ArgAction, Args};
use minipod_client::{Client, DeleteOptions};
use minipod_identity::rbac::reconcile::{extended_binding, extended_role, is_autoupdate_disabled};
use minipod_identity::rbac::{ClusterRole, ClusterRoleBinding};
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde::de::DeserializeOwned;

use crate::args::{dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{self, print, print_warning};
use crate::error::{CliError, if_found};
use crate::{manifests, objects};

/// The kinds, in processing order. Roles come first, because most users may bind only a role that exists.
const KINDS: [Kind; 4] = [Kind::ClusterRole, Kind::Role, Kind::ClusterRoleBinding, Kind::RoleBinding];

#[derive(Debug, Args)]
pub struct ReconcileArgs {
    /// Manifest file, directory of manifests, or - for stdin. Can be repeated.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Remove rules that are not in the role's manifest.
    #[arg(long)]
    remove_extra_permissions: bool,
    /// Remove subjects that are not in the binding's manifest.
    #[arg(long)]
    remove_extra_subjects: bool,
    /// Validate the request on the server without persisting it.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    dry_run: bool,
}

/// The action that brings an existing object in line with its manifest.
enum Step {
    Keep,
    Update(Box<Object>),
    /// A binding's `roleRef` is immutable, so the binding is deleted and recreated.
    Replace,
}

/// Reconciles every role and binding. Continues after an error, and fails at the end.
pub async fn run(connection: &Connection, options: &ReconcileArgs) -> Result<(), CliError> {
    let all = manifests::read(connection, &options.files, options.recursive)?;
    for other in all.iter().filter(|object| object.kind_of().is_none_or(|kind| !KINDS.contains(&kind))) {
        print_warning!("{} is no role and no binding, and is left out", objects::name(other));
    }

    let mut errors = Vec::new();
    let remark = dry_run_note(options.dry_run);
    for kind in KINDS {
        for object in all.iter().filter(|object| object.kind_of() == Some(kind)) {
            match reconcile(&connection.client, kind, manifests::for_creation(object.clone()), options).await {
                Ok(word) => print(&format!("{} {word}{remark}\n", objects::name(object)))?,
                Err(error) => errors.push(error),
            }
        }
    }

    console::report_all(errors, all.len())
}

/// Reconciles one object. Returns the outcome for the user, such as `created` or `unchanged`.
async fn reconcile(
    client: &Client,
    kind: Kind,
    desired: Object,
    options: &ReconcileArgs,
) -> Result<&'static str, CliError> {
    let Some(live) = if_found(client.get_object(kind, &desired.meta().namespace, &desired.meta().name).await)? else {
        return Ok(client.create_object(desired, options.dry_run).await.map(|_| "created")?);
    };

    // A Role is parsed as a ClusterRole, and a RoleBinding as a ClusterRoleBinding. No field is lost that way, so one
    // function serves both kinds.
    let step = match kind {
        _ if is_autoupdate_disabled(live.meta()) => return Ok("unchanged, because its annotation autoupdate is false"),
        Kind::Role | Kind::ClusterRole => for_role(&read(&live)?, read(&desired)?, options.remove_extra_permissions)?,
        _ => for_binding(&read(&live)?, read(&desired)?, options.remove_extra_subjects)?,
    };

    match step {
        Step::Keep => Ok("unchanged"),
        Step::Update(object) => Ok(client.update_object(*object, options.dry_run).await.map(|_| "reconciled")?),
        Step::Replace => {
            // Tries the creation as a dry run first, because the old binding must be kept if the server rejects the new
            // one.
            if let Err(error) = client.create_object(desired.clone(), true).await
                && !error.is_already_exists()
            {
                return Err(error.into());
            }

            if !options.dry_run {
                client
                    .delete_object(kind, &live.meta().namespace, &live.meta().name, &DeleteOptions::default())
                    .await?;
                client.create_object(desired, false).await?;
            }
            Ok("replaced")
        }
    }
}

fn for_role(live: &ClusterRole, desired: ClusterRole, removes_extra: bool) -> Result<Step, CliError> {
    let mut role = live.clone();
    if removes_extra {
        role.aggregation_rule.clone_from(&desired.aggregation_rule);
        if desired.aggregation_rule.is_none() {
            role.rules.clone_from(&desired.rules);
        }
    }

    let extended = extended_role(&role, &desired).map_err(|_| {
        let message =
            format!("clusterrole/{}: only the role or only its manifest has an aggregationRule", live.metadata.name);
        CliError::usage(message, "to follow the manifest, add --remove-extra-permissions")
    })?;
    change(live, &extended.unwrap_or(role))
}

fn for_binding(
    live: &ClusterRoleBinding,
    mut desired: ClusterRoleBinding,
    removes_extra: bool,
) -> Result<Step, CliError> {
    desired.set_defaults();
    let mut binding = live.clone();
    binding.subjects.retain(|subject| !removes_extra || desired.subjects.contains(subject));
    extended_binding(&binding, &desired)
        .map_or(Ok(Step::Replace), |extended| change(live, &extended.unwrap_or(binding)))
}

fn change<T: PartialEq + serde::Serialize>(live: &T, new: &T) -> Result<Step, CliError> {
    Ok(if live == new { Step::Keep } else { Step::Update(Box::new(objects::document(new)?)) })
}

fn read<T: DeserializeOwned>(object: &Object) -> Result<T, CliError> {
    serde_json::from_value(objects::json(object)).map_err(objects::unreadable)
}
