//! Reads the message that a container leaves when it exits: the file at its `terminationMessagePath` (the "termination
//! log"), or as a fallback the end of its normal log.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// Maximum number of bytes that are read from the end of a termination log.
const MAX_MESSAGE_BYTES: u64 = 4096;
/// Limits for the fallback: the end of the container's log, when it replaces a missing message.
const MAX_FALLBACK_BYTES: usize = 2048;
const MAX_FALLBACK_LINES: usize = 80;
/// Number of bytes that are read from the end of the container's log for the fallback. It is much more than
/// [`MAX_FALLBACK_BYTES`], because a log entry has up to 16 KiB, and an entry whose beginning is cut off cannot be
/// used.
const MAX_RAW_BYTES: u64 = 64 << 10;

/// The container's termination message. Empty if there is none. With the policy `FallbackToLogsOnError`, the end of the
/// log replaces the missing message of a container that has failed.
#[must_use]
pub fn message(termination_log: &Path, log: &Path, policy: &str, exit_code: i32) -> String {
    let own = read_end(termination_log, MAX_MESSAGE_BYTES).unwrap_or_default();
    if !own.is_empty() || policy != "FallbackToLogsOnError" || exit_code == 0 {
        return own;
    }
    fallback(&read_end(log, MAX_RAW_BYTES).unwrap_or_default())
}

/// The last lines of a log in CRI format, without the time, stream and tag at the beginning of each line. The tag `F`
/// marks the end of a line of output, and `P` a partial line.
fn fallback(raw: &str) -> String {
    let mut text = String::new();
    let lines: Vec<&str> = raw.lines().collect();
    for line in &lines[lines.len().saturating_sub(MAX_FALLBACK_LINES)..] {
        let mut parts = line.splitn(4, ' ');
        if let (Some(_), Some(_), Some(tag), Some(content)) = (parts.next(), parts.next(), parts.next(), parts.next()) {
            text.push_str(content);
            if tag == "F" {
                text.push('\n');
            }
        }
    }

    let from = text.ceil_char_boundary(text.len().saturating_sub(MAX_FALLBACK_BYTES));
    text.split_off(from)
}

fn read_end(path: &Path, max_bytes: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(max_bytes)))?;
    let mut bytes = Vec::new();
    file.take(max_bytes).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_wins_and_the_log_is_a_fallback_only_after_failures() {
        let dir = tempfile::tempdir().expect("tempdir");
        let own = dir.path().join("own");
        let log = dir.path().join("log");
        let line = |tag: &str, text: &str| format!("2026-01-01T00:00:00.000000000Z stderr {tag} {text}\n");
        std::fs::write(&log, line("F", "first") + &line("P", "sec") + &line("F", "ond")).expect("write");

        let fallback = "FallbackToLogsOnError";
        assert_eq!(message(&own, &log, fallback, 1), "first\nsecond\n");
        assert_eq!(message(&own, &log, fallback, 0), "");
        assert_eq!(message(&own, &log, "File", 1), "");

        std::fs::write(&own, "x".repeat(5000)).expect("write");
        assert_eq!(message(&own, &log, fallback, 1).len(), 4096);
    }

    #[test]
    fn the_fallback_is_bounded() {
        let lines: String = (0..200).map(|n| format!("t s F line {n}\n")).collect();
        let text = super::fallback(&lines);
        assert!(text.starts_with("line 120\n") && text.ends_with("line 199\n"), "{text}");
        let long: String = (0..80).map(|_| format!("t s F {}\n", "ü".repeat(100))).collect();
        assert!(super::fallback(&long).len() <= 2048);
    }
}
