//! The diagnosis of an Ingress, a Gateway API route or a Service. The ingress control plane produces it, and problem
//! detection decides when it alerts.

use minipod_proto::v1::{ProblemSubject, Time};

/// Why requests to a route or a Service fail.
#[derive(Debug, Clone, PartialEq)]
pub struct RouteFault {
    /// The Ingress, Gateway, route or Service.
    pub object: ProblemSubject,
    /// The cause as a code, such as `ServiceMissing`.
    pub reason: &'static str,
    /// The cause in the words of `minictl why`.
    pub cause: String,
    /// What to change. Empty if the cause implies it.
    pub remedy: String,
    /// The Service that the route leads to, if it is in the route's namespace.
    pub service: Option<ProblemSubject>,
    /// The workloads and standalone pods behind that Service.
    pub workloads: Vec<ProblemSubject>,
    /// How the fault is known.
    pub evidence: FaultEvidence,
}

/// How a [`RouteFault`] is known.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum FaultEvidence {
    /// The objects cannot work as they are.
    Configuration,
    /// The Service's workloads have no ready pod. That is normal while they start.
    NoReadyPod,
    /// A gateway reports that its requests fail.
    Requests {
        /// The first failure.
        since: Option<Time>,
        /// At least this time has passed between the first failure and the latest.
        span_s: i64,
    },
}
