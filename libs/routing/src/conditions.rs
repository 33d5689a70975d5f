//! Route match conditions other than host and path: the method, headers and query parameters.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::matching::pattern;

/// A request must meet all of these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Conditions {
    /// Its method.
    pub method: Option<String>,
    /// Whether it must be a gRPC call.
    pub is_grpc: bool,
    /// Keyed by lower-case header name.
    pub headers: Vec<(String, ValueMatch)>,
    /// Keyed by parameter name. Only the first value of a parameter counts.
    pub query: Vec<(String, ValueMatch)>,
}

/// A match on the value of a header or query parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ValueMatch {
    /// An exact string.
    Exact(String),
    /// A [`pattern`].
    Pattern(String),
}

/// The parts of a request that route matching looks at.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method.
    pub method: &'a str,
    /// The path in its [normalized form](crate::path).
    pub path: &'a str,
    /// The query without its `?`.
    pub query: &'a str,
    /// Returns all values of a header, joined with commas.
    pub header: &'a dyn Fn(&str) -> Option<Cow<'a, str>>,
}

impl<'a> Request<'a> {
    /// A GET request with no query or headers.
    #[must_use]
    pub fn get(path: &'a str) -> Request<'a> {
        Request { method: "GET", path, query: "", header: &|_| None }
    }

    fn parameter(&self, wanted: &str) -> Option<String> {
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        let mut pairs = self.query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find(|(name, _)| decode(name) == wanted).map(|(_, value)| decode(value))
    }
}

/// [`Conditions`] with compiled patterns.
#[derive(Debug)]
pub(crate) struct CompiledConditions {
    method: Option<String>,
    is_grpc: bool,
    headers: Vec<(String, Test)>,
    query: Vec<(String, Test)>,
}

#[derive(Debug)]
enum Test {
    Exact(String),
    Pattern(Regex),
}

impl Test {
    fn passes(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| match self {
            Test::Exact(text) => text == value,
            Test::Pattern(pattern) => pattern.is_match(value),
        })
    }
}

impl CompiledConditions {
    pub fn new(conditions: &Conditions) -> Result<CompiledConditions, regex::Error> {
        let compile = |(name, value): &(String, ValueMatch)| {
            let test = match value {
                ValueMatch::Exact(text) => Test::Exact(text.clone()),
                ValueMatch::Pattern(text) => Test::Pattern(pattern(text)?),
            };
            Ok::<_, regex::Error>((name.clone(), test))
        };
        Ok(CompiledConditions {
            method: conditions.method.clone(),
            is_grpc: conditions.is_grpc,
            headers: conditions.headers.iter().map(compile).collect::<Result<_, _>>()?,
            query: conditions.query.iter().map(compile).collect::<Result<_, _>>()?,
        })
    }

    pub fn are_met(&self, request: &Request<'_>) -> bool {
        let is_grpc = || (request.header)("content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
        self.method.as_ref().is_none_or(|method| method == request.method)
            && (!self.is_grpc || is_grpc())
            && self.headers.iter().all(|(name, test)| test.passes((request.header)(name).as_deref()))
            && self.query.iter().all(|(name, test)| test.passes(request.parameter(name).as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use super::*;

    #[test]
    fn the_first_value_of_a_parameter_counts_in_each_spelling() {
        let letters = ['a', ' ', '+', '&', '=', '%', 'ä', '4'];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let [name, value] =
                [1, 0].map(|least| (0..random.usize(least..5)).map(|_| letters[random.usize(..8)]).collect::<String>());
            let [encoded_name, encoded] =
                [&name, &value].map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC).to_string());
            let query = format!("x&{encoded_name}={}&{encoded_name}=later", encoded.replace("%20", "+"));
            assert_eq!(Request { query: &query, ..Request::get("/") }.parameter(&name), Some(value), "{query}");
        }
    }
}
