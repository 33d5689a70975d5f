//! Request matching in the gateway (minipod's ingress proxy): finds the site (virtual host) for a host name, and the
//! route for a path. A route's `guards` are its access rules.

use std::{borrow::Cow, collections::HashMap};

use regex::{Regex, RegexBuilder};

use crate::{
    conditions::{CompiledConditions, Request},
    path::{canonical_encoding, decode_unreserved, has_dot_segments, lenient_reading},
    route::{AccessRules, Action, PathMatch, Route},
};

/// Memory limit for one compiled regex, and separately for its match cache.
const PATTERN_BYTES: usize = 256 << 10;

/// The host name in a `Host` header, lower-cased and without its port or trailing dot.
#[must_use]
pub fn host_name(authority: &str) -> Cow<'_, str> {
    let name = match authority.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => authority,
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) { name.to_ascii_lowercase().into() } else { name.into() }
}

/// The site for a [host name](host_name): an exact match, else a wildcard match, else the default site.
pub fn site_for<T>(host: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    let wildcard = || host.split_once('.').and_then(|(_, parent)| find(&format!("*.{parent}")));
    find(host).or_else(wildcard).or_else(|| find(""))
}

/// Compiles the text of a [`PathMatch::Pattern`].
///
/// # Errors
/// When it is invalid or too large. Patterns have no look-around and no back-references, so a match takes linear time.
pub fn pattern(text: &str) -> Result<Regex, regex::Error> {
    let build = |text: &str| {
        RegexBuilder::new(text).case_insensitive(true).size_limit(PATTERN_BYTES).dfa_size_limit(PATTERN_BYTES).build()
    };
    // The first call rejects a string such as `a)|(b`, which would escape from the anchor.
    build(text)?;
    build(&format!("^(?:{text})"))
}

/// Finds the first route of a site that matches a request. The cost depends only on the site's regex routes and on the
/// routes that match the path.
#[derive(Debug, Default)]
pub struct Matcher {
    exact: HashMap<String, Vec<usize>>,
    /// Keyed by prefix, without the trailing slash.
    prefixes: HashMap<String, Vec<usize>>,
    longest_prefix: usize,
    /// In route order.
    patterns: Vec<(usize, Regex)>,
    /// Keyed by route index.
    conditions: HashMap<usize, CompiledConditions>,
    /// For each route, whether it denies some clients.
    is_restricted: Vec<bool>,
    /// For each route, whether it uses an external auth server, which may have path-based rules.
    uses_external_auth: Vec<bool>,
    /// The catch-all route, provided that no other route denies a client that this one allows.
    catch_all: Option<usize>,
}

/// The route for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteMatch {
    /// The route at this position.
    Route(usize),
    /// No route matches.
    None,
    /// A [lenient backend](lenient_reading) would interpret the path as belonging to another route, which has an access
    /// rule.
    Ambiguous,
}

fn is_closed(route: &Route) -> bool {
    matches!(route.action, Action::Refuse | Action::Fail { .. })
}

/// Whether `route` allows every client that `root` allows, on any path.
fn is_as_open(route: &Route, root: &Route) -> bool {
    let has_no_other_guard = route.guards == AccessRules::default() || route.guards == root.guards;
    let has_no_other_scheme = root.needs_https || !route.needs_https;
    has_no_other_guard && has_no_other_scheme && route.guards.external.is_none() && !is_closed(route)
}

impl Matcher {
    /// # Errors
    /// When a pattern is invalid.
    pub fn new(routes: &[Route]) -> Result<Matcher, regex::Error> {
        let mut matcher = Matcher::default();
        for (index, route) in routes.iter().enumerate() {
            match &route.path {
                PathMatch::Exact(path) => {
                    matcher.exact.entry(canonical_encoding(path).into_owned()).or_default().push(index);
                }
                PathMatch::Prefix(path) => {
                    let path = canonical_encoding(path);
                    matcher.longest_prefix = matcher.longest_prefix.max(path.len());
                    matcher.prefixes.entry(path.trim_end_matches('/').to_owned()).or_default().push(index);
                }
                PathMatch::Pattern(text) => matcher.patterns.push((index, pattern(text)?)),
            }

            if let Some(conditions) = &route.conditions {
                matcher.conditions.insert(index, CompiledConditions::new(conditions)?);
            }

            matcher.is_restricted.push(route.guards != AccessRules::default() || is_closed(route));
            matcher.uses_external_auth.push(route.guards.external.is_some());
        }

        let root = routes.iter().position(|route| route.path == PathMatch::default() && route.conditions.is_none());
        matcher.catch_all = root.filter(|root| routes.iter().all(|other| is_as_open(other, &routes[*root])));
        Ok(matcher)
    }

    /// The route for a [plain request](Request::get) of a path in its normalized form.
    #[must_use]
    pub fn choose(&self, path: &str) -> RouteMatch {
        self.choose_for(&Request::get(path))
    }

    /// The route for a request.
    #[must_use]
    pub fn choose_for(&self, request: &Request<'_>) -> RouteMatch {
        let Some(index) = self.first(request.path, request) else { return RouteMatch::None };
        match lenient_reading(request.path).and_then(|lenient| self.first(&lenient, request)) {
            Some(other) if other != index && self.is_restricted[other] => RouteMatch::Ambiguous,
            _ => RouteMatch::Route(index),
        }
    }

    /// Whether the path may be forwarded exactly as the client `sent` it. That is safe if no interpretation of it
    /// bypasses an access rule or reaches a backend path that the site does not expose.
    #[must_use]
    pub fn may_forward_raw_path(&self, index: usize, request: &Request<'_>, sent: &str) -> bool {
        if self.catch_all == Some(index) {
            return true;
        }
        let Ok(decoded) = decode_unreserved(sent) else { return false };
        // An external auth server evaluates the normalized path, while a backend may leave the letters encoded.
        let could_mislead_server = self.uses_external_auth[index] && decoded.len() != sent.len();
        // URL parsers treat the first segment of `//a/admin` as a host.
        let could_leave = has_dot_segments(sent) || sent.starts_with("//") || could_mislead_server;
        !could_leave && [sent, &decoded].into_iter().all(|reading| self.first(reading, request) == Some(index))
    }

    /// The path for the backend: `target` with the route's capture groups in place of `$1` to `$9`. The caller must
    /// normalise the result, because the groups contain client input.
    #[must_use]
    pub fn rewrite(&self, index: usize, path: &str, target: &str) -> String {
        let position = self.patterns.binary_search_by_key(&index, |(index, _)| *index);
        let pattern = position.ok().map(|position| &self.patterns[position].1);
        let spelled = canonical_encoding(path);
        let groups = pattern.and_then(|pattern| pattern.captures(path).or_else(|| pattern.captures(&spelled)));
        let mut parts = target.split('$');
        let mut rewritten = parts.next().unwrap_or_default().to_owned();

        for part in parts {
            match part.chars().next().and_then(|digit| digit.to_digit(10)) {
                Some(number) => {
                    let group = groups.as_ref().and_then(|groups| groups.get(number as usize));
                    rewritten.extend([group.map_or("", |group| group.as_str()), &part[1..]]);
                }
                None => rewritten.extend(["$", part]),
            }
        }

        rewritten
    }

    fn first(&self, as_sent: &str, request: &Request<'_>) -> Option<usize> {
        let is_met = |index: &usize| self.conditions.get(index).is_none_or(|conditions| conditions.are_met(request));
        let path = &*canonical_encoding(as_sent);
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        let prefixes = ends.take_while(|end| *end <= self.longest_prefix).map(|end| self.prefixes.get(&path[..end]));
        let lists = prefixes.chain([self.exact.get(path)]).flatten();
        let plain = lists.filter_map(|list| list.iter().copied().find(is_met)).min();
        let mut earlier = self.patterns.iter().take_while(|(index, _)| plain.is_none_or(|plain| *index < plain));
        let fits = |pattern: &Regex| pattern.is_match(path) || (path != as_sent && pattern.is_match(as_sent));
        earlier.find(|(index, pattern)| fits(pattern) && is_met(index)).map(|(index, _)| *index).or(plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::BasicAuth;

    #[test]
    fn a_host_matches_its_exact_site_or_a_single_label_wildcard() {
        let sites = ["a.example", "*.example", ""];
        let site = |authority: &str| site_for(&host_name(authority), |host| sites.into_iter().find(|it| *it == host));
        let found = ["A.Example.:8080", "b.example", "c.b.example", "example", "[::1]"].map(site);
        assert_eq!(found, ["a.example", "*.example", "", "", ""].map(Some));
    }

    #[test]
    fn a_route_gets_each_spelling_of_its_path() {
        let route = |path| Route { path, ..Route::default() };
        let routes = [
            route(PathMatch::Prefix("/@admin".into())),
            route(PathMatch::Exact("/a%2Bb/%C3%A4%7C".into())),
            route(PathMatch::Pattern("/user:(.*)".into())),
        ];
        let matcher = Matcher::new(&routes).expect("valid patterns");
        for (path, want) in [("/%40admin/x", 0), ("/a+b/ä|", 1), ("/a%2Bb/%C3%A4%7C", 1), ("/user%3Aanna", 2)] {
            assert_eq!(matcher.choose(path), RouteMatch::Route(want), "{path}");
        }

        assert_eq!(matcher.choose("/%2540admin"), RouteMatch::None);
        assert_eq!(matcher.rewrite(2, "/user%3Aanna", "/$1"), "/anna");
    }

    #[test]
    fn the_first_route_that_fits_gets_a_path() {
        let route = |path| Route { path, action: Action::Forward(Box::default()), ..Route::default() };
        let guards = AccessRules { basic: Some(BasicAuth::default()), ..AccessRules::default() };
        let routes = [
            route(PathMatch::Exact("/a".into())),
            route(PathMatch::Pattern("/api(/|$)(.*)".into())),
            Route { guards, ..route(PathMatch::Prefix("/admin/".into())) },
            route(PathMatch::Prefix("/a".into())),
            route(PathMatch::Prefix("/".into())),
        ];
        let matcher = Matcher::new(&routes).expect("valid patterns");
        for (path, want) in [("/a", 0), ("/a/", 3), ("/ab", 4), ("/API/x", 1), ("/x/api", 4), ("/admin", 2), ("/", 4)] {
            assert_eq!(matcher.choose(path), RouteMatch::Route(want), "{path}");
        }
        for path in ["/admin%2Fusers", "/admin;x/users", "/%5Cadmin"] {
            assert_eq!(matcher.choose(path), RouteMatch::Ambiguous, "{path}");
        }

        assert_eq!(matcher.choose("/a%2Fb"), RouteMatch::Route(4));
        assert_eq!(matcher.rewrite(1, "/api/v1/x", "/$2/$9$"), "/v1/x/$");
        assert_eq!(Matcher::new(&routes[..2]).expect("valid patterns").choose("/b"), RouteMatch::None);
        assert!(pattern("/a)|(b").is_err());
    }
}
