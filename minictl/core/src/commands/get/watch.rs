//! `get --watch`: prints objects, and then every change.

use std::time::Duration;

use minipod_client::{ChangeKind, Query};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, manifest};
use serde_json::json;
use tokio::time::sleep;

use super::args::GetArgs;
use super::{sort, tables};
use crate::args::{Format, SimpleFormat};
use crate::connection::Connection;
use crate::console::{self, print, print_stderr};
use crate::error::CliError;
use crate::targets::Target;
use crate::view::table::Table;
use crate::{objects, waiting};

/// Delay before a broken watch reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Prints the objects, then every change, until the user interrupts minictl. After a lost connection, the watch resumes
/// with the first change that was not printed. If the server no longer has that change, all objects are printed again.
pub async fn run(connection: &Connection, options: &GetArgs, target: &Target) -> Result<(), CliError> {
    let mut query = options.target.select.query(connection, target.kind);
    match target.names.as_slice() {
        [] => {}
        [name] => {
            options.check_names_only()?;
            query = query.with_fields(format!("metadata.name={name}"));
        }
        _ => {
            return Err(CliError::usage("only one object can be watched by name", "watch them all, or select with -l"));
        }
    }

    let mut list = connection.client.list_objects(target.kind, &query).await?;
    if let Some(path) = &options.sort_by {
        sort::sort(&mut list.items, path);
    }

    if let [name] = target.names.as_slice()
        && list.items.is_empty()
        && !options.ignore_not_found
    {
        // The named object is not in the list. A direct read fails with "not found", or returns the object if it exists
        // by now.
        list.items.push(connection.client.get_object(target.kind, &query.namespace, name).await?);
    }

    let mut printer = Printer::new(options, target.kind);
    if !options.watch_only {
        printer.print("ADDED", &list.items)?;
    }

    let mut state = State { revision: list.revision, is_broken: false };
    loop {
        match follow(connection, target.kind, &query, &mut state, &mut printer).await {
            Ok(()) => {}
            Err(CliError::Client(error)) if error.is_expired() => {
                print_stderr!("the watch fell behind: showing everything again");
                let list = connection.client.list_objects(target.kind, &query).await?;
                printer.print("ADDED", &list.items)?;
                state.revision = list.revision;
            }
            Err(CliError::Client(error)) if waiting::is_temporary(&error) => {
                // Prints only one message for each outage, however long the outage lasts.
                if !std::mem::replace(&mut state.is_broken, true) {
                    print_stderr!("the watch broke: {error}; resuming");
                }
            }
            Err(error) => return Err(error),
        }
        sleep(RECONNECT_DELAY).await;
    }
}

/// The state of a watch.
struct State {
    /// All changes up to this revision were printed.
    revision: i64,
    /// Whether the connection to the server is broken.
    is_broken: bool,
}

/// Prints changes until the watch breaks or falls behind.
async fn follow(
    connection: &Connection,
    kind: Kind,
    query: &Query,
    state: &mut State,
    printer: &mut Printer<'_>,
) -> Result<(), CliError> {
    let mut watch = connection.client.watch_objects(kind, query, state.revision).await?;
    if std::mem::take(&mut state.is_broken) {
        print_stderr!("the watch goes on");
    }

    while let Some(change) = watch.next().await? {
        state.revision = state.revision.max(change.revision);
        let (event, object) = match &change.kind {
            ChangeKind::Added(object) => ("ADDED", object),
            ChangeKind::Modified(object) => ("MODIFIED", object),
            ChangeKind::Deleted(object) => ("DELETED", object),
            ChangeKind::Bookmark => continue,
        };
        printer.print(event, std::slice::from_ref(object))?;
    }

    Ok(())
}

/// Prints objects as they arrive.
struct Printer<'a> {
    options: &'a GetArgs,
    table: Table,
    /// Whether the header line is still to be printed.
    has_header: bool,
}

impl<'a> Printer<'a> {
    fn new(options: &'a GetArgs, kind: Kind) -> Printer<'a> {
        let table = tables::empty(options, kind);
        let table =
            if options.output_watch_events { table.with_first_column("EVENT", "MODIFIED".len()) } else { table };
        Printer { options, table, has_header: !options.no_headers }
    }

    /// Adds an object to the table. If the output format is not a table, prints the object at once. `event` is ADDED,
    /// MODIFIED or DELETED.
    fn add(&mut self, event: &str, object: &Object) -> Result<(), CliError> {
        let with_event = self.options.output_watch_events;
        let change = || json!({"type": event, "object": objects::json(object)});
        match &self.options.output {
            Some(Format::Simple(SimpleFormat::Json)) if with_event => print(&format!("{:#}\n", change())),
            Some(Format::Simple(SimpleFormat::Yaml)) if with_event => {
                print(&format!("---\n{}", manifest::value_to_yaml(change())))
            }
            Some(Format::Path(template)) if with_event => console::print_escaped(&template.render(&change())),
            Some(Format::Simple(SimpleFormat::Name)) if with_event => {
                print(&format!("{event} {}\n", objects::name(object)))
            }
            Some(Format::Simple(SimpleFormat::Yaml)) => print(&format!("---\n{}", manifest::to_yaml(object))),
            Some(Format::Simple(SimpleFormat::Wide) | Format::Columns(_)) | None => {
                let event = with_event.then(|| event.to_owned());
                self.table.row(event.into_iter().chain(tables::row(self.options, object, minipod_clock::now().into())));
                Ok(())
            }
            Some(format) => console::print_object(format, object),
        }
    }

    /// Prints objects that have the same event type.
    fn print(&mut self, event: &str, objects: &[Object]) -> Result<(), CliError> {
        objects.iter().try_for_each(|object| self.add(event, object))?;
        let rows = self.table.take_rows();
        if rows.is_empty() {
            return Ok(());
        }
        // The header is formatted only now that there are rows, because the rows determine the widths of the columns.
        let header = std::mem::take(&mut self.has_header).then(|| self.table.header());
        header.into_iter().chain(rows).try_for_each(|line| print(&format!("{line}\n")))
    }
}
