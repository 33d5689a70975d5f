//! Checks that only migrations search or split minipod's own messages. The scan is lexical: it knows no types, so it
//! goes by the patterns and variable names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::{folder, is_in_module, literal_length, root, rust_files};

/// The files that may search a text, each with its number of searches and a justification.
const EXCEPTIONS: &str = include_str!("message_parsing/exceptions.txt");

const SEARCH_METHODS: &[&str] = &[
    "contains",
    "ends_with",
    "find",
    "rfind",
    "rsplit",
    "rsplit_once",
    "split",
    "split_once",
    "starts_with",
    "strip_prefix",
    "strip_suffix",
    "trim_end_matches",
    "trim_start_matches",
];
/// The last word in the name of a variable, field or method that holds a message.
const MESSAGE_WORDS: &[&str] =
    &["cause", "description", "detail", "error", "failure", "message", "problem", "refusal", "sentence", "why"];
/// Methods that return the text of their receiver.
const CONVERSIONS: &[&str] = &["as_str", "message_with_causes", "to_lowercase", "to_string", "trim"];
/// Parts of the paths of code that is not shipped.
const NOT_PRODUCT: &[&str] = &["tests/", "tests.rs", "benches/", "build/", "build.rs", "fake", "fuzz/", "xtask/"];

#[test]
fn only_migrations_parse_messages() {
    let sources = product_sources();
    let files: Vec<(&str, Vec<&str>)> = sources.iter().map(|(path, text)| (path.as_str(), tokens(text))).collect();
    let exported: BTreeSet<&str> = files.iter().flat_map(|(_, tokens)| exported_phrases(tokens)).collect();
    let mut allowed: BTreeMap<&str, usize> =
        rows(EXCEPTIONS).map(|(path, count)| (path, count.parse().expect("a number"))).collect();

    let mut violations = Vec::new();
    for (path, tokens) in &files {
        let found = searches(tokens, &exported);
        let expected = allowed.remove(path).unwrap_or(0);
        if found.len() != expected {
            violations.push(format!("{path} has {} searches, want {expected}: {found:?}", found.len()));
        }
    }

    assert!(allowed.is_empty(), "exceptions.txt lists missing files: {allowed:?}");
    assert!(
        violations.is_empty(),
        "use typed data, or list foreign text in exceptions.txt:\n{}",
        violations.join("\n")
    );
}

#[test]
fn the_scan_finds_each_way_to_parse_a_message() {
    for (code, expected) in [
        (r#"text.contains("is in use")"#, 1),
        (r#"text.starts_with(&format!("node {name}: "))"#, 1),
        (r#"text == "no route""#, 1),
        (r#"const BUSY: &str = "it is busy"; text.ends_with(BUSY)"#, 1),
        ("text.strip_prefix(other::EXPORTED)", 1),
        (r#"status.message().split_once(": ")"#, 1),
        ("error\n.to_string()\n.contains(words)", 1),
        ("data.standby_problem.split(' ')", 1),
        (r#"key.strip_prefix("system:")"#, 0),
        (r#"const EXPORTED: &str = "tls-"; key.starts_with(EXPORTED)"#, 0),
        ("errors.contains(&error)", 0),
        ("cause.trim_end_matches('.')", 0),
        (r#"// message.contains("a b")"#, 0),
        (r#"print("message.contains(words)")"#, 0),
        (r#"mod tests { message.contains("is in use") }"#, 0),
    ] {
        assert_eq!(searches(&tokens(code), &BTreeSet::from(["EXPORTED"])).len(), expected, "{code}");
    }
}

/// The first two columns of each line that is not a comment.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let columns: Vec<&str> = line.split(" | ").collect();
        (columns[0], columns[1])
    })
}

/// The path and text of each shipped source file, except those of migrations.
pub(super) fn product_sources() -> Vec<(String, String)> {
    let mut files = Vec::new();
    rust_files(&root(), &mut files);

    let mut sources = Vec::new();
    for file in files {
        let path = folder(&file.to_string_lossy());
        if !is_in_module(&path, "migrate") && !NOT_PRODUCT.iter().any(|part| path.contains(part)) {
            sources.push((path, fs::read_to_string(&file).expect("sources are readable")));
        }
    }

    sources
}

/// The words, literals and punctuation marks before a file's test module.
pub(super) fn tokens(source: &str) -> Vec<&str> {
    let mut rest = source.split("mod tests {").next().unwrap_or_default().trim_start();
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(rest.len());
        let (token, after) = rest.split_at(literal_length(rest).max(word).max(first.len_utf8()));
        if !token.starts_with("//") && !token.starts_with("/*") {
            tokens.push(token);
        }
        rest = after.trim_start();
    }

    tokens
}

fn is_string(token: &str) -> bool {
    token.trim_end_matches('#').ends_with('"')
}

/// Whether a token is a string with a space and a lowercase word.
fn is_phrase(token: &str) -> bool {
    let has_word = token.as_bytes().windows(2).any(|pair| pair.iter().all(u8::is_ascii_lowercase));
    is_string(token) && token.contains(' ') && has_word
}

/// The literal of each string constant, by name.
fn constants<'a>(tokens: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
    let found = tokens.windows(7).filter_map(|window| match *window {
        ["const", name, ":", "&", "str", "=", text] => Some((name, text)),
        _ => None,
    });

    found.collect()
}

/// The names of the phrase constants that other files can use.
fn exported_phrases<'a>(tokens: &[&'a str]) -> Vec<&'a str> {
    let found = tokens.windows(8).filter_map(|window| match *window {
        ["pub" | ")", "const", name, ":", "&", "str", "=", text] if is_phrase(text) => Some(name),
        _ => None,
    });

    found.collect()
}

/// The code around each search for a phrase, and each search in a message. `exported` has the constants of all files
/// that are phrases.
fn searches(tokens: &[&str], exported: &BTreeSet<&str>) -> Vec<String> {
    let own = constants(tokens);
    let is_pattern = |token: &str| {
        own.get(token).map_or_else(|| is_phrase(token) || exported.contains(token), |text| is_phrase(text))
    };

    let mut found = Vec::new();
    for at in 0..tokens.len() {
        let (before, after) = tokens.split_at(at);
        let is_search = match after {
            [".", method, "(", arguments @ ..] if SEARCH_METHODS.contains(method) => {
                // Trimming punctuation only prepares a message for display.
                is_pattern(operand(arguments)) || (!method.starts_with("trim") && ends_with_message(before))
            }
            ["=" | "!", "=", right @ ..] => is_pattern(operand(right)),
            _ => false,
        };
        if is_search {
            found.push(tokens[at.saturating_sub(1)..tokens.len().min(at + 5)].concat());
        }
    }

    found
}

/// The literal or name at the start of an expression.
fn operand<'a>(tokens: &[&'a str]) -> &'a str {
    match tokens {
        ["&", rest @ ..] | ["format", "!", "(", rest @ ..] | [_, ":", ":", rest @ ..] => operand(rest),
        _ => tokens.first().copied().unwrap_or_default(),
    }
}

/// Whether the expression at the end of `tokens` is named like a message.
fn ends_with_message(tokens: &[&str]) -> bool {
    match tokens {
        [rest @ .., ".", method, "(", ")"] if CONVERSIONS.contains(method) => ends_with_message(rest),
        [rest @ .., "(", ")"] => ends_with_message(rest),
        [.., name] => name.rsplit('_').next().is_some_and(|word| MESSAGE_WORDS.contains(&word)),
        [] => false,
    }
}
