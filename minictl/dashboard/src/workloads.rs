//! The workload summaries that the dashboard caches. An *app* is a workload that no other workload owns.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use minictl_core::apps::{WorkloadFacts, pod_counts};
use minictl_core::fields;
use minictl_core::rollouts::view::progress::{self, UpdateProgress};
use minictl_core::view::age;
use minipod_api_types::CronJob;
use minipod_dashboard_html::{AppName, Health, StateText};
use minipod_proto::sleep::{CannotWake, Settings, Sleeping, State};
use minipod_proto::v1::{Object, ObjectMeta, Time};
use minipod_proto::{Kind, Resource, claims, templates};

use super::cache::ObjectSummary;
use super::rollout::RevisionSummary;

/// The kinds that replace their pods when their template changes.
pub const ROLLING_KINDS: [Kind; 3] = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet];

/// Identifies a workload.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkloadName {
    pub namespace: String,
    pub kind: Kind,
    pub name: String,
}

impl WorkloadName {
    /// The workload that controls an object.
    pub fn owner_of(meta: &ObjectMeta) -> Option<WorkloadName> {
        let owner = meta.controller()?;
        // Operators may define kinds with the same names in their own API groups.
        let kind = templates::KINDS
            .into_iter()
            .find(|kind| kind.name() == owner.kind && kind.api_version() == owner.api_version)?;
        Some(WorkloadName { namespace: meta.namespace.clone(), kind, name: owner.name.clone() })
    }
}

/// A workload.
pub struct WorkloadSummary {
    name: WorkloadName,
    owner: Option<WorkloadName>,
    /// `None` for a workload with an owner.
    pub app: Option<AppSummary>,
    /// Only set for a ReplicaSet with an owner.
    revision: Option<RevisionSummary>,
}

/// An app.
pub struct AppSummary {
    pub name: AppName,
    pub object: Object,
    /// Its share in the status of its project or namespace.
    pub facts: Option<WorkloadFacts>,
    state: StateText,
    /// The labels of its first pod.
    pub labels: BTreeMap<String, String>,
    pub claims: BTreeSet<String>,
}

impl ObjectSummary for WorkloadSummary {
    fn of(object: Object) -> Option<WorkloadSummary> {
        let kind = object.kind_of()?;
        let meta = object.meta();
        let name = WorkloadName { namespace: meta.namespace.clone(), kind, name: meta.name.clone() };
        let owner = WorkloadName::owner_of(meta);
        let revision = (kind == Kind::ReplicaSet && owner.is_some()).then(|| RevisionSummary::new(&object));
        let app = owner.is_none().then(|| AppSummary::new(&name, object));
        Some(WorkloadSummary { name, owner, app, revision })
    }
}

impl AppSummary {
    fn new(WorkloadName { namespace, kind, name }: &WorkloadName, object: Object) -> AppSummary {
        let pods = templates::pods_of(&object);
        AppSummary {
            name: AppName { namespace: namespace.clone(), name: name.clone(), kind: kind.name().to_ascii_lowercase() },
            facts: WorkloadFacts::of(&object),
            state: state(*kind, &object),
            labels: pods.first().map(|pod| pod.meta().labels.clone()).unwrap_or_default(),
            claims: pods.iter().flat_map(claims::of_pod).map(str::to_owned).collect(),
            object,
        }
    }

    /// The app's state, without regard to problems. A CronJob's includes the age of its last success.
    pub fn state_at(&self, now: Time) -> StateText {
        if self.object.kind_of() != Some(Kind::CronJob) {
            return self.state.clone();
        }

        let success = match CronJob::of(&self.object).status.last_successful_time {
            Some(time) => format!("last success {} ago", age::since(Some(time), now)),
            None => "no success yet".to_owned(),
        };
        StateText::new(self.state.health, format!("{success}, {}", self.state.text))
    }

    /// When the app sleeps (pauses or scales to zero while idle), such as `after 15m`. Empty if it cannot sleep.
    pub fn sleep_setting(&self) -> String {
        let settings = Settings::read(&self.object.meta().annotations).ok().flatten();
        settings.map(|settings| format!("after {}", age::human(settings.after_s.into()))).unwrap_or_default()
    }
}

fn state(kind: Kind, object: &Object) -> StateText {
    let Some((ready, wanted)) = pod_counts(kind, object) else {
        return if kind == Kind::CronJob { cron_job_state(object) } else { job_state(object) };
    };
    let status = &object.to_json()["status"];
    let counts = format!("{ready} of {wanted} ready");

    match (
        Sleeping::of(status).map(|sleeping| sleeping.state),
        ROLLING_KINDS.contains(&kind).then(|| progress::of(object)),
    ) {
        _ if CannotWake::while_down(status).is_some() => StateText::new(Health::Failing, "cannot wake"),
        (Some(State::WakeFailed), _) => StateText::new(Health::Failing, "cannot wake"),
        (Some(State::Frozen | State::Stopped), _) => StateText::new(Health::Asleep, "asleep"),
        (Some(State::FallingAsleep), _) => StateText::new(Health::Changing, "falling asleep"),
        (Some(State::Waking), _) => StateText::new(Health::Changing, "waking"),
        (_, Some(UpdateProgress::Stuck(_))) => StateText::new(Health::Warning, format!("{counts}, rollout stopped")),
        _ if wanted == 0 => StateText::new(Health::Neutral, "wants no pod"),
        _ if ready < wanted => StateText::new(Health::Warning, counts),
        (_, Some(UpdateProgress::InProgress(_))) => StateText::new(Health::Changing, format!("{counts}, rolling out")),
        _ => StateText::new(Health::Good, counts),
    }
}

fn cron_job_state(object: &Object) -> StateText {
    let spec = CronJob::of(object).spec;
    let text = if spec.suspend { "suspended".to_owned() } else { format!("on the schedule {}", spec.schedule) };
    StateText::new(Health::Neutral, text)
}

fn job_state(object: &Object) -> StateText {
    let conditions = fields::conditions(object);
    let holds = |name: &str| conditions.iter().any(|condition| condition.r#type == name && condition.status == "True");
    let ends = [("Complete", Health::Done), ("Failed", Health::Failing), ("Suspended", Health::Neutral)];
    let (word, health) = ends.into_iter().find(|(name, _)| holds(name)).unwrap_or(("running", Health::Changing));
    StateText::new(health, word.to_ascii_lowercase())
}

/// Finds the app to which an object belongs.
pub struct AppIndex<'a>(BTreeMap<&'a WorkloadName, &'a WorkloadSummary>);

impl<'a> AppIndex<'a> {
    pub fn new(workloads: impl IntoIterator<Item = &'a Rc<WorkloadSummary>>) -> AppIndex<'a> {
        AppIndex(workloads.into_iter().map(|workload| (&workload.name, workload.as_ref())).collect())
    }

    /// The workload itself, or its owner.
    pub fn app_of(&self, workload: Option<&WorkloadName>) -> Option<&'a AppSummary> {
        let workload: &'a WorkloadSummary = self.0.get(workload?)?;
        let top: &'a WorkloadSummary =
            workload.owner.as_ref().map_or(Some(workload), |owner| self.0.get(owner).copied())?;
        top.app.as_ref()
    }

    pub fn name_of(&self, workload: Option<&WorkloadName>) -> Option<AppName> {
        self.app_of(workload).map(|app| app.name.clone())
    }

    /// The revisions of a Deployment.
    pub fn revisions_of(&self, app: &AppName) -> Vec<&'a RevisionSummary> {
        let is_own = |set: &&WorkloadSummary| self.app_of(Some(&set.name)).is_some_and(|owner| owner.name == *app);
        self.0.values().copied().filter(is_own).filter_map(|set| set.revision.as_ref()).collect()
    }

    pub fn apps(&self) -> Vec<&'a AppSummary> {
        self.0.values().copied().filter_map(|workload| workload.app.as_ref()).collect()
    }

    /// Each workload with its app.
    pub fn workloads(&self) -> Vec<(&'a WorkloadName, &'a AppSummary)> {
        self.0.keys().copied().filter_map(|workload| Some((workload, self.app_of(Some(workload))?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn workload(kind: Kind, fields: Value) -> Rc<WorkloadSummary> {
        let mut json = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": {"name": "web"}});
        json_patch::merge(&mut json, &fields);
        Rc::new(WorkloadSummary::of(Object::from_json(kind, json).expect("an object")).expect("a workload"))
    }

    #[test]
    fn the_app_state_distinguishes_sleep_from_failure() {
        let since = "1970-01-01T00:00:10Z";
        let sleep = |why| json!([{"type": "Sleeping", "reason": why, "message": "", "lastTransitionTime": since}]);
        let pods =
            |up, new| json!({"replicas": 2, "readyReplicas": up, "availableReplicas": up, "updatedReplicas": new});
        let late = json!([{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}]);

        for (kind, status, health, text) in [
            (Kind::Deployment, pods(2, 2), Health::Good, "2 of 2 ready"),
            (Kind::Deployment, pods(2, 1), Health::Changing, "2 of 2 ready, rolling out"),
            (Kind::StatefulSet, pods(1, 2), Health::Warning, "1 of 2 ready"),
            (Kind::Deployment, json!({"conditions": late}), Health::Warning, "0 of 2 ready, rollout stopped"),
            (Kind::Deployment, json!({"conditions": sleep("Stopped")}), Health::Asleep, "asleep"),
            (Kind::Deployment, json!({"conditions": sleep("FallingAsleep")}), Health::Changing, "falling asleep"),
            (Kind::Deployment, json!({"conditions": sleep("WakeFailed")}), Health::Failing, "cannot wake"),
            (Kind::Job, json!({"conditions": [{"type": "Failed", "status": "True"}]}), Health::Failing, "failed"),
        ] {
            let summary = workload(kind, json!({"spec": {"replicas": 2}, "status": status}));
            assert_eq!(summary.app.as_ref().expect("an app").state, StateText::new(health, text));
        }
    }

    #[test]
    fn a_cron_job_shows_its_last_success() {
        for (status, expected) in [
            (json!({}), "no success yet, on the schedule @daily"),
            (json!({"lastSuccessfulTime": "1970-01-01T00:00:10Z"}), "last success 30s ago, on the schedule @daily"),
        ] {
            let summary = workload(Kind::CronJob, json!({"spec": {"schedule": "@daily"}, "status": status}));
            assert_eq!(summary.app.as_ref().expect("an app").state_at(Time::from_unix(40, 0)).text, expected);
        }
    }

    #[test]
    fn only_a_workload_as_owner_keeps_a_workload_from_being_an_app() {
        let owned_by = |api_version: &str| {
            let owner = json!({"apiVersion": api_version, "kind": "Deployment", "name": "web", "controller": true});
            workload(Kind::ReplicaSet, json!({"metadata": {"ownerReferences": [owner]}}))
        };
        for (api_version, kind_of_app) in [("apps/v1", "deployment"), ("operator.example/v1", "replicaset")] {
            let all = [owned_by(api_version), workload(Kind::Deployment, json!({}))];
            assert_eq!(AppIndex::new(&all).name_of(Some(&all[0].name)).expect("an app").kind, kind_of_app);
        }
    }
}
