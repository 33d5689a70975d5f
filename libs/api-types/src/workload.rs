//! The fields that all workload kinds have in common.

use std::{borrow::Cow, collections::BTreeMap};

use minipod_proto::{
    Kind,
    selector::{LabelSelector, SelectorError},
    v1,
};
use serde_json::Value as Json;

use crate::{
    CompletionMode, CronJob, DaemonSet, DecodedObject, Deployment, IntOrString, Job, JobSpec, KindContent,
    ParsedContent, ReplicaSet, ReplicationController, StatefulSet, ValueTypeError,
};

/// The common fields of a workload.
pub struct WorkloadFields<'a> {
    /// The pod template, exactly as it is stored.
    pub template: &'a Json,
    /// The desired replica count; 0 for a kind without replicas.
    pub replicas: i64,
    /// The current replica count; 0 for a kind without replicas.
    pub status_replicas: i64,
    /// How long a pod must be ready to count as available.
    pub min_ready_seconds: i64,
    /// The values of the workload that have the wrong type.
    pub type_errors: &'a [ValueTypeError],
    selector: StoredSelector<'a>,
}

enum StoredSelector<'a> {
    Labels(&'a BTreeMap<String, String>),
    Selector(&'a v1::LabelSelector),
    Absent,
}

impl<'a> From<&'a Option<v1::LabelSelector>> for StoredSelector<'a> {
    fn from(selector: &'a Option<v1::LabelSelector>) -> Self {
        selector.as_ref().map_or(StoredSelector::Absent, StoredSelector::Selector)
    }
}

impl<'a> From<&'a BTreeMap<String, String>> for StoredSelector<'a> {
    fn from(labels: &'a BTreeMap<String, String>) -> Self {
        if labels.is_empty() { StoredSelector::Absent } else { StoredSelector::Labels(labels) }
    }
}

/// Why a workload selects no pods.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadSelectorError {
    /// It has no selector.
    #[error("spec.selector is missing")]
    Missing,
    /// Its selector is invalid.
    #[error(transparent)]
    Invalid(#[from] SelectorError),
}

impl WorkloadFields<'_> {
    /// The selector of the workload's pods.
    ///
    /// # Errors
    /// When it is missing or invalid.
    pub fn selector(&self) -> Result<LabelSelector, WorkloadSelectorError> {
        let message = match self.selector {
            StoredSelector::Absent => return Err(WorkloadSelectorError::Missing),
            StoredSelector::Selector(message) => Cow::Borrowed(message),
            StoredSelector::Labels(labels) => {
                Cow::Owned(v1::LabelSelector { match_labels: labels.clone(), ..v1::LabelSelector::default() })
            }
        };
        Ok(LabelSelector::from_message(&message)?)
    }
}

impl DecodedObject {
    /// The common fields; `None` if the object is not a workload.
    #[must_use]
    pub fn workload(&self) -> Option<WorkloadFields<'_>> {
        macro_rules! replicated {
            ($kind:ident) => {{
                let ParsedContent { value: $kind { spec, status, .. }, type_errors } = self.parsed()?;
                WorkloadFields {
                    template: &spec.template,
                    replicas: spec.replicas,
                    status_replicas: status.replicas,
                    min_ready_seconds: spec.min_ready_seconds,
                    type_errors,
                    selector: (&spec.selector).into(),
                }
            }};
        }
        Some(match self.object().kind_of()? {
            Kind::Deployment => replicated!(Deployment),
            Kind::ReplicaSet => replicated!(ReplicaSet),
            Kind::ReplicationController => replicated!(ReplicationController),
            Kind::StatefulSet => replicated!(StatefulSet),
            Kind::DaemonSet => {
                let set @ ParsedContent { value: DaemonSet { spec, .. }, .. } = self.parsed()?;
                let fields = without_replicas(set, &spec.template, (&spec.selector).into());
                WorkloadFields { min_ready_seconds: spec.min_ready_seconds, ..fields }
            }
            Kind::Job => {
                let job = self.parsed::<Job>()?;
                without_replicas(job, &job.value.spec.template, (&job.value.spec.selector).into())
            }
            Kind::CronJob => {
                let cron = self.parsed::<CronJob>()?;
                without_replicas(cron, &cron.value.spec.job_template["spec"]["template"], StoredSelector::Absent)
            }
            _ => return None,
        })
    }
}

fn without_replicas<'a, T: KindContent>(
    parsed: &'a ParsedContent<T>,
    template: &'a Json,
    selector: StoredSelector<'a>,
) -> WorkloadFields<'a> {
    WorkloadFields {
        template,
        replicas: 0,
        status_replicas: 0,
        min_ready_seconds: 0,
        type_errors: &parsed.type_errors,
        selector,
    }
}

impl JobSpec {
    /// Whether each pod has an index.
    #[must_use]
    pub fn is_indexed(&self) -> bool {
        self.completion_mode == CompletionMode::Indexed
    }

    /// The number of indexes of an indexed Job.
    #[must_use]
    pub fn index_count(&self) -> i64 {
        self.completions()
    }
}

impl IntOrString {
    /// A number of pods, or a percentage of `total` that is rounded up.
    #[must_use]
    pub fn rounded_up(&self, total: i64) -> i64 {
        self.scaled(total, 99)
    }

    /// A number of pods, or a percentage of `total` that is rounded down.
    #[must_use]
    pub fn rounded_down(&self, total: i64) -> i64 {
        self.scaled(total, 0)
    }

    fn scaled(&self, total: i64, hundredths: i64) -> i64 {
        match self {
            IntOrString::Int(count) => *count,
            IntOrString::String(text) => {
                let percent = text.strip_suffix('%').and_then(|digits| digits.parse::<i32>().ok());
                percent.map_or(0, |percent| (i64::from(percent) * total + hundredths) / 100)
            }
        }
    }
}
