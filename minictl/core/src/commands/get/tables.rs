//! Table output for `minictl get`: each kind's built-in table, or a single table with custom columns.

use std::collections::BTreeMap;

use minipod_proto::Kind;
use minipod_proto::v1::{Object, Time};

use super::args::GetArgs;
use crate::args::Format;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::Target;
use crate::view::columns;
use crate::view::table::Table;
use minipod_columns::jsonpath::{self, Path};

/// An empty table with the columns for objects of this kind.
pub fn empty(options: &GetArgs, kind: Kind) -> Table {
    match &options.output {
        Some(Format::Columns(columns)) => Table::new(&Vec::from_iter(columns.iter().map(|(title, _)| title))),
        _ => columns::table(kind, options.columns()),
    }
}

/// An object's row for a table created by `empty`.
pub fn row(options: &GetArgs, object: &Object, now: Time) -> Vec<String> {
    match &options.output {
        Some(Format::Columns(columns)) => cells(columns, object),
        _ => columns::row(object, options.columns(), now),
    }
}

/// An object's row in a custom-columns table.
fn cells(columns: &[(String, Path)], object: &Object) -> Vec<String> {
    let json = objects::json(object);
    let cell = |(_, path): &(String, Path)| match path.of(&json) {
        found if found.is_empty() => "<none>".to_owned(),
        found => jsonpath::join(&found, ","),
    };
    columns.iter().map(cell).collect()
}

/// Prints one table per kind, or a single table for all kinds with custom columns.
pub fn print_all(options: &GetArgs, targets: &[Target], found: &[Object]) -> Result<(), CliError> {
    let now = minipod_clock::now().into();
    if matches!(options.output, Some(Format::Columns(_))) {
        let mut table = empty(options, Kind::Pod);
        found.iter().for_each(|object| table.row(row(options, object, now)));
        return print(&table.render(!options.no_headers));
    }

    let mut by_kind: BTreeMap<Kind, Vec<&Object>> = BTreeMap::new();
    for object in found {
        if let Some(kind) = object.kind_of() {
            by_kind.entry(kind).or_default().push(object);
        }
    }

    let mut first = true;
    for target in targets {
        let Some(mut objects) = by_kind.remove(&target.kind) else { continue };
        if target.kind == Kind::Event && options.sort_by.is_none() {
            sort_events(&mut objects);
        }
        let mut table = empty(options, target.kind);
        objects.iter().for_each(|object| table.row(row(options, object, now)));
        let gap = if first { "" } else { "\n" };
        print(&format!("{gap}{}", table.render(!options.no_headers)))?;
        first = false;
    }

    Ok(())
}

/// Sorts events by the time at which they were last seen.
fn sort_events(events: &mut [&Object]) {
    let seen = |object: &&Object| match &object.kind {
        Some(minipod_proto::v1::object::Kind::Event(event)) => {
            columns::last_seen(event).map(|time| (time.seconds, time.nanos))
        }
        _ => None,
    };
    events.sort_by_key(seen);
}
