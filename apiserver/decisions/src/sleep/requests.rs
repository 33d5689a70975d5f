//! The changes of a workload's sleep status, such as a wake-up, that an API server writes without the controller. Sleep
//! pauses an idle workload (`Freeze`) or scales it to zero (`Stop`). Each function returns `None` if the workload needs
//! no change.

use minipod_proto::{
    sleep::{DeniedWake, Hold, Sleeping, State, WakeMessage},
    v1::{Object, Time},
};

use super::{settings_of, status::set_hold};
use crate::{conditions::Conditions, owner::StoredDocument};

/// A client that NetworkPolicies block causes at most one write per interval.
const DENIAL_INTERVAL_S: i64 = 60;

/// Returns the workload with its state set to `Waking`.
#[must_use]
pub fn woken(workload: &Object, message: &str, now: Time) -> Option<Object> {
    let workload = StoredDocument::of(workload.clone().into())?;
    let conditions = Sleeping::conditions_after_wake(workload.status_json(), message, now)?;
    Some(workload.edited_copy(|json| json["status"]["conditions"] = conditions))
}

/// Returns the workload with a keep-awake request (`Hold`): it wakes from `Freeze` or `Stop`, and then stays awake for
/// at least `seconds`.
#[must_use]
pub fn kept_awake(workload: &Object, by: &str, seconds: u32, now: Time) -> Option<Object> {
    settings_of(workload.meta())?;
    let waking = woken(workload, &WakeMessage { by }.encode(), now);
    let workload = StoredDocument::of(waking.as_ref().unwrap_or(workload).clone().into())?;
    let new = Hold { since: Time::from_unix(now.unix_ms() / 1000, 0), seconds, by: by.to_owned() };
    let has_begun = !state_of(&workload).is_some_and(State::is_down);
    let covers_new = |old: Hold| {
        // A start in the future comes from a clock that was ahead.
        let passed_ms = if has_begun { (new.since.unix_ms() - old.since.unix_ms()).max(0) } else { 0 };
        i64::from(old.seconds) - passed_ms / 1000 >= i64::from(seconds)
    };
    if Hold::of(workload.status_json()).is_some_and(covers_new) {
        return waking;
    }

    Some(with_conditions(&workload, now, |conditions| set_hold(conditions, Some(&new))))
}

/// Returns the stopped workload with a record of a connection that was not allowed to wake it.
#[must_use]
pub fn with_denial(workload: &Object, message: &str, now: Time) -> Option<Object> {
    let workload =
        StoredDocument::of(workload.clone().into()).filter(|it| state_of(it).is_some_and(State::is_stopping))?;
    let is_old = |last: DeniedWake| (now.unix_ms() - last.since.unix_ms()).abs() >= DENIAL_INTERVAL_S * 1000;
    let note = |all: &mut Conditions| all.set_since(DeniedWake::CONDITION, "True", "NetworkPolicy", message, now);
    DeniedWake::of(workload.status_json()).is_none_or(is_old).then(|| with_conditions(&workload, now, note))
}

/// A copy of a workload with changed conditions.
pub fn with_conditions(workload: &StoredDocument, now: Time, change: impl FnOnce(&mut Conditions)) -> Object {
    let mut conditions = Conditions::of(workload.status_json(), now, None);
    change(&mut conditions);
    workload.edited_copy(|json| json["status"]["conditions"] = conditions.into_json())
}

fn state_of(workload: &StoredDocument) -> Option<State> {
    Some(Sleeping::of(workload.status_json())?.state)
}
