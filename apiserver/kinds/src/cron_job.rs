//! The write rules (strategy) for CronJobs.

use minipod_api_types::CronJob;
use minipod_decisions::timetable;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub struct CronJobStrategy;

impl Strategy for CronJobStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        server_annotations: &[timetable::FORMER_TIME, timetable::RESCHEDULED_AT],
        ..KindProperties::DEFAULT
    };

    /// Records when a CronJob gets new run times, because its status shows only the runs that have started.
    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, context: &WriteContext) {
        let times = run_times(new);
        if times.is_some() && times != run_times(old) {
            new.meta_mut().annotations.insert(timetable::RESCHEDULED_AT.to_owned(), context.now.to_string());
        }
    }

    /// Checks the schedule and the time zone. An error that the stored CronJob already has is tolerated.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let problem_of = |cron_job: &ObjectDraft| timetable::problem(&cron_job.content()["spec"]);
        problem_of(new).filter(|problem| old.and_then(problem_of).as_ref() != Some(problem)).into_iter().collect()
    }
}

/// The schedule and its time zone. `None` while the CronJob is suspended.
fn run_times(cron_job: &ObjectDraft) -> Option<(String, Option<String>)> {
    let spec = cron_job.typed::<CronJob>().spec;
    if spec.suspend { None } else { Some((spec.schedule, spec.time_zone)) }
}
