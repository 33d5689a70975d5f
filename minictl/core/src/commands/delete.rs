//! `delete`: removes objects or marks them for deletion, and waits until they are gone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::{ArgAction, Args, ValueEnum};
use minipod_client::{DeleteOptions, HttpRequest};
use minipod_proto::Kind;
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{Document, Node, Object, ObjectMeta};

use crate::args::{dry_run, dry_run_note, duration_or_unlimited};
use crate::connection::Connection;
use crate::console::{self, print, print_stderr, print_warning};
use crate::error::{CliError, if_found};
use crate::resources::{self, HttpResource, ResourceCatalog};
use crate::targets::{self, ChosenObject, SelectArgs};
use crate::view::text;
use crate::{manifests, waiting};

/// Polling interval for a deleted custom resource that still has finalizers.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of `minictl delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Resources to delete: KIND NAME…, KIND/NAME…, or KIND with -l or --all.
    #[arg(value_name = "KIND [NAME]", required_unless_present = "files")]
    pub targets: Vec<String>,
    /// In all namespaces.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Label selector, such as app=web,tier!=db or 'env in (a,b)'.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Field selector, such as spec.nodeName=node-a or status.phase=Pending.
    #[arg(long, value_name = "SELECTOR")]
    pub(crate) field_selector: Option<String>,
    /// Delete the resources in a manifest file, a directory, or - for stdin. -l filters them.
    #[arg(short, long = "filename", value_name = "FILE", conflicts_with = "targets")]
    pub files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Delete all resources of the given kind in the namespace.
    #[arg(long)]
    pub all: bool,
    /// Seconds between SIGTERM and SIGKILL [default: the pod's grace period]. 0 is treated as 1 without --force.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(i64).range(0..))]
    pub grace_period: Option<i64>,
    /// Same as --grace-period=1.
    #[arg(long, conflicts_with_all = ["grace_period", "force"])]
    pub now: bool,
    /// Remove the resources immediately, even if their nodes are unreachable.
    #[arg(long)]
    pub force: bool,
    /// Cascading deletion strategy for dependents, such as the pods of a Deployment.
    #[arg(long, value_enum, value_name = "STRATEGY", num_args = 0..=1, require_equals = true,
        default_value = "background", default_missing_value = "background")]
    pub(crate) cascade: Cascade,
    /// Wait until the resources are gone.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_name = "BOOL")]
    pub wait: bool,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    pub timeout: Duration,
    /// Treat a missing resource as success.
    #[arg(long)]
    pub(crate) ignore_not_found: bool,
    /// Only print what would be deleted.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

impl DeleteArgs {
    /// The flags are not a [`SelectArgs`] themselves, because that cannot tell an empty selector from none.
    fn select(&self) -> SelectArgs {
        SelectArgs {
            all_namespaces: self.all_namespaces,
            selector: self.selector.clone().unwrap_or_default(),
            field_selector: self.field_selector.clone().unwrap_or_default(),
        }
    }

    /// The dry-run query parameter. It is omitted if the value is empty.
    fn dry_run_parameter(&self) -> (&'static str, &'static str) {
        ("dryRun", if self.dry_run { "All" } else { "" })
    }

    fn waits(&self) -> bool {
        self.wait && !self.dry_run
    }
}

/// Kubernetes' `propagationPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Cascade {
    /// Delete dependents after their owner.
    #[value(alias = "true")]
    Background,
    /// Delete dependents first, and then their owner.
    Foreground,
    /// Keep dependents, without an owner.
    #[value(alias = "false")]
    Orphan,
}

impl Cascade {
    fn parameter(self) -> (&'static str, &'static str) {
        let policy = match self {
            Cascade::Background => "Background",
            Cascade::Foreground => "Foreground",
            Cascade::Orphan => "Orphan",
        };
        ("propagationPolicy", policy)
    }
}

/// Deletes all objects, then waits for all of them.
pub async fn run(connection: &Connection, options: &DeleteArgs) -> Result<(), CliError> {
    let grace_seconds = grace_seconds(options)?;
    let (objects, custom) = choose(connection, options).await?;
    if options.force && !options.dry_run {
        print_warning!("the objects are removed at once; what runs of them on a node that cannot be reached runs on");
    }

    let all = objects.len() + custom.len();
    let mut errors = Vec::new();
    let mut terminating = Vec::new();

    // Custom resources are deleted first, because their finalizers need an operator that the same manifests may
    // describe.
    let mut catalog = ResourceCatalog::default();
    for object in custom {
        match delete_custom(connection, &mut catalog, &object, options).await {
            Err(CliError::Client(error)) if error.is_not_found() && options.ignore_not_found => {}
            deleted => errors.extend(deleted.err()),
        }
    }

    for chosen in objects {
        let kind = chosen.kind;
        match delete_built_in(connection, &chosen, grace_seconds, options).await {
            Ok(left) => {
                let how = if options.force { " (force)" } else { "" };
                let what = format!("{} {:?}", kind.name().to_ascii_lowercase(), text::line(&chosen.name));
                print(&format!("{what} deleted{how}{}\n", dry_run_note(options.dry_run)))?;
                terminating.extend(left.map(|object| (kind, object)));
            }
            Err(CliError::Client(error)) if error.is_not_found() && options.ignore_not_found => {}
            Err(error) => errors.push(error),
        }
    }

    if options.waits() {
        wait(connection, options, terminating).await?;
    }
    console::report_all(errors, all)
}

/// The grace period for the request, in seconds; `None` for the object's own. 0 removes an object even if its node is
/// unreachable, so only `--force` sends 0.
fn grace_seconds(options: &DeleteArgs) -> Result<Option<i64>, CliError> {
    match (options.force, options.grace_period) {
        (true, None | Some(0)) => Ok(Some(0)),
        (true, Some(_)) => Err(CliError::usage("--force leaves no time to end", "leave out one of them")),
        (false, None) => Ok(options.now.then_some(1)),
        (false, Some(seconds)) => Ok(Some(seconds.max(1))),
    }
}

/// The objects from the manifests, or those given by name or selector. Returns the built-in objects and the custom
/// resources separately.
async fn choose(connection: &Connection, options: &DeleteArgs) -> Result<(Vec<ChosenObject>, Vec<Object>), CliError> {
    if !options.files.is_empty() {
        let objects = select_from_manifests(connection, options)?;
        let (known, custom): (Vec<_>, _) = objects.into_iter().partition(|object| object.kind_of().is_some());
        return Ok((known.into_iter().filter_map(ChosenObject::of).collect(), custom));
    }

    let select = options.select();
    let chosen = match resources::custom(connection, &options.targets).await {
        None => (targets::choose(connection, &options.targets, &select, options.all).await?, Vec::new()),
        Some((resource, names)) => {
            targets::check_choice(&resource.plural, &names, &select, options.all)?;
            let named = |name: String| {
                let metadata = Some(ObjectMeta { name, ..ObjectMeta::default() });
                Document {
                    api_version: resource.api_version.clone(),
                    kind: resource.kind.clone(),
                    metadata,
                    ..Document::default()
                }
                .into()
            };
            match names.is_empty() {
                true => (Vec::new(), resource.objects(connection, &[], &select).await?),
                false => (Vec::new(), names.into_iter().map(named).collect()),
            }
        }
    };
    if chosen.0.is_empty() && chosen.1.is_empty() {
        print_stderr!("nothing is selected");
    }

    Ok(chosen)
}

/// As in kubectl, a label selector applies to the labels in the manifests.
fn select_from_manifests(connection: &Connection, options: &DeleteArgs) -> Result<Vec<Object>, CliError> {
    if options.field_selector.is_some() {
        return Err(CliError::usage("--field-selector does not apply to manifests", "select with -l, or name a kind"));
    }

    let selector = LabelSelector::parse(options.selector.as_deref().unwrap_or_default())
        .map_err(|error| CliError::usage(error.to_string(), "write a selector such as app=web,tier!=db"))?;

    // A blank selector, as from an unset shell variable, would match every object.
    if options.selector.is_some() && selector.is_everything() {
        return Err(CliError::usage("the selector is empty", "write one such as app=web, or leave out -l"));
    }

    let mut objects = manifests::read_with_custom(connection, &options.files, options.recursive)?;
    objects.retain(|object| selector.matches(&object.meta().labels));
    if objects.is_empty() {
        print_stderr!("nothing is selected");
    }

    Ok(objects)
}

/// Deletes an object of a built-in kind. Returns the object if it is not gone yet.
async fn delete_built_in(
    connection: &Connection,
    chosen: &ChosenObject,
    grace_seconds: Option<i64>,
    options: &DeleteArgs,
) -> Result<Option<Object>, CliError> {
    let ChosenObject { kind, namespace, name, .. } = chosen;
    if options.cascade == Cascade::Background && !options.dry_run {
        let how = DeleteOptions { grace_seconds, ..DeleteOptions::default() };
        let (object, is_gone) = connection.client.delete_object(*kind, namespace, name, &how).await?;
        return Ok((!is_gone).then_some(object));
    }

    // Only the Kubernetes HTTP API supports dry runs and the other propagation policies. There, a path without a name
    // would delete all objects.
    if name.is_empty() {
        return Err(CliError::usage(format!("a {kind} has no name"), "name the object that you want to delete"));
    }

    let resource = HttpResource::of(*kind);
    let grace = grace_seconds.map(|seconds| seconds.to_string()).unwrap_or_default();
    let parameters = [options.cascade.parameter(), options.dry_run_parameter(), ("gracePeriodSeconds", grace.as_str())];
    let path = resource.path(namespace, name, &parameters);
    let request = HttpRequest { method: "DELETE", ..HttpRequest::get(path) };
    let left = resource.send(connection, "delete", name, &request).await?;
    if left["metadata"]["deletionTimestamp"].is_null() { Ok(None) } else { resources::object(&left).map(Some) }
}

/// Deletes a custom resource. Unless `--wait` is false, waits until its finalizers are done.
async fn delete_custom(
    connection: &Connection,
    catalog: &mut ResourceCatalog,
    object: &Object,
    options: &DeleteArgs,
) -> Result<(), CliError> {
    let (resource, namespace) = catalog.resource_and_namespace(connection, object).await?;
    let name = &object.meta().name;
    if name.is_empty() {
        return Err(CliError::usage(format!("a {} has no name", resource.kind), "give it one in metadata.name"));
    }

    let path = resource.path(&namespace, name, &[options.cascade.parameter(), options.dry_run_parameter()]);
    let delete = HttpRequest { method: "DELETE", ..HttpRequest::get(path) };
    let mut left = resource.send(connection, "delete", name, &delete).await?;
    let what = format!("{} {:?}", resource.kind.to_ascii_lowercase(), text::line(name));
    let start = Instant::now();
    print(&format!("{what} deleted{}\n", dry_run_note(options.dry_run)))?;

    while options.waits() && !left["metadata"]["deletionTimestamp"].is_null() {
        if !options.timeout.is_zero() && start.elapsed() > options.timeout {
            let last = format!("it has the finalizers {}", left["metadata"]["finalizers"]);
            return Err(CliError::Waited {
                what: format!("the end of {what}"),
                seconds: options.timeout.as_secs(),
                last,
            });
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        left = if_found(resource.get(connection, &namespace, name).await)?.unwrap_or_default();
    }

    Ok(())
}

/// Waits until all of these objects are gone.
async fn wait(connection: &Connection, options: &DeleteArgs, terminating: Vec<(Kind, Object)>) -> Result<(), CliError> {
    let deadline = waiting::deadline(options.timeout);
    warn_of_unreachable_nodes(connection, &terminating).await;
    for (kind, object) in terminating {
        let meta = object.meta();
        if let Some(last) = waiting::for_deletion(connection, kind, meta, deadline).await? {
            let what = format!("the end of {} {:?}", kind.name().to_ascii_lowercase(), meta.name);
            return Err(CliError::Waited { what, seconds: options.timeout.as_secs(), last });
        }
    }

    Ok(())
}

/// Warns about unreachable ("silent") nodes that have pods to terminate, because the wait may then never finish.
async fn warn_of_unreachable_nodes(connection: &Connection, terminating: &[(Kind, Object)]) {
    let nodes: BTreeSet<&str> = terminating.iter().filter_map(|(_, object)| object.as_pod()?.node_name()).collect();
    for name in nodes {
        // An error does not matter here, because this is only a warning. The wait that follows queries the server again
        // and reports errors.
        let Ok(node) = connection.client.get::<Node>("", name).await else { continue };
        if minipod_proto::node_loss::is_marked_silent(&node) {
            let name = text::line(name);
            print_stderr!(
                "node {name} is unreachable: its pods go when it is back, or with --force, and may run on there"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args;

    #[test]
    fn flags_determine_the_grace_period() {
        for (words, expected) in [
            ("", Some(None)),
            ("--grace-period=5", Some(Some(5))),
            ("--grace-period=0", Some(Some(1))),
            ("--now", Some(Some(1))),
            ("--force", Some(Some(0))),
            ("--force --grace-period=0", Some(Some(0))),
            ("--force --grace-period=3", None),
            ("--force --now", None),
            ("--now --grace-period=3", None),
        ] {
            let options = args::parse::<DeleteArgs>(&format!("pod a {words}"));
            let grace = options.ok().and_then(|options| grace_seconds(&options).ok());
            assert_eq!(grace, expected, "{words}");
        }
    }
}
