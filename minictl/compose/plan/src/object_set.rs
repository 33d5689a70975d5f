//! Collects the objects generated from a Compose project, detects name collisions, and validates them as the API server
//! would.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProblem, FileLocation};
use minipod_kube_schema::rules;
use minipod_proto::{Kind, defaults, manifest, problem::Problem, v1::Object, validate};
use serde_json::{Value, json};

use crate::{
    diagnostics::Diagnostics,
    plan::{ExternalObject, PROJECT_LABEL, PlannedObject, SERVICE_LABEL},
};

/// An object under construction, still without its type, namespace and labels.
pub(crate) struct DraftObject {
    pub kind: Kind,
    pub name: String,
    /// The Compose key that it was generated from. Drafts with the same kind, name and key are one object.
    pub key: String,
    pub location: FileLocation,
    /// The value of [`SERVICE_LABEL`], if the object belongs to a single service.
    pub owner: Option<String>,
    /// A JSON object with the other fields. It may have `metadata.annotations`.
    pub fields: Value,
}

type ObjectKey = (&'static str, String);

#[derive(Default)]
pub(crate) struct ComposeObjectSet {
    drafts: Vec<DraftObject>,
    positions: BTreeMap<ObjectKey, usize>,
    external: BTreeMap<ObjectKey, (Kind, ComposeProblem)>,
    users: BTreeMap<ObjectKey, BTreeSet<String>>,
}

impl ComposeObjectSet {
    /// Adds an object that the services `users` need.
    pub fn add(&mut self, draft: DraftObject, users: &[&str], diagnostics: &mut Diagnostics) {
        self.add_users(draft.kind, &draft.name, users);
        let position = *self.positions.entry((draft.kind.name(), draft.name.clone())).or_insert(self.drafts.len());
        match self.drafts.get(position) {
            None => self.drafts.push(draft),
            Some(first) if first.key == draft.key => {}
            Some(first) => {
                let message =
                    format!("its {} gets the same name as that of {}: rename one of them", draft.kind, first.key);
                diagnostics.refuse(&draft.location, draft.key, message);
            }
        }
    }

    /// Sets an annotation of an object that has been added. Does nothing for an external one.
    pub fn annotate(&mut self, kind: Kind, name: &str, annotation: &str, value: &str) {
        if let Some(position) = self.positions.get(&(kind.name(), name.to_owned())) {
            self.drafts[*position].fields["metadata"]["annotations"][annotation] = value.into();
        }
    }

    /// Records an `external` object, which must already exist.
    pub fn add_external(&mut self, kind: Kind, name: &str, if_missing: ComposeProblem, users: &[&str]) {
        self.add_users(kind, name, users);
        self.external.entry((kind.name(), name.to_owned())).or_insert((kind, if_missing));
    }

    pub fn add_users(&mut self, kind: Kind, name: &str, users: &[&str]) {
        self.users
            .entry((kind.name(), name.to_owned()))
            .or_default()
            .extend(users.iter().map(|user| (*user).to_owned()));
    }

    /// Returns the objects in creation order.
    pub fn finish(
        mut self,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> (Vec<PlannedObject>, Vec<ExternalObject>) {
        let users_of = |key: &ObjectKey| self.users.get(key).into_iter().flatten().cloned().collect::<Vec<_>>();
        self.drafts.sort_by_key(|draft| rank(draft.kind));
        let mut objects = Vec::new();
        for draft in &mut self.drafts {
            match checked_object(draft, namespace) {
                Ok(object) => {
                    objects
                        .push(PlannedObject { object, services: users_of(&(draft.kind.name(), draft.name.clone())) });
                }
                Err(problems) => problems.iter().for_each(|problem| refuse_invalid(draft, problem, diagnostics)),
            }
        }

        let external = self.external.into_iter().map(|(key, (kind, if_missing))| ExternalObject {
            kind,
            services: users_of(&key),
            name: key.1,
            if_missing,
        });
        (objects, external.collect())
    }
}

/// The creation order. A NetworkPolicy must exist before the pods that it protects.
fn rank(kind: Kind) -> u8 {
    match kind {
        Kind::Namespace => 0,
        Kind::NetworkPolicy => 1,
        Kind::PersistentVolumeClaim => 2,
        Kind::ConfigMap | Kind::Secret => 3,
        Kind::Service => 4,
        Kind::Ingress => 5,
        Kind::BackupPlan => 7,
        _ => 6,
    }
}

fn checked_object(draft: &mut DraftObject, namespace: &str) -> Result<Object, Vec<Problem>> {
    let mut labels = BTreeMap::from([(PROJECT_LABEL, namespace)]);
    labels.extend(draft.owner.as_deref().map(|owner| (SERVICE_LABEL, owner)));
    let mut json = draft.fields.take();
    (json["apiVersion"], json["kind"]) = (draft.kind.api_version().into(), draft.kind.name().into());
    json["metadata"]["name"] = draft.name.as_str().into();
    json["metadata"]["labels"] = json!(labels);
    if draft.kind != Kind::Namespace {
        json["metadata"]["namespace"] = namespace.into();
    }

    let mut object = manifest::from_value(draft.kind, json).map_err(|problems| problems.list)?;
    object.set_type();
    let mut with_defaults = object.clone();
    defaults::apply(&mut with_defaults);
    let mut problems = validate::create(&with_defaults);
    if let Some(document) = with_defaults.as_document_mut().filter(|_| draft.kind.is_open()) {
        minipod_kube_schema::defaults::apply(document);
        problems.extend(rules::problems(None, document));
    }

    if problems.is_empty() { Ok(object) } else { Err(problems) }
}

fn refuse_invalid(draft: &DraftObject, problem: &Problem, diagnostics: &mut Diagnostics) {
    // Strip the quoted value from the start of the message, because it may come from a secret variable.
    let rule = problem.rule();
    let message = format!("its {} would not be valid at {}: {rule}", draft.kind, problem.path);
    diagnostics.refuse(&draft.location, &draft.key, message.trim_end_matches([':', ' ']));
}
