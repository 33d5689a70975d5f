//! Decides from an HTTP response whether the receiver has accepted a message.

use std::time::Duration;

use minipod_proto::alerts::AlertFormat;
use reqwest::StatusCode;
use serde::Deserialize;

/// healthchecks.io has been seen to send this response, with the status 200, for a check that does not exist.
const UNKNOWN_CHECK: &str = "OK (not found)";
/// Discord's `Retry-After` is in seconds or in milliseconds, depending on the API version.
const MAX_DISCORD_DELAY_S: u64 = 60;

#[derive(Deserialize)]
struct TelegramError {
    parameters: TelegramErrorParameters,
}

#[derive(Deserialize)]
struct TelegramErrorParameters {
    retry_after: u64,
}

/// The delay that the receiver requests. `header_s` is the value of `Retry-After`.
pub(super) fn retry_after(format: AlertFormat, header_s: u64, body: &str) -> Duration {
    Duration::from_secs(match format {
        AlertFormat::Discord => header_s.min(MAX_DISCORD_DELAY_S),
        AlertFormat::Telegram => {
            serde_json::from_str(body).map_or(header_s, |error: TelegramError| error.parameters.retry_after)
        }
        _ => header_s,
    })
}

/// The reason and the advice, if the delivery has failed. `shown` is the redacted start of `body`.
pub(super) fn failure(
    format: AlertFormat,
    status: StatusCode,
    body: &str,
    shown: &str,
) -> Option<(String, &'static str)> {
    if !status.is_success() {
        // Slack names the error in one such word. Any other text may differ each time, or quote the request.
        let is_word =
            (1..=40).contains(&shown.len()) && shown.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let word = if is_word { format!(" ({shown})") } else { String::new() };
        let name = status.canonical_reason().map(|name| format!(" {name}")).unwrap_or_default();
        Some((format!("the receiver answers with {}{name}{word}", status.as_u16()), advice_for(format, status)))
    } else if body.trim() == UNKNOWN_CHECK {
        Some(("the receiver does not know this check".to_owned(), advice_for(format, StatusCode::NOT_FOUND)))
    } else if is_unexpected_page(format, body) {
        let advice = "use the URL of the receiver's API, and exempt it from any login proxy";
        Some(("the receiver responds with a web page, such as a login form".to_owned(), advice))
    } else {
        None
    }
}

/// The content type is no evidence, because many servers label a plain `ok` as HTML.
fn is_unexpected_page(format: AlertFormat, body: &str) -> bool {
    let text = body.trim_start_matches('\u{feff}').trim_start().to_ascii_lowercase();
    let is_page = text.starts_with('<');
    match format {
        // Such a receiver may be any program, and may confirm with a page.
        AlertFormat::Alertmanager | AlertFormat::Heartbeat => {
            is_page && text.replace(['"', '\''], "").contains("type=password")
        }
        _ => is_page,
    }
}

fn advice_for(format: AlertFormat, status: StatusCode) -> &'static str {
    match (format, status.as_u16()) {
        (AlertFormat::Telegram, 400 | 403) => "check chat_id, and send /start to the bot or add it to the group",
        (AlertFormat::Telegram, 401 | 404) => "check the bot's token: the URL's path is /botTOKEN/sendMessage",
        (AlertFormat::Discord, 400) => "check the webhook's URL: a forum channel needs ?thread_id=ID",
        (AlertFormat::Discord, 401 | 404) => "copy the webhook's URL again from the channel's settings",
        (AlertFormat::Gotify, 401 | 403) => "give the token of a Gotify application with --token-file",
        (AlertFormat::Gotify, 404 | 405) => "check the URL: its path ends with /message",
        (_, 300..400) => "minipod follows no redirect: give the final URL, which often begins with https://",
        (_, 401 | 403) => "check the URL, and give the receiver's token with --token-file",
        (_, 404 | 410) => "check the URL: the receiver does not know it, or its channel or check is gone",
        (_, 429) => "the receiver limits the number of requests: try again later",
        (_, 400..500) => "check that --format is one that the receiver takes; Alertmanager itself takes none of them",
        _ => "the fault is at the receiver: look into its log",
    }
}
