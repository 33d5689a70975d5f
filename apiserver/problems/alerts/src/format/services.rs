//! Wraps a message's text for each chat, push and mail service. Causes and logs contain users' text, so each format
//! disables mentions and markup.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::json;

use super::{
    AlertMessage,
    text::{self, Markup},
};
use crate::{clipped, findings::CRITICAL};

/// ntfy turns a body of 4,096 bytes or more into an attachment.
const NTFY_BYTES: usize = 4_000;
/// Slack advises at most 4,000 characters. Some other receivers of its format reject more than 2,000.
const SLACK_BYTES: usize = 2_000;
/// Discord's and Telegram's limits are in characters, of which a text never has more than bytes.
const DISCORD_BYTES: usize = 2_000;
const TELEGRAM_BYTES: usize = 4_096;
/// For receivers without a relevant limit.
const LONG_TEXT_BYTES: usize = 16_000;

/// How much attention a message needs.
#[derive(PartialEq, Eq)]
enum Urgency {
    Resolved,
    Test,
    Warning,
    Critical,
}

fn urgency(message: &AlertMessage) -> Urgency {
    let firing = || message.alarms.iter().filter(|alert| alert.is_news() && alert.ended_at.is_none());
    match firing().find(|alert| !text::is_notice(alert)) {
        None => Urgency::Resolved,
        Some(alert) if alert.kind == text::TEST_KIND => Urgency::Test,
        Some(_) if firing().any(|alert| alert.severity == CRITICAL) => Urgency::Critical,
        Some(_) => Urgency::Warning,
    }
}

/// The title and the body as one text.
fn titled_text(message: &AlertMessage, limit_bytes: usize, markup: Markup) -> String {
    let title = clipped(&(markup.escape)(&text::title(message)), limit_bytes / 4);
    format!("{title}\n\n{}", text::body(message, limit_bytes - title.len() - 2, markup))
}

pub(super) fn long_text(message: &AlertMessage) -> String {
    text::body(message, LONG_TEXT_BYTES, Markup::PLAIN)
}

pub(super) fn email_headers(message: &AlertMessage) -> Vec<(&'static str, String)> {
    // The second header stops automatic replies (RFC 3834).
    vec![("Subject", text::title(message)), ("Auto-Submitted", "auto-generated".to_owned())]
}

/// Mattermost and Discord ignore `mrkdwn`, so logs are in code blocks.
pub(super) fn slack_body(message: &AlertMessage) -> String {
    let text = titled_text(message, SLACK_BYTES, Markup { escape: slack_escape, log_fence: "\n```" });
    let body = json!({
        "text": text, "mrkdwn": false, "parse": "none", "link_names": false, "unfurl_links": false,
        "unfurl_media": false,
    });
    body.to_string()
}

/// Discord always renders Markdown, so the whole text is a code block.
pub(super) fn discord_body(message: &AlertMessage) -> String {
    let limit_bytes = DISCORD_BYTES - "```\n\n```".len();
    let text = titled_text(message, limit_bytes, Markup { escape: without_fences, log_fence: "" });
    json!({"content": format!("```\n{text}\n```"), "allowed_mentions": {"parse": []}}).to_string()
}

/// The chat is in the URL's query, which Telegram merges with the body. Without `parse_mode` there is no markup, but
/// Telegram would still detect mentions and bot commands outside a preformatted block.
pub(super) fn telegram_body(message: &AlertMessage) -> String {
    let text = titled_text(message, TELEGRAM_BYTES, Markup::PLAIN);
    let body = json!({
        "entities": [{"type": "pre", "offset": 0, "length": text.encode_utf16().count()}],
        "text": text,
        "link_preview_options": {"is_disabled": true},
        "disable_notification": urgency(message) == Urgency::Resolved,
    });
    body.to_string()
}

pub(super) fn gotify_body(message: &AlertMessage) -> String {
    // The Android app plays a sound from priority 4, and pops up from 8.
    let priority = match urgency(message) {
        Urgency::Resolved => 2,
        Urgency::Test | Urgency::Warning => 5,
        Urgency::Critical => 8,
    };
    let body = json!({
        "title": text::title(message),
        "message": long_text(message),
        "priority": priority,
        "extras": {"client::display": {"contentType": "text/plain"}},
    });
    body.to_string()
}

pub(super) fn ntfy_body(message: &AlertMessage) -> String {
    text::body(message, NTFY_BYTES, Markup::PLAIN)
}

pub(super) fn ntfy_headers(message: &AlertMessage) -> Vec<(&'static str, String)> {
    let title = text::title(message);
    // Headers must be ASCII. ntfy decodes RFC 2047 encoded words, including any that a user wrote.
    let title = match title.is_ascii() && !title.contains("=?") {
        true => title,
        false => format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(title)),
    };

    let (priority, tag) = match urgency(message) {
        Urgency::Resolved => ("low", "white_check_mark"),
        Urgency::Test => ("default", "wave"),
        Urgency::Warning => ("default", "warning"),
        Urgency::Critical => ("high", "rotating_light"),
    };
    let fixed = [("content-type", "text/plain; charset=utf-8"), ("x-priority", priority), ("x-tags", tag)];
    fixed.map(|(name, value)| (name, value.to_owned())).into_iter().chain([("x-title", title)]).collect()
}

/// An invisible character after two backticks keeps a text from opening or closing a code block.
fn without_fences(text: &str) -> String {
    text.replace("``", "``\u{2060}")
}

/// Slack builds links and mentions from `<`, `>` and `&`. Other receivers of its format also ping for a plain `@all`,
/// so an invisible character follows an `@` at the start of a word.
fn slack_escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in without_fences(text).chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '@' if !escaped.ends_with(|before: char| before.is_ascii_alphanumeric()) => escaped.push_str("@\u{2060}"),
            _ => escaped.push(letter),
        }
    }

    escaped
}
