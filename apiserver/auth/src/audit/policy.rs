//! The Policy of `audit.k8s.io/v1`. The first rule that matches a request determines how much the audit log records. No
//! I/O.

use minipod_identity::User;
use minipod_proto::manifest;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::permissions::Permission;

/// How much detail an event contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

/// The point in the handling of a request at which an event is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    /// Policies may list this stage. It has no events, because a panic aborts the server.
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
    /// Accepted and ignored, because minipod's objects have no `managedFields`.
    #[serde(rename = "omitManagedFields")]
    _omit_managed_fields: bool,
}

/// A rule matches a request if each of the rule's lists matches. An empty list matches everything.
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
pub struct RequestAttributes<'a> {
    pub user: &'a User,
    pub verb: &'a str,
    pub path: &'a str,
    /// `None` for a request that is not about objects.
    pub object: Option<&'a Permission>,
}

impl Policy {
    /// The default policy. It logs the metadata and the outcome of every request.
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

    /// Returns the level of a request, and the stages that get no event; `None` if the request is not logged.
    pub fn decide(&self, request: &RequestAttributes) -> Option<(Level, Vec<Stage>)> {
        let rule = self.rules.iter().find(|rule| rule.matches(request))?;
        let level = rule.level.filter(|level| *level != Level::None)?;
        Some((level, [&self.omit_stages[..], &rule.omit_stages].concat()))
    }
}

impl Rule {
    fn is_for_objects(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn matches(&self, request: &RequestAttributes) -> bool {
        let is_path = |pattern: &String| {
            pattern.strip_suffix('*').map_or(pattern == request.path, |start| request.path.starts_with(start))
        };
        let is_target = match request.object {
            None => !self.is_for_objects() && is_empty_or_any(&self.paths, is_path),
            Some(object) => {
                self.paths.is_empty()
                    && is_empty_or_any(&self.namespaces, |namespace| *namespace == object.namespace)
                    && is_empty_or_any(&self.resources, |resources| resources.matches(object))
            }
        };
        is_target
            && is_empty_or_any(&self.users, |name| *name == request.user.name)
            && is_empty_or_any(&self.user_groups, |group| request.user.is_in(group))
            && is_empty_or_any(&self.verbs, |verb| verb == request.verb)
    }
}

impl Resources {
    fn matches(&self, object: &Permission) -> bool {
        let is_resource = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (*pattern == object.resource && object.subresource.is_empty()),
            Some((resource, "*")) => resource == object.resource,
            Some((resource, part)) => (resource == "*" || resource == object.resource) && part == object.subresource,
        };
        (self.group == "*" || self.group == object.group)
            && is_empty_or_any(&self.resources, is_resource)
            && is_empty_or_any(&self.resource_names, |name| *name == object.name)
    }
}

fn is_empty_or_any<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}
