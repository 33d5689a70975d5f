//! Remembers when the pods of failed or abandoned revisions may have got requests. Without old pods, a rollout is
//! compared with earlier requests, and these must not excuse it.

use serde::{Deserialize, Serialize};

/// Limits the size of the record. Earlier periods are older than the samples, or nearly so.
const MAX_PERIODS: usize = 4;

/// The newest period is last.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnprovedPeriods(Vec<Period>);

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Period {
    from_ms: i64,
    /// `None` while such pods may be left.
    until_ms: Option<i64>,
}

impl UnprovedPeriods {
    /// Adds a period, unless the last one still lasts.
    pub fn begin(&mut self, from_ms: i64) {
        if self.0.last().is_some_and(|period| period.until_ms.is_none()) {
            return;
        }

        self.0.push(Period { from_ms, until_ms: None });
        self.0.drain(..self.0.len().saturating_sub(MAX_PERIODS));
    }

    /// Call this when only pods of a good revision are left.
    pub fn end(&mut self, now_ms: i64) {
        if let Some(period) = self.0.last_mut() {
            period.until_ms.get_or_insert(now_ms);
        }
    }

    pub fn contains(&self, time_ms: i64) -> bool {
        self.0.iter().any(|period| period.from_ms <= time_ms && period.until_ms.is_none_or(|until| time_ms < until))
    }
}
