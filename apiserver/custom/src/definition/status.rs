//! Computes the status of a CustomResourceDefinition. The API server does this within the write, so a kind is served
//! immediately.

use minipod_kube_schema::{elements, text};
use serde_json::{Value as Json, json};

const NAMES_ACCEPTED: &str = "NamesAccepted";
const ESTABLISHED: &str = "Established";

/// The fields of `spec.names` that must be unique in a group, each with the condition reason for a conflict. The kinds
/// must differ from each other, and so must the other names.
const NAMES: [(&str, &str); 5] = [
    ("plural", "PluralConflict"),
    ("singular", "SingularConflict"),
    ("shortNames", "ShortNamesConflict"),
    ("kind", "KindConflict"),
    ("listKind", "ListKindConflict"),
];

fn is_false(definition: &Json, kind: &str) -> bool {
    elements(&definition["status"]["conditions"]).iter().any(|one| one["type"] == kind && one["status"] == "False")
}

/// Whether another definition had one of the names when this definition was last written.
#[must_use]
pub fn waits_for_names(definition: &Json) -> bool {
    is_false(definition, NAMES_ACCEPTED)
}

/// Whether the API server serves the kind.
pub fn is_established(definition: &Json) -> bool {
    !is_false(definition, ESTABLISHED)
}

/// Sets the parts of the status that follow from the definition alone. Conditions that clients have set are preserved.
pub fn set_status(definition: &mut Json) {
    if !definition["status"].is_object() {
        definition["status"] = json!({});
    }

    let mut stored = elements(&definition["status"]["storedVersions"]).to_vec();
    let present = elements(&definition["spec"]["versions"]).iter().find(|version| version["storage"] == true);
    stored.extend(present.map(|version| version["name"].clone()).filter(|name| !stored.contains(name)));
    if !waits_for_names(definition) {
        accept_names(&Json::Null, definition, &[]);
    }

    definition["status"]["storedVersions"] = stored.into();
}

/// Accepts those of a definition's names that are not in use. `old` is the stored definition, or null. `taken` has the
/// accepted names of the group's other definitions. A definition keeps the names that it has already.
pub fn accept_names(old: &Json, definition: &mut Json, taken: &[&Json]) {
    let was_served = !old.is_null() && is_established(old);
    let held = if was_served { &old["status"]["acceptedNames"] } else { &Json::Null };
    let mut accepted = definition["spec"]["names"].clone();
    let mut conflict = None;
    for (field, reason) in NAMES {
        let is_taken = |name: &&Json| {
            let rivals = NAMES.iter().filter(|(other, _)| is_kind(other) == is_kind(field));
            let mut used = rivals.flat_map(|(other, _)| taken.iter().flat_map(move |names| values(&names[*other])));
            !values(&held[field]).contains(*name) && used.any(|used| used == *name)
        };
        if let Some(name) = values(&definition["spec"]["names"][field]).iter().find(is_taken) {
            conflict = conflict.or(Some((reason, format!("{:?} is already in use", text(name)))));
            accepted[field] = held[field].clone();
        }
    }

    definition["status"]["acceptedNames"] = accepted;
    match &conflict {
        Some((reason, message)) => set_condition(definition, NAMES_ACCEPTED, false, reason, message),
        None => set_condition(definition, NAMES_ACCEPTED, true, "NoConflicts", "no conflicts found"),
    }

    if conflict.is_none() || was_served {
        set_condition(definition, ESTABLISHED, true, "InitialNamesAccepted", "the initial names have been accepted");
    } else {
        set_condition(definition, ESTABLISHED, false, "NotAccepted", "not all names are accepted");
    }
}

fn is_kind(field: &str) -> bool {
    matches!(field, "kind" | "listKind")
}

/// The names in a field that has one name or a list of them.
fn values(field: &Json) -> &[Json] {
    if field.is_string() { std::slice::from_ref(field) } else { elements(field) }
}

/// The transition time is always the creation time, so that a no-op write stores nothing.
fn set_condition(definition: &mut Json, kind: &str, is_true: bool, reason: &str, message: &str) {
    let condition = json!({
        "type": kind, "status": if is_true { "True" } else { "False" },
        "lastTransitionTime": definition["metadata"]["creationTimestamp"], "reason": reason, "message": message,
    });

    let mut conditions = elements(&definition["status"]["conditions"]).to_vec();
    match conditions.iter_mut().find(|one| one["type"] == kind) {
        Some(present) => *present = condition,
        None => conditions.push(condition),
    }
    definition["status"]["conditions"] = conditions.into();
}
