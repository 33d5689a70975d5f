//! The status conditions of a workload that uses sleep (pausing or scaling to zero when idle).

use minipod_proto::sleep::{CONDITION, CannotWake, DeniedWake, Hold, Sleeping, State};

use crate::conditions::Conditions;

/// The conditions that a workload should have. All are absent if it has not enabled sleep.
#[derive(Default)]
pub struct SleepStatus {
    /// The state, and since when.
    pub sleeping: Option<Sleeping>,
    /// A request to keep the workload awake for some time.
    pub hold: Option<Hold>,
    /// The reason why the next pods could not run.
    pub cannot_wake: Option<CannotWake>,
}

impl SleepStatus {
    /// The state alone.
    pub fn state(&self) -> Option<State> {
        self.sleeping.as_ref().map(|it| it.state)
    }

    /// Sets the conditions, and removes those that no longer apply.
    pub fn write(&self, conditions: &mut Conditions) {
        match &self.sleeping {
            Some(Sleeping { state, since, message }) => {
                let status = if state.is_asleep() { "True" } else { "False" };
                conditions.set_since(CONDITION, status, state.reason(), message, *since);
            }
            None => conditions.remove(CONDITION),
        }

        set_hold(conditions, self.hold.as_ref());
        set_cannot_wake(conditions, self.cannot_wake.as_ref());
        if !self.state().is_some_and(State::is_stopping) {
            conditions.remove(DeniedWake::CONDITION);
        }
    }
}

pub(super) fn set_hold(conditions: &mut Conditions, hold: Option<&Hold>) {
    match hold {
        Some(hold) => conditions.set_since(Hold::CONDITION, "True", &hold.reason(), &hold.message(), hold.since),
        None => conditions.remove(Hold::CONDITION),
    }
}

/// Sets or removes the condition that says why a workload cannot wake.
pub fn set_cannot_wake(conditions: &mut Conditions, found: Option<&CannotWake>) {
    match found {
        Some(found) => conditions.set(CannotWake::CONDITION, "True", found.cause.reason(), &found.message),
        None => conditions.remove(CannotWake::CONDITION),
    }
}
