//! Server-side apply, and the record of who owns which field of an object (`metadata.managedFields`).
//!
//! A client identifies itself as a *field manager*. With an update it takes over the fields that it changes. With an
//! *apply* it sends all fields that it cares about. The server merges them into the object, and removes the fields that
//! the manager has applied before and that nobody owns any more. An apply that would change a field owned by another
//! manager fails with a *conflict*, unless it is forced.

mod merge;
mod overlay;
mod set;
#[cfg(test)]
mod tests;

use minipod_proto::validate::MAX_ANNOTATION_BYTES;
use serde_json::{Value as Json, json};

pub use self::overlay::overlay;
use self::set::FieldSet;
use crate::{Schema, text};

/// The manager that owns an object's existing fields at its first apply, if the object had no `managedFields`.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// Maximum number of managers that are recorded for updates. The oldest ones are merged under the name [`ANCIENT`].
const MAX_UPDATERS: usize = 10;
const ANCIENT: &str = "ancient-changes";
/// The annotation in which `kubectl apply` without `--server-side` keeps the last manifest.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A client that writes an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldManager {
    /// The client-supplied manager name.
    pub manager: String,
    /// The `apiVersion` that the client uses.
    pub api_version: String,
    /// The subresource that the client writes, such as `status`; empty for the object itself.
    pub subresource: String,
    /// The time of the write.
    pub time: String,
}

/// The owners of an object's fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ManagedFields(Vec<ManagedFieldsEntry>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct ManagedFieldsEntry {
    writer: FieldManager,
    has_applied: bool,
    fields: FieldSet,
}

/// A field that an apply would change, and that another manager owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The other manager, as Kubernetes' conflict messages show it, such as `"helm" using apps/v1`.
    pub owner: String,
    /// The path of the field.
    pub field: String,
}

/// The reason why an apply fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// Other managers own fields that the apply would change.
    Conflicts(Vec<Conflict>),
    /// A list contains a duplicate element at this path.
    Duplicate(String),
}

impl ManagedFieldsEntry {
    fn is(&self, writer: &FieldManager, has_applied: bool) -> bool {
        let own = &self.writer;
        (self.has_applied, &own.manager, &own.subresource) == (has_applied, &writer.manager, &writer.subresource)
            && (has_applied || own.api_version == writer.api_version)
    }

    fn has_last_applied(&self) -> bool {
        self.fields.to_json()["f:metadata"]["f:annotations"].get(format!("f:{LAST_APPLIED}")).is_some()
    }

    fn name(&self) -> String {
        let FieldManager { manager, api_version, subresource, .. } = &self.writer;
        let part = if subresource.is_empty() { String::new() } else { format!(" with subresource {subresource:?}") };
        if self.has_applied { format!("{manager:?}{part}") } else { format!("{manager:?}{part} using {api_version}") }
    }
}

impl ManagedFields {
    /// Parses `managedFields`, or returns `None` if it is not a JSON list. Entries without fields and invalid
    /// timestamps are dropped.
    #[must_use]
    pub fn parse(json: &str) -> Option<ManagedFields> {
        let owner = |entry: &Json| {
            let [manager, api_version, subresource] =
                ["manager", "apiVersion", "subresource"].map(|name| text(&entry[name]).to_owned());
            let time = text(&entry["time"]).parse::<minipod_proto::v1::Time>();
            let time = time.map(|time| time.to_string()).unwrap_or_default();
            let has_applied = entry["operation"] == "Apply";
            let fields = FieldSet::from_json(&entry["fieldsV1"]).without_identity();
            ManagedFieldsEntry { writer: FieldManager { manager, api_version, subresource, time }, has_applied, fields }
        };
        let entries: Vec<Json> = serde_json::from_str(json).ok()?;
        Some(ManagedFields(entries.iter().map(owner).filter(|owner| !owner.fields.is_empty()).collect()))
    }

    /// Serializes `managedFields` as JSON.
    #[must_use]
    pub fn to_text(&self) -> String {
        let entry = |ManagedFieldsEntry { writer, has_applied, fields }: &ManagedFieldsEntry| {
            let mut entry = json!({
                "manager": writer.manager, "operation": if *has_applied { "Apply" } else { "Update" },
                "apiVersion": writer.api_version, "time": writer.time, "fieldsType": "FieldsV1",
                "fieldsV1": fields.to_json(), "subresource": writer.subresource,
            });
            entry.as_object_mut().into_iter().for_each(|entry| entry.retain(|_, value| value != ""));
            entry
        };
        self.0.iter().map(entry).collect::<Json>().to_string()
    }

    /// Whether both records have the same owners with the same fields, ignoring timestamps.
    #[must_use]
    pub fn equals_ignoring_timestamps(&self, other: &ManagedFields) -> bool {
        let has = |owner: &ManagedFieldsEntry| {
            other.0.iter().any(|one| one.is(&owner.writer, owner.has_applied) && one.fields == owner.fields)
        };
        self.0.len() == other.0.len() && self.0.iter().all(has)
    }

    /// Records an update, or a creation if `old` is an empty object.
    pub fn update(&mut self, schema: Schema, old: &Json, new: &Json, writer: &FieldManager) {
        let (changed, removed) = FieldSet::of_change(schema, Some(old), Some(new));
        let mut fields = changed.without_identity();
        self.take_away(&removed);
        if !fields.is_empty() {
            self.take_away(&fields);
            self.0.extract_if(.., |owner| owner.is(writer, false)).for_each(|owner| fields.add(&owner.fields));
            self.0.push(ManagedFieldsEntry { writer: writer.clone(), has_applied: false, fields });
        }

        self.join_old_updaters();
        self.sort();
    }

    /// Merges `applied` into `stored`, updates the owners, and returns the merged object. For a new object, `stored` is
    /// an empty JSON object.
    ///
    /// # Errors
    /// See [`ApplyError`]. After an error `self` may be partly changed, and the caller must discard it.
    pub fn apply(
        &mut self,
        schema: Schema,
        stored: &Json,
        applied: &Json,
        writer: &FieldManager,
        force: bool,
    ) -> Result<Json, ApplyError> {
        if let Some(path) = merge::duplicate(schema, applied) {
            return Err(ApplyError::Duplicate(path));
        }

        if let Schema::Resource(_) = schema {
            // Another version of the kind may have another schema.
            for owner in self.0.iter_mut().filter(|owner| owner.writer.api_version == writer.api_version) {
                owner.fields.adapt_to(schema);
            }
        }

        if self.0.is_empty() {
            self.update(
                schema,
                &json!({}),
                stored,
                &FieldManager { manager: BEFORE_FIRST_APPLY.into(), ..writer.clone() },
            );
        }

        // The manager's own client-side apply counts as its last apply. kubectl performs that migration itself, in a
        // separate request.
        let inherits = |owner: &ManagedFieldsEntry| {
            writer.manager != "kubectl" && owner.is(writer, false) && owner.has_last_applied()
        };
        let mut before = FieldSet::default();
        for owner in self.0.extract_if(.., |owner| owner.is(writer, true) || inherits(owner)) {
            before.add(&owner.fields);
        }

        let fields = FieldSet::of_applied(schema, applied);
        let mut owned = fields.clone();
        self.0.iter().for_each(|owner| owned.add(&owner.fields));
        let mut merged = merge::merge(schema, stored, applied);
        merge::prune(schema, &mut merged, &before, Some(&owned));

        let (changed, removed) = FieldSet::of_change(schema, Some(stored), Some(&merged));
        let mut contested = if force { FieldSet::default() } else { changed.clone() };
        if writer.manager == "kubectl" || (writer.manager == "minictl" && !force) {
            contested.remove(&continue_client_side_apply(schema, stored, applied, &mut merged));
        }

        let conflicts = self.0.iter().flat_map(|owner| {
            owner.fields.shared(&contested).paths("").into_iter().map(|field| Conflict { owner: owner.name(), field })
        });
        let conflicts: Vec<Conflict> = conflicts.collect();
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts));
        }

        self.take_away(&changed);
        self.take_away(&removed);
        self.0.push(ManagedFieldsEntry {
            writer: writer.clone(),
            has_applied: true,
            fields: fields.without_identity(),
        });
        self.0.retain(|owner| !owner.fields.is_empty());
        self.sort();
        Ok(merged)
    }

    /// The part of `stored` that a manager has applied and still owns; `None` if it has applied nothing.
    #[must_use]
    pub fn applied_by(&self, manager: &str, schema: Schema, stored: &Json) -> Option<Json> {
        let writer = FieldManager { manager: manager.to_owned(), ..FieldManager::default() };
        let owner = self.0.iter().find(|owner| owner.is(&writer, true))?;
        Some(merge::extract(schema, stored, &owner.fields))
    }

    fn take_away(&mut self, fields: &FieldSet) {
        self.0.iter_mut().for_each(|owner| owner.fields.remove(fields));
        self.0.retain(|owner| !owner.fields.is_empty());
    }

    /// Sorts the owners as Kubernetes does: managers that have applied come first, and each group is sorted by time.
    fn sort(&mut self) {
        self.0.sort_by_cached_key(|ManagedFieldsEntry { writer, has_applied, .. }| {
            (!has_applied, writer.time.clone(), writer.manager.clone())
        });
    }

    fn join_old_updaters(&mut self) {
        self.sort();
        let first = self.0.partition_point(|owner| owner.has_applied);
        while self.0.len() - first > MAX_UPDATERS {
            let second = self.0.remove(first + 1);
            self.0[first].fields.add(&second.fields);
            self.0[first].writer.manager = ANCIENT.into();
        }
    }
}

/// Lets a user switch from `apply` to `apply --server-side`. Returns the fields whose stored values
/// still equal the last-applied annotation: these fields cause no conflicts. The function also writes the new manifest
/// into the annotation in `merged`, so that the user can switch back.
fn continue_client_side_apply(schema: Schema, stored: &Json, applied: &Json, merged: &mut Json) -> FieldSet {
    let Ok(last) = serde_json::from_str(text(&stored["metadata"]["annotations"][LAST_APPLIED])) else {
        return FieldSet::default();
    };
    let annotation = merged.pointer_mut("/metadata/annotations").and_then(|all| all.get_mut(LAST_APPLIED));
    if let Some(annotation) = annotation.filter(|_| applied["metadata"]["annotations"][LAST_APPLIED].is_null()) {
        let manifest = format!("{applied}\n");
        // A large manifest must not make the annotations invalid.
        if manifest.len() <= text(annotation).len().max(MAX_ANNOTATION_BYTES / 2) {
            *annotation = manifest.into();
        }
    }

    let mut unchanged = FieldSet::of_applied(schema, &last);
    unchanged.remove(&FieldSet::of_change(schema, Some(stored), Some(&last)).0);
    unchanged
}
