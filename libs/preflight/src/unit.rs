//! Derives a daemon's environment and flags from its systemd unit, as systemd.exec(5) and systemd.service(5) describe.

use std::collections::BTreeMap;
use std::path::Path;

/// The `PATH` that systemd gives to services.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Settings that change the files or the environment that a service sees, and that this module does not reproduce.
const UNSUPPORTED_SETTINGS: [&str; 10] = [
    "BindPaths",
    "BindReadOnlyPaths",
    "ExecStartPre",
    "LoadCredential",
    "LoadCredentialEncrypted",
    "NetworkNamespacePath",
    "PassEnvironment",
    "RootDirectory",
    "UnsetEnvironment",
    "WorkingDirectory",
];

/// How systemd would start a daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The command line without the binary.
    pub arguments: Vec<String>,
    /// The whole environment.
    pub environment: BTreeMap<String, String>,
    /// False if the unit uses a wrapper or other features, so that the daemon may get other options than these.
    pub is_exact: bool,
}

impl Invocation {
    /// `unit` is the text of the unit, followed by its drop-ins. `program` is the daemon's file name. `read_file`
    /// returns the content of an `EnvironmentFile`, or `None` if that is missing.
    pub fn of(unit: &str, program: &str, read_file: impl Fn(&Path) -> Option<String>) -> Invocation {
        let settings = settings_of(unit);
        let values = |name: &str| settings.get(name).map_or(&[][..], Vec::as_slice);
        let mut environment = BTreeMap::from([("PATH".to_owned(), PATH.to_owned())]);

        for word in values("Environment").iter().flat_map(|line| split_words(line)) {
            environment.extend(word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        for file in values("EnvironmentFile") {
            let text = read_file(Path::new(file.trim_start_matches('-'))).unwrap_or_default();
            environment.extend(parse_environment_file(&text));
        }

        let command = values("ExecStart").last().map(|line| split_words(line)).unwrap_or_default();
        let starts_daemon = command.first().is_some_and(|first| Path::new(first).ends_with(program));
        let mut arguments = Vec::new();
        if starts_daemon {
            arguments.extend(command[1..].iter().flat_map(|word| expand(word, &environment)));
        }

        let mut used_lines = ["Environment", "EnvironmentFile", "ExecStart"].into_iter().flat_map(values);
        let has_patterns = used_lines.any(|line| line.contains(['%', '*', '\\']));
        let is_supported = UNSUPPORTED_SETTINGS.iter().all(|name| values(name).is_empty());
        Invocation { arguments, environment, is_exact: starts_daemon && is_supported && !has_patterns }
    }
}

/// The values of each setting. An empty value resets the list. The settings of interest exist only in `[Service]`.
fn settings_of(unit: &str) -> BTreeMap<String, Vec<String>> {
    let lines: Vec<&str> = unit.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    let joined = lines.join("\n").replace("\\\n", " ");

    let mut settings: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in joined.lines().filter_map(|line| line.split_once('=')) {
        let values = settings.entry(name.trim().to_owned()).or_default();
        match value.trim() {
            "" => values.clear(),
            value => values.push(value.to_owned()),
        }
    }
    settings
}

/// Splits at whitespace outside of quotes, and removes the quotes.
fn split_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;

    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.get_or_insert_default().extend(characters.next()),
            _ if quote == Some(character) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            _ if quote.is_none() && character.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }

    words.extend(word);
    words
}

/// Substitutes variables in a word of a command line. A whole word `$NAME` becomes any number of words. `${NAME}` stays
/// within its word.
fn expand(word: &str, environment: &BTreeMap<String, String>) -> Vec<String> {
    let value_of = |name: &str| environment.get(name).map_or("", String::as_str);
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
        return split_words(value_of(name));
    }

    let mut expanded = String::new();
    let mut rest = word;
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        if let Some((name, after_name)) = after.strip_prefix('{').and_then(|inner| inner.split_once('}')) {
            expanded.push_str(value_of(name));
            rest = after_name;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }

    vec![expanded + rest]
}

/// The assignments of an `EnvironmentFile`, in order. Like systemd, this ignores invalid lines.
fn parse_environment_file(text: &str) -> Vec<(String, String)> {
    let text = text.replace("\r\n", "\n");
    let mut assignments = Vec::new();

    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let line = rest.lines().next().unwrap_or_default();
        let assignment = if line.starts_with(['#', ';']) { None } else { line.split_once('=') };
        let Some((name, _)) = assignment else {
            rest = rest[line.len()..].trim_start();
            continue;
        };

        let mut characters = rest[name.len() + 1..].chars();
        let value = read_value(&mut characters);
        rest = characters.as_str().trim_start();

        let name = name.trim_end();
        if !name.is_empty() && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_') {
            assignments.push((name.to_owned(), value));
        }
    }

    assignments
}

/// Reads a value up to the end of its last line. Quotes are special only before the first unquoted character.
fn read_value(characters: &mut std::str::Chars<'_>) -> String {
    let mut value = String::new();
    let mut is_unquoted = false;
    let mut length_without_trailing_space = 0;

    while let Some(character) = characters.next() {
        match character {
            '\n' => break,
            ' ' | '\t' => {
                if is_unquoted {
                    value.push(character);
                }
                continue;
            }
            '\'' if !is_unquoted => value.extend(characters.by_ref().take_while(|quoted| *quoted != '\'')),
            '"' if !is_unquoted => read_double_quoted(characters, &mut value),
            '\\' => {
                is_unquoted = true;
                value.extend(characters.next().filter(|escaped| *escaped != '\n'));
            }
            _ => {
                is_unquoted = true;
                value.push(character);
            }
        }
        length_without_trailing_space = value.len();
    }

    value.truncate(length_without_trailing_space);
    value
}

fn read_double_quoted(characters: &mut std::str::Chars<'_>, value: &mut String) {
    while let Some(character) = characters.next() {
        match character {
            '"' => return,
            '\\' => match characters.next() {
                None | Some('\n') => {}
                Some(escaped @ ('"' | '\\' | '`' | '$')) => value.push(escaped),
                Some(other) => value.extend(['\\', other]),
            },
            _ => value.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = include_str!("../../../deploy/systemd/minipod-nodeagent.service");

    fn agent_with(drop_in: &str, file: &str) -> Invocation {
        let read_file = |path: &Path| (path == Path::new("/etc/minipod/nodeagent.env")).then(|| file.to_owned());
        Invocation::of(&format!("{AGENT}\n[Service]\n{drop_in}"), "minipod-nodeagent", read_file)
    }

    #[test]
    fn flags_come_from_the_unit_its_drop_ins_and_the_file() {
        let own_command = "ExecStart=\nExecStart=/bin/minipod-nodeagent --a=${A}$$ \\\n  # comment\n  $B \"c d\"";
        for (drop_in, file, arguments) in [
            ("", "", &[][..]),
            ("", "MINIPOD_FLAGS=\"--a  --b='x y'\"", &["--a", "--b=x y"]),
            ("Environment=A=1 \"MINIPOD_FLAGS=--a --b\"", "", &["--a", "--b"]),
            ("Environment=MINIPOD_FLAGS=--a", "MINIPOD_FLAGS=--b", &["--b"]),
            ("EnvironmentFile=", "MINIPOD_FLAGS=--b", &[]),
            (own_command, "A=1 2\nB=3 4", &["--a=1 2$", "3", "4", "c d"]),
        ] {
            let invocation = agent_with(drop_in, file);
            assert_eq!(invocation.arguments, arguments, "{drop_in} with {file}");
            assert!(invocation.is_exact, "{drop_in}");
        }
        assert_eq!(agent_with("", "").environment["MINIPOD_DATA_MARK"], "/etc/minipod/nodeagent.data");
    }

    #[test]
    fn wrappers_and_specifiers_make_the_result_inexact() {
        for drop_in in ["ExecStart=\nExecStart=/bin/sh -c x", "Environment=A=%H", "LoadCredential=a:/b", "ExecStart="] {
            let invocation = agent_with(drop_in, "");
            assert!(!invocation.is_exact && invocation.arguments.is_empty(), "{drop_in}");
        }
    }

    #[test]
    fn values_are_read_as_systemd_reads_them() {
        for (text, value) in [
            (" A = b c \r\n", Some("b c")),
            ("A=\nB=1", Some("")),
            ("A=1\nA=2", Some("2")),
            ("A=--x=\"y z\" # no comment", Some("--x=\"y z\" # no comment")),
            ("A='b\\\n c'", Some("b\\\n c")),
            ("A=\"b\\\n \\\"c\\d\" 'e' ", Some("b \"c\\de")),
            ("A=b\\\nc\\ ", Some("bc ")),
            ("B='\nA=1\n'", None),
            ("# A=1\n; A=2\nexport A=3\nA", None),
        ] {
            let variables = BTreeMap::from_iter(parse_environment_file(text));
            assert_eq!(variables.get("A").map(String::as_str), value, "{text:?}");
        }
    }

    #[test]
    fn quoted_values_survive_and_no_text_panics() {
        const PIECES: [&str; 14] = ["A", "=", "\n", "\r", " ", "#", "\"", "'", "\\", "ü", "$", "${", "}", "ExecStart="];

        for seed in 0..5_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let text: String = (0..random.usize(..20)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
            agent_with(&format!("ExecStart=/minipod-nodeagent $A {text}"), &text);

            let value = text.replace('\r', "");
            let quoted = format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
            let expected = [("A".to_owned(), value.clone()), ("B".to_owned(), "1".to_owned())];
            assert_eq!(parse_environment_file(&format!("A={quoted}\nB=1")), expected, "seed {seed}");
            assert_eq!(split_words(&format!("{quoted} b")), [value.as_str(), "b"], "seed {seed}");
        }
    }
}
