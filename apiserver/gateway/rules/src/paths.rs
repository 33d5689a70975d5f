//! Turns the path of an Ingress rule into a matcher, and ranks it among the paths of its host. A *pattern* is a regular
//! expression.

use std::{cmp::Reverse, sync::OnceLock};

use minipod_api_types::PathType;
use minipod_routing::{matching, path::normalise, route::PathMatch};
use regex::Regex;

use crate::text::percent_encoded;

/// The maximum length of a rule's path, after percent-encoding.
const PATH_BYTES: usize = 1_024;
/// A path of the type `Prefix` is a pattern only with one of these characters. A dot alone is common in plain paths.
pub(crate) const REGEX_METACHARACTERS: [char; 12] = ['(', ')', '[', ']', '{', '}', '|', '*', '+', '?', '$', '\\'];

/// The precedence of a path among those of its host. The smaller rank comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// The locations and rewrites of an nginx snippet annotation.
    Snippet,
    /// The redirect of `/` from the `app-root` annotation.
    AppRoot,
    /// A path of the type `Exact`.
    Exact,
    /// Prefixes and patterns, by the length of their text.
    Length(Reverse<usize>),
    /// The route for all other requests.
    DefaultBackend,
}

/// The path of a rule, in the form that the gateway (the built-in ingress proxy) matches.
#[derive(Debug, Clone)]
pub struct Path {
    /// The matcher for request paths.
    pub test: PathMatch,
    /// The precedence among the paths of the host.
    pub rank: Rank,
    /// Every matching path has this prefix. For a pattern, its case may differ.
    pub start: String,
    /// Compiled lazily, because it is rarely needed.
    compiled: OnceLock<Option<Regex>>,
}

impl Path {
    pub(crate) fn new(test: PathMatch, rank: Rank, start: &str) -> Path {
        Path { test, rank, start: start.to_owned(), compiled: OnceLock::new() }
    }

    /// The path of [`Rank::AppRoot`].
    pub fn app_root() -> Path {
        Path::new(PathMatch::Exact("/".to_owned()), Rank::AppRoot, "/")
    }

    /// The path of [`Rank::DefaultBackend`].
    pub fn default_backend() -> Path {
        Path::new(PathMatch::default(), Rank::DefaultBackend, "/")
    }

    /// A path of [`Rank::Snippet`]. The error describes a valid path.
    pub(crate) fn of_snippet(test: PathMatch) -> Result<Path, String> {
        let path = match test {
            PathMatch::Exact(text) => Path::read(&text, &PathType::Exact, false),
            PathMatch::Prefix(text) | PathMatch::Pattern(text) => {
                Path::read(&text, &PathType::ImplementationSpecific, true)
            }
        };
        let path = path.and_then(|path| path.check_pattern().map(|()| Path { rank: Rank::Snippet, ..path }));
        path.map_err(|problem| format!("another path, because {problem}"))
    }

    /// Reads the path of a rule, but does not [check a pattern](Path::check_pattern). The error suggests a fix.
    pub fn read(text: &str, path_type: &PathType, may_be_pattern: bool) -> Result<Path, String> {
        let text = if text.is_empty() { "/" } else { text };
        let is_pattern = match path_type {
            PathType::Exact => false,
            PathType::Prefix => may_be_pattern && text.contains(REGEX_METACHARACTERS),
            _ => may_be_pattern && text != "/",
        };

        // A client sends these characters encoded, and the gateway matches the encoded path.
        let encoded = percent_encoded(text, if is_pattern { b"" } else { b"?#\"<>`" });
        if encoded.len() > PATH_BYTES {
            return Err(format!("a path has at most {PATH_BYTES} bytes"));
        }
        if is_pattern {
            let start = plain_start(&encoded).to_owned();
            return Ok(Path::new(PathMatch::Pattern(encoded), Rank::Length(Reverse(text.len())), &start));
        }

        let path = normalise(&encoded).map_err(|bad| bad.text().to_owned())?;
        let trimmed = path.trim_end_matches('/');
        let rank = Rank::Length(Reverse(trimmed.len()));
        Ok(match path_type {
            PathType::Exact => Path::new(PathMatch::Exact(path.to_string()), Rank::Exact, &path),
            _ if *path_type != PathType::Prefix && !path.ends_with('/') => {
                Path::new(PathMatch::Pattern(format!("(?-i){}", regex::escape(&path))), rank, &path)
            }
            _ => {
                let prefix = if trimmed.is_empty() { "/" } else { trimmed };
                Path::new(PathMatch::Prefix(prefix.to_owned()), rank, prefix)
            }
        })
    }

    /// Compiles the matcher if it is a pattern. That can take milliseconds. The error describes a valid pattern.
    pub fn check_pattern(&self) -> Result<(), String> {
        let PathMatch::Pattern(text) = &self.test else { return Ok(()) };
        matching::pattern(text).map(drop).map_err(|error| pattern_problem(&error))
    }

    /// A matcher for all paths that an invalid one may have meant.
    pub fn covering_invalid_path(text: &str) -> Path {
        let start: String = plain_start(text).chars().take(PATH_BYTES / 4).collect();
        let start = normalise(&percent_encoded(&start, b"")).map_or_else(|_| "/".to_owned(), |it| it.into_owned());
        Path::new(PathMatch::Pattern(regex::escape(&start)), Rank::Length(Reverse(text.len())), &start)
    }

    /// Whether the matcher is a regular expression.
    pub fn is_pattern(&self) -> bool {
        matches!(self.test, PathMatch::Pattern(_))
    }

    /// Two paths with the same identity have the same matcher.
    pub fn identity(&self) -> (u8, &str) {
        match &self.test {
            PathMatch::Exact(text) => (0, text),
            PathMatch::Prefix(text) => (1, text),
            PathMatch::Pattern(text) => (2, text),
        }
    }

    /// Whether a normalized path matches.
    pub fn fits(&self, path: &str) -> bool {
        match &self.test {
            PathMatch::Exact(exact) => path == exact,
            PathMatch::Prefix(prefix) => {
                let rest = path.strip_prefix(prefix.trim_end_matches('/'));
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            PathMatch::Pattern(text) => {
                let compiled = || self.compiled.get_or_init(|| matching::pattern(text).ok());
                path.get(..self.start.len()).is_some_and(|start| start.eq_ignore_ascii_case(&self.start))
                    && compiled().as_ref().is_some_and(|pattern| pattern.is_match(path))
            }
        }
    }

    /// The `Path` attribute with which a browser sends a cookie on all requests for this path.
    pub fn cookie_path(&self) -> &str {
        let start = self.start.split(';').next().unwrap_or_default();
        if !self.is_pattern() && start == self.start {
            return start;
        }
        start.rfind('/').filter(|_| start.starts_with('/')).map_or("/", |last| &start[..last.max(1)])
    }
}

/// The literal prefix that every match of a pattern begins with.
fn plain_start(pattern: &str) -> &str {
    if has_outer_alternatives(pattern) {
        return "";
    }
    let end = pattern
        .find(|sign| REGEX_METACHARACTERS.contains(&sign) || sign == '.' || sign == '^')
        .unwrap_or(pattern.len());
    let mut start = pattern[..end].chars();
    if pattern[end..].starts_with(['?', '*', '{']) {
        start.next_back();
    }
    start.as_str()
}

/// Whether a `|` may be outside all groups. When in doubt, returns true.
fn has_outer_alternatives(pattern: &str) -> bool {
    let mut depth = 0_usize;
    let mut is_escaped = false;
    let mut is_in_class = false;
    for sign in pattern.chars() {
        match sign {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '(' if is_in_class => return pattern.contains('|'),
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => return true,
            _ => {}
        }
    }

    false
}

fn pattern_problem(error: &regex::Error) -> String {
    match error {
        // The lines before the last one repeat the pattern.
        regex::Error::Syntax(text) => {
            let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("the pattern is invalid: {cause}")
        }
        _ => "the pattern is too large: write smaller repetitions, and [a-z0-9_] instead of \\w".to_owned(),
    }
}
