//! Delays a guarded rollout (one with automatic rollback, `release` in the API) until the Deployment and its *sources*
//! (ConfigMaps and Secrets) have stopped changing. One `apply` writes them one after another, and no pod should see an
//! intermediate state.

use minipod_api_types::rollout_sources::CONDITION;
use minipod_proto::v1::Time;

use super::wanted::WantedSources;
use crate::{
    Conditions, ControllerPlan, PlanContext,
    owner::{self, StoredDocument},
};

/// The delay after a change to the Deployment. It is short, because each rollout with sources waits this long.
const SHORT_DEBOUNCE_MS: i64 = 300;
/// The delay after a change to sources alone, or while one is missing. Helm writes Services and roles in between.
const LONG_DEBOUNCE_MS: i64 = 2_000;
/// A constantly changing source must not block the Deployment forever.
const LONGEST_WAIT_S: i64 = 10;

impl WantedSources {
    /// Whether a rollout that is about to begin must wait. Then the plan writes only conditions, so the rest of the
    /// status still describes the earlier generation. `is_first` says that the Deployment has no ReplicaSet.
    pub fn waits_for_debounce(
        &self,
        deployment: &StoredDocument,
        is_first: bool,
        context: &PlanContext,
        plan: &mut ControllerPlan,
    ) -> bool {
        if self.versions.0.is_empty() || (is_first && !self.versions.0.values().any(String::is_empty)) {
            return false;
        }

        let mut status = deployment.status_json().clone();
        let mut conditions = Conditions::of(&status, context.now, Some("lastUpdateTime"));
        let versions = self.versions.to_string();
        let generation = deployment.meta().generation;
        let has_new_generation = status["observedGeneration"] != generation;
        if conditions.message(CONDITION) == versions && !has_new_generation {
            return false;
        }

        let condition = conditions.get(CONDITION);
        let since = owner::time(&condition["lastTransitionTime"]).filter(|_| condition["status"] == "False");
        if since.is_some_and(|since| context.is_ahead(since) || context.is_past(since.plus_seconds(LONGEST_WAIT_S))) {
            return false;
        }

        // Condition timestamps have a resolution of one second, so the message carries the deadline.
        let start = format!("{versions} generation={generation} untilMs=");
        let stored_ms = conditions.message(CONDITION).strip_prefix(&start).and_then(|end| end.parse::<i64>().ok());
        let now_ms = context.now.unix_ms();
        let debounce_ms =
            if has_new_generation && !self.lacks_needed_one { SHORT_DEBOUNCE_MS } else { LONG_DEBOUNCE_MS };
        let until_ms = stored_ms.unwrap_or(now_ms + debounce_ms);
        if until_ms > now_ms + LONG_DEBOUNCE_MS || context.is_due_or_requeue(Time::from_unix_ms(until_ms), plan) {
            return false;
        }

        conditions.set(CONDITION, "False", "AwaitsFurtherChanges", &format!("{start}{until_ms}"));
        // kubectl and Helm would mistake the previous rollout's failure for the result of the fix.
        if conditions.reason("Progressing") == "ProgressDeadlineExceeded" {
            conditions.renew("Progressing", "True", "ReplicaSetUpdated", "a new rollout is about to begin");
        }

        status["conditions"] = conditions.into_json();
        deployment.set_status(status, plan);
        true
    }

    /// Records which versions of the sources the rest of the status describes.
    pub fn note_observed(&self, conditions: &mut Conditions) {
        match self.versions.0.is_empty() {
            true => conditions.remove(CONDITION),
            false => conditions.set(CONDITION, "True", "Observed", &self.versions.to_string()),
        }
    }
}
