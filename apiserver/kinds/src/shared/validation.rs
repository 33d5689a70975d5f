//! The stages in which an object is validated.

use std::borrow::Cow;

use minipod_kube_schema::{
    RuleError,
    rules::{self, Rules},
    semantic_equality::is_same_at,
};
use minipod_proto::{Kind, problem::Problem, v1::Object, validate};

use super::{container_exits, fill, finalizers, image_updates, sleep};
use crate::{ObjectDraft, Subresource, deployment, kind_of, properties_of, service, strategy_of};

/// Validates a prepared object. `old` is the stored object, if the write is an update. The caller checks a custom
/// resource against its CRD too, on a thread that may block.
///
/// # Errors
/// [`RuleError::Invalid`] with all errors from the first stage that finds any: the rules of minipod-proto, Kubernetes'
/// schema, and the kind's own rules (its strategy). Each stage relies on those before it.
pub fn validate(old: Option<&ObjectDraft>, new: &ObjectDraft, subresource: Subresource) -> Result<(), RuleError> {
    validate_with(Rules::All, old, new, subresource)?;
    RuleError::unless_valid(sleep::problems(old, new))?;
    RuleError::unless_valid(fill::problems(old, new))?;
    RuleError::unless_valid(container_exits::problems(old, new))?;
    RuleError::unless_valid(deployment::rollout_problems(old, new))?;
    RuleError::unless_valid(image_updates::problems(old, new))?;
    RuleError::unless_valid(service::annotation_problems(old, new))?;
    RuleError::unless_valid(finalizers::problems(old.map(ObjectDraft::maybe_without_text), new.maybe_without_text()))
}

/// Same as [`validate()`], for the control plane's own writes. See [`Rules::Basic`].
///
/// # Errors
/// Same as [`validate()`].
pub fn validate_own(old: Option<&ObjectDraft>, new: &ObjectDraft, subresource: Subresource) -> Result<(), RuleError> {
    validate_with(Rules::Basic, old, new, subresource)
}

fn validate_with(
    rules: Rules,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
    subresource: Subresource,
) -> Result<(), RuleError> {
    let kind = kind_of(new.maybe_without_text())?;
    // minipod-proto parses the text of a JSON-encoded object (`Document`). It needs the text only to report invalid
    // content.
    let needs_text =
        kind.is_document() && (new.content().is_null() || !validate::content(kind, new.content()).is_empty());
    let as_object: fn(&ObjectDraft) -> Cow<'_, Object> =
        if needs_text { |draft| Cow::Owned(draft.to_object()) } else { ObjectDraft::without_content };
    RuleError::unless_valid(match old {
        Some(old) => update_problems(&as_object(old), &as_object(new), subresource),
        None => validate::create(&as_object(new)),
    })?;

    // A stored JSON-encoded object stays valid, so that a client can always change its metadata.
    if kind.is_document() && old.is_some_and(|old| old.has_same_content(new)) {
        return Ok(());
    }

    if kind.is_open() && kind != Kind::Custom {
        check_by_schema(rules, old, new)?;
    } else if properties_of(kind).has_rules_in_schema {
        // Objects of this kind are stored with their unset fields, but the rules expect those to be absent.
        check_by_schema(rules, old, &new.with_schema_defaults())?;
    }

    RuleError::unless_valid(strategy_of(kind).validate(old, new))
}

/// Checks a JSON-encoded object against its schema, its immutable fields, and the rules of minipod-kube-schema.
pub(crate) fn check_by_schema(rules: Rules, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Result<(), RuleError> {
    let kind = kind_of(new.maybe_without_text())?;
    let old = old.map(|old| old.with_schema_defaults().to_json());
    let new = new.to_json();
    RuleError::unless_valid(rules::schema_problems(kind, old.as_ref(), &new))?;
    let mut problems = Vec::new();
    if let Some(old) = &old {
        let changed = properties_of(kind).immutable.iter().filter(|path| !is_same_at(kind, path, old, &new));
        problems.extend(changed.filter_map(|path| strategy_of(kind).refuse_change(path, old, &new)));
    }

    problems.extend(rules::kind_problems(rules, kind, old.as_ref(), &new));
    RuleError::unless_valid(problems)
}

/// Validates an update with minipod-proto's rules.
fn update_problems(old: &Object, new: &Object, subresource: Subresource) -> Vec<Problem> {
    let mut problems = match (subresource, old.as_pod().zip(new.as_pod())) {
        (Subresource::EphemeralContainers, _) => validate::update_ephemeral(old, new),
        (Subresource::Resize, Some((old, new))) => validate::update_resize(old, new),
        _ => validate::update(old, new),
    };
    if old.meta().deletion_timestamp.is_some()
        && let Some(added) = new.meta().finalizers.iter().find(|name| !old.meta().finalizers.contains(name))
    {
        problems.push(Problem::found("metadata.finalizers", added, "want no new one, the object is being deleted"));
    }

    problems
}
