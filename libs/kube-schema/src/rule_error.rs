//! The error returned by the per-kind rules for API writes. It is defined here so that those rules do not depend on the
//! datastore.

use minipod_proto::problem::Problem;

/// Why a kind's rules reject a write. The API server converts it to an error response.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// The object or the request is invalid.
    #[error("{}", .0.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n"))]
    Invalid(Vec<Problem>),
    /// The state of the stored object does not allow the write.
    #[error("{0}")]
    Precondition(String),
    /// No user may make this write.
    #[error("{0}")]
    Forbidden(String),
    /// The cluster needs the namespace with this name, so nobody can delete it.
    #[error("namespace {0} cannot be deleted")]
    NamespaceProtected(String),
}

impl RuleError {
    /// `Ok` if there are no validation errors.
    ///
    /// # Errors
    /// [`RuleError::Invalid`] with those errors.
    pub fn unless_valid(problems: Vec<Problem>) -> Result<(), RuleError> {
        if problems.is_empty() { Ok(()) } else { Err(RuleError::Invalid(problems)) }
    }
}

impl From<Problem> for RuleError {
    fn from(problem: Problem) -> RuleError {
        RuleError::Invalid(vec![problem])
    }
}
