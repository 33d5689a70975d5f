//! Validates JSON-encoded objects (`Document`) against their schema and against the kind-specific rules that a schema
//! cannot express. Immutable fields are checked by the API server's per-kind create and update rules (its strategies).

use minipod_proto::{
    Kind,
    problem::Problem,
    selector::LabelSelector,
    v1::{self, Document, Object},
    validate,
};
use serde_json::{Value as Json, json};

use crate::{Message, ProblemCollector, check, defaults, template, text, validation};

/// Validates `new`, whose defaults must already be applied. `old` is the stored object that it replaces; existing
/// errors in unchanged fields are ignored (ratcheting). If `new` violates the schema, only those errors are returned.
#[must_use]
pub fn problems(old: Option<&Document>, new: &Document) -> Vec<Problem> {
    problems_by(Rules::All, old, new)
}

/// As [`problems`], with [`Rules::Basic`].
#[must_use]
pub fn basic_problems(old: Option<&Document>, new: &Document) -> Vec<Problem> {
    problems_by(Rules::Basic, old, new)
}

/// The rules that an object must follow besides its schema.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    /// Only checks that a workload can create its pods, which every minipod version has enforced. Controllers are held
    /// to this level, because they copy parts of stored objects, such as a CronJob's Job template, that may predate the
    /// other rules.
    Basic,
    /// All rules of the kind.
    All,
}

fn problems_by(rules: Rules, old: Option<&Document>, new: &Document) -> Vec<Problem> {
    let Some(kind) = new.kind_of() else { return Vec::new() };
    let old = old.map(with_defaults);
    let new = new.to_json();
    let problems = schema_problems(kind, old.as_ref(), &new);
    if problems.is_empty() { kind_problems(rules, kind, old.as_ref(), &new) } else { problems }
}

/// The first stage of [`problems`], for parsed objects: schema violations. Both objects must already be defaulted.
#[must_use]
pub fn schema_problems(kind: Kind, old: Option<&Json>, new: &Json) -> Vec<Problem> {
    let Some(message) = Message::of(kind) else { return Vec::new() };
    without_stored(check::problems(message, new), old, new, |old| check::problems(message, old))
}

/// The second stage of [`problems`]: the kind-specific rules. They assume that the first stage has passed.
#[must_use]
pub fn kind_problems(rules: Rules, kind: Kind, old: Option<&Json>, new: &Json) -> Vec<Problem> {
    let mut problems = Vec::new();
    // An unchanged spec is not checked again, so that a client can always change the metadata and the status.
    if old.is_none_or(|old| !spec_fields(old).eq(spec_fields(new))) {
        let found = of_kind(rules, kind, old.unwrap_or(&Json::Null), new);
        problems = without_stored(found, old, new, |old| of_kind(rules, kind, &Json::Null, old));
    }
    if let Some(old) = old.filter(|old| rules == Rules::All && old["status"] != new["status"]) {
        let stored = validation::of_status(kind, old, old);
        problems.extend(validation::of_status(kind, old, new).into_iter().filter(|problem| !stored.contains(problem)));
    }

    problems
}

/// Drops the errors that the validator `find` also reports for `old`, if their fields are unchanged.
fn without_stored(
    mut found: Vec<Problem>,
    old: Option<&Json>,
    new: &Json,
    find: impl FnOnce(&Json) -> Vec<Problem>,
) -> Vec<Problem> {
    if let Some(old) = old.filter(|_| !found.is_empty()) {
        validate::ratchet(&mut found, &find(old), old, new);
    }
    found
}

/// An earlier version may have stored an object with fewer defaults.
fn with_defaults(stored: &Document) -> Json {
    let mut stored = stored.clone();
    defaults::apply(&mut stored);
    stored.to_json()
}

/// Some kinds have no `spec`, and their fields are at the top level.
fn spec_fields(object: &Json) -> impl Iterator<Item = (&String, &Json)> {
    object.as_object().into_iter().flatten().filter(|(name, _)| !matches!(name.as_str(), "metadata" | "status"))
}

/// `old` is null for a new object.
fn of_kind(rules: Rules, kind: Kind, old: &Json, new: &Json) -> Vec<Problem> {
    match rules {
        Rules::Basic => validation::of_pods(kind, new),
        Rules::All => validation::of_spec(kind, old, new),
    }
}

/// The value at a path such as `spec.selector`.
#[must_use]
pub fn at<'a>(json: &'a Json, path: &str) -> &'a Json {
    path.split('.').filter(|name| !name.is_empty()).fold(json, |json, name| &json[name])
}

/// The selector of a workload, or of a webhook.
///
/// # Errors
/// When the value is not a valid selector.
pub fn selector(json: &Json) -> Result<LabelSelector, String> {
    let message: v1::LabelSelector = serde_json::from_value(json.clone()).map_err(|error| error.to_string())?;
    LabelSelector::from_message(&message).map_err(|error| error.to_string())
}

/// The selector for the pods of a Deployment, a ReplicationController or a similar object.
///
/// # Errors
/// When `spec` has no valid selector.
pub fn pod_selector(kind: Kind, spec: &Json) -> Result<LabelSelector, String> {
    match kind {
        Kind::ReplicationController | Kind::Service => selector(&json!({"matchLabels": spec["selector"]})),
        _ => selector(&spec["selector"]),
    }
}

/// A pod as a workload with this spec would create it; `None` for an object without a valid template.
#[must_use]
pub fn example_pod(spec: &Json) -> Option<Object> {
    let owner = spec["jobTemplate"].get("spec").unwrap_or(spec);
    template::pod_of(owner.get("template")?, &owner["volumeClaimTemplates"]).ok()
}

/// Validates a webhook's `clientConfig`.
pub fn client_config(collector: &mut ProblemCollector, config: &Json) {
    let url = &config["url"];
    if url.is_null() == config["service"].is_null() {
        collector.problem("want either url or service");
    }
    let is_plain =
        text(url).strip_prefix("https://").is_some_and(|rest| !rest.is_empty() && !rest.contains(['@', '?', '#']));
    collector.expect(url.is_null() || is_plain, "url", url, "https://HOST/PATH, without user, query and fragment");
}
