//! The write rules (strategy) for CronJobs.

use minipod_decisions::timetable;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, strategy::Strategy};

pub struct CronJobStrategy;

impl Strategy for CronJobStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        server_annotations: &[timetable::FORMER_TIME],
        ..KindProperties::DEFAULT
    };

    /// Checks the schedule and the time zone. An error that the stored CronJob already has is tolerated.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let problem_of = |cron_job: &ObjectDraft| timetable::problem(&cron_job.content()["spec"]);
        problem_of(new).filter(|problem| old.and_then(problem_of).as_ref() != Some(problem)).into_iter().collect()
    }
}
