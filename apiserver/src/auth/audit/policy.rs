//! The Policy of `audit.k8s.io/v1`. The first rule that matches a request says how much the log gets. Pure.

use minipod_identity::User;
use minipod_proto::manifest;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::auth::table::Right;

/// How much an event says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

/// The moment of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    /// Policies may name this stage. It has no events, because a panic ends the server.
    Panic,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Policy {
    api_version: String,
    kind: String,
    rules: Vec<Rule>,
    omit_stages: Vec<Stage>,
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    /// Objects have no managed fields here.
    #[serde(rename = "omitManagedFields")]
    _omit_managed_fields: bool,
}

/// An empty list matches everything.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    level: Option<Level>,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<Resources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
    omit_stages: Vec<Stage>,
    #[serde(rename = "omitManagedFields")]
    _omit_managed_fields: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Resources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// A request as the rules see it.
pub struct Asked<'a> {
    pub user: &'a User,
    pub verb: &'a str,
    pub path: &'a str,
    /// `None` for a request that is not about objects.
    pub object: Option<&'a Right>,
}

impl Policy {
    /// The policy without a file: the outcome of every request.
    pub fn everything() -> Policy {
        let rules = vec![Rule { level: Some(Level::Metadata), ..Rule::default() }];
        Policy { rules, omit_stages: vec![Stage::RequestReceived], ..Policy::default() }
    }

    /// Reads YAML or JSON.
    pub fn parse(text: &str) -> Result<Policy, String> {
        let value = manifest::parse_value(text).map_err(|problems| problems.to_string())?;
        let policy: Policy = serde_json::from_value(value).map_err(|error| error.to_string())?;
        let Policy { api_version, kind, rules, .. } = &policy;
        if api_version != "audit.k8s.io/v1" || kind != "Policy" {
            return Err(format!(
                "apiVersion and kind: found {api_version:?} and {kind:?}: want audit.k8s.io/v1 and Policy"
            ));
        }
        if rules.is_empty() {
            return Err("rules: missing: want at least one, such as {level: Metadata}".to_owned());
        }
        for (index, rule) in rules.iter().enumerate() {
            if rule.level.is_none() {
                return Err(format!("rules[{index}].level: missing: want None, Metadata, Request or RequestResponse"));
            }
            if rule.is_for_objects() && !rule.paths.is_empty() {
                return Err(format!("rules[{index}]: want either nonResourceURLs, or resources and namespaces"));
            }
        }
        Ok(policy)
    }

    /// The level of a request, and the stages without an event; `None` if the request stays out of the log.
    pub fn decide(&self, asked: &Asked) -> Option<(Level, Vec<Stage>)> {
        let rule = self.rules.iter().find(|rule| rule.matches(asked))?;
        let level = rule.level.filter(|level| *level != Level::None)?;
        Some((level, [&self.omit_stages[..], &rule.omit_stages].concat()))
    }
}

impl Rule {
    fn is_for_objects(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn matches(&self, asked: &Asked) -> bool {
        let is_path =
            |own: &String| own.strip_suffix('*').map_or(own == asked.path, |start| asked.path.starts_with(start));
        let is_target = match asked.object {
            None => !self.is_for_objects() && admits(&self.paths, is_path),
            Some(object) => {
                self.paths.is_empty()
                    && admits(&self.namespaces, |namespace| *namespace == object.namespace)
                    && admits(&self.resources, |resources| resources.matches(object))
            }
        };
        is_target
            && admits(&self.users, |name| *name == asked.user.name)
            && admits(&self.user_groups, |group| asked.user.is_in(group))
            && admits(&self.verbs, |verb| verb == asked.verb)
    }
}

impl Resources {
    fn matches(&self, object: &Right) -> bool {
        let is_resource = |own: &String| match own.split_once('/') {
            None => own == "*" || (*own == object.resource && object.subresource.is_empty()),
            Some((resource, "*")) => resource == object.resource,
            Some((resource, part)) => (resource == "*" || resource == object.resource) && part == object.subresource,
        };
        (self.group == "*" || self.group == object.group)
            && admits(&self.resources, is_resource)
            && admits(&self.resource_names, |name| *name == object.name)
    }
}

fn admits<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}
