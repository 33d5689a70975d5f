//! Validates one entry of a CustomResourceDefinition's `spec.versions`.

use std::collections::HashSet;

use minipod_kube_schema::{elements, text};
use minipod_proto::problem::{Problem, Reason};
use serde_json::Value as Json;

use super::{content, structure};
use crate::path::{self, Path};

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const MAX_SELECTABLE_FIELDS: usize = 8;
const MAX_WARNING_BYTES: usize = 256;

/// Validates an element of `spec.versions`. Call it within `cel::on_large_stack`.
pub fn problems(at: Path, version: &Json) -> Vec<Problem> {
    let schema = &version["schema"]["openAPIV3Schema"];
    let at_schema = at.field("schema.openAPIV3Schema");
    if schema.is_null() {
        return vec![Problem::required(at_schema, "schemas are required")];
    }

    let mut problems = structure::problems(at_schema, schema, version["subresources"]["status"].is_object());
    if problems.is_empty() {
        problems = content::problems(at_schema, schema);
    }

    if let Some(warning) = version["deprecationWarning"].as_str() {
        let is_line = (1..=MAX_WARNING_BYTES).contains(&warning.len()) && !warning.contains(char::is_control);
        if version["deprecated"] != true || !is_line {
            let why = format!("want one line of at most {MAX_WARNING_BYTES} bytes, and deprecated: true");
            problems.push(Problem::invalid(at.field("deprecationWarning"), warning, why));
        }
    }

    check_scale(&mut problems, at.field("subresources.scale"), &version["subresources"]["scale"]);
    for (index, column) in elements(&version["additionalPrinterColumns"]).iter().enumerate() {
        check_column(&mut problems, at.field("additionalPrinterColumns").index(index), column);
    }

    check_selectable(&mut problems, at.field("selectableFields"), elements(&version["selectableFields"]), schema);
    problems
}

fn check_scale(problems: &mut Vec<Problem>, at: Path, scale: &Json) {
    let parents: [(&str, &[&str]); 3] = [
        ("specReplicasPath", &[".spec"]),
        ("statusReplicasPath", &[".status"]),
        ("labelSelectorPath", &[".spec", ".status"]),
    ];

    for (name, parents) in parents {
        let path = text(&scale[name]);
        let is_below = |parent: &&str| path.strip_prefix(parent).is_some_and(|rest| rest.starts_with('.'));
        if !path.is_empty() && !parents.iter().any(is_below) {
            let why = format!("should be a json path under {}", parents.join(" or "));
            problems.push(Problem::invalid(at.field(name), path, why));
        }
    }
}

fn check_column(problems: &mut Vec<Problem>, at: Path, column: &Json) {
    for (name, allowed) in [("type", &COLUMN_TYPES[..]), ("format", &COLUMN_FORMATS[..])] {
        if let Some(found) = column[name].as_str().filter(|found| !allowed.contains(found)) {
            problems.push(Problem::invalid(at.field(name), found, format!("must be one of {}", allowed.join(","))));
        }
    }
    if !text(&column["jsonPath"]).starts_with('.') {
        let why = "must be a simple json path starting with .";
        problems.push(Problem::invalid(at.field("jsonPath"), &column["jsonPath"], why));
    }
}

fn check_selectable(problems: &mut Vec<Problem>, at: Path, fields: &[Json], schema: &Json) {
    if fields.len() > MAX_SELECTABLE_FIELDS {
        let details = format!("{}: must have at most {MAX_SELECTABLE_FIELDS} items", fields.len());
        problems.push(Problem::with_reason(at, Reason::TooMany, details));
    }

    let mut seen = HashSet::new();
    for (index, field) in fields.iter().enumerate() {
        let path = text(&field["jsonPath"]);
        let at = at.index(index);
        let why = match path::resolve(schema, path).filter(|_| !path.contains('[')) {
            None => "is an invalid path: want a field of the schema, such as .spec.color",
            Some(_) if path.starts_with(".metadata.") => "must not point to fields in metadata",
            Some(found) if !matches!(text(&found.schema["type"]), "string" | "boolean" | "integer") => {
                "must point to a field of type string, boolean or integer"
            }
            Some(_) => {
                problems.extend((!seen.insert(path)).then(|| Problem::duplicate(at.field("jsonPath"), path)));
                continue;
            }
        };
        problems.push(Problem::invalid(at.field("jsonPath"), path, why));
    }
}
