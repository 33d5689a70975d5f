//! Prepares a container's log line for a message that leaves the cluster.

use minipod_component_base::log_line;

const ESCAPE: char = '\u{1b}';

/// The line without colours, URL passwords and control characters.
pub(super) fn clean(line: &str) -> String {
    let plain = without_colours(line).replace('\t', "  ");
    log_line::escape(&without_passwords(&plain))
}

/// Removes ECMA-48 control sequences: `ESC [`, parameters, and a final character.
fn without_colours(line: &str) -> String {
    let mut plain = String::with_capacity(line.len());
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter == ESCAPE && letters.next_if_eq(&'[').is_some() {
            while letters.next_if(|parameter| (' '..='?').contains(parameter)).is_some() {}
            letters.next_if(|last| ('@'..='~').contains(last));
        } else {
            plain.push(letter);
        }
    }

    plain
}

/// Replaces the password in each `SCHEME://USER:PASSWORD@HOST`.
fn without_passwords(line: &str) -> String {
    let mut parts = line.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        redacted.push_str("://");

        // A password often contains an unescaped `@` or `/`, so it extends to the word's last `@`.
        let word = part.split(char::is_whitespace).next().unwrap_or_default();
        match word.find(':').zip(word.rfind('@')) {
            Some((colon, at)) if colon < at && !word[..colon].contains('/') => {
                redacted.extend([&part[..=colon], "***", &part[at..]]);
            }
            _ => redacted.push_str(part),
        }
    }

    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_line_loses_only_colours_and_passwords() {
        for (line, wanted) in [
            ("\u{1b}[1;31mERROR\u{1b}[0m [db]", "ERROR [db]"),
            ("to postgres://app:p@s/s@db:5432/shop failed", "to postgres://app:***@db:5432/shop failed"),
            ("redis://:a@cache,amqp://b:c@queue", "redis://:***@cache,amqp://b:***@queue"),
            ("http://web:80/a by me@example.org", "http://web:80/a by me@example.org"),
            ("docker://registry/app:1@sha256:0", "docker://registry/app:1@sha256:0"),
        ] {
            assert_eq!(clean(line), wanted);
        }
    }

    #[test]
    fn no_surrounding_text_reveals_a_password() {
        let pieces = ["\u{1b}", "\u{1b}[31m", "[", "://", ":", "@", "/", " ", "ü", "a", "\r"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let mut noise = || (0..6).filter_map(|_| random.choice(pieces)).collect::<String>();
            let line = format!("{}mysql://me:hid\u{1b}[0mden@db{}", noise(), noise());
            let cleaned = clean(&line);
            assert!(!cleaned.contains("hid") && !cleaned.contains(char::is_control), "{line:?}: {cleaned}");
        }
    }
}
