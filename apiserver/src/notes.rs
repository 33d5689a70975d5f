//! Collects remarks on a request that are not errors, such as warnings. The code that validates objects adds them, and
//! the middleware in `auth/guard.rs` passes them to the caller and the audit log. They are kept in a task-local
//! variable, so the functions in between need not pass them on.

use std::cell::RefCell;

/// The remarks on one request.
#[derive(Debug, Default)]
pub struct Notes {
    /// Warnings for the caller.
    pub warnings: Vec<String>,
    /// The pods that violate the Pod Security Standard named by their namespace's label
    /// `pod-security.kubernetes.io/audit`.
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

/// Adds remarks to the request that this task runs. Does nothing outside of `collect`, as in the server's background
/// tasks.
pub fn add(write: impl FnOnce(&mut Notes)) {
    let _ = NOTES.try_with(|notes| write(&mut notes.borrow_mut()));
}
