//! The strategies of Jobs and CronJobs.

use minipod_controllers::cron_job;
use minipod_kube_schema::defaults;
use minipod_proto::{problem::Problem, v1::Document};
use serde_json::{Value as Json, json};

use crate::{WriteContext, document, strategy::Strategy};

pub struct JobStrategy;

impl Strategy for JobStrategy {
    type Resource = Document;

    fn prepare_create(&self, job: &mut Document, _: &WriteContext) {
        select_own_pods(job);
    }

    fn prepare_update(&self, _: &Document, new: &mut Document, _: &WriteContext) {
        select_own_pods(new);
    }
}

pub struct CronJobStrategy;

impl Strategy for CronJobStrategy {
    type Resource = Document;

    /// Checks the schedule and the time zone. A problem that the stored CronJob has too does not count.
    fn validate(&self, old: Option<&Document>, new: &Document) -> Vec<Problem> {
        let problem_of = |cron_job: &Document| cron_job::problem(&document::field(cron_job, "spec"));
        problem_of(new).filter(|problem| old.and_then(problem_of).as_ref() != Some(problem)).into_iter().collect()
    }
}

/// Gives a Job a selector that selects only its own pods, and gives its pods the labels for that.
fn select_own_pods(job: &mut Document) {
    const UID: &str = "batch.kubernetes.io/controller-uid";
    let mut json = job.to_json();
    let is_automatic = json["spec"]["manualSelector"] == false;
    let template = json.pointer_mut("/spec/template/metadata").and_then(Json::as_object_mut).filter(|_| is_automatic);
    let Some(Json::Object(labels)) = template.map(|meta| meta.entry("labels").or_insert_with(|| json!({}))) else {
        return;
    };
    let (name, uid) = (job.meta().name.as_str(), job.meta().uid.as_str());
    let own = [(UID, uid), ("controller-uid", uid), ("batch.kubernetes.io/job-name", name), ("job-name", name)];
    labels.extend(own.map(|(key, value)| (key.to_owned(), value.into())));
    json["spec"]["selector"] = json!({"matchLabels": {UID: uid}});
    job.set_content(json);
    defaults::apply(job);
}
