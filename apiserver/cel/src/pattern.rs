//! Regular expressions in Go's syntax, which Kubernetes uses. Rust's syntax differs in details, so this module
//! rewrites those.

use std::{borrow::Cow, sync::LazyLock};

use regex::{Regex, RegexBuilder};

/// One token of a pattern: quoted text, an escape, a named class, a repetition, or a character.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let token = r"(?s)\\Q.*?(?:\\E|$)|\\[pPx]\{[^}]*\}|\\.|\[:\^?[a-z]+:\]|\{[0-9]+(?:,[0-9]*)?\}|.";
    Regex::new(token).expect("a valid pattern")
});

/// Maximum size of a pattern that an expression compiles on every evaluation.
const RULE_LIMIT_BYTES: usize = 10 << 20;
/// Maximum size of a pattern in a schema, which is compiled once. `\p{L}{0,1000}` needs about half of it.
const SCHEMA_LIMIT_BYTES: usize = 128 << 20;

/// Compiles a pattern.
///
/// # Errors
/// When the pattern is not valid, or too large.
pub fn compile(source: &str) -> Result<Regex, String> {
    build(source, RULE_LIMIT_BYTES).map_err(|error| describe(&error))
}

/// Same as [`compile`], for the keyword `pattern` of a schema.
///
/// # Errors
/// Same as [`compile`].
pub fn compile_for_schema(source: &str) -> Result<Regex, String> {
    build(source, SCHEMA_LIMIT_BYTES).map_err(|error| describe(&error))
}

/// Checks the syntax of a pattern. This is much faster than [`compile`].
///
/// # Errors
/// When the pattern is not valid.
pub fn check(source: &str) -> Result<(), String> {
    match build(source, 0) {
        Ok(_) | Err(regex::Error::CompiledTooBig(_)) => Ok(()),
        Err(error) => Err(describe(&error)),
    }
}

fn build(source: &str, limit_bytes: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(&translate(source)).octal(true).size_limit(limit_bytes).build()
}

fn describe(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().to_owned()
}

/// Rewrites a pattern from Go's syntax into Rust's.
pub(crate) fn translate(source: &str) -> String {
    let mut tokens = TOKEN.find_iter(source).map(|token| token.as_str()).peekable();
    let mut result = String::new();
    while let Some(token) = tokens.next() {
        match token {
            "[" => {
                result.push('[');
                result.extend(tokens.next_if_eq(&"^"));
                translate_class(&mut tokens, &mut result);
            }
            "{" | "}" => result.extend(["\\", token]),
            r"\b" | r"\B" => result.extend(["(?-u:", token, ")"]),
            _ => match token.strip_prefix(r"\Q") {
                Some(quoted) => result.push_str(&regex::escape(quoted.strip_suffix(r"\E").unwrap_or(quoted))),
                None => result.push_str(&translate_escape(token)),
            },
        }
    }

    result
}

/// Rewrites the inside of brackets. Go has no nested classes and no operators, and a `-` is literal wherever it cannot
/// form a range.
fn translate_class<'a>(tokens: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>, result: &mut String) {
    let mut is_first = true;
    let mut can_begin_range = false;
    let mut is_in_range = false;
    while let Some(token) = tokens.next() {
        if token == "]" && !is_first {
            return result.push(']');
        }

        is_first = false;
        if token == "-" && can_begin_range && tokens.peek() != Some(&"]") {
            result.push('-');
            can_begin_range = false;
            is_in_range = true;
            continue;
        }

        let translated = translate_escape(token);
        if matches!(token, "[" | "]" | "&" | "~" | "-" | "^") {
            result.push('\\');
        }

        result.push_str(&translated);
        let is_class =
            translated.len() > 1 && translated.starts_with('[') || token.starts_with(r"\p") || token.starts_with(r"\P");
        can_begin_range = !is_class && !is_in_range;
        is_in_range = false;
    }
}

/// Go's shorthand classes such as `\d` match only ASCII characters, and `\<` is not a word boundary.
fn translate_escape(token: &str) -> Cow<'_, str> {
    if let Some(name) = token.strip_prefix(r"\p{^") {
        return format!(r"\P{{{name}").into();
    }

    Cow::Borrowed(match token {
        r"\d" => "[0-9]",
        r"\D" => "[^0-9]",
        r"\w" => "[0-9A-Za-z_]",
        r"\W" => "[^0-9A-Za-z_]",
        r"\s" => r"[\t\n\f\r ]",
        r"\S" => r"[^\t\n\f\r ]",
        r"\<" => "<",
        r"\>" => ">",
        _ => token,
    })
}
