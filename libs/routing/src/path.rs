//! URL path normalization. The gateway (minipod's ingress proxy) matches routes against the normalized path and also
//! forwards it to the backend, unless the client's original is [safe](crate::matching::Matcher::may_forward_raw_path).
//! A backend therefore cannot interpret `/admin/../open` as a path that the access rules of `/admin` have not seen.

use std::borrow::Cow;

/// Why a path has no normalized form. The client gets 400.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathError {
    /// It does not begin with a slash.
    Relative,
    /// A `%` lacks its two hexadecimal digits, or encodes a NUL byte.
    Escape,
    /// Some backends would find a segment `.` or `..` in it, and others would not: `/a%2F..%2Fb`, `/a\..\b`, `/..;/b`.
    HiddenDots,
}

impl PathError {
    /// The reason, for the client.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            PathError::Relative => "the path must begin with a slash",
            PathError::Escape => "each % in the path needs two hexadecimal digits other than 00",
            PathError::HiddenDots => "the path has dots beside an encoded slash, a backslash or a semicolon",
        }
    }
}

/// Decodes letters, digits and `-._~`, writes other escapes in upper case, merges slashes, and resolves `.` and `..`.
/// An encoded slash stays encoded. `path` has no query.
///
/// # Errors
/// See [`PathError`].
pub fn normalise(path: &str) -> Result<Cow<'_, str>, PathError> {
    match normalise_with_hidden_dots(path)? {
        Cow::Owned(normal) if has_dot_segments(&normal) => Err(PathError::HiddenDots),
        normal => Ok(normal),
    }
}

/// Like [`normalise`], for a caller that handles hidden dot segments itself once it knows the route.
///
/// # Errors
/// [`PathError::Relative`] and [`PathError::Escape`].
pub fn normalise_with_hidden_dots(path: &str) -> Result<Cow<'_, str>, PathError> {
    if !path.starts_with('/') {
        return Err(PathError::Relative);
    }
    let is_plain = |pair: &[u8]| !matches!(pair, [_, b'%' | b'\\' | b';'] | [b'/', b'/' | b'.']);
    if path.as_bytes().windows(2).all(is_plain) {
        return Ok(Cow::Borrowed(path));
    }
    Ok(Cow::Owned(resolve(&decode_unreserved(path)?)))
}

/// Whether some backend would find a segment `.` or `..` in a path.
#[must_use]
pub fn has_dot_segments(path: &str) -> bool {
    let Ok(decoded) = decode_unreserved(path) else { return true };
    split_loosely(&decoded).split('/').any(|segment| segment == "." || segment == "..")
}

/// A normalized path as the most lenient backends read it: `%2F`, `%5C` and a backslash separate segments, and `;`
/// begins the parameters of a segment. `None` if that is the same path.
#[must_use]
pub fn lenient_reading(normal: &str) -> Option<String> {
    if !normal.bytes().any(|byte| matches!(byte, b'%' | b'\\' | b';')) {
        return None;
    }
    Some(resolve(&split_loosely(normal))).filter(|lenient| lenient != normal)
}

/// Picks one encoding for characters that clients send either literally or percent-encoded: `%40` becomes `@`, and `ä`
/// becomes `%C3%A4`. Backends decode paths, so routes must treat both forms alike.
#[must_use]
pub fn canonical_encoding(normal: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,=:@".contains(&byte);
    let is_kept = |byte: u8| is_plain(byte) || b"/;\\".contains(&byte);
    if normal.bytes().all(is_kept) {
        return Cow::Borrowed(normal);
    }

    let mut spelled = String::new();
    let mut bytes = normal.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        let escaped = normal.get(at + 1..at + 3).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match escaped.filter(|escaped| byte == b'%' && is_plain(*escaped)) {
            Some(escaped) => {
                spelled.push(escaped.into());
                bytes.nth(1);
            }
            None if byte == b'%' || is_kept(byte) => spelled.push(byte.into()),
            None => spelled += &format!("%{byte:02X}"),
        }
    }

    Cow::Owned(spelled)
}

fn split_loosely(path: &str) -> String {
    let path = path.replace("%2F", "/").replace("%5C", "/").replace('\\', "/");
    let segments = path.split('/').map(|segment| segment.split_once(';').map_or(segment, |(name, _)| name));
    segments.collect::<Vec<_>>().join("/")
}

pub(crate) fn decode_unreserved(path: &str) -> Result<String, PathError> {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2).ok_or(PathError::Escape)?;
        // `from_str_radix` also accepts a sign.
        let is_hexadecimal = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u8::from_str_radix(digits, 16) {
            Ok(byte) if is_hexadecimal && (byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)) => {
                decoded.push(byte.into());
            }
            Ok(1..) if is_hexadecimal => {
                decoded.push('%');
                decoded.extend(digits.chars().map(|digit| digit.to_ascii_uppercase()));
            }
            _ => return Err(PathError::Escape),
        }
        decoded.push_str(rest);
    }

    Ok(decoded)
}

/// Merges slashes, and resolves `.` and `..`. A directory path keeps its trailing slash.
fn resolve(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }

    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_paths_are_normalized() {
        for (path, want) in [
            ("/", Ok("/")),
            ("/a/b.txt", Ok("/a/b.txt")),
            ("/.well-known/a", Ok("/.well-known/a")),
            ("//a///b/", Ok("/a/b/")),
            ("/open/../admin", Ok("/admin")),
            ("/open/%2e%2E/admin", Ok("/admin")),
            ("/../..", Ok("/")),
            ("/a/b/..", Ok("/a/")),
            ("/%61dmin", Ok("/admin")),
            ("/group%2fproject/%c3%a4", Ok("/group%2Fproject/%C3%A4")),
            ("/%252e%252e/a", Ok("/%252e%252e/a")),
            ("/a;session=1", Ok("/a;session=1")),
            ("/open%2f..%2fadmin", Err(PathError::HiddenDots)),
            ("/open\\..\\admin", Err(PathError::HiddenDots)),
            ("/open/..;/admin", Err(PathError::HiddenDots)),
            ("/a%", Err(PathError::Escape)),
            ("/a%+1", Err(PathError::Escape)),
            ("/a%00", Err(PathError::Escape)),
            ("/%aä", Err(PathError::Escape)),
            ("a", Err(PathError::Relative)),
        ] {
            assert_eq!(normalise(path).as_deref().map_err(|bad| *bad), want, "{path}");
        }

        assert_eq!(lenient_reading("/admin;a=b%2Fusers").as_deref(), Some("/admin/users"));
        assert_eq!(lenient_reading("/%2Fadmin").as_deref(), Some("/admin"));
        assert_eq!(lenient_reading("/%C3%A4"), None);
    }

    #[test]
    fn a_normal_path_stays_as_it_is_and_has_no_dot_segments() {
        let fragments = ["/", "/", ".", "..", "a", "%2e", "%2F", "%5c", "\\", ";", "%", "%25", "2e", "ä", "%41"];
        let mut random = fastrand::Rng::with_seed(1);
        let mut accepted = 0;
        for _ in 0..20_000 {
            let rest: String = (0..random.usize(..9)).map(|_| fragments[random.usize(..fragments.len())]).collect();
            let path = format!("/{rest}");
            let Ok(normal) = normalise(&path) else { continue };
            accepted += 1;
            assert_eq!(normalise(&normal).as_deref(), Ok(&*normal), "{path}");
            assert!(!normal.contains("//") && !normal.contains("%2E"), "{path}");
            assert!(split_loosely(&normal).split('/').all(|segment| segment != "." && segment != ".."), "{path}");
        }

        assert!(accepted > 10_000, "{accepted}");
    }
}
