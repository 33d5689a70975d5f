//! A unit of work that runs on its own thread if it is large enough, and inline otherwise.

use std::thread::{self, JoinHandle};

use crate::error::{Context, Error};

/// Dropping a task joins the thread, so that nothing writes to a repository after a call has failed.
pub(crate) struct Task<T> {
    done: Option<T>,
    thread: Option<JoinHandle<Result<T, Error>>>,
}

impl<T: Send + 'static> Task<T> {
    /// Starts the work on a thread, or runs it immediately if it needs none.
    pub(crate) fn start(
        needs_thread: bool,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<Task<T>, Error> {
        if !needs_thread {
            return Ok(Task { done: Some(work()?), thread: None });
        }
        Ok(Task { done: None, thread: Some(thread::Builder::new().spawn(work).context("start a thread")?) })
    }

    pub(crate) fn wait(mut self) -> Result<T, Error> {
        match self.thread.take() {
            Some(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            None => Ok(self.done.take().expect("a task without a thread is done")),
        }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        drop(self.thread.take().map(JoinHandle::join));
    }
}
