//! The field sets of server-side apply, and the functions that compute them from objects.
//!
//! A *step* is a path element: it leads from a value to a part of it. Steps are written as in Kubernetes' `fieldsV1`:
//! `f:NAME` for a member of an object, `k:{"name":"web"}` for an element of a list with keys, and `v:VALUE` for an
//! element of a set.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value as Json};

use crate::schema::{Elements, Schema};

/// A set of fields below one value, as a tree of steps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSet {
    /// Whether the value itself is in the set.
    pub is_member: bool,
    /// The sets for the parts of the value, by step. None of these sets is empty.
    pub children: BTreeMap<String, FieldSet>,
}

/// A part of a value that can have an owner of its own.
pub struct Part<'v, 's> {
    pub step: String,
    pub schema: Schema<'s>,
    /// Whether this part is a field declared in the schema. False for list elements and for map entries.
    pub is_named: bool,
    pub value: &'v Json,
}

/// The parts of a value; `None` if the value can only be owned as a whole.
pub fn parts<'v, 's>(schema: Schema<'s>, value: &'v Json) -> Option<Vec<Part<'v, 's>>> {
    match value {
        Json::Object(members) if !schema.is_atomic() => {
            let part = |(name, value): (&String, &'v Json)| {
                let (schema, is_named) = schema.member(name);
                Part { step: format!("f:{name}"), schema, is_named, value }
            };
            Some(members.iter().map(part).collect())
        }
        Json::Array(list) => {
            let (identity, schema) = schema.elements();
            let step = |element: &Json| match &identity {
                Elements::Atomic => None,
                Elements::ByValue => Some(format!("v:{element}")),
                Elements::ByKeys(keys) => {
                    let key = |name: &&str| {
                        Some((name.to_string(), element.get(name).cloned().or_else(|| schema.default_of(name))?))
                    };
                    let mut keys: Map<String, Json> = keys.iter().filter_map(key).collect();
                    keys.sort_keys();
                    Some(format!("k:{}", Json::Object(keys)))
                }
            };
            let parts = list.iter().map(|value| Some(Part { step: step(value)?, schema, is_named: false, value }));
            parts.collect::<Option<_>>().filter(|_| !matches!(identity, Elements::Atomic))
        }
        _ => None,
    }
}

impl FieldSet {
    fn member() -> FieldSet {
        FieldSet { is_member: true, children: BTreeMap::new() }
    }

    /// The fields that a client owns by applying this value.
    pub fn of_applied(schema: Schema, value: &Json) -> FieldSet {
        let Some(parts) = parts(schema, value) else { return FieldSet::member() };
        let mut set = FieldSet { is_member: parts.is_empty() && value.is_object(), children: BTreeMap::new() };
        for Part { step, schema, is_named, value } in parts {
            let mut child = FieldSet::of_applied(schema, value);
            child.is_member |= !is_named;
            set.insert(step, child);
        }
        set
    }

    /// Compares two values. Returns the set of new or changed fields, and the set of removed fields.
    pub fn of_change(schema: Schema, old: Option<&Json>, new: Option<&Json>) -> (FieldSet, FieldSet) {
        let mut changed = FieldSet::default();
        let mut removed = FieldSet::default();
        if old == new {
            return (changed, removed);
        }

        let [old_parts, new_parts] = [old, new].map(|value| parts(schema, value?));
        removed.is_member = new.is_none();
        changed.is_member = new.is_some() && (old_parts.is_none() || new_parts.is_none());
        let mut both: HashMap<String, (Schema, [Option<&Json>; 2])> = HashMap::new();
        for (side, parts) in [old_parts, new_parts].into_iter().enumerate() {
            for part in parts.into_iter().flatten() {
                both.entry(part.step).or_insert((part.schema, [None; 2])).1[side] = Some(part.value);
            }
        }

        for (step, (schema, [old, new])) in both {
            let (changed_below, removed_below) = FieldSet::of_change(schema, old, new);
            changed.insert(step.clone(), changed_below);
            removed.insert(step, removed_below);
        }
        (changed, removed)
    }

    fn insert(&mut self, step: String, child: FieldSet) {
        if !child.is_empty() {
            self.children.insert(step, child);
        }
    }

    pub fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    pub fn add(&mut self, other: &FieldSet) {
        self.is_member |= other.is_member;
        other.children.iter().for_each(|(step, child)| self.children.entry(step.clone()).or_default().add(child));
    }

    pub fn remove(&mut self, other: &FieldSet) {
        self.is_member &= !other.is_member;
        self.children.retain(|step, child| {
            other.children.get(step).into_iter().for_each(|other| child.remove(other));
            !child.is_empty()
        });
    }

    /// Adapts the set to a changed schema: if a value has become atomic, whoever owned part of it owns all of it.
    pub fn adapt_to(&mut self, schema: Schema) {
        let (identity, element) = schema.elements();
        let is_atomic = |step: &String| match step.starts_with("f:") {
            true => schema.is_atomic(),
            false => matches!(identity, Elements::Atomic),
        };
        if self.children.keys().any(is_atomic) {
            *self = FieldSet::member();
        }
        for (step, child) in &mut self.children {
            child.adapt_to(step.strip_prefix("f:").map_or(element, |name| schema.member(name).0));
        }
    }

    /// The fields that are in both sets.
    pub fn shared(&self, other: &FieldSet) -> FieldSet {
        let mut only_ours = self.clone();
        only_ours.remove(other);
        let mut shared = self.clone();
        shared.remove(&only_ours);
        shared
    }

    /// Removes the fields of a whole object that nobody can own, such as its name.
    pub fn without_identity(mut self) -> FieldSet {
        const OWNED: [&str; 5] = ["f:annotations", "f:finalizers", "f:generateName", "f:labels", "f:ownerReferences"];
        self.is_member = false;
        self.children.retain(|step, child| {
            if step == "f:metadata" {
                child.is_member = false;
                child.children.retain(|step, _| OWNED.contains(&step.as_str()));
            }
            !child.is_empty() && step != "f:apiVersion" && step != "f:kind"
        });
        self
    }

    /// The paths of the fields, such as `.spec.containers[name="web"].image`. Each begins with `above`.
    pub fn paths(&self, above: &str) -> Vec<String> {
        let below = self.children.iter().flat_map(|(step, child)| {
            let shown = match step.split_at_checked(2).unwrap_or_default() {
                ("f:", name) => format!(".{name}"),
                ("v:", value) => format!("[={value}]"),
                (_, keys) => {
                    let keys: Map<String, Json> = serde_json::from_str(keys).unwrap_or_default();
                    format!(
                        "[{}]",
                        keys.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
                    )
                }
            };
            child.paths(&format!("{above}{shown}"))
        });
        self.is_member.then(|| above.to_owned()).into_iter().chain(below).collect()
    }

    /// Reads `fieldsV1`. In that format, the key `.` says that a value with children is itself a member of the set.
    pub fn from_json(json: &Json) -> FieldSet {
        let steps = json.as_object().into_iter().flatten().filter(|(step, _)| *step != ".");
        let children: BTreeMap<String, FieldSet> =
            steps.map(|(step, child)| (step.clone(), FieldSet::from_json(child))).collect();
        FieldSet { is_member: children.is_empty() || json.get(".").is_some(), children }
    }

    /// Writes `fieldsV1`.
    pub fn to_json(&self) -> Json {
        let itself = (self.is_member && !self.children.is_empty()).then(|| (".", Map::new().into()));
        itself.into_iter().chain(self.children.iter().map(|(step, child)| (step.as_str(), child.to_json()))).collect()
    }
}
