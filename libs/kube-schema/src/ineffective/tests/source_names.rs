//! Scans a Rust source file for the fields that its non-test code reads, to verify `testdata/fields.txt`.

use std::collections::HashSet;

/// A call with one of these names is more likely a standard library method than a field getter.
const STANDARD_METHODS: [&str; 7] = ["values", "keys", "count", "first", "last", "min", "max"];

/// The names in a file, without those in comments and tests.
pub struct SourceNames {
    /// The struct fields, getters and JSON keys that the code reads, including fields in patterns.
    read: HashSet<String>,
    /// All identifiers and string literals.
    mentioned: HashSet<String>,
}

impl SourceNames {
    pub fn of(source: &str) -> SourceNames {
        let code = without_tests(source).replace("r#type", "type");
        let tokens = tokens(&code);
        let accessed = tokens.windows(5).filter(|around| is_read(around)).map(|around| around[2]);
        let read = accessed.chain(fields_of_patterns(&tokens)).map(plain).collect();
        SourceNames { read, mentioned: tokens.into_iter().map(plain).collect() }
    }

    pub fn reads(&self, field: &str) -> bool {
        self.read.contains(&plain(field))
    }

    /// Whether the value occurs as a string, a variant or a constant.
    pub fn mentions(&self, value: &str) -> bool {
        self.mentioned.contains(&plain(value))
    }
}

/// Normalizes a name, so that its JSON and Rust forms compare equal.
fn plain(name: &str) -> String {
    name.trim_matches('"').replace('_', "").to_ascii_lowercase()
}

/// The source before the first test-only block.
fn without_tests(source: &str) -> &str {
    let opens_block = |rest: &str| rest.lines().next().is_some_and(|line| line.ends_with('{'));
    let mut marks = source.match_indices("\n#[cfg(test)]\n");
    marks.find(|(start, mark)| opens_block(&source[start + mark.len()..])).map_or(source, |(start, _)| &source[..start])
}

/// The words, strings and punctuation of the code. A string keeps its quotes.
fn tokens(mut rest: &str) -> Vec<&str> {
    let is_of_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut tokens = Vec::new();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '/' if rest.starts_with("//") => rest.find('\n'),
            '\'' if rest.starts_with("'\"'") => Some(3),
            '"' => length_of_string(rest),
            _ if is_of_word(first) => rest.find(|character: char| !is_of_word(character)),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        if !first.is_whitespace() && !token.starts_with("//") {
            tokens.push(token);
        }
        rest = after;
    }

    tokens
}

fn length_of_string(code: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (position, character) in code.char_indices().skip(1) {
        if character == '"' && !is_escaped {
            return Some(position + 1);
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}

/// Whether the code reads the third of five tokens as a field.
fn is_read(around: &[&str]) -> bool {
    match *around {
        [_, "[", key, "]", _] | ["get", "(", key, _, _] => key.starts_with('"'),
        // The end of a range.
        [".", ".", _, _, _] => false,
        [_, ".", name, "(", next] => next == ")" && !STANDARD_METHODS.contains(&name),
        // An assignment does not read.
        [_, ".", _, "=", next] => matches!(next, "=" | ">"),
        [_, ".", _, _, _] => true,
        _ => false,
    }
}

/// The fields in patterns such as `let Type { a, b: c } = value`. The token after the braces distinguishes a pattern
/// from a definition or a struct literal.
fn fields_of_patterns<'a>(tokens: &[&'a str]) -> Vec<&'a str> {
    let mut fields = Vec::new();
    let mut open_braces = Vec::new();
    for (position, token) in tokens.iter().enumerate() {
        if *token == "{" {
            open_braces.push(position);
        }

        let Some(start) = open_braces.pop_if(|_| *token == "}") else { continue };
        let has_type = tokens[..start].last().is_some_and(|name| name.starts_with(char::is_uppercase));
        let mut after = tokens[position + 1..].iter().copied().filter(|token| *token != ")");
        let is_pattern = match after.next() {
            Some("=") => after.next() != Some("="),
            next => matches!(next, Some("if" | "in" | "|")),
        };
        if has_type && is_pattern {
            let named = tokens[start..position].windows(2).filter(|pair| matches!(pair[0], "{" | ","));
            fields.extend(named.map(|pair| pair[1]));
        }
    }

    fields
}

#[test]
fn only_product_code_reads_a_field() {
    for (code, is_read) in [
        ("x.pod_ip + 1", true),
        ("x.pod_ip == y", true),
        ("x.pod_ip().len()", true),
        ("x[\"podIP\"]", true),
        ("x.get(\"podIP\")", true),
        ("let Some(H { a, pod_ip: b }) = x", true),
        ("match x { H { pod_ip, .. } if a => b }", true),
        ("f('\"', \"\\\\\", x.pod_ip)", true),
        ("\n#[cfg(test)]\nmod tests;\nf(x.pod_ip)", true),
        ("use a::{b, pod_ip}", false),
        ("/// x.pod_ip\n", false),
        ("a; // x.pod_ip\n", false),
        ("struct E { pod_ip: u8 }", false),
        ("let x = E { a, pod_ip }", false),
        ("x.pod_ip = y", false),
        ("x.pod_ip(y)", false),
        ("0..pod_ip", false),
        ("fail(\"the \\\"x.pod_ip\\\" is wrong\")", false),
        ("json!({\"podIP\": 1})", false),
        ("\n#[cfg(test)]\npub(super) mod tests {\nf(x.pod_ip) }", false),
    ] {
        assert_eq!(SourceNames::of(&format!("a; {code}; b;")).reads("podIP"), is_read, "{code}");
    }

    let names = SourceNames::of("a; x.r#type; x.values(); NO_EXECUTE; \"Never\"; // Always\n b;");
    assert!(names.reads("type") && !names.reads("values"));
    assert!(names.mentions("NoExecute") && names.mentions("Never") && !names.mentions("Always"));
}
