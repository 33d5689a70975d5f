//! `get`: prints objects as a table, as JSON or YAML, once or after each change.

mod args;
mod custom;
mod sort;
mod tables;
mod watch;

pub use args::GetArgs;

use minipod_client::ClientError;
use minipod_proto::Kind;
use minipod_proto::v1::Object;

use crate::args::{Format, SimpleFormat};
use crate::connection::Connection;
use crate::console::{self, print_stderr, print_warning};
use crate::error::CliError;
use crate::resources;
use crate::targets::{self, Target};
use crate::view::text;

/// Prints the chosen objects, or watches them.
pub async fn run(connection: &Connection, options: &GetArgs) -> Result<(), CliError> {
    if let Some((resource, names)) = resources::custom(connection, &options.target.targets).await {
        return custom::run(connection, options, &resource, &names).await;
    }

    let named = targets::parse(&options.target.targets)?;
    let targets = if options.shows_all_kinds() { with_all_kinds(&named) } else { named.clone() };
    targets.iter().for_each(Target::warn_if_idle);
    if options.watch || options.watch_only {
        let [target] = targets.as_slice() else {
            return Err(CliError::usage(
                "only one kind can be watched at a time",
                "watch each in a terminal of its own",
            ));
        };
        return watch::run(connection, options, target).await;
    }

    if options.output_watch_events {
        return Err(CliError::usage("--output-watch-events is about changes", "add -w, or --watch-only"));
    }

    let mut found = Vec::new();
    let mut missing = Vec::new();
    for target in &targets {
        if target.names.is_empty() {
            let query = options.target.select.query(connection, target.kind);
            match connection.client.list_objects(target.kind, &query).await {
                Ok(list) => found.extend(list.items),
                // A kind that is only included through `all` does not fail the command: the user may lack permission,
                // or the kind may not support the field selector.
                Err(error @ (ClientError::Denied { .. } | ClientError::Invalid { .. })) if !named.contains(target) => {
                    print_warning!("{} are left out: {error}", target.kind.plural());
                }
                Err(error) => return Err(error.into()),
            }
            continue;
        }

        options.check_names_only()?;
        for name in &target.names {
            match connection.get(target.kind, name).await {
                Ok(object) => found.push(object),
                Err(error) if error.is_not_found() => missing.push(CliError::from(error)),
                Err(error) => return Err(error.into()),
            }
        }
    }

    if let Some(path) = &options.sort_by {
        sort::sort(&mut found, path);
    }
    if options.ignore_not_found {
        missing.clear();
    }

    // If the user named one object and it does not exist, minictl prints only the error. An empty list is printed,
    // because `-o json` must give JSON even then.
    let is_single = matches!(targets.as_slice(), [Target { names, .. }] if names.len() == 1);
    if !is_single || !found.is_empty() {
        show(connection, options, &targets, &found, is_single)?;
    }

    // With a total of 1, `report_all` returns the error itself instead of "1 of N failed". That is clearer when only
    // one object is missing.
    let all = if missing.len() == 1 { 1 } else { missing.len() + found.len() };
    console::report_all(missing, all)
}

/// The kinds in kubectl's `all`, followed by the other kinds on the command line.
fn with_all_kinds(named: &[Target]) -> Vec<Target> {
    let all = Kind::ALL.into_iter().filter(|kind| kind.is_in_all()).map(|kind| Target { kind, names: Vec::new() });
    all.chain(named.iter().filter(|target| !target.kind.is_in_all()).cloned()).collect()
}

/// Prints the objects in the `-o` format. `is_single` is true if the user specified exactly one object. That object is
/// then printed by itself, not as a list.
fn show(
    connection: &Connection,
    options: &GetArgs,
    targets: &[Target],
    found: &[Object],
    is_single: bool,
) -> Result<(), CliError> {
    match &options.output {
        Some(Format::Simple(SimpleFormat::Wide) | Format::Columns(_)) | None => {
            tables::print_all(options, targets, found)?;
            if found.is_empty() && targets.iter().all(|target| target.names.is_empty()) {
                let scope =
                    if options.target.select.all_namespaces || !targets.iter().any(|target| target.kind.namespaced()) {
                        String::new()
                    } else {
                        format!(" in namespace {}", text::line(&connection.namespace))
                    };
                print_stderr!("nothing found{scope}");
            }
            Ok(())
        }
        Some(format) => console::print_objects(format, found, is_single),
    }
}
