//! The output of all commands. Data goes to standard output, and so do progress messages. Errors, warnings and prompts
//! go to standard error.

use std::cell::RefCell;
use std::fmt;
use std::io::{IsTerminal, Write};

use minipod_proto::manifest;
use minipod_proto::v1::Object;
use rustix::termios::tcgetwinsize;
use serde::Serialize;

use crate::args::{Format, SimpleFormat};
use crate::error::CliError;
use crate::objects;
#[doc(hidden)]
pub use crate::view::text::line as escape_line;
use crate::view::{table::Table, text};

/// Prints a line on standard error.
#[macro_export]
macro_rules! print_stderr {
    ($($words:tt)*) => {{
        $crate::console::write_stderr(format_args!($($words)*));
    }};
}

/// Prints a progress message on standard output. Ignores errors, because the work must continue even if the output is
/// closed.
#[macro_export]
macro_rules! print_progress {
    ($($words:tt)*) => {{
        $crate::console::write_progress(format_args!($($words)*));
    }};
}

/// Prints a warning on standard error, as one line with control characters escaped.
#[macro_export]
macro_rules! print_warning {
    ($($words:tt)*) => {
        $crate::console::print_stderr!("warning: {}", $crate::console::escape_line(&format!($($words)*)))
    };
}

/// Prints a note on standard error, as one line with control characters escaped.
#[macro_export]
macro_rules! print_note {
    ($($words:tt)*) => {
        $crate::console::print_stderr!("note: {}", $crate::console::escape_line(&format!($($words)*)))
    };
}

pub use {print_note, print_progress, print_stderr, print_warning};

tokio::task_local! {
    /// The lines captured by [`collect_stderr`].
    static COLLECTED: RefCell<Vec<String>>;
    /// In its scope, progress messages go to standard error, because standard output has data.
    pub static PROGRESS_ON_STDERR: ();
}

/// The work of [`print_progress`].
pub fn write_progress(line: fmt::Arguments<'_>) {
    if PROGRESS_ON_STDERR.try_with(|()| ()).is_ok() {
        write_stderr(line);
    } else {
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}

/// Writes a line to standard error. Ignores errors, because there is no other place to report them.
pub fn write_stderr(line: fmt::Arguments<'_>) {
    if COLLECTED.try_with(|lines| lines.borrow_mut().push(line.to_string())).is_err() {
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

/// Runs `work`, and returns its notes and warnings instead of printing them.
pub async fn collect_stderr<T>(work: impl Future<Output = T>) -> (T, Vec<String>) {
    COLLECTED.scope(RefCell::default(), async { (work.await, COLLECTED.with(RefCell::take)) }).await
}

/// Moves the cursor to the beginning of its line, and erases the line (ECMA-48, EL).
pub(crate) const ERASE_LINE: &str = "\r\x1b[K";

/// A progress line on standard error that is updated in place, and shown only on a terminal. Write errors are ignored,
/// because the work must continue.
#[derive(Default)]
pub struct ProgressLine {
    is_shown: bool,
}

impl ProgressLine {
    /// Whether standard error is a terminal.
    pub fn has_terminal() -> bool {
        std::io::stderr().is_terminal()
    }

    /// Replaces the line.
    pub fn show(&mut self, text: &str) {
        self.is_shown = Self::has_terminal();
        if self.is_shown {
            // The terminal would wrap a longer line, and then erase only its last part.
            let width = tcgetwinsize(std::io::stderr()).ok().and_then(|size| usize::from(size.ws_col).checked_sub(1));
            let fitting: String = text.chars().take(width.unwrap_or(usize::MAX)).collect();
            let _ = write!(std::io::stderr(), "{ERASE_LINE}{fitting}");
        }
    }

    /// Erases the line.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            let _ = write!(std::io::stderr(), "{ERASE_LINE}");
        }
    }
}

/// Prints data on standard output. If the reader has closed the pipe (`| head`), the command exits without an error
/// message.
pub fn print(data: &str) -> Result<(), CliError> {
    print_bytes(data.as_bytes())
}

/// Same as [`print()`], for data that may not be text.
pub fn print_bytes(data: &[u8]) -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    out.write_all(data).and_then(|()| out.flush()).map_err(CliError::output)
}

/// Prints text that comes from objects. On a terminal it escapes control characters, so that the content of an object
/// cannot move the cursor.
pub fn print_escaped(data: &str) -> Result<(), CliError> {
    if std::io::stdout().is_terminal() { print(&text::block(data)) } else { print(data) }
}

/// Prints a report as indented JSON.
pub fn print_json(report: &impl Serialize) -> Result<(), CliError> {
    print_serialized(serde_json::to_string_pretty(report))
}

/// Prints one entry of a stream as a line of JSON.
pub fn print_json_line(entry: &impl Serialize) -> Result<(), CliError> {
    print_serialized(serde_json::to_string(entry))
}

/// Prints a list as `{"items": […]}`, which leaves room for more fields.
pub fn print_json_items<T: Serialize>(items: impl IntoIterator<Item = T>) -> Result<(), CliError> {
    #[derive(Serialize)]
    struct List<T> {
        items: Vec<T>,
    }

    print_json(&List { items: Vec::from_iter(items) })
}

fn print_serialized(serialized: serde_json::Result<String>) -> Result<(), CliError> {
    let serialized = serialized.map_err(|error| CliError::output(error.into()))?;
    print(&(text::json(&serialized) + "\n"))
}

/// Prints a table. For one without rows it prints the message `if_empty` on standard error instead.
pub fn print_table_or(table: &Table, if_empty: &str) -> Result<(), CliError> {
    if table.is_empty() {
        print_stderr!("{if_empty}");
        return Ok(());
    }
    print(&table.render(true))
}

/// Prints one object. With a table format (wide or custom columns), prints only the object's name.
pub(crate) fn print_object(format: &Format, object: &Object) -> Result<(), CliError> {
    match format {
        Format::Simple(SimpleFormat::Json) => print(&manifest::to_json(object)),
        Format::Simple(SimpleFormat::Yaml) => print(&manifest::to_yaml(object)),
        Format::Simple(SimpleFormat::Name | SimpleFormat::Wide) | Format::Columns(_) => {
            print(&format!("{}\n", objects::name(object)))
        }
        Format::Path(template) => print_escaped(&template.render(&objects::json(object))),
    }
}

/// Prints objects as one `List`, or by their names. With `is_single`, the user has asked for exactly one object, which
/// is printed by itself.
pub(crate) fn print_objects(format: &Format, found: &[Object], is_single: bool) -> Result<(), CliError> {
    match format {
        Format::Simple(SimpleFormat::Json) if !is_single => print(&format!("{:#}\n", objects::json_list(found))),
        Format::Simple(SimpleFormat::Yaml) if !is_single => print(&manifest::value_to_yaml(objects::json_list(found))),
        Format::Path(template) if !is_single => print_escaped(&template.render(&objects::json_list(found))),
        _ => found.iter().try_for_each(|object| print_object(format, object)),
    }
}

/// Asks the user a question on standard error. Returns whether the answer is yes.
pub fn confirm(question: &str) -> bool {
    print_stderr!("{question}");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}

/// Prints an error and its hint on standard error. Prints nothing if the error only carries an exit code (`Exit`) or
/// says that standard output was closed (`Closed`).
pub fn report(error: &CliError) {
    if matches!(error, CliError::Exit(_) | CliError::Closed) {
        return;
    }
    print_stderr!("error: {}", text::block(&error.message_with_causes()));
    if let Some(hint) = error.hint() {
        print_stderr!("hint: {}", text::line(&hint));
    }
}

/// Prints the errors of a command that has handled several objects, and returns the command's result. `all` is the
/// number of objects.
pub fn report_all(mut errors: Vec<CliError>, all: usize) -> Result<(), CliError> {
    if all == 1 {
        // With a single object, its error becomes the command's error, which `main` prints.
        return errors.pop().map_or(Ok(()), Err);
    }
    errors.iter().for_each(report);
    if errors.is_empty() { Ok(()) } else { Err(CliError::PartlyFailed { failed: errors.len(), all }) }
}
