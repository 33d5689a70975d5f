//! Translates a match in a Gateway API rule into the match conditions of a routing table route, and ranks it by
//! precedence.

use std::cmp::Reverse;

use minipod_routing::{
    conditions::{Conditions, ValueMatch},
    gateway_api::ApiKind,
    path::normalise,
    route::{PathMatch, Route},
};

use super::objects::{GrpcMethod, MatchSpec, MethodSpec, ValueSpec};
use crate::text::{self, quoted};

const PATTERN: &str = "RegularExpression";
/// These wrap a user's regex so that it must match the whole string, case-sensitively.
const FULL_MATCH_PREFIX: &str = "(?-i:";
const FULL_MATCH_SUFFIX: &str = ")$";

/// A match's precedence according to the Gateway API. The lowest rank wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    sort: MatchKind,
    /// For HTTP: the length of the path, and whether it has a method. For gRPC: the lengths of service and method.
    lengths: Reverse<(usize, usize)>,
    /// The numbers of header and query parameter matches.
    counts: Reverse<(usize, usize)>,
}

/// The Gateway API leaves the precedence of regexes open. If they came after prefixes, the prefix `/` would shadow them
/// all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MatchKind {
    Grpc,
    Exact,
    Pattern,
    Prefix,
}

pub(super) struct Match {
    pub rank: Rank,
    pub path: PathMatch,
    pub conditions: Option<Box<Conditions>>,
}

impl Match {
    /// The error describes a valid value.
    pub fn read(kind: ApiKind, spec: &MatchSpec) -> Result<Match, String> {
        let mut conditions = Conditions {
            method: None,
            is_grpc: kind == ApiKind::GrpcRoute,
            headers: values(&spec.headers, str::to_ascii_lowercase)?,
            query: values(&spec.query_params, str::to_owned)?,
        };
        let (sort, path, lengths) = match &spec.method {
            Some(MethodSpec::Grpc(call)) => {
                (MatchKind::Grpc, grpc_path(call)?, (call.service.len(), call.method.len()))
            }
            None if conditions.is_grpc => (MatchKind::Grpc, PathMatch::default(), (0, 0)),
            method => {
                if let Some(MethodSpec::Http(method)) = method {
                    conditions.method = Some(method.clone());
                }
                let (sort, path, length) = http_path(spec.path.as_ref())?;
                (sort, path, (length, usize::from(method.is_some())))
            }
        };

        let counts = Reverse((conditions.headers.len(), conditions.query.len()));
        let conditions = (conditions != Conditions::default()).then(|| Box::new(conditions));
        Ok(Match { rank: Rank { sort, lengths: Reverse(lengths), counts }, path, conditions })
    }

    /// The number of segments in a path prefix.
    pub fn prefix_segments(&self) -> Option<usize> {
        let PathMatch::Prefix(prefix) = &self.path else { return None };
        Some(prefix.split('/').filter(|segment| !segment.is_empty()).count())
    }
}

fn whole(pattern: &str) -> String {
    [FULL_MATCH_PREFIX, pattern, FULL_MATCH_SUFFIX].concat()
}

/// A regex as the user wrote it, without the wrapper.
pub(super) fn as_written(pattern: &str) -> &str {
    pattern.strip_prefix(FULL_MATCH_PREFIX).and_then(|rest| rest.strip_suffix(FULL_MATCH_SUFFIX)).unwrap_or(pattern)
}

/// Whether the user's part is valid by itself. `a)|(b` would escape from its group.
pub(super) fn is_whole(pattern: &str) -> bool {
    minipod_routing::matching::pattern(as_written(pattern)).is_ok()
}

/// All regexes in a route.
pub(super) fn patterns(route: &Route) -> impl Iterator<Item = &str> {
    let of_path = if let PathMatch::Pattern(text) = &route.path { Some(text.as_str()) } else { None };
    let values = route.conditions.iter().flat_map(|it| it.headers.iter().chain(&it.query));
    of_path.into_iter().chain(values.filter_map(|(_, value)| match value {
        ValueMatch::Pattern(text) => Some(text.as_str()),
        ValueMatch::Exact(_) => None,
    }))
}

fn unknown_type(found: &str) -> String {
    format!("the gateway does not know the type {}", quoted(found))
}

/// Of several matches with the same name, only the first counts.
fn values(specs: &[ValueSpec], spelling: fn(&str) -> String) -> Result<Vec<(String, ValueMatch)>, String> {
    let mut tests: Vec<(String, ValueMatch)> = Vec::new();
    for spec in specs {
        let name = spelling(&spec.name);
        let test = match spec.r#type.as_str() {
            "" | "Exact" => ValueMatch::Exact(spec.value.clone()),
            PATTERN => ValueMatch::Pattern(whole(&spec.value)),
            other => return Err(unknown_type(other)),
        };
        if tests.iter().all(|(earlier, _)| *earlier != name) {
            tests.push((name, test));
        }
    }

    Ok(tests)
}

fn http_path(spec: Option<&ValueSpec>) -> Result<(MatchKind, PathMatch, usize), String> {
    let (path_type, written) = spec.map_or(("", "/"), |spec| (spec.r#type.as_str(), spec.value.as_str()));
    if path_type == PATTERN {
        return Ok((MatchKind::Pattern, PathMatch::Pattern(whole(written)), written.len()));
    }

    let encoded = text::percent_encoded(written, b"");
    let path = normalise(&encoded).map_err(|bad| format!("found {}: {}", quoted(written), bad.text()))?;
    match path_type {
        "Exact" => Ok((MatchKind::Exact, PathMatch::Exact(path.to_string()), path.len())),
        "" | "PathPrefix" => {
            Ok((MatchKind::Prefix, PathMatch::Prefix(path.to_string()), path.trim_end_matches('/').len()))
        }
        other => Err(unknown_type(other)),
    }
}

fn grpc_path(call: &GrpcMethod) -> Result<PathMatch, String> {
    let GrpcMethod { service, method, .. } = call;
    let part = |pattern: &str| if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{pattern})") };
    Ok(match call.r#type.as_str() {
        // Users match the service and method as whole strings, but the proxy matches them as parts of the path.
        PATTERN => {
            let [service, method] = [service, method].map(|it| part(it.trim_start_matches('^').trim_end_matches('$')));
            PathMatch::Pattern(whole(&format!("/{service}/{method}")))
        }
        "" | "Exact" if method.is_empty() => PathMatch::Prefix(format!("/{service}")),
        "" | "Exact" if service.is_empty() => PathMatch::Pattern(whole(&format!("/[^/]+/{}", regex::escape(method)))),
        "" | "Exact" => PathMatch::Exact(format!("/{service}/{method}")),
        other => return Err(unknown_type(other)),
    })
}
