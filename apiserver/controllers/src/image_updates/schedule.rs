//! The times of an object's image updates. Each object has a fixed offset, so that objects with the same schedule do
//! not all contact a registry and start a backup in the same second.

use minipod_api_types::image_updates::UpdateSettings;
use minipod_decisions::timetable::Timetable;
use minipod_proto::v1::{ObjectMeta, Time};

/// A run starts up to this long after its scheduled time, and at most a tenth of the way to the next one.
pub(super) const MAX_OFFSET_S: i64 = 120;
/// The limits of the interval at which tags are polled between runs.
const MIN_POLL_INTERVAL_S: i64 = 900;
const MAX_POLL_INTERVAL_S: i64 = 6 * 3_600;

/// A number that is fixed for an object, and differs between objects.
pub(super) fn seed(meta: &ObjectMeta) -> u32 {
    meta.uid.bytes().fold(0, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte)))
}

/// The start of the first run that is scheduled after `now`.
pub(super) fn next_run(settings: &UpdateSettings, meta: &ObjectMeta, now: Time) -> Option<Time> {
    let timetable = Timetable::new(&settings.schedule, &settings.time_zone).ok()?;
    let next = timetable.around(now, None).1?;
    let following = timetable.around(next, None).1.unwrap_or(next);

    let range_s = ((following.seconds - next.seconds) / 10).clamp(1, MAX_OFFSET_S);
    Some(next.plus_seconds(i64::from(seed(meta)) % range_s))
}

/// The period around `now` that has one poll, in Unix seconds. Without polls, a weekly schedule would find every
/// digest too young at first, and wait another week.
pub(super) fn poll_period(settings: &UpdateSettings, meta: &ObjectMeta, now: Time) -> std::ops::Range<i64> {
    let interval_s = (settings.min_age_s / 4).clamp(MIN_POLL_INTERVAL_S, MAX_POLL_INTERVAL_S);
    let start_s = now.seconds - (now.seconds + i64::from(seed(meta))).rem_euclid(interval_s);
    start_s..start_s + interval_s
}
