//! The journal of a test: what happened when, and the first violation of an invariant.

use std::fmt::{Display, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::watch;

/// Locks a mutex, also after a panic of the test, because the report of the failure needs the data.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Journal {
    began: Instant,
    timeline: Mutex<String>,
    violation: watch::Sender<Option<String>>,
}

impl Journal {
    pub fn new() -> Journal {
        Journal { began: Instant::now(), timeline: Mutex::default(), violation: watch::Sender::new(None) }
    }

    /// Adds a line to the timeline.
    pub fn note(&self, what: impl Display) {
        let _ = writeln!(lock(&self.timeline), "{:8.1} s  {what}", self.began.elapsed().as_secs_f64());
    }

    /// Records a violation, which ends the test. `what` begins with the invariant's letter and a colon.
    pub fn violated(&self, what: String) {
        self.note(format_args!("VIOLATION {what}"));
        self.violation.send_modify(|first| *first = first.take().or(Some(what)));
    }

    /// Waits for the first violation.
    pub async fn violation(&self) -> String {
        let mut receiver = self.violation.subscribe();
        let first = receiver.wait_for(Option::is_some).await.expect("the journal has the sender");
        first.clone().unwrap_or_default()
    }

    pub fn timeline(&self) -> String {
        lock(&self.timeline).clone()
    }
}
