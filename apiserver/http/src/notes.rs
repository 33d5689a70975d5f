//! Collects *notes* while a request is handled: warnings, audit details and webhook time. The code that validates
//! objects adds them, and the auth middleware passes them to the caller and the audit log. They are kept in a
//! task-local variable, so the functions in between need not pass them on.

use std::{
    cell::RefCell,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use minipod_proto::Kind;
use serde_json::Value as Json;

/// The notes on one request.
#[derive(Debug, Default)]
pub struct RequestNotes {
    /// Warnings for the caller.
    pub warnings: Vec<String>,
    /// The time that the request has waited for admission webhooks.
    pub webhook_time: Duration,
    /// `None` if the audit log leaves the request out.
    audit: Option<SharedAuditDetails>,
}

/// The details for the audit log that only the request handler knows.
#[derive(Debug, Default)]
pub struct AuditDetails {
    /// The violations of the Pod Security Standard named by the label `pod-security.kubernetes.io/audit`.
    pub violations: Vec<Violation>,
    /// The annotations that admission policies give the audit event, as key and value.
    pub annotations: Vec<(String, String)>,
    /// Kubernetes' HTTP API: the name of the object in the body, or the generated name. The URL of a creation has none.
    pub name: String,
    /// Kubernetes' HTTP API: whether the write is a dry run.
    pub is_dry_run: bool,
    /// Whether the audit log needs [`AuditDetails::sent`].
    pub wants_sent: bool,
    /// Kubernetes' HTTP API: the object or patch in the request.
    pub sent: Option<Json>,
    /// Whether the audit log needs [`AuditDetails::response_object`].
    pub wants_response_object: bool,
    /// Kubernetes' HTTP API: the object in the response.
    pub response_object: Option<Json>,
}

/// The audit log shares the details with the handler, so that it has them even if the caller disconnects before the
/// response.
#[derive(Debug, Clone)]
pub struct SharedAuditDetails(Arc<Mutex<AuditDetails>>);

impl SharedAuditDetails {
    /// Shares these details.
    pub fn new(details: AuditDetails) -> SharedAuditDetails {
        SharedAuditDetails(Arc::new(Mutex::new(details)))
    }

    /// Locks the details for reading or writing.
    pub fn lock(&self) -> MutexGuard<'_, AuditDetails> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A pod, or the pod template of a workload, that violates a Pod Security Standard.
#[derive(Debug)]
pub struct Violation {
    /// The kind of the object.
    pub kind: Kind,
    /// The namespace of the object.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// The standard and the violated rules.
    pub text: String,
}

tokio::task_local! {
    static NOTES: RefCell<RequestNotes>;
}

/// Runs a request. Returns its result and the notes on it. `audit` gets the details for the audit log.
pub async fn collect<T>(audit: Option<SharedAuditDetails>, request: impl Future<Output = T>) -> (T, RequestNotes) {
    let notes = RefCell::new(RequestNotes { audit, ..RequestNotes::default() });
    NOTES.scope(notes, async { (request.await, NOTES.with(RefCell::take)) }).await
}

/// Adds notes to the request that this task runs. Does nothing outside of `collect`, as in the server's background
/// tasks.
pub fn add(write: impl FnOnce(&mut RequestNotes)) {
    let _ = NOTES.try_with(|notes| write(&mut notes.borrow_mut()));
}

/// Adds audit details about the request that this task runs. Does nothing if the audit log leaves the request out.
pub fn audit(write: impl FnOnce(&mut AuditDetails)) {
    add(|notes| {
        if let Some(details) = &notes.audit {
            write(&mut details.lock());
        }
    });
}
