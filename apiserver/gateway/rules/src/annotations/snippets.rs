//! Translates the directives of an ingress-nginx snippet into headers and rules for the gateway (minipod's built-in
//! ingress proxy). Any unsupported directive is an error, because it may restrict access.

use std::{collections::HashMap, sync::LazyLock};

use minipod_routing::route::{Forward, HeaderEdit, Headers, PathMatch};
use regex::Regex;

use super::{
    actions::{self, Redirect},
    directives::{self, Directive},
    headers,
    reader::Parsed,
};
use crate::paths::{Path, REGEX_METACHARACTERS};

/// The maximum number of locations and rewrites in a snippet.
const RULES: usize = 32;
/// The prefixes of directives that only tune nginx itself, and can be ignored.
const NEEDLESS: [&str; 24] = [
    "access_log",
    "chunked_transfer_encoding",
    "client_body_buffer_size",
    "client_body_timeout",
    "client_header_",
    "error_log",
    "gzip",
    "ignore_invalid_headers",
    "keepalive_",
    "large_client_header_buffers",
    "log_not_found",
    "proxy_buffer",
    "proxy_busy_buffers_size",
    "proxy_cache",
    "proxy_headers_hash_",
    "proxy_http_version",
    "proxy_ignore_headers",
    "proxy_max_temp_file_size",
    "proxy_no_cache",
    "proxy_pass_header",
    "proxy_request_buffering",
    "send_timeout",
    "server_tokens",
    "underscores_in_headers",
];

/// Where a snippet would go in nginx's configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SnippetContext {
    /// `server-snippet`: the whole host.
    Server,
    /// `configuration-snippet`: each path of the Ingress.
    Location,
    /// `auth-snippet`: the subrequest to the external auth server.
    AuthRequest,
}

/// What a snippet does with the requests for one of its paths.
#[derive(Debug, Clone)]
pub(crate) enum SnippetAction {
    Deny(u16),
    Redirect(Redirect),
    /// The request is handed to the route for this path and query.
    Rewrite(String),
}

#[derive(Default)]
pub(super) struct Snippet {
    pub headers: Headers,
    /// Headers for the backend, each with its name in the auth server's response.
    pub auth_headers: Vec<(String, String)>,
    /// In the order in which nginx tries them.
    pub rules: Vec<(Path, SnippetAction)>,
    /// Only its limits are set.
    pub limits: Forward,
    /// Maps each variable to the auth response header that it holds.
    variables: HashMap<String, String>,
}

pub(super) fn read(text: &str, context: SnippetContext) -> Parsed<Snippet> {
    let mut snippet = Snippet::default();
    let mut all = directives::parse(text)?;

    // nginx hides headers before it adds any. It tries rewrites, then exact locations, then patterns, then prefixes.
    all.sort_by_cached_key(|directive| match directive.words()[..] {
        ["proxy_hide_header" | "auth_request_set", ..] => (0, 0),
        ["location", "=", _] => (2, 0),
        ["location", "^~", path] => (3, usize::MAX - path.len()),
        ["location", _, _] => (4, 0),
        ["location", path] => (5, usize::MAX - path.len()),
        _ => (1, 0),
    });

    for directive in &all {
        snippet.add(directive, context).map_err(|wanted| directive.problem(&format!("write {wanted}")))?;
        if snippet.rules.len() > RULES {
            return Err(directive.problem(&format!("write at most {RULES} locations and rewrites")));
        }
    }

    Ok(snippet)
}

fn is_needless(words: &[&str]) -> bool {
    matches!(words, ["proxy_redirect" | "proxy_ssl_verify" | "proxy_intercept_errors", "off"])
        || NEEDLESS.iter().any(|start| words.first().is_some_and(|name| name.starts_with(start)))
}

/// Whether this Lua code only forwards the additional parts of a split cookie, as the oauth2-proxy manual recommends.
fn only_copies_cookies(lua: &str) -> bool {
    static FORM: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let value = r#""[\w.-]+="\.\.ngx\.var\.\w+\.\.ngx\.var\.auth_cookie:match\("\(;\.\*\)"\)"#;
        Regex::new(&format!(r#"(?-u)^(ifngx\.var\.\w+~=""thenngx\.header\["Set-Cookie"\]={value}end)+$"#)).ok()
    });
    FORM.as_ref().is_some_and(|form| form.is_match(&lua.split_whitespace().collect::<String>()))
}

impl Snippet {
    fn add(&mut self, directive: &Directive, context: SnippetContext) -> Parsed<()> {
        let words = directive.words();
        let Headers { request, answer } = &mut self.headers;
        let limits = &mut self.limits;
        match words[..] {
            _ if is_needless(&words) => {}
            // In ingress-nginx every location sets its own headers, so it inherits none from the server block.
            ["proxy_set_header" | "grpc_set_header", _, _] if context == SnippetContext::Server => {}
            ["proxy_set_header" | "grpc_set_header", name, value] => self.set_request_header(name, value, context)?,
            _ if context == SnippetContext::AuthRequest => return Err("only proxy_set_header".to_owned()),
            ["add_header", _, ""] => {}
            // The gateway forwards all of the auth server's cookies to the client.
            ["add_header", _, value, ..] if self.variables.get(value).is_some_and(|it| it == "set-cookie") => {}
            ["auth_request_set", _, source] if source.starts_with("$upstream_cookie_") => {}
            ["access_by_lua_block", lua] if only_copies_cookies(lua) => {}
            ["add_header", name, value] | ["add_header", name, value, "always"] => {
                answer.push(HeaderEdit::Add(headers::name(name)?, headers::value(value)?));
            }
            ["more_set_headers" | "more_clear_headers" | "proxy_hide_header", ref lines @ ..] => {
                set_all(answer, lines)?
            }
            ["more_set_input_headers" | "more_clear_input_headers", ref lines @ ..] => set_all(request, lines)?,
            ["auth_request_set", variable, source] if context == SnippetContext::Location => {
                let header = source.strip_prefix("$upstream_http_").ok_or("auth-response-headers instead")?;
                self.variables.insert(variable.to_owned(), header.replace('_', "-").to_ascii_lowercase());
            }
            ["client_max_body_size", size] => limits.max_body_bytes = Some(actions::size(size)?).filter(|it| *it > 0),
            ["proxy_connect_timeout", time] => limits.connect_timeout_ms = Some(actions::timeout_ms(time)?),
            ["proxy_read_timeout" | "grpc_read_timeout", it] => limits.read_timeout_ms = Some(actions::timeout_ms(it)?),
            ["proxy_send_timeout" | "grpc_send_timeout", it] => limits.send_timeout_ms = Some(actions::timeout_ms(it)?),
            ["rewrite", pattern, target, ref flag @ ..] => self.rules.push(rewrite(pattern, target, flag, context)?),
            ["location", ref test @ ..] if context == SnippetContext::Server => {
                let path = location(test)?;
                self.rules.extend(reply(directive.block.as_deref().ok_or("a block")?)?.map(|reply| (path, reply)));
            }
            ["allow" | "deny", ..] => return Err("allowlist-source-range or denylist-source-range instead".to_owned()),
            ["return", ..] => return Err("permanent-redirect or temporal-redirect instead".to_owned()),
            _ => return Err("only directives for headers, and in a server-snippet also plain locations".to_owned()),
        }

        headers::check_count(self.headers.request.len() + self.headers.answer.len() + self.auth_headers.len())
    }

    fn set_request_header(&mut self, name: &str, value: &str, context: SnippetContext) -> Parsed<()> {
        let name = name.to_ascii_lowercase();
        let is_unchanged = value.eq_ignore_ascii_case(&format!("$http_{}", name.replace('-', "_")));
        match (name.as_str(), self.variables.get(value)) {
            (_, Some(source)) => self.auth_headers.push((headers::name(&name)?, headers::name(source)?)),
            ("upgrade" | "connection" | "content-length", _) => {}
            ("host", _) if context == SnippetContext::AuthRequest => return Err("the host into auth-url".to_owned()),
            ("host", _) if matches!(value, "$host" | "$http_host" | "$best_http_host") => {}
            ("host", _) => return Err("upstream-vhost instead".to_owned()),
            _ if is_unchanged => {}
            _ => self.headers.request.push(headers::set(&name, value)?),
        }

        Ok(())
    }
}

fn set_all(edits: &mut Vec<HeaderEdit>, lines: &[&str]) -> Parsed<()> {
    for line in lines {
        if line.starts_with('-') {
            return Err("the headers without options".to_owned());
        }
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        edits.push(headers::set(name, value)?);
    }
    Ok(())
}

/// An nginx regex may match anywhere in the path.
fn anywhere(pattern: &str, flags: &str) -> Parsed<Path> {
    Path::of_snippet(PathMatch::Pattern(format!(".*?(?{flags}:{pattern})")))
}

fn location(test: &[&str]) -> Parsed<Path> {
    match *test {
        ["=", path] => Path::of_snippet(PathMatch::Exact(path.to_owned())),
        ["~", pattern] => anywhere(pattern, "-i"),
        ["~*", pattern] => anywhere(pattern, "i"),
        ["^~", path] | [path] if path.starts_with('/') => anywhere(&format!("^{}", regex::escape(path)), "-i"),
        _ => Err("a path, alone or after =, ^~, ~ or ~* and a space".to_owned()),
    }
}

/// `None` for a location that changes nothing.
fn reply(block: &[Directive]) -> Parsed<Option<SnippetAction>> {
    let mut returned = None;
    let mut is_denied = false;
    for directive in block {
        let words = directive.words();
        match words[..] {
            _ if is_needless(&words) => {}
            ["allow", "all"] => {}
            ["deny", "all"] => is_denied = true,
            ["return", "403" | "444", ..] => returned = returned.or(Some(SnippetAction::Deny(403))),
            ["return", "404", ..] | ["internal"] => returned = returned.or(Some(SnippetAction::Deny(404))),
            ["return", status, url] if status.starts_with('3') => {
                let redirect =
                    Redirect { status: actions::redirect_status(status)?, location: actions::location(url)? };
                returned = returned.or(Some(SnippetAction::Redirect(redirect)));
            }
            _ => return Err("an Ingress for this path. A location may only deny all clients, or redirect".to_owned()),
        }
    }

    Ok(returned.or(is_denied.then_some(SnippetAction::Deny(403))))
}

fn rewrite(pattern: &str, target: &str, flag: &[&str], context: SnippetContext) -> Parsed<(Path, SnippetAction)> {
    let whole = pattern.strip_prefix('^').and_then(|it| it.strip_suffix('$'));
    let group = whole.and_then(|it| it.strip_prefix('(')?.strip_suffix(')'));
    let single_path = group.or(whole).filter(|path| !path.contains(REGEX_METACHARACTERS));
    let reply = match *flag {
        // The rule applies to the whole host. So a snippet for some paths may redirect only a single path.
        [flag @ ("permanent" | "redirect")] if context == SnippetContext::Server || single_path.is_some() => {
            let target = group.and(single_path).map_or_else(|| target.to_owned(), |path| target.replace("$1", path));
            SnippetAction::Redirect(actions::rewrite_to_url(&target, if flag == "permanent" { 301 } else { 302 })?)
        }
        [] | ["last" | "break"] if context == SnippetContext::Server && !target.contains('$') => {
            SnippetAction::Rewrite(actions::rewrite_target(target)?)
        }
        _ => return Err("an Ingress with rewrite-target for this path".to_owned()),
    };
    Ok((anywhere(pattern, "-i")?, reply))
}
