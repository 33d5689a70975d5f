//! Errors and warnings about Compose files, and their source locations.

use std::{fmt, sync::Arc};

/// A line of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileLocation {
    /// The file as shown in messages: relative to the working directory if it is below it. Empty for the command line.
    pub file: Arc<str>,
    /// The 1-based line number, or 0 for the whole file.
    pub line: u32,
}

impl FileLocation {
    /// Another line of the same file.
    pub(crate) fn at_line(&self, line: usize) -> Self {
        Self { file: self.file.clone(), line: u32::try_from(line).unwrap_or(u32::MAX) }
    }
}

impl fmt::Display for FileLocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(out, "{}", self.file),
            line => write!(out, "{}:{line}", self.file),
        }
    }
}

/// An error or a warning, such as `compose.yaml:7: services.web.ports: found "80:x", want ...`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ComposeProblem {
    /// The file and the line.
    pub location: FileLocation,
    /// The path of keys, such as `services.web.ports`. May be empty.
    pub key: String,
    /// What is wrong and what is expected. Never contains the value of a variable.
    pub message: String,
}

impl ComposeProblem {
    /// Creates a problem for the key at this location.
    pub fn new(location: &FileLocation, key: impl Into<String>, message: impl Into<String>) -> Self {
        Self { location: location.clone(), key: key.into(), message: message.into() }
    }
}

/// Writes one line. Control characters appear as escapes, because names and keys come from the files.
impl fmt::Display for ComposeProblem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = self.location.to_string();
        let parts: Vec<&str> =
            [location.as_str(), &self.key, &self.message].into_iter().filter(|part| !part.is_empty()).collect();
        for character in parts.join(": ").chars() {
            if character.is_control() {
                write!(out, "{}", character.escape_default())?
            } else {
                write!(out, "{character}")?
            }
        }
        Ok(())
    }
}

/// All errors of a project, sorted by file and line. Displays one error per line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComposeProblems(pub Vec<ComposeProblem>);

impl fmt::Display for ComposeProblems {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        out.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for ComposeProblems {}

/// Quotes a string and truncates it to 60 characters.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// A hint such as `; did you mean image?` if a known name differs from `name` in a few characters.
pub(crate) fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    // The limits bound the running time, which grows with the product of both lengths and the number of names.
    let name = Some(name).filter(|name| name.len() <= 40)?.to_ascii_lowercase();
    let similar = known.take(200).filter(|known| known.len().abs_diff(name.len()) <= 3);
    let (distance, nearest) = similar.map(|known| (strsim::osa_distance(&name, known), known)).min()?;
    (distance <= (name.len() / 3).min(3)).then(|| format!("; did you mean {nearest}?"))
}
