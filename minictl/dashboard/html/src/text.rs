//! Sanitizes and truncates user-supplied text for the dashboard, and formats numbers and command arguments.

use std::borrow::Cow;

/// Messages and log lines are truncated after this many characters. Names are much shorter.
const MAX_CHARS: usize = 2_000;

/// Replaces each control character and each of Unicode's bidirectional controls by its escape, such as `\u{1b}`. Line
/// breaks and tabs stay. Each view passes through this function as a whole, so no template can forget a field.
pub(crate) fn with_visible_controls(html: &str) -> String {
    let mut visible = String::with_capacity(html.len());
    for character in html.chars() {
        let turns_text = matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
            || matches!(character, '\u{200e}' | '\u{200f}' | '\u{61c}');
        if turns_text || (character.is_control() && !matches!(character, '\n' | '\t')) {
            visible.extend(character.escape_default());
        } else {
            visible.push(character);
        }
    }

    visible
}

/// Truncates a long message and marks it as truncated.
pub(crate) fn truncate_message(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Removes ANSI colour codes (`ESC [ … m`) from a log line. Other escape sequences stay, and become visible.
pub(crate) fn without_colours(line: &str) -> String {
    let mut fragments = line.split("\x1b[");
    let mut plain = fragments.next().unwrap_or_default().to_owned();
    for fragment in fragments {
        let after_numbers =
            fragment.trim_start_matches(|next: char| next.is_ascii_digit() || matches!(next, ';' | ':'));
        match after_numbers.strip_prefix('m') {
            Some(rest) => plain.push_str(rest),
            None => plain.extend(["\x1b[", fragment]),
        }
    }

    plain
}

/// Whether a browser would open the string as an HTTP(S) URL, at the host that it appears to have.
pub(crate) fn is_web_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")) else { return false };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_plain_host = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte));
    !host.is_empty() && is_plain_host && url.len() <= MAX_CHARS && url.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A name as a command argument. No valid name needs quotes in any shell, so any other string becomes `NAME`.
pub(crate) fn shell_safe_name(name: &str) -> &str {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if is_plain && name.starts_with(|first: char| first.is_ascii_alphanumeric()) { name } else { "NAME" }
}

/// A key that sorts `node-9` before `node-10`.
pub(crate) fn natural_order(name: &str) -> (&str, usize, &str) {
    (name.trim_end_matches(|last: char| last.is_ascii_digit()), name.len(), name)
}

/// Formats a count, such as `12,345`.
pub(crate) fn number(count: usize) -> String {
    match count {
        0..1_000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1_000), count % 1_000),
    }
}

/// Formats a count in a few characters, such as `1,500`, `48k` or `1.2M`.
pub(crate) fn compact_number(count: u64) -> String {
    match count {
        0..10_000 => number(count as usize),
        10_000..999_500 => format!("{}k", rounded(count as f64 / 1e3)),
        _ => format!("{}M", rounded(count as f64 / 1e6)),
    }
}

/// Formats a count with its noun, such as `1 pod` or `5,000 pods`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// Formats a value with at most one decimal if it is below 10, and none otherwise: `1.5`, `2`, `340`.
fn rounded(value: f64) -> String {
    let text = if value < 10.0 { format!("{value:.1}") } else { format!("{value:.0}") };
    text.trim_end_matches(".0").to_owned()
}

/// Formats a memory size, such as `1.5 GiB`.
pub(crate) fn memory(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB"][power as usize];
    format!("{} {unit}", rounded(bytes as f64 / (1u64 << (10 * power)) as f64))
}

/// Formats a CPU amount, such as `250m` or `1.5 cores`.
pub(crate) fn cpu(millis: u64) -> String {
    match rounded(millis as f64 / 1_000.0).as_str() {
        _ if millis < 1_000 => format!("{millis}m"),
        "1" => "1 core".to_owned(),
        cores => format!("{cores} cores"),
    }
}

/// Formats a duration, such as `0.4 ms`, `2.1 s` or `14 min`.
pub(crate) fn duration(ms: f64) -> String {
    let units = [(172_800_000.0, 86_400_000.0, "d"), (7_200_000.0, 3_600_000.0, "h"), (120_000.0, 60_000.0, "min")];
    let larger = units.into_iter().chain([(1_000.0, 1_000.0, "s")]).find(|(from_ms, ..)| ms >= *from_ms);
    let (_, unit_ms, unit) = larger.unwrap_or((0.0, 1.0, "ms"));
    format!("{} {unit}", rounded(ms.max(0.0) / unit_ms))
}

/// Formats a percentage, such as `12%`. A tiny share becomes `<1%`, so that it does not look like zero.
pub(crate) fn format_percentage(part: u64, whole: u64) -> String {
    let percent = part as f64 * 100.0 / whole.max(1) as f64;
    if part > 0 && percent < 1.0 { "<1%".to_owned() } else { format!("{percent:.0}%") }
}

/// A fraction as an SVG length, from `0.0%` to `100.0%`.
pub(crate) fn percent(part: f64, whole: f64) -> String {
    format!("{:.1}%", if whole > 0.0 { (part / whole * 100.0).clamp(0.0, 100.0) } else { 0.0 })
}
