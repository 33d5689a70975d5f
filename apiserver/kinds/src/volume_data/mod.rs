//! The kinds that move, back up and restore the data of PVCs, and the rules that they share.

pub(crate) mod backup_destination;
pub(crate) mod backup_plan;
#[cfg(test)]
mod tests;
pub(crate) mod volume_move;
pub(crate) mod volume_restore;

use minipod_identity::user::SERVICE_ACCOUNT;
use minipod_proto::{
    data_kinds::{AUTHOR, Author, Typed},
    names::{dns_label, dns_subdomain},
    problem::Problem,
};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{ObjectDraft, WriteContext, storage::name};

/// Runs `validate_spec` on a new or changed spec.
pub(crate) fn spec_problems<Spec: DeserializeOwned + Default>(
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
    validate_spec: impl FnOnce(&Spec) -> Vec<Problem>,
) -> Vec<Problem> {
    if old.is_some_and(|old| old.content()["spec"] == new.content()["spec"]) {
        return Vec::new();
    }
    let found = read(new).map(|spec| validate_spec(&spec));
    found.unwrap_or_else(|error| vec![Problem::new("spec", format!("{error}: want no negative number"))])
}

/// Same as [`spec_problems`], for an immutable spec.
fn fixed_spec_problems<Spec: DeserializeOwned + Default>(
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
    validate_spec: fn(&Spec) -> Vec<Problem>,
) -> Vec<Problem> {
    match old {
        Some(old) if old.content()["spec"] != new.content()["spec"] => {
            vec![Problem::immutable("spec", &new.content()["spec"])]
        }
        _ => spec_problems(old, new, validate_spec),
    }
}

fn read<Spec: DeserializeOwned + Default>(document: &ObjectDraft) -> serde_json::Result<Spec> {
    document.read::<Typed<Spec, IgnoredAny>>().map(|typed| typed.spec)
}

pub(crate) fn author_of(context: &WriteContext) -> Option<String> {
    let user = context.client?;
    let uid = if user.name.starts_with(SERVICE_ACCOUNT) { user.uid.clone() } else { String::new() };
    serde_json::to_string(&Author { name: user.name.clone(), groups: user.groups.clone(), uid }).ok()
}

/// Records the *author*, whose permissions a backup or restore runs with: the last user who changed what the object
/// does. A user who only suspends a plan does not lend it their permissions.
fn set_author(old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
    let author = match old {
        Some(old) if has_same_work(old, new) => old.meta().annotations.get(AUTHOR).cloned(),
        // An automatic image update acts for the user who configured it.
        None if context.client.is_none() => new.meta().annotations.get(AUTHOR).cloned(),
        _ => author_of(context),
    };
    let annotations = &mut new.meta_mut().annotations;
    annotations.remove(AUTHOR);
    annotations.extend(author.map(|author| (AUTHOR.to_owned(), author)));
}

fn has_same_work(old: &ObjectDraft, new: &ObjectDraft) -> bool {
    let mut before = old.content()["spec"].clone();
    let after = &new.content()["spec"];
    if before.is_object() && after["suspend"] == true {
        before["suspend"] = true.into();
    }
    before == *after
}

fn optional_name(path: impl Into<String>, value: &str) -> Option<Problem> {
    name(path, value, dns_subdomain).filter(|_| !value.is_empty())
}

fn optional_namespace(path: impl Into<String>, value: &str) -> Option<Problem> {
    name(path, value, dns_label).filter(|_| !value.is_empty())
}
