//! Keeps the templates of a StatefulSet or a DaemonSet as ControllerRevisions, which `rollout undo` reads.

use minipod_kube_schema::text;
use minipod_proto::{Kind, v1::ObjectMeta};
use serde_json::{Value as Json, json};

use crate::{
    Held, Moment, Plan, Write,
    owner::{Owner, at_most, document, int, letters, name_with},
};

/// The label of a pod that names its revision.
pub(crate) const LABEL: &str = "controller-revision-hash";

/// The revisions of one object, oldest first. The newest revision has the current template.
pub(crate) struct Revisions(Vec<Owner>);

impl Revisions {
    /// Finds the revisions. If the revision for the current template has to be written first, or a revision has to be
    /// adopted or released, this plans only that and returns `None`. It also returns `None` for a deleted `set` whose
    /// newest revision lacks the current template.
    pub fn of(set: &Owner, moment: &Moment, plan: &mut Plan) -> Option<Revisions> {
        let owned = set.claim((moment.view, Kind::ControllerRevision), |_| true, plan)?;
        let mut all: Vec<Owner> = owned.into_iter().filter_map(Owner::of).collect();
        all.sort_by_key(|revision| int(&revision.json["revision"]));
        let next = all.last().map_or(0, |last| int(&last.json["revision"])).saturating_add(1);
        match all.iter().rposition(|revision| template(revision) == set.spec()["template"]) {
            Some(index) if index + 1 == all.len() => return Some(Revisions(all)),
            _ if set.is_deleted() => {}
            Some(index) => plan.writes.push(Write::Update(all[index].with(|json| json["revision"] = next.into()))),
            None => create(set, next, moment, plan),
        }
        None
    }

    /// The value of [`LABEL`] for pods of the present template.
    pub fn newest(&self) -> &str {
        self.0.last().map_or("", label)
    }

    /// The template for pods with this value of [`LABEL`].
    pub fn template(&self, wanted: &str) -> Option<Json> {
        self.0.iter().find(|revision| label(revision) == wanted).map(template)
    }

    /// Deletes the oldest unused revisions beyond `revisionHistoryLimit`. The newest revision, `current` and the
    /// revisions of `pods` count as used.
    pub fn trim(&self, set: &Owner, (pods, current): (&[Held], &str), plan: &mut Plan) {
        let has_pods =
            |wanted: &str| pods.iter().any(|pod| pod.meta().labels.get(LABEL).is_some_and(|it| it == wanted));
        let is_used = |wanted: &str| wanted == current || wanted == self.newest() || has_pods(wanted);
        let unused = self.0.iter().rev().filter(|revision| !revision.is_deleted() && !is_used(label(revision)));
        unused.skip(at_most(int(&set.spec()["revisionHistoryLimit"]))).for_each(|old| plan.delete(&old.object));
    }
}

/// The value of `LABEL` for the pods of a revision. For a DaemonSet it is only the revision's hash, and for a
/// StatefulSet the revision's whole name.
fn label(revision: &Owner) -> &str {
    revision.meta().labels.get(LABEL).map_or(revision.name(), String::as_str)
}

fn template(revision: &Owner) -> Json {
    let mut template = revision.json["data"]["spec"]["template"].clone();
    template.as_object_mut().map(|fields| fields.swap_remove("$patch"));
    template
}

fn create(set: &Owner, revision: i64, moment: &Moment, plan: &mut Plan) {
    let mut template = set.spec()["template"].clone();
    let hash_of = |attempt: u32| letters(&format!("{}{template}{attempt}", set.kind), 10);
    let name = |hash: &str| name_with(set.name(), hash, 63);
    let is_free = |hash: &String| moment.view.get(Kind::ControllerRevision, &set.key_of(&name(hash))).is_none();
    let Some(hash) = (0..u32::MAX).map(hash_of).find(is_free) else { return };
    let mut meta = ObjectMeta { name: name(&hash), annotations: set.meta().annotations.clone(), ..set.child() };
    meta.annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    let labels = template["metadata"]["labels"].as_object().into_iter().flatten();
    meta.labels = labels.map(|(name, value)| (name.clone(), text(value).to_owned())).collect();
    meta.labels.insert(if set.kind == Kind::DaemonSet { LABEL } else { "controller.kubernetes.io/hash" }.into(), hash);
    // The data is a strategic merge patch that restores the template.
    template["$patch"] = "replace".into();
    let content = json!({"revision": revision, "data": {"spec": {"template": template}}});
    plan.writes.push(Write::Create(document(Kind::ControllerRevision, meta, content)));
}
