//! A grace period for the next deletion of a pod, which `minictl compose stop --timeout` sets. A controller deletes the
//! pod, so the client cannot pass the grace period in the request.

use crate::v1::ObjectMeta;

/// The pod annotation that replaces `terminationGracePeriodSeconds` for a deletion without its own grace period. The
/// value is a number of seconds.
pub const ANNOTATION: &str = "minipod.dev/stop-timeout";

/// The value of [`ANNOTATION`], at least 1 so that the pod stays until its node has stopped it. `None` if it is absent
/// or not a number.
#[must_use]
pub fn seconds(pod: &ObjectMeta) -> Option<i64> {
    let seconds: u32 = pod.annotations.get(ANNOTATION)?.parse().ok()?;
    Some(i64::from(seconds.max(1)))
}
