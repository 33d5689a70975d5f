//! Reads headers for route matching, and applies a route's header modifications.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use minipod_routing::route::HeaderEdit;

use super::{hops, local_reply::LocalReply, variables::TemplateValues};

/// How many bytes of header values a route may add to one message. Each variable can expand to a whole
/// client-controlled URL.
const ADDED_BYTES: usize = 128 << 10;

/// Joins the values with commas (RFC 9110, section 5.3); `None` if there are none.
pub fn joined<'a>(values: impl IntoIterator<Item = &'a HeaderValue>) -> Option<Cow<'a, str>> {
    let texts = values.into_iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    texts.reduce(|mut all, next| {
        all.to_mut().extend([",", &next]);
        all
    })
}

/// Applies the edits in order.
pub fn apply(edits: &[HeaderEdit], headers: &mut HeaderMap) -> Result<(), LocalReply> {
    let name = |text: &str| HeaderName::try_from(text).map_err(|_| LocalReply::misconfigured());
    let value = |text: &str| HeaderValue::try_from(text).map_err(|_| LocalReply::misconfigured());
    for edit in edits {
        match edit {
            HeaderEdit::Set(header, text) => drop(headers.insert(name(header)?, value(text)?)),
            HeaderEdit::Add(header, text) => drop(headers.append(name(header)?, value(text)?)),
            HeaderEdit::Remove(header) => drop(headers.remove(header.as_str())),
        }
    }

    Ok(())
}

/// Applies changes by the rules of [`Headers`](minipod_routing::route::Headers).
pub fn apply_with(
    values: &TemplateValues<'_>,
    edits: &[HeaderEdit],
    headers: &mut HeaderMap,
) -> Result<(), LocalReply> {
    let mut bytes = 0;
    for edit in edits {
        let (name, text) = match edit {
            HeaderEdit::Set(name, text) | HeaderEdit::Add(name, text) => (name, values.expand(text)),
            HeaderEdit::Remove(name) => (name, String::new()),
        };
        bytes += text.len();

        if bytes > ADDED_BYTES {
            return Err(LocalReply::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the headers that the route adds are too large",
            ));
        }

        let name = HeaderName::try_from(name).map_err(|_| LocalReply::misconfigured())?;
        if hops::is_hop_by_hop(name.as_str()) || name == http::header::CONTENT_LENGTH {
            continue;
        }
        if !matches!(edit, HeaderEdit::Add(..)) {
            hops::remove_where(headers, |other| hops::is_same_name(other, name.as_str()));
        }
        if !text.is_empty() {
            headers.append(name, text.try_into().map_err(|_| LocalReply::misconfigured())?);
        }
    }

    Ok(())
}
