//! Limits the work of admission policies for one write. The limit of a single expression is not enough, because a
//! policy runs once for each binding and parameter. The mutating policies share one budget, and the validating policies
//! another.

use std::time::Duration;

use minipod_apiserver_cel::cpu_time;
use serde_json::Value as Json;

/// Maximum number of runs. A run evaluates a validating policy, one mutation, or a mutating policy's conditions, with
/// one parameter.
const MAX_RUNS: u32 = 1_000;
/// Maximum total CPU time of all runs. Waiting does not count, because a busy machine must not make a write fail.
const MAX_TIME: Duration = Duration::from_secs(5);
/// Maximum size of an object's JSON after a mutation.
const MAX_OBJECT_BYTES: usize = 3 << 20;

/// The work that the mutating or the validating policies have done for one write.
#[derive(Default)]
pub(super) struct PolicyBudget {
    runs: u32,
    time: Duration,
    /// Whether a policy has failed because the budget was exhausted.
    pub has_stopped_a_policy: bool,
}

impl PolicyBudget {
    /// Fails if the budget allows no more runs. `sort` is `mutating` or `validating`.
    pub fn check(&self, sort: &str) -> Result<(), String> {
        let used = if self.runs >= MAX_RUNS {
            format!("{MAX_RUNS} runs")
        } else if self.time >= MAX_TIME {
            format!("{MAX_TIME:?}")
        } else {
            return Ok(());
        };
        Err(format!(
            "cost limit exceeded: the {sort} policies of this write need more than {used}: want fewer expressions, \
             bindings or selected parameters"
        ))
    }

    /// Counts a run that has taken this time.
    pub fn count_run(&mut self, time: Duration) {
        self.runs += 1;
        self.time += time;
    }

    /// Calls `work`, and counts its time.
    pub fn spend<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (result, time) = timed(work);
        self.time += time;
        result
    }
}

/// The result of `work`, and the CPU time that it has taken on this thread.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = cpu_time().unwrap_or_default();
    let result = work();
    (result, cpu_time().unwrap_or_default().saturating_sub(start))
}

/// Fails if a mutation has made an object too large. Otherwise each of many mutations could double it.
pub(super) fn check_size(object: &Json) -> Result<(), String> {
    let bytes = object.to_string().len();
    if bytes > MAX_OBJECT_BYTES {
        return Err(format!("the object has {bytes} bytes: want at most {} MiB", MAX_OBJECT_BYTES >> 20));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_runs_and_time_accumulate_in_the_budget() {
        for (runs, each_ms, want) in [(999, 1, ""), (1_000, 1, "1000 runs"), (5, 999, ""), (6, 999, "5s")] {
            let mut budget = PolicyBudget::default();
            for _ in 0..runs {
                budget.count_run(Duration::from_millis(each_ms));
            }
            let why = budget.check("mutating").err().unwrap_or_default();
            assert!(why.contains(want) && why.is_empty() == want.is_empty(), "{runs} {each_ms}: {why}");
        }
    }

    #[test]
    fn the_size_of_a_mutated_object_is_limited() {
        // The quotes count too.
        let fits = |bytes: usize| check_size(&Json::String("a".repeat(bytes - 2))).is_ok();
        assert_eq!([fits(MAX_OBJECT_BYTES), fits(MAX_OBJECT_BYTES + 1)], [true, false]);
    }
}
