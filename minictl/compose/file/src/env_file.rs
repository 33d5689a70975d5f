//! Parses `.env` and `env_file` files. Any part of them may be secret, so messages show only line numbers.

use std::collections::BTreeMap;

use crate::{load_context::LoadContext, model::Located, problem::FileLocation, syntax::template::TemplateError};

/// The values read so far.
pub(crate) type EnvValues = BTreeMap<String, Located<String>>;

const WANT_ENTRY: &str = "want NAME=value, with a name of letters, digits and _, or # before a comment";

/// A file of environment variables.
pub(crate) struct EnvFile<'a> {
    pub loading: &'a LoadContext<'a>,
    pub location: FileLocation,
    /// Looks up the variables that take precedence over earlier lines when `${NAME}` is expanded.
    pub outer: &'a dyn Fn(&str) -> Option<String>,
}

impl EnvFile<'_> {
    /// Adds the entries of a file in Docker Compose's format, which has quotes, comments and variables.
    pub fn read(&self, text: &str, values: &mut EnvValues) {
        let mut rest = text;
        let mut line = 1;
        while !self.loading.is_exhausted() {
            let entry = rest.trim_start();
            line += rest[..rest.len() - entry.len()].matches('\n').count();
            if entry.is_empty() {
                break;
            }
            let location = self.location.at_line(line);
            rest = if entry.starts_with('#') { line_end(entry).1 } else { self.entry(entry, &location, values) };
            line += entry[..entry.len() - rest.len()].matches('\n').count();
        }
    }

    /// Adds the entries of a file with `format: raw`, in which a value is everything after the `=`.
    pub fn read_raw(&self, text: &str, values: &mut EnvValues) {
        let lines = text.lines().map(str::trim_start).zip(1..);
        for (entry, line) in lines.filter(|(entry, _)| !entry.is_empty() && !entry.starts_with('#')) {
            let location = self.location.at_line(line);
            let (name, value) = entry.split_once('=').map_or((entry, None), |(name, value)| (name, Some(value)));
            if name.is_empty() || name.contains(char::is_whitespace) {
                self.loading.error(&location, "", WANT_ENTRY);
            } else {
                self.insert(name, value.map(str::to_owned).or_else(|| (self.outer)(name)), &location, values);
            }
        }
    }

    fn insert(&self, name: &str, value: Option<String>, location: &FileLocation, values: &mut EnvValues) {
        if let Some(value) = value
            && self.loading.charge(location, 1, value.len()).is_some()
        {
            values.insert(name.to_owned(), Located { value, location: location.clone(), from_variable: true });
        }
    }

    /// Parses the first entry of `text` and returns the rest.
    fn entry<'t>(&self, text: &'t str, location: &FileLocation, values: &mut EnvValues) -> &'t str {
        let text = text.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|character| character.is_alphanumeric() || "_.-[]".contains(character))
        {
            self.loading.error(location, "", WANT_ENTRY);
            return line_end(rest).1;
        }

        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            self.insert(name, (self.outer)(name), location, values);
            return rest;
        };

        let rest = rest.trim_start_matches(|character: char| character.is_whitespace() && character != '\n');
        let (value, rest) = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let Some((inside, rest)) = until_quote(&rest[1..], quote) else {
                    self.loading.error(
                        location,
                        "",
                        format!("found a value that begins with {quote}, want one at its end too"),
                    );
                    return "";
                };
                (if quote == '"' { self.expand(&unescape(&inside), location, values) } else { Some(inside) }, rest)
            }
            _ => {
                let (value, rest) = line_end(rest);
                let value = value.split_once(" #").map_or(value, |(value, _)| value);
                (self.expand(value.trim_end(), location, values), rest)
            }
        };
        self.insert(name, value, location, values);
        rest
    }

    fn expand(&self, value: &str, location: &FileLocation, values: &EnvValues) -> Option<String> {
        const ADVICE: &str = "put the value in single quotes if its $ is a plain letter";
        let lookup = |name: &str| (self.outer)(name).or_else(|| Some(values.get(name)?.value.clone()));
        let message = match self.loading.expand(location, value, &lookup)? {
            Ok(expansion) => {
                if !expansion.unset.is_empty() {
                    let message = format!("the value uses a variable that is not set; {ADVICE}");
                    self.loading.warn(location, "", message);
                }
                return Some(expansion.text);
            }
            Err(TemplateError::Required { .. }) => "the value requires a variable that is not set".to_owned(),
            Err(TemplateError::Malformed) => format!("found a ${{ that begins no variable; {ADVICE}"),
            Err(error) => error.message(),
        };
        self.loading.error(location, "", message);
        None
    }
}

fn line_end(text: &str) -> (&str, &str) {
    text.split_at(text.find('\n').unwrap_or(text.len()))
}

/// Splits `text` at the first unescaped quote, and unescapes the quotes before it.
fn until_quote(text: &str, quote: char) -> Option<(String, &str)> {
    let mut inside = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '\\' => match characters.next()? {
                next if next == quote => inside.push(quote),
                next => inside.extend(['\\', next]),
            },
            character if character == quote => return Some((inside, characters.as_str())),
            character => inside.push(character),
        }
    }
}

/// Unescapes a double-quoted value. The result is a template, so a literal `$` is `$$`.
fn unescape(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        text.push_str(before);
        let octal = after.strip_prefix('0').and_then(|digits| u8::from_str_radix(digits.get(..3)?, 8).ok());
        if let Some(code) = octal.filter(|code| *code > 0) {
            text.push(char::from(code));
            rest = &after[4..];
            continue;
        }

        let (meaning, length) = match after.bytes().next() {
            Some(b'a') => ("\x07", 1),
            Some(b'b') => ("\x08", 1),
            Some(b'f') => ("\x0c", 1),
            Some(b'n') => ("\n", 1),
            Some(b'r') => ("\r", 1),
            Some(b't') => ("\t", 1),
            Some(b'v') => ("\x0b", 1),
            Some(b'$') => ("$$", 1),
            Some(b'\\') => ("\\", 1),
            _ => ("\\", 0),
        };
        text.push_str(meaning);
        rest = &after[length..];
    }

    text + rest
}
