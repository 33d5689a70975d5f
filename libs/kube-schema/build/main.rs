//! Turns the Kubernetes .proto files into the two files that `src/table.rs` reads. `table.txt` has a line for each
//! message, and one for each of its fields. `texts.txt` has the description of each of these lines, as a JSON string.

mod definitions;
#[path = "../src/facts.rs"]
#[allow(dead_code, reason = "the build only checks the words of the facts")]
mod facts;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::{env, fs};

use definitions::{Definition, Failure, FieldDefinition};

fn main() -> Result<(), Failure> {
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-changed=own");
    for line in facts::FACTS.lines() {
        facts::read_facts(line);
    }

    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut table = String::new();
    let mut texts = String::new();
    for message in definitions::messages(&out)? {
        write_message(&message, &mut table, &mut texts)?;
    }

    fs::write(out.join("table.txt"), table)?;
    Ok(fs::write(out.join("texts.txt"), texts)?)
}

fn write_message(message: &Definition, table: &mut String, texts: &mut String) -> Result<(), Failure> {
    writeln!(table, "{} {}", message.name, marker(&message.comment, "structType"))?;
    writeln!(texts, "{}", description(&message.comment))?;
    for FieldDefinition { name, number, shape, value, comment } in &message.fields {
        let markers =
            ["patchStrategy", "patchMergeKey", "listType", "listMapKey", "mapType"].map(|name| marker(comment, name));
        writeln!(table, " {name} {number} {shape} {value} {}", markers.join(" "))?;
        writeln!(texts, "{}", description(comment))?;
    }
    Ok(())
}

/// The comma-separated values of all `+NAME=VALUE` marker lines in a comment.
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
