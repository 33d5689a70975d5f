//! The API objects in a namespace's backup. A restore gets them in the datastore's current format, whatever format they
//! were saved in.

use std::collections::BTreeMap;

use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_migrate::{FORMAT, migrate_objects};
use minipod_proto::{
    Kind,
    v1::{BackupObject, Object},
};
use serde::{Deserialize, Serialize};

/// One line of a backup's objects file. The group and resource determine which permission a reader needs.
#[derive(Serialize, Deserialize)]
pub struct SavedObject {
    pub group: String,
    pub resource: String,
    pub object: serde_json::Value,
}

impl SavedObject {
    /// `None` for a custom resource, which no step concerns, and for invalid content, which the restore reports.
    fn decode(&self) -> Option<Object> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.group() == self.group && kind.plural() == self.resource)?;

        Object::from_json(kind, self.object.clone()).ok()
    }

    /// The permission needed to read this object in a namespace.
    pub fn permission(&self, namespace: &str) -> Permission {
        read_permission(&self.group, &self.resource, namespace)
    }
}

pub fn read_permission(group: &str, resource: &str, namespace: &str) -> Permission {
    let is_namespace = group.is_empty() && resource == Kind::Namespace.plural();
    let (verb, name) = if is_namespace { ("get", namespace) } else { ("list", "") };
    Permission { namespace: namespace.to_owned(), name: name.to_owned(), ..Permission::new(verb, group, resource) }
}

/// The messages of `ReadBackup` for objects that were saved in `format`. Those for which `may_read` is false are
/// withheld, and no warning names them.
pub fn for_restore(format: u32, saved: Vec<SavedObject>, may_read: impl Fn(&SavedObject) -> bool) -> Vec<BackupObject> {
    let (mut readable, withheld): (Vec<_>, Vec<_>) = saved.into_iter().partition(may_read);
    let warnings = if format < FORMAT { migrate(format, &mut readable) } else { Vec::new() };

    let mut messages = Vec::new();
    for saved in readable {
        messages.push(BackupObject { json: saved.object.to_string(), ..BackupObject::default() });
    }
    for saved in withheld {
        messages.push(BackupObject { withheld: saved.resource, ..BackupObject::default() });
    }

    // The namespace itself is never set aside, and a backup of selected PVCs has those.
    if let Some(first) = messages.first_mut() {
        first.warnings = warnings;
    }
    messages
}

/// Applies the datastore's steps, and returns their warnings. An object that they do not change keeps its exact JSON.
fn migrate(format: u32, saved: &mut Vec<SavedObject>) -> Vec<String> {
    let decoded: Vec<Option<Object>> = saved.iter().map(SavedObject::decode).collect();
    let mut objects: Vec<Object> = decoded.iter().flatten().cloned().collect();
    let warnings = migrate_objects(format, &mut objects);

    let identity = |object: &Object| (object.kind_of(), object.key());
    let migrated: BTreeMap<_, _> = objects.iter().map(|object| (identity(object), object)).collect();
    for (mut next, before) in std::mem::take(saved).into_iter().zip(decoded) {
        if let Some(before) = before {
            let Some(&after) = migrated.get(&identity(&before)) else { continue };
            if *after != before {
                next.object = after.to_json();
            }
        }
        saved.push(next);
    }

    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
    const ACCOUNT: &str = "kubernetes.io/service-account.name";

    /// The Secret has the type of a token, which had no effect when it was stored.
    fn saved_objects() -> Vec<SavedObject> {
        let meta = json!({"namespace": "shop", "name": "token", "annotations": {ACCOUNT: "ci"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": meta, "type": TOKEN_TYPE});
        let custom = json!({"apiVersion": "example.com/v1", "kind": "Secret", "metadata": meta, "spec": {"a": 1}});

        [("", secret), ("example.com", custom)]
            .map(|(group, object)| SavedObject { group: group.into(), resource: "secrets".into(), object })
            .into()
    }

    #[test]
    fn only_objects_of_an_earlier_format_are_migrated_and_the_user_is_told() {
        let stored = Vec::from_iter(saved_objects().iter().map(|saved| saved.object.to_string()));

        let current = for_restore(FORMAT, saved_objects(), |_| true);
        assert_eq!(Vec::from_iter(current.iter().map(|message| message.json.clone())), stored);
        assert!(current[0].warnings.is_empty());

        let migrated = for_restore(1, saved_objects(), |_| true);
        assert!(migrated[0].json.contains(TOKEN_TYPE) && !migrated[0].json.contains(ACCOUNT), "{migrated:?}");
        assert_eq!(migrated.last().map(|message| &message.json), stored.last());
        assert_eq!(migrated[0].warnings.len(), 1, "{migrated:?}");
    }

    #[test]
    fn no_warning_names_a_withheld_object() {
        let messages = for_restore(1, saved_objects(), |saved| !saved.group.is_empty());

        assert_eq!(Vec::from_iter(messages.iter().map(|message| message.withheld.as_str())), ["", "secrets"]);
        assert!(messages.iter().all(|message| message.warnings.is_empty()), "{messages:?}");
    }
}
