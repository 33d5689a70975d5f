//! Turns the .proto files of Kubernetes into the two files that `src/table.rs` reads. `table.txt` has a line for each
//! message, and one for each of its fields. `texts.txt` has the description of each of these lines, as a JSON string.

mod definitions;
#[path = "../src/facts.rs"]
#[allow(dead_code, reason = "the build only checks the words of the facts")]
mod facts;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

use definitions::{Failure, shape_and_value};
use prost_types::FileDescriptorProto;

fn main() -> Result<(), Failure> {
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-changed=own");
    for line in facts::FACTS.lines() {
        facts::read_facts(line);
    }
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let (mut table, mut texts) = (String::new(), String::new());
    for file in definitions::files(&out)? {
        write_file(&file, &mut table, &mut texts)?;
    }
    fs::write(out.join("table.txt"), table)?;
    Ok(fs::write(out.join("texts.txt"), texts)?)
}

fn write_file(file: &FileDescriptorProto, table: &mut String, texts: &mut String) -> Result<(), Failure> {
    let locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let comments: HashMap<&[i32], &str> = locations.map(|at| (at.path.as_slice(), at.leading_comments())).collect();
    let comment = |path: &[i32]| comments.get(path).copied().unwrap_or_default();
    // A comment's path has the numbers of the fields in descriptor.proto: 4 is `message_type`, and 2 is `field`.
    for (number, message) in (0..).zip(&file.message_type) {
        writeln!(table, "{}.{} {}", file.package(), message.name(), marker(comment(&[4, number]), "structType"))?;
        writeln!(texts, "{}", description(comment(&[4, number])))?;
        for (position, field) in (0..).zip(&message.field) {
            let comment = comment(&[4, number, 2, position]);
            let (shape, value) = shape_and_value(message, field);
            let markers = ["patchStrategy", "patchMergeKey", "listType", "listMapKey", "mapType"]
                .map(|name| marker(comment, name));
            writeln!(table, " {} {} {shape} {value} {}", field.name(), field.number(), markers.join(" "))?;
            writeln!(texts, "{}", description(comment))?;
        }
    }
    Ok(())
}

/// The values of all lines `+NAME=VALUE` of a comment, separated by commas.
fn marker(comment: &str, name: &str) -> String {
    let values =
        comment.lines().filter_map(|line| line.trim().strip_prefix('+')?.strip_prefix(name)?.strip_prefix('='));
    values.collect::<Vec<_>>().join(",")
}

/// A comment without its markers and without the notes for Kubernetes' developers, as a JSON string.
fn description(comment: &str) -> serde_json::Value {
    let lines = comment.lines().map(str::trim).take_while(|line| *line != "---");
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with('+') && !line.starts_with("TODO")).collect();
    let paragraphs = lines.split(|line| line.is_empty()).filter(|lines| !lines.is_empty()).map(|lines| lines.join(" "));
    paragraphs.collect::<Vec<_>>().join("\n\n").into()
}
