//! The shared state while a Compose project loads: its inputs, the errors and warnings so far, and its size budget.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
};

use crate::{
    inputs::{ComposeInputs, MAX_FILE_BYTES},
    problem::{ComposeProblem, ComposeProblems, FileLocation},
    syntax::{
        encoding,
        template::{self, Expansion, TemplateError},
    },
};

/// The maximum number of values across all files. Each copy by an alias or `extends` counts, and so does each port of a
/// range.
const MAX_VALUES: usize = 500_000;
/// The maximum total size of all files and values, counted the same way.
const MAX_TEXT_BYTES: usize = 64 << 20;
/// A file costs as much as this many values, so that a project reads at most 10,000 files.
const VALUES_PER_FILE: usize = 50;
/// The maximum number of errors or warnings to report.
const MAX_PROBLEMS: usize = 1000;

pub(crate) const PROJECT_NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// The variables that do not come from the process's environment.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProjectVariables {
    /// The values from `.env`. The process environment takes precedence.
    pub of_files: BTreeMap<String, String>,
    /// The project's name, as soon as it is known.
    pub project_name: Option<String>,
}

pub(crate) struct LoadContext<'a> {
    pub inputs: &'a dyn ComposeInputs,
    pub working_directory: &'a Path,
    errors: RefCell<BTreeSet<ComposeProblem>>,
    warnings: RefCell<BTreeSet<ComposeProblem>>,
    /// A warning for each use of an unset variable.
    unset: RefCell<BTreeSet<ComposeProblem>>,
    /// Likely causes of errors. They appear only if there is an error.
    likely_causes: RefCell<BTreeSet<ComposeProblem>>,
    /// The number of values and text bytes counted against the limits so far.
    used: Cell<(usize, usize)>,
}

impl<'a> LoadContext<'a> {
    pub fn new(inputs: &'a dyn ComposeInputs, working_directory: &'a Path) -> Self {
        let (errors, warnings, unset, likely_causes, used) = Default::default();
        Self { inputs, working_directory, errors, warnings, unset, likely_causes, used }
    }

    pub fn error(&self, location: &FileLocation, key: &str, message: impl Into<String>) {
        // Once a limit is reached, values are missing, and more errors would be misleading.
        if !self.is_exhausted() {
            add(&self.errors, location, key, message.into());
        }
    }

    pub fn warn(&self, location: &FileLocation, key: &str, message: impl Into<String>) {
        add(&self.warnings, location, key, message.into());
    }

    pub fn note_unset(&self, location: &FileLocation, key: &str, name: &str) {
        add(&self.unset, location, key, format!("the variable {name} is not set, so it counts as empty"));
    }

    pub fn note_likely_cause(&self, location: &FileLocation, message: String) {
        add(&self.likely_causes, location, "", message);
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.borrow().is_empty()
    }

    pub fn is_exhausted(&self) -> bool {
        let (values, bytes) = self.used.get();
        values > MAX_VALUES || bytes > MAX_TEXT_BYTES
    }

    /// Counts values and their bytes against the limits before they are allocated. Returns `None` if the project is too
    /// large.
    pub fn charge(&self, location: &FileLocation, values: usize, bytes: usize) -> Option<()> {
        if self.is_exhausted() {
            return None;
        }

        let (used_values, used_bytes) = self.used.get();
        self.used.set((used_values + values, used_bytes + bytes));
        if !self.is_exhausted() {
            return Some(());
        }

        let message = format!(
            "the project has more than {MAX_VALUES} values or {} MiB of text, with all copies by aliases, extends, \
             include, variables and ranges of ports",
            MAX_TEXT_BYTES >> 20
        );
        self.errors.borrow_mut().insert(ComposeProblem::new(location, "", message));
        None
    }

    /// Runs `work`, whose values are temporary, and refunds what it counted against the limits.
    pub fn without_charge(&self, work: impl FnOnce()) {
        let before = self.used.get();
        work();
        if !self.is_exhausted() {
            self.used.set(before);
        }
    }

    pub fn variable(&self, variables: &ProjectVariables, name: &str) -> Option<String> {
        let project_name = variables.project_name.as_ref().filter(|_| name == PROJECT_NAME_VARIABLE);
        project_name.cloned().or_else(|| self.inputs.variable(name)).or_else(|| variables.of_files.get(name).cloned())
    }

    /// Interpolates a string and counts the variables' values against the limits, even if the string is invalid.
    /// Returns `None` if the project is too large.
    pub fn expand(
        &self,
        location: &FileLocation,
        text: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Option<Result<Expansion, TemplateError>> {
        let expansion = template::expand(text, &|name| {
            self.charge(location, 0, 0)?;
            lookup(name).filter(|value| self.charge(location, 0, value.len()).is_some())
        });
        (!self.is_exhausted()).then_some(expansion)
    }

    /// The location of a whole file.
    pub fn location_of(&self, path: &Path) -> FileLocation {
        let short = path.strip_prefix(self.working_directory).ok().filter(|short| *short != Path::new(""));
        let name =
            if path == Path::new("-") { "standard input".into() } else { short.unwrap_or(path).to_string_lossy() };
        FileLocation { file: Arc::from(name), line: 0 }
    }

    /// Reads a text file. The caller reports I/O errors, because it knows where the file is referenced. An encoding
    /// error is reported here and yields `None`.
    pub fn read_text(&self, path: &Path) -> io::Result<Option<String>> {
        if self.is_exhausted() {
            return Ok(None);
        }

        let bytes = self.inputs.read(path)?;
        let location = self.location_of(path);
        if bytes.len() > MAX_FILE_BYTES {
            self.error(&location, "", format!("the file is larger than {} MiB", MAX_FILE_BYTES >> 20));
        }
        if self.charge(&location, VALUES_PER_FILE, bytes.len()).is_none() || bytes.len() > MAX_FILE_BYTES {
            return Ok(None);
        }

        let (line, found) = match encoding::decode_text(&bytes) {
            Err(error) => (error.line, format!("bytes that are not {}", error.encoding)),
            Ok(text) => match text.split_once('\0') {
                Some((before, _)) => (before.split('\n').count(), "a zero byte".to_owned()),
                None => return Ok(Some(encoding::normalize_lines(&text))),
            },
        };
        self.error(&location.at_line(line), "", format!("found {found}, want text: save the file as UTF-8"));
        Ok(None)
    }

    /// Returns the result and its warnings, or all errors. Each unset variable gets one warning.
    pub fn finish<T>(self, result: Option<T>) -> Result<(T, Vec<ComposeProblem>), ComposeProblems> {
        let errors = self.errors.into_inner();
        let unset = self.unset.into_inner();
        if let Some(result) = result.filter(|_| errors.is_empty()) {
            let mut warnings = self.warnings.into_inner();
            let mut seen = BTreeSet::new();
            warnings.extend(unset.into_iter().filter(|warning| seen.insert(warning.message.clone())));
            return Ok((result, warnings.into_iter().collect()));
        }

        let mut problems: Vec<_> = errors.into_iter().chain(self.likely_causes.into_inner()).collect();
        problems.sort();

        // An unset variable is often the cause of an error on the same line.
        for problem in &mut problems {
            if let Some(warning) = unset.iter().find(|warning| warning.location == problem.location) {
                problem.message = format!("{} ({})", problem.message, warning.message);
            }
        }

        if problems.len() >= MAX_PROBLEMS {
            let message = format!("the search ended after {MAX_PROBLEMS} problems");
            problems.push(ComposeProblem::new(&FileLocation::default(), "", message));
        }
        Err(ComposeProblems(problems))
    }
}

fn add(problems: &RefCell<BTreeSet<ComposeProblem>>, location: &FileLocation, key: &str, message: String) {
    let mut problems = problems.borrow_mut();
    if problems.len() < MAX_PROBLEMS {
        problems.insert(ComposeProblem::new(location, key, message));
    }
}

/// Describes why a file cannot be read, without the errno.
pub(crate) fn describe_read_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "it does not exist".to_owned(),
        io::ErrorKind::IsADirectory => "it is a directory".to_owned(),
        _ => error.to_string(),
    }
}
