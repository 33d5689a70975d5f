//! The journal of a chaos test: what happened when, and the first violation of an invariant.

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::watch;

/// Locks a mutex even if it is poisoned, because the failure report needs the data.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub struct Journal {
    began: Instant,
    violation: watch::Sender<Option<String>>,
}

impl Journal {
    pub fn new() -> Journal {
        Journal { began: Instant::now(), violation: watch::Sender::new(None) }
    }

    /// Prints a line of the timeline at once, so that a run which hangs has one too.
    pub fn note(&self, what: impl Display) {
        eprintln!("{:8.1} s  {what}", self.began.elapsed().as_secs_f64());
    }

    /// Records a violation, which ends the test. `what` begins with the invariant's letter (see
    /// `docs/development/chaos.md`) and a colon.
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
}
