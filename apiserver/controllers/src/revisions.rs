//! Keeps the templates of a StatefulSet or a DaemonSet as ControllerRevisions, which `rollout undo` reads.

use minipod_api_types::{ControllerRevision, template};
use minipod_proto::{Kind, v1::ObjectMeta};
use serde_json::{Value as Json, json};

use crate::{
    ControllerPlan, PlanContext, PlannedWrite, SharedObject,
    owner::{StoredDocument, count_to_usize, document, hash_for_name, name_with_suffix},
    pods,
};

/// The label of a pod that names its revision.
pub(crate) const LABEL: &str = "controller-revision-hash";

/// The patch directive that makes a revision's data replace the whole template.
const DIRECTIVE: &str = "$patch";

struct Revision {
    stored: StoredDocument,
    number: i64,
    template: Json,
}

impl Revision {
    fn read(stored: StoredDocument) -> Revision {
        let content = stored.object.content::<ControllerRevision>();
        let number = content.map_or(0, |content| content.revision);
        let mut template = content.map(|content| content.data["spec"]["template"].clone()).unwrap_or_default();
        if let Some(fields) = template.as_object_mut() {
            fields.swap_remove(DIRECTIVE);
        }
        Revision { stored, number, template }
    }
}

/// The revisions of one object.
pub(crate) struct Revisions {
    /// Oldest first. The newest revision is that of the current template.
    all: Vec<Revision>,
    /// The current template. The newest revision's template differs if a webhook has changed it.
    template: Json,
}

impl Revisions {
    /// Finds the revisions. If the revision for the current template has to be written first, or a revision has to be
    /// adopted or released, this plans only that and returns `None`. It also returns `None` for a deleted `set` whose
    /// newest revision lacks the current template.
    pub fn of(set: &StoredDocument, context: &PlanContext, plan: &mut ControllerPlan) -> Option<Revisions> {
        let owned = set.adopt_children((context.view, Kind::ControllerRevision), |_| true, plan)?;
        let mut all: Vec<Revision> = owned.into_iter().filter_map(StoredDocument::of).map(Revision::read).collect();
        all.sort_by_key(|revision| revision.number);
        let next = all.last().map_or(0, |last| last.number).saturating_add(1);
        let wanted = set.template();
        let equal = all.iter().rposition(|revision| revision.template == *wanted);
        let found = equal.map_or_else(|| find_by_name(set, &all, context), Ok);

        match found.or_else(|hash| find_by_meaning(wanted, &all).ok_or(hash)) {
            Ok(index) if index + 1 == all.len() => return Some(Revisions { all, template: wanted.clone() }),
            _ if set.is_terminating() => {}
            Ok(index) => plan
                .writes
                .push(PlannedWrite::Update(all[index].stored.edited_copy(|json| json["revision"] = next.into()))),
            Err(hash) => create(set, hash, next, plan),
        }

        None
    }

    /// The value of [`LABEL`] for pods of the current template.
    pub fn newest(&self) -> &str {
        self.all.last().map_or("", label)
    }

    /// The template for pods with this value of [`LABEL`].
    pub fn template(&self, wanted: &str) -> Option<Json> {
        let index = self.all.iter().position(|revision| label(revision) == wanted)?;
        Some(if index + 1 == self.all.len() { self.template.clone() } else { self.all[index].template.clone() })
    }

    /// Deletes the oldest unused revisions beyond `limit`. The newest revision, `current` and the
    /// revisions of `pods` count as used.
    pub fn trim(&self, limit: i64, pods: &[SharedObject], current: &str, plan: &mut ControllerPlan) {
        let has_pods =
            |wanted: &str| pods.iter().any(|pod| pod.meta().labels.get(LABEL).is_some_and(|it| it == wanted));
        let is_used = |wanted: &str| wanted == current || wanted == self.newest() || has_pods(wanted);
        let unused =
            self.all.iter().rev().filter(|revision| !revision.stored.is_terminating() && !is_used(label(revision)));
        unused.skip(count_to_usize(limit)).for_each(|old| plan.delete(&old.stored.object));
    }
}

/// The value of `LABEL` for the pods of a revision. For a DaemonSet it is only the revision's hash, and for a
/// StatefulSet the revision's whole name.
fn label(revision: &Revision) -> &str {
    revision.stored.meta().labels.get(LABEL).map_or(revision.stored.name(), String::as_str)
}

/// The index of the revision that was created for the current template, even if a webhook has mutated its data. If
/// there is none, the error contains the hash for a new revision.
fn find_by_name(set: &StoredDocument, all: &[Revision], context: &PlanContext) -> Result<usize, String> {
    // A revision of another owner may already have the name.
    let mut attempt = 0_u64;
    loop {
        let hash = hash_for_name(&format!("{}{}{attempt}", set.kind, set.template()), 10);
        let name = name(set, &hash);
        if let Some(index) = all.iter().position(|revision| revision.stored.name() == name) {
            return Ok(index);
        } else if context.view.get(Kind::ControllerRevision, &set.key_of(&name)).is_none() {
            return Err(hash);
        }
        attempt += 1;
    }
}

fn find_by_meaning(wanted: &Json, all: &[Revision]) -> Option<usize> {
    let wanted = pods::normalized_template(wanted);
    all.iter().rposition(|revision| pods::normalized_template(&revision.template) == wanted)
}

fn name(set: &StoredDocument, hash: &str) -> String {
    name_with_suffix(set.name(), hash, 63)
}

fn create(set: &StoredDocument, hash: String, revision: i64, plan: &mut ControllerPlan) {
    let mut template = set.template().clone();
    let mut meta =
        ObjectMeta { name: name(set, &hash), annotations: set.meta().annotations.clone(), ..set.child_metadata() };
    meta.annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    meta.labels = template::labels(&template);
    meta.labels.insert(if set.kind == Kind::DaemonSet { LABEL } else { "controller.kubernetes.io/hash" }.into(), hash);
    template[DIRECTIVE] = "replace".into();
    let content = json!({"revision": revision, "data": {"spec": {"template": template}}});
    plan.writes.push(PlannedWrite::Create(document(Kind::ControllerRevision, meta, content)));
}

#[cfg(test)]
mod tests {
    use crate::fake::{Cluster, TEMPLATE};

    #[test]
    fn a_revision_with_another_spelling_of_the_template_is_the_current_one() {
        for (container, count) in [("image: old, env: []", 1), ("image: old, securityContext: {runAsUser: 0}", 2)] {
            let template = format!(
                "{{$patch: replace, metadata: {{creationTimestamp: null, labels: {{app: a}}}}, \
                 spec: {{containers: [{{name: c, {container}}}]}}}}"
            );
            let revision = format!(
                "kind: ControllerRevision\nmetadata: {{name: r, labels: {{app: a}}}}\nrevision: 4\n\
                 data: {{spec: {{template: {template}}}}}"
            );

            let set = format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}");
            let cluster = Cluster::with(&format!("{revision}\n---\n{set}"));
            assert_eq!(cluster.all("ControllerRevision").len(), count, "{container}");
        }
    }

    /// If the hashes changed, an upgrade would replace the pods of all workloads.
    #[test]
    fn the_hashes_of_templates_never_change() {
        let names =
            [("Deployment", "ReplicaSet"), ("StatefulSet", "ControllerRevision"), ("DaemonSet", "ControllerRevision")]
                .map(|(kind, child)| {
                    Cluster::with(&format!("kind: {kind}\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}")).names(child)
                });
        assert_eq!(names, ["a-jj5tnv5t5r", "a-kp7lbrvrgr", "a-clhvngjqcv"]);
    }
}
