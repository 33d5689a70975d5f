//! The `-o` flag, which selects a command's output format.

use std::str::FromStr;

use clap::{Args, ValueEnum};
use minipod_columns::jsonpath::{Path, Template};

/// The error for an unknown format.
const FORMATS: &str = "want wide, json, yaml, name, jsonpath=TEMPLATE or custom-columns=TITLE:PATH,…";

/// How objects are printed.
#[derive(Debug, Clone, PartialEq)]
pub enum Format {
    /// One of the formats without parameters.
    Simple(SimpleFormat),
    /// A JSONPath template.
    Path(Template),
    /// A table with the user's own columns. Each column has a title and the path of its value.
    Columns(Vec<(String, Path)>),
}

/// A format without parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SimpleFormat {
    /// A table with more columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
    /// kind/name, one per line.
    Name,
}

/// The output format of a scheduling explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExplanationFormat {
    /// Every node.
    Wide,
    /// JSON.
    Json,
}

/// The `-o` value of commands that print a table, a wide table or JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WideFormat {
    /// More columns.
    Wide,
    /// JSON.
    Json,
}

/// The `-o` value of commands whose only alternative format is JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum JsonFormat {
    /// JSON.
    Json,
}

/// The `-o` flag of commands whose only alternative format is JSON.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct JsonArgs {
    /// Output format [default: text].
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<JsonFormat>,
}

impl JsonArgs {
    /// Whether the user has asked for JSON.
    pub fn is_json(self) -> bool {
        self.output.is_some()
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some(("jsonpath", template)) => Template::parse(template).map(Format::Path),
            Some(("custom-columns", columns)) => {
                let columns: Vec<_> = split(columns).into_iter().map(column).collect::<Result<_, _>>()?;
                Ok(Format::Columns(columns))
            }
            _ => <SimpleFormat as clap::ValueEnum>::from_str(text, false)
                .map(Format::Simple)
                .map_err(|_| FORMATS.to_owned()),
        }
    }
}

/// Splits the value of `custom-columns` at commas, except those inside brackets or parentheses.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for (index, c) in text.char_indices() {
        match c {
            '[' | '(' => depth += 1,
            ']' | ')' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                parts.extend(text.get(start..index));
                start = index + 1;
            }
            _ => {}
        }
    }

    parts.extend(text.get(start..));
    parts
}

fn column(text: &str) -> Result<(String, Path), String> {
    let wrong = || format!("{text:?} is no column: want TITLE:PATH, such as IP:.status.podIP");
    let (title, path) = text.split_once(':').filter(|(title, _)| !title.is_empty()).ok_or_else(wrong)?;
    Ok((title.to_owned(), Path::parse(path)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_read() {
        assert_eq!("wide".parse(), Ok(Format::Simple(SimpleFormat::Wide)));
        assert!(matches!("jsonpath={.metadata.name}".parse(), Ok(Format::Path(_))));
        let columns: Format =
            "custom-columns=NAME:.metadata.name,READY:{.status.conditions[?(@.type=='a,b')].status}".parse().unwrap();
        assert!(matches!(columns, Format::Columns(columns) if columns.len() == 2 && columns[1].0 == "READY"));

        for (wrong, part) in [
            ("", "want wide, json"),
            ("xml", "want wide, json"),
            ("jsonpath={.a", "not closed"),
            ("custom-columns=", "is no column"),
            ("custom-columns=NAME", "TITLE:PATH"),
            ("custom-columns=NAME:", "is empty"),
        ] {
            let error = wrong.parse::<Format>().expect_err(wrong);
            assert!(error.contains(part), "{wrong}: {error}");
        }
    }
}
