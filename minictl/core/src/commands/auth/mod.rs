//! `minictl auth`: shows the current user and their permissions, and reconciles RBAC roles and bindings.

mod reconcile;

use clap::{Args, Subcommand};
use minipod_proto::v1::CanIRequest;
use serde::Serialize;

use crate::args::{JsonArgs, ResourceName};
use crate::connection::Connection;
use crate::console::{print, print_json, print_stderr};
use crate::error::CliError;
use crate::view::{json, text};

/// The subcommands of `minictl auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Print your username and groups.
    Whoami(JsonArgs),
    /// Check whether an action is allowed. Exits with 1 if it is not.
    CanI(CanIArgs),
    /// Create RBAC roles and bindings from manifests, or add their missing rules and subjects.
    Reconcile(reconcile::ReconcileArgs),
}

/// The arguments of `minictl auth can-i`.
#[derive(Debug, Args)]
pub struct CanIArgs {
    /// API verb: get, list, watch, create, update, patch or delete.
    verb: String,
    /// Resource type, optionally with a name, such as pods, pods/web or roles.rbac.authorization.k8s.io.
    resource: String,
    /// Subresource, such as log, exec or status.
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Check the action in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Suppress output and only set the exit code.
    #[arg(short, long, conflicts_with = "output")]
    quiet: bool,
    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Serialize)]
struct IdentityJson<'a> {
    user: &'a str,
    groups: &'a [String],
}

#[derive(Serialize)]
struct PermissionJson<'a> {
    allowed: bool,
    reason: Option<&'a str>,
}

/// Runs a subcommand of `auth`.
pub async fn run(connection: &Connection, command: &AuthCommand) -> Result<(), CliError> {
    match command {
        AuthCommand::Whoami(output) => {
            let who = connection.client.who_am_i().await?;
            if output.is_json() {
                return print_json(&IdentityJson { user: &who.user, groups: &who.groups });
            }

            let groups: Vec<_> = who.groups.iter().map(|group| text::line(group)).collect();
            print(&format!("user:   {}\ngroups: {}\n", text::line(&who.user), groups.join(", ")))
        }
        AuthCommand::CanI(options) => can_i(connection, options).await,
        AuthCommand::Reconcile(options) => reconcile::run(connection, options).await,
    }
}

async fn can_i(connection: &Connection, options: &CanIArgs) -> Result<(), CliError> {
    let request = request(options, connection.scope(options.all_namespaces));
    let response = connection.client.can_i(&request).await?;
    if options.output.is_json() {
        print_json(&PermissionJson { allowed: response.allowed, reason: json::non_empty(&response.reason) })?;
    } else if !options.quiet {
        print(if response.allowed { "yes\n" } else { "no\n" })?;
        // The reason goes to standard error, because scripts compare standard output with `no`.
        if !response.reason.is_empty() {
            print_stderr!("{}", text::line(&response.reason));
        }
    }

    if response.allowed { Ok(()) } else { Err(CliError::Exit(1)) }
}

/// Builds the request for the API server from the arguments of `can-i`.
fn request(options: &CanIArgs, namespace: &str) -> CanIRequest {
    let (resource, name) = options.resource.split_once('/').unwrap_or((&options.resource, ""));
    let ResourceName { plural, group, is_namespaced } = ResourceName::parse(resource);
    CanIRequest {
        verb: options.verb.to_ascii_lowercase(),
        group,
        resource: plural,
        subresource: options.subresource.clone(),
        namespace: if is_namespaced { namespace.to_owned() } else { String::new() },
        name: name.to_owned(),
        ..CanIRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_resolved_by_every_alias() {
        for (given, found) in [
            ("pods", "/pods//n"),
            ("Pod/web", "/pods/web/n"),
            ("po", "/pods//n"),
            ("pdb", "policy/poddisruptionbudgets//n"),
            ("nodes", "/nodes//"),
            ("roles.rbac.authorization.k8s.io", "rbac.authorization.k8s.io/roles//n"),
            ("widgets", "/widgets//n"),
        ] {
            let options = CanIArgs {
                output: JsonArgs::default(),
                verb: "Get".into(),
                resource: given.into(),
                subresource: String::new(),
                all_namespaces: false,
                quiet: false,
            };
            let request = request(&options, "n");
            let shown = format!("{}/{}/{}/{}", request.group, request.resource, request.name, request.namespace);
            assert_eq!((request.verb.as_str(), shown.as_str()), ("get", found), "{given}");
        }
    }
}
