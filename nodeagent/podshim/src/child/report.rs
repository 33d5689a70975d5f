//! Reports from a new process to its parent, the pod supervisor (shim). Between clone3 and exec the process goes
//! through
//! *steps*, such as mounting its root. It sends warnings and the failed step through a pipe that closes at exec.

use std::ffi::CString;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use minipod_podshim::protocol::{Fault, Refused, put_frame};
use nix::errno::Errno;
use prost::Message;

/// A report. If the pipe closes without a failure, exec has succeeded.
#[derive(Clone, PartialEq, Message)]
pub struct ChildReport {
    /// The step that failed. The child then exits.
    #[prost(message, optional, tag = "1")]
    pub failed: Option<Refused>,
    /// A setting that the node could not apply. The start continues.
    #[prost(string, tag = "2")]
    pub warning: String,
    /// Whether the host name and the sysctls are set, so that containers can start. Only the process that holds the
    /// pod's namespaces sets this field.
    #[prost(bool, tag = "3")]
    pub has_hostname: bool,
}

/// A failed setup step. Wraps `Refused`, the error response for the node agent.
#[derive(Debug)]
pub struct SetupError(pub Refused);

/// The result of a setup step.
pub type SetupResult<T> = Result<T, SetupError>;

impl SetupError {
    /// A step that failed because of the node.
    pub fn node(step: &str, object: &str, errno: Errno) -> Self {
        Self::new(Fault::Node, step, object, errno)
    }

    /// A step that failed because of the container's spec or image.
    pub fn container(step: &str, object: &str, errno: Errno) -> Self {
        Self::new(Fault::Container, step, object, errno)
    }

    fn new(fault: Fault, step: &str, object: &str, errno: Errno) -> Self {
        Self(Refused {
            step: step.to_owned(),
            object: object.to_owned(),
            errno: errno as i32,
            detail: String::new(),
            fault: fault.into(),
        })
    }

    /// Adds an explanation for users.
    pub fn because(mut self, detail: &str) -> Self {
        detail.clone_into(&mut self.0.detail);
        self
    }
}

/// Adds the failed step to a system call's error.
pub trait Context<T> {
    /// Records the failed step and what it operated on, and blames the node.
    fn or_node_error(self, step: &str, object: impl AsRef<Path>) -> SetupResult<T>;
    /// Records the failed step and what it operated on, and blames the container's spec or image.
    fn or_container_error(self, step: &str, object: impl AsRef<Path>) -> SetupResult<T>;
}

impl<T, E: Into<std::io::Error>> Context<T> for Result<T, E> {
    fn or_node_error(self, step: &str, object: impl AsRef<Path>) -> SetupResult<T> {
        self.map_err(|error| SetupError::node(step, &object.as_ref().to_string_lossy(), errno_of(&error.into())))
    }

    fn or_container_error(self, step: &str, object: impl AsRef<Path>) -> SetupResult<T> {
        self.map_err(|error| SetupError::container(step, &object.as_ref().to_string_lossy(), errno_of(&error.into())))
    }
}

/// The errno of an I/O error, or `EIO` if it has none.
pub fn errno_of(error: &std::io::Error) -> Errno {
    Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO))
}

/// Converts a string from the spec to a C string. `field` identifies it in the error.
pub fn c_string(field: &str, text: &str) -> SetupResult<CString> {
    let nul = |_| SetupError::container("read", field, Errno::EINVAL).because("it has a NUL character");
    CString::new(text).map_err(nul)
}

/// The child's end of the pipe.
#[derive(Debug)]
pub struct Reporter(pub File);

impl Reporter {
    /// Sends a report. An error means that the supervisor has died; then the report does not matter.
    pub fn send(&mut self, report: &ChildReport) {
        let mut bytes = Vec::new();
        if put_frame(report, &mut bytes).is_ok() {
            let _ = self.0.write_all(&bytes);
        }
    }

    /// Reports a warning. The start continues.
    pub fn warn(&mut self, warning: String) {
        self.send(&ChildReport { warning, ..ChildReport::default() });
    }

    /// Reports the failure that aborts the start.
    pub fn fail(&mut self, failure: SetupError) {
        self.send(&ChildReport { failed: Some(failure.0), ..ChildReport::default() });
    }
}
