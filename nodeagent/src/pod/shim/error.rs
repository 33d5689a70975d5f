//! Errors from requests to a supervisor (podshim), the process that runs one pod's containers.

use std::time::Duration;

use minipod_podshim::cleanup::CleanupError;
use minipod_podshim::protocol::{Fault, FrameError, Refused};
use minipod_proto::v1::Container;

use minipod_fs::FileError;

/// A request to a supervisor failed.
#[derive(Debug, thiserror::Error)]
pub enum ShimError {
    /// The supervisor could not be started.
    #[error(transparent)]
    Start(#[from] FileError),
    /// The supervisor has exited, or the connection broke.
    #[error("the pod's supervisor is gone{}", if .0.is_empty() { String::new() } else { format!(": {}", .0) })]
    Gone(String),
    /// The supervisor did not respond in time.
    #[error("the pod's supervisor did not {operation} within {} s", time_limit.as_secs())]
    Timeout {
        /// A description of the request.
        operation: &'static str,
        /// The timeout that has expired.
        time_limit: Duration,
    },
    /// A message is too long, or the agent cannot read it.
    #[error("talk to the pod's supervisor")]
    Frame(#[from] FrameError),
    /// The response does not match the kind of request.
    #[error("the pod's supervisor answered {operation} with something else")]
    Unexpected {
        /// A description of the request.
        operation: &'static str,
    },
    /// The supervisor is below the lowest feature level, and could ignore a part of the request.
    #[error(
        "the pod was started before minipod 0.1.3, so none of its containers can start or change: delete the pod and \
         create it again"
    )]
    Unsupported,
    /// The supervisor could not carry out the request.
    #[error("{}", refusal(.0))]
    Refused(Refused),
    /// Cleanup after a dead supervisor was incomplete.
    #[error("clean up after the pod's supervisor")]
    Cleanup(#[from] CleanupError),
}

impl ShimError {
    /// Whether the container's spec, image or executable has caused the error. Then the same start would fail again.
    #[must_use]
    pub fn is_containers_fault(&self) -> bool {
        matches!(self, Self::Refused(refused) if refused.fault() == Fault::Container)
    }

    /// Whether a `subPath` cannot be used. Another container may still fix that.
    #[must_use]
    pub fn is_about_sub_path(&self) -> bool {
        matches!(self, Self::Refused(refused) if refused.step == Refused::STEP_SUB_PATH)
    }

    /// Shows the command or the `subPath` of a failed start unexpanded, as in the manifest, because `$(NAME)` may stand
    /// for a secret. `argument_count` is the length of the process's whole command.
    #[must_use]
    pub fn without_values(self, container: &Container, argument_count: usize) -> Self {
        let Self::Refused(mut refused) = self else { return self };
        let mounts = &container.volume_mounts;

        // With more arguments, the executable is the image's entrypoint.
        let is_own_program = container.command.len() + container.args.len() == argument_count;
        if refused.step == Refused::STEP_RUN && is_own_program {
            refused.object = container.command.first().or(container.args.first()).cloned().unwrap_or_default();
        } else if refused.step == Refused::STEP_SUB_PATH && mounts.iter().all(|mount| mount.sub_path != refused.object)
        {
            let expressions = mounts.iter().map(|mount| mount.sub_path_expr.as_str()).filter(|text| !text.is_empty());
            refused.object = expressions.collect::<Vec<_>>().join(" or ");
        }

        Self::Refused(refused)
    }

    /// The exit code with which a shell reports that it cannot run a command: 127 if the command does not exist, and
    /// 126 for other reasons. `None` if the error has nothing to do with the command.
    #[must_use]
    pub fn shell_exit_code(&self) -> Option<i32> {
        match self {
            Self::Refused(refused) if self.is_containers_fault() && refused.step == Refused::STEP_RUN => {
                Some(if matches!(refused.errno, libc::ENOENT | libc::ENOTDIR) { 127 } else { 126 })
            }
            _ => None,
        }
    }
}

fn refusal(refused: &Refused) -> String {
    let mut text = refused.step.clone();
    if !refused.object.is_empty() {
        text.push(' ');
        text.push_str(&refused.object);
    }
    if refused.errno != 0 {
        text.push_str(": ");
        text.push_str(nix::errno::Errno::from_raw(refused.errno).desc());
    }
    if !refused.detail.is_empty() {
        text.push_str(": ");
        text.push_str(&refused.detail);
    }

    text
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::VolumeMount;

    use super::*;

    #[test]
    fn a_start_error_reveals_no_environment_variable_values() {
        let container = Container {
            args: vec!["$(A)".to_owned()],
            volume_mounts: vec![VolumeMount { sub_path_expr: "x/$(A)".to_owned(), ..VolumeMount::default() }],
            ..Container::default()
        };

        for (step, object, argument_count, expected) in [
            ("run the program", "sesame", 1, "run the program $(A)"),
            ("run the program", "/entrypoint", 2, "run the program /entrypoint"),
            ("open subPath", "x/sesame", 1, "open subPath x/$(A)"),
        ] {
            let error = ShimError::Refused(Refused { step: step.into(), object: object.into(), ..Refused::default() });
            assert_eq!(error.without_values(&container, argument_count).to_string(), expected);
        }
    }

    #[test]
    fn a_supervisor_error_reports_step_object_and_cause() {
        let refused = Refused {
            step: "run the program".into(),
            object: "/bin/nonsense".into(),
            errno: libc::ENOENT,
            fault: Fault::Container.into(),
            ..Refused::default()
        };
        let error = ShimError::Refused(refused);
        assert_eq!(error.to_string(), "run the program /bin/nonsense: No such file or directory");
        assert!(error.is_containers_fault());
        assert!(!ShimError::Gone(String::new()).is_containers_fault());

        let code = |step: &str, errno, fault: Fault| {
            let refused = Refused { step: step.into(), errno, fault: fault.into(), ..Refused::default() };
            ShimError::Refused(refused).shell_exit_code()
        };

        assert_eq!(error.shell_exit_code(), Some(127));
        assert_eq!(code("run the program", libc::EACCES, Fault::Container), Some(126));
        assert_eq!(code("run the program", libc::ENOEXEC, Fault::Container), Some(126));
        assert_eq!(code("run the program", libc::ENOMEM, Fault::Node), None);
        assert_eq!(code("enter the working directory", libc::ENOENT, Fault::Container), None);
    }
}
