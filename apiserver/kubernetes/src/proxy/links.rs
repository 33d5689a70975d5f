//! Rewrites redirects and HTML links in a proxied pod's responses, so that they also go through the API server's proxy.

use std::io::Read;

use flate2::read::GzDecoder;
use http_body_util::{BodyExt, Limited};
use minipod_apiserver_http::{HttpError, HttpResponse};
use tonic::{
    body::Body,
    codegen::http::{HeaderValue, StatusCode, header},
};

/// The host that a pod sees in a request.
pub const HOST: &str = "localhost";
/// Maximum size of an HTML page, which is buffered entirely in memory.
const MAX_PAGE_BYTES: usize = 16 << 20;
/// The HTML attributes whose value is a URL.
const URL_ATTRIBUTES: &str =
    "action background cite classid codebase data formaction href icon longdesc manifest poster profile src usemap";

/// Rewrites a response. `prefix` is the proxy's path, without a trailing slash.
pub async fn rewrite(response: HttpResponse, prefix: &str, is_head: bool) -> Result<HttpResponse, HttpError> {
    let (mut head, body) = response.into_parts();
    let location = head.headers.get(header::LOCATION).and_then(|url| rewritten(url.as_bytes(), prefix));
    if let Some(Ok(location)) = location.map(HeaderValue::try_from) {
        head.headers.insert(header::LOCATION, location);
    }

    let text = |name| head.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok()).unwrap_or_default();
    let is_page = text(header::CONTENT_TYPE).split(';').next().is_some_and(|name| name.trim() == "text/html");
    let is_whole = !is_head && !matches!(head.status, StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED);
    let is_gzip = match text(header::CONTENT_ENCODING) {
        encoding @ ("" | "gzip") if is_page && is_whole => !encoding.is_empty(),
        _ => return Ok(HttpResponse::from_parts(head, body)),
    };

    let failed =
        |why: &dyn std::fmt::Display| HttpError::new(502, "InternalError", format!("read the pod's page: {why}"));
    let mut page = Limited::new(body, MAX_PAGE_BYTES).collect().await.map_err(|why| failed(&why))?.to_bytes();
    if is_gzip {
        let mut plain = Vec::new();
        GzDecoder::new(&page[..])
            .take(MAX_PAGE_BYTES as u64 + 1)
            .read_to_end(&mut plain)
            .map_err(|why| failed(&why))?;
        if plain.len() > MAX_PAGE_BYTES {
            return Ok(HttpResponse::from_parts(head, Body::new(http_body_util::Full::new(page))));
        }
        page = plain.into();
    }

    head.headers.remove(header::CONTENT_ENCODING);
    head.headers.remove(header::CONTENT_LENGTH);
    let page = bytes::Bytes::from(rewritten_page(&page, prefix));
    Ok(HttpResponse::from_parts(head, Body::new(http_body_util::Full::new(page))))
}

/// The proxied form of a URL; `None` if the URL is relative, points to another host, or has the prefix already.
fn rewritten(url: &[u8], prefix: &str) -> Option<Vec<u8>> {
    let without_host = |scheme: &str| url.strip_prefix(scheme.as_bytes())?.strip_prefix(HOST.as_bytes());
    let path = without_host("http://").or_else(|| without_host("https://")).unwrap_or(url);
    let is_own = path.starts_with(b"/") && !path.starts_with(b"//") && !path.starts_with(prefix.as_bytes());
    is_own.then(|| [prefix.as_bytes(), path].concat())
}

/// Copies a page, and changes only the URLs in its tags. Links beyond [`MAX_PAGE_BYTES`] of output stay as they are.
fn rewritten_page(html: &[u8], prefix: &str) -> Vec<u8> {
    let mut page = Page { rest: html, out: Vec::with_capacity(html.len()) };
    while !page.rest.is_empty() && page.out.len() < MAX_PAGE_BYTES {
        page.copy_while(|byte| byte != b'<');
        if page.rest.starts_with(b"<!--") {
            page.copy_until(b"-->");
            continue;
        }

        page.copy(1);
        if !page.rest.first().is_some_and(u8::is_ascii_alphabetic) {
            continue;
        }

        let tag = page.copy_while(|byte| byte.is_ascii_alphanumeric());
        page.copy_attributes(prefix);

        // The content of these elements is not HTML.
        if ["script", "style", "textarea"].iter().any(|name| tag.eq_ignore_ascii_case(name.as_bytes())) {
            page.copy_until(&[b"</", tag].concat());
        }
    }

    page.copy(usize::MAX);
    page.out
}

/// An HTML page that is being copied.
struct Page<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Page<'a> {
    fn copy(&mut self, count: usize) -> &'a [u8] {
        let (copied, rest) = self.rest.split_at(count.min(self.rest.len()));
        self.out.extend(copied);
        self.rest = rest;
        copied
    }

    fn copy_while(&mut self, goes_on: impl Fn(u8) -> bool) -> &'a [u8] {
        self.copy(self.rest.iter().take_while(|byte| goes_on(**byte)).count())
    }

    fn copy_until(&mut self, end: &[u8]) {
        self.copy(self.rest.windows(end.len()).position(|found| found.eq_ignore_ascii_case(end)).unwrap_or(usize::MAX));
    }

    fn copy_attributes(&mut self, prefix: &str) {
        while self.rest.first().is_some_and(|byte| *byte != b'>') {
            self.copy_while(|byte| byte.is_ascii_whitespace());
            let name = self.copy_while(|byte| !byte.is_ascii_whitespace() && !matches!(byte, b'=' | b'>'));
            self.copy_while(|byte| byte.is_ascii_whitespace());
            if !self.rest.starts_with(b"=") {
                continue;
            }

            self.copy(1);
            self.copy_while(|byte| byte.is_ascii_whitespace());
            let quote = self.rest.first().copied().filter(|byte| matches!(byte, b'"' | b'\''));
            self.copy(usize::from(quote.is_some()));
            let start = self.out.len();
            let value = self.copy_while(|byte| match quote {
                Some(quote) => byte != quote,
                None => !byte.is_ascii_whitespace() && byte != b'>',
            });
            if URL_ATTRIBUTES.split(' ').any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
                && let Some(url) = rewritten(value, prefix)
            {
                self.out.splice(start.., url);
            }
            self.copy(usize::from(quote.is_some()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_links_to_the_pod_get_the_prefix() {
        // `%` marks where the prefix is expected.
        for page in [
            r#"<a href="%/x">href="/y"</a>"#,
            "<IMG alt='/a>' hidden SRC = '%/b' /><form action=%/c>",
            r#"<a href="x"><a href="//other/x"><a href="https://other/x"><a href="/p/proxy/x">"#,
            r#"<!-- <a href="/x"> --><script src="%/s">'<a href="/x">'</script><a href="%/">"#,
            r#"a < b src="/x" <a href="%/open"#,
        ] {
            let rewritten = rewritten_page(page.replace('%', "").as_bytes(), "/p/proxy");
            assert_eq!(String::from_utf8_lossy(&rewritten), page.replace('%', "/p/proxy"));
        }

        assert_eq!(rewritten(b"http://localhost/a?b", "/p"), Some(b"/p/a?b".to_vec()));
        assert_eq!(rewritten(b"http://localhost.example/a", "/p"), None);
    }

    #[test]
    fn any_page_stays_the_same_but_for_the_prefix() {
        let chunks = ["<", ">", "<a ", "href", "=", "\"", "'", "/", " ", "<!--", "-->", "<script", "</script", "é"];
        let mut random = fastrand::Rng::with_seed(35);
        for _ in 0..20_000 {
            let page: String = (0..random.usize(..16)).map(|_| chunks[random.usize(..chunks.len())]).collect();
            assert_eq!(String::from_utf8_lossy(&rewritten_page(page.as_bytes(), "/P")).replace("/P", ""), page);
        }
    }
}
