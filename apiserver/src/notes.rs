//! Remarks on a request that are no errors. The registry makes them, and the guard passes them on to the caller and to
//! the audit log. They belong to the task of the request, so the functions in between need not know of them.

use std::cell::RefCell;

/// The remarks on one request.
#[derive(Debug, Default)]
pub struct Notes {
    /// Warnings for the caller.
    pub warnings: Vec<String>,
    /// The pods that violate the standard which their namespace audits.
    pub violations: Vec<Violation>,
}

/// A pod that violates a Pod Security Standard.
#[derive(Debug)]
pub struct Violation {
    /// The namespace of the pod.
    pub namespace: String,
    /// The name of the pod.
    pub pod: String,
    /// The standard and the violated rules.
    pub text: String,
}

tokio::task_local! {
    static NOTES: RefCell<Notes>;
}

/// Runs a request. Returns its result and the remarks on it.
pub async fn collect<T>(request: impl Future<Output = T>) -> (T, Notes) {
    NOTES.scope(RefCell::default(), async { (request.await, NOTES.with(RefCell::take)) }).await
}

/// Adds remarks to the request that this task runs. Does nothing in the server's own tasks.
pub fn add(write: impl FnOnce(&mut Notes)) {
    let _ = NOTES.try_with(|notes| write(&mut notes.borrow_mut()));
}
