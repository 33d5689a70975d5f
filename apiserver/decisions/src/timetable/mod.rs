//! Computes the run times of a cron `schedule` in a `timeZone`. CronJobs and BackupPlans (scheduled backups) have these
//! fields.

mod schedule;

use croner::{
    Cron,
    parser::{CronParser, Seconds, Year},
};
pub use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use minipod_kube_schema::text;
use minipod_proto::{problem::Problem, v1::Time};
pub use schedule::{AdjacentTimes, Schedule};
use serde_json::Value as Json;

/// The annotation that keeps a CronJob's `lastScheduleTime` from before the clock was set back. That time may be right.
pub const FORMER_TIME: &str = "minipod.dev/former-schedule-time";
/// The annotation with the time at which a CronJob was last resumed or given another schedule. It has missed no run
/// before that.
pub const RESCHEDULED_AT: &str = "minipod.dev/rescheduled-at";
/// Maximum length of a schedule. It is enough to list all minutes, hours and days.
const SCHEDULE_BYTES: usize = 1_000;

/// A parsed schedule with its time zone.
pub struct Timetable {
    rule: Rule,
    zone: TimeZone,
}

enum Rule {
    Standard(Schedule),
    /// A stored schedule that admission now refuses, as Kubernetes does, such as one with the day `L`.
    Extended(Box<Cron>),
}

impl Timetable {
    /// Parses `schedule` and `timeZone` from a spec.
    ///
    /// # Errors
    /// When one of them is invalid.
    pub fn of(spec: &Json) -> Result<Timetable, Problem> {
        Timetable::new(text(&spec["schedule"]), text(&spec["timeZone"]))
    }

    /// Parses a schedule and the name of a time zone, which is empty for UTC.
    ///
    /// # Errors
    /// As [`Timetable::of`], with the paths of a spec.
    pub fn new(schedule: &str, time_zone: &str) -> Result<Timetable, Problem> {
        let wrong = |why: &str| wrong_schedule(schedule, why);
        if schedule.len() > SCHEDULE_BYTES || !schedule.is_ascii() {
            return Err(wrong(&format!("at most {SCHEDULE_BYTES} ASCII characters")));
        }

        let rule = match Schedule::parse(schedule) {
            Ok(schedule) => Rule::Standard(schedule),
            Err(why) => {
                let parser =
                    CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).sloppy_ranges(true);
                Rule::Extended(Box::new(parser.build().parse(schedule).map_err(|_| wrong(&why))?))
            }
        };
        Ok(Timetable { rule, zone: zone_named(time_zone)? })
    }

    /// The last scheduled time up to `now`, and the first scheduled time after `now`. `since` is the time of the last
    /// Job, or else of the CronJob's creation.
    pub fn around(&self, now: Time, since: Option<Time>) -> (Option<Time>, Option<Time>) {
        let around = match (&self.rule, Timestamp::from_second(now.seconds)) {
            (Rule::Standard(schedule), _) => schedule.around(now.seconds, since.unwrap_or(now).seconds, &self.zone),
            (Rule::Extended(cron), Ok(now)) => {
                let now = now.to_zoned_datetime(self.zone.clone());
                let seconds = |zoned: ZonedDateTime| zoned.timestamp().as_second();
                AdjacentTimes {
                    last_s: cron.find_previous_occurrence(&now, true).ok().map(seconds),
                    next_s: cron.find_next_occurrence(&now, false).ok().map(seconds),
                }
            }
            (Rule::Extended(_), Err(_)) => AdjacentTimes::default(),
        };
        let time = |seconds: i64| Timestamp::from_second(seconds).ok().map(|_| Time::from_unix(seconds, 0));
        (around.last_s.and_then(time), around.next_s.and_then(time))
    }
}

/// Checks the schedule and the time zone in the spec of a CronJob, and returns the first validation error. An extended
/// schedule is an error too, although it keeps working in a stored CronJob.
#[must_use]
pub fn problem(spec: &Json) -> Option<Problem> {
    let schedule = text(&spec["schedule"]);
    Timetable::of(spec).err().or_else(|| Schedule::parse(schedule).err().map(|why| wrong_schedule(schedule, &why)))
}

/// The first run time after `now` for a spec's `schedule` and `timeZone`. `None` if there is none.
#[must_use]
pub fn next_time(spec: &Json, now: Time) -> Option<Time> {
    Timetable::of(spec).ok()?.around(now, None).1
}

/// The day and the month of `time` in the `timeZone` of a spec: the days since 1970-01-01, and `year * 12 + month`. An
/// unknown zone counts as UTC.
#[must_use]
pub fn local_day(spec: &Json, time: Time) -> (i64, i32) {
    let zone = zone_named(text(&spec["timeZone"])).unwrap_or(TimeZone::UTC);
    let moment = Timestamp::from_second(time.seconds).unwrap_or(Timestamp::UNIX_EPOCH);
    let local_s = moment.as_second() + i64::from(zone.to_offset(moment).seconds());
    let date = zone.to_datetime(moment).date();
    (local_s.div_euclid(86_400), i32::from(date.year()) * 12 + i32::from(date.month()))
}

fn zone_named(name: &str) -> Result<TimeZone, Problem> {
    match name {
        "" | "UTC" | "Etc/UTC" => Ok(TimeZone::UTC),
        name => TimeZone::get(name).map_err(|_| {
            let wanted = "a zone such as Europe/Berlin, from the package tzdata on the API server's machine";
            Problem::invalid("spec.timeZone", name, format!("unknown time zone: want {wanted}"))
        }),
    }
}

fn wrong_schedule(schedule: &str, why: &str) -> Problem {
    Problem::invalid("spec.schedule", schedule, format!("want five fields such as \"*/5 * * * *\" ({why})"))
}
