//! Reads the scheduling simulator's jobs and nodes from trace files.

mod csv;
mod swf;

pub use csv::{Nodes, nodes, pods};
pub use swf::{Record, Swf, swf};

/// Maximum number of invalid values that an error message lists. A file in the wrong format has one on every line.
const MAX_LISTED_PROBLEMS: usize = 10;

/// An invalid value in a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {field}: {value:?}: want {want}")]
pub struct Problem {
    /// The line number, starting at 1.
    pub line: usize,
    /// Name of the field.
    pub field: String,
    /// The value in the file.
    pub value: String,
    /// The expected form.
    pub want: &'static str,
}

/// All invalid values in a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", list(.0))]
pub struct ReadError(pub Vec<Problem>);

fn list(problems: &[Problem]) -> String {
    let mut lines: Vec<String> = problems.iter().take(MAX_LISTED_PROBLEMS).map(Problem::to_string).collect();
    if problems.len() > MAX_LISTED_PROBLEMS {
        lines.push(format!("and {} more", problems.len() - MAX_LISTED_PROBLEMS));
    }
    lines.join("\n")
}

/// Returns the value, or all problems if there are any.
fn into_result<T>(problems: Vec<Problem>, value: T) -> Result<T, ReadError> {
    if problems.is_empty() { Ok(value) } else { Err(ReadError(problems)) }
}
