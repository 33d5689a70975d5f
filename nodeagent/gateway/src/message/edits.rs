//! Reads headers for the conditions of a route, and changes them as its filters say.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};
use minipod_routing::route::HeaderEdit;

use super::refusal::Refusal;

/// The values with commas between them (RFC 9110, section 5.3); `None` without any.
pub fn joined<'a>(values: impl IntoIterator<Item = &'a HeaderValue>) -> Option<Cow<'a, str>> {
    let texts = values.into_iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    texts.reduce(|mut all, next| {
        all.to_mut().extend([",", &next]);
        all
    })
}

/// Applies the changes in their order.
pub fn apply(edits: &[HeaderEdit], headers: &mut HeaderMap) -> Result<(), Refusal> {
    let name = |text: &str| HeaderName::try_from(text).map_err(|_| Refusal::misconfigured());
    let value = |text: &str| HeaderValue::try_from(text).map_err(|_| Refusal::misconfigured());
    for edit in edits {
        match edit {
            HeaderEdit::Set(header, text) => drop(headers.insert(name(header)?, value(text)?)),
            HeaderEdit::Add(header, text) => drop(headers.append(name(header)?, value(text)?)),
            HeaderEdit::Remove(header) => drop(headers.remove(header.as_str())),
        }
    }
    Ok(())
}
