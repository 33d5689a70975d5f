//! Keeps what a migration has removed: whole objects, and the original values of single fields.
//!
//! The entry for a field has nothing else of its object. So it holds no data of a Secret, and applying it reverts no
//! later change. An entry goes away once it has been applied, with the object whose fields it has, or by [`discard`].

use std::collections::{BTreeMap, HashMap};

use minipod_apiserver_storage::{
    Guard, Item, KeyWrite, PREFIX, Storage, StoreError, StoreTransaction,
    error::ApiError,
    keys::{self, SET_ASIDE},
};
use minipod_proto::{
    Kind,
    v1::{Document, Object, SetAsideEntry},
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{
    datastore::{Datastore, decode},
    steps::{Change, json},
};

/// What a manifest must not have, because the server sets it.
const SERVER_FIELDS: [&str; 9] = [
    "/status",
    "/metadata/uid",
    "/metadata/resourceVersion",
    "/metadata/generation",
    "/metadata/creationTimestamp",
    "/metadata/deletionTimestamp",
    "/metadata/deletionGracePeriodSeconds",
    "/metadata/managedFields",
    "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration",
];
/// The same for a CertificateSigningRequest.
const REQUESTER_FIELDS: [&str; 4] = ["/spec/username", "/spec/uid", "/spec/groups", "/spec/extra"];

/// The stored form, in JSON.
#[derive(Serialize, Deserialize)]
struct Entry {
    /// The object's datastore key.
    key: String,
    kind: String,
    namespace: String,
    name: String,
    uid: String,
    reasons: Vec<String>,
    /// The values to apply, by JSON pointer.
    fields: BTreeMap<String, Json>,
    /// The original, if the whole object was removed.
    object: Option<Json>,
}

/// The write that keeps what a change removes from the object at this key and revision.
pub(crate) fn write(key: &[u8], revision: i64, original: &Object, change: &Change) -> Option<KeyWrite> {
    if change.reasons.is_empty() {
        return None;
    }

    let key = String::from_utf8_lossy(key).into_owned();
    let entry_key = format!("{SET_ASIDE}{}/{revision}", key.trim_start_matches(PREFIX));
    let json = original.to_json();
    let meta = original.meta();
    let entry = Entry {
        key,
        kind: json["kind"].as_str().or(original.kind_of().map(Kind::name)).unwrap_or_default().to_owned(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        reasons: change.reasons.clone(),
        fields: change.fields.clone(),
        object: change.object.is_none().then_some(json),
    };

    Some(KeyWrite::Put(entry_key.into(), serde_json::to_vec(&entry).expect("the maps have string keys")))
}

/// Lists the entries, and deletes those that are no longer needed.
///
/// # Errors
/// When the datastore cannot be read.
pub async fn list(storage: &Storage) -> Result<Vec<SetAsideEntry>, ApiError> {
    Ok(list_in(storage).await?)
}

/// Deletes the entry with this id for good, if it exists.
///
/// # Errors
/// When the datastore cannot be written.
pub async fn discard(storage: &Storage, id: &str) -> Result<(), ApiError> {
    storage.put(vec![KeyWrite::Delete(format!("{SET_ASIDE}{id}").into())]).await?;
    Ok(())
}

pub(crate) async fn list_in(store: &impl Datastore) -> Result<Vec<SetAsideEntry>, StoreError> {
    let mut items = Vec::new();
    store.scan(SET_ASIDE, |item| items.push(item)).await?;

    let mut listed = Vec::new();
    let mut fields_by_key: HashMap<String, BTreeMap<String, Json>> = HashMap::new();
    for item in items {
        let id = String::from_utf8_lossy(&item.key[SET_ASIDE.len()..]).into_owned();
        let mut entry: Entry = match serde_json::from_slice(&item.value) {
            Ok(entry) => entry,
            Err(error) => {
                let reasons = vec![format!("the entry is unreadable: {error}")];
                listed.push(SetAsideEntry { name: id.clone(), id, reasons, ..SetAsideEntry::default() });
                continue;
            }
        };

        let stored = store.read(vec![entry.key.clone().into()]).await?.pop().flatten();
        let live = stored.as_ref().and_then(decode);
        let is_unreadable = stored.is_some() && live.is_none();
        if !is_unreadable && entry.is_obsolete(live.as_ref()) {
            delete(store, item).await;
            continue;
        }

        // Applying an object's second entry must not undo its first.
        let fields = fields_by_key.entry(entry.key.clone()).or_default();
        fields.append(&mut entry.fields);
        entry.fields.clone_from(fields);

        let object = entry.manifest(live.as_ref()).and_then(|manifest| entry.object_of(manifest));
        let has_namesake = entry.object.is_some() && stored.is_some();
        let Entry { kind, namespace, name, mut reasons, .. } = entry;
        if has_namesake {
            reasons.push("another object has its name now, and applying it changes that one".to_owned());
        }
        listed.push(SetAsideEntry { id, kind, namespace, name, reasons, object, has_namesake });
    }

    Ok(listed)
}

async fn delete(store: &impl Datastore, entry: Item) {
    let guards = vec![Guard::new(entry.key.clone(), entry.revision)];
    if let Err(error) = store.commit(StoreTransaction { guards, writes: vec![KeyWrite::Delete(entry.key)] }).await {
        tracing::debug!(%error, "an entry that is no longer set aside stays until the next list");
    }
}

/// Applying a reference to an owner that has gone would delete the object.
fn without_owners(mut object: Json) -> Json {
    json::remove(&mut object, "/metadata/ownerReferences");
    object
}

fn is_applied(object: &Json, pointer: &str, value: &Json) -> bool {
    let current = json::get(object, pointer);
    let lifts_block = value == "" && pointer.starts_with(json::ANNOTATIONS);
    json::includes(current, value) || (lifts_block && current.is_null())
}

impl Entry {
    /// `live` is the object that has the entry's name now.
    fn is_obsolete(&self, live: Option<&Object>) -> bool {
        let Some(live) = live else { return self.object.is_none() };
        let current = live.to_json();

        if self.object.is_some() {
            return json::includes(&current, &self.manifest(None).unwrap_or_default());
        }

        let are_applied = self.fields.iter().all(|(pointer, value)| is_applied(&current, pointer, value));
        live.meta().uid != self.uid || (are_applied && !self.fields.is_empty())
    }

    /// `None` if the entry only reports a change, or its object cannot be read.
    fn manifest(&self, live: Option<&Object>) -> Option<Json> {
        let mut manifest = match &self.object {
            Some(original) => without_owners(original.clone()),
            None if self.fields.is_empty() => return None,
            None => live?.to_json(),
        };

        for (pointer, value) in &self.fields {
            json::set(&mut manifest, pointer, value.clone());
        }

        let is_request = self.kind == Kind::CertificateSigningRequest.name();
        let of_kind: &[&str] = if is_request { &REQUESTER_FIELDS } else { &[] };
        for pointer in SERVER_FIELDS.iter().chain(of_kind) {
            json::remove(&mut manifest, pointer);
        }
        Some(manifest)
    }

    fn object_of(&self, manifest: Json) -> Option<Object> {
        match keys::parse(self.key.as_bytes()) {
            keys::ParsedKey::Object(Kind::Custom, _) => Document::from_json(manifest).ok().map(Object::from),
            keys::ParsedKey::Object(kind, _) => Object::from_json(kind, manifest).ok(),
            _ => None,
        }
    }
}
