//! minictl's error type. An error has a message that says what failed, and usually a hint that says what to do next.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use minipod_client::ClientError;
use minipod_fs::FileError;
use minipod_proto::Kind;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::manifest::Problems;
use minipod_store::admin::AdminError;
use minipod_store::remote::RemoteError;

use crate::local_clusters;

/// kubectl's environment variable with the paths of kubeconfig files.
pub const KUBECTL_VARIABLE: &str = "KUBECONFIG";

/// A hint with more names than this would fill the screen.
const MAX_NAMES: usize = 10;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A call to the API server failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A datastore directory or snapshot is unusable.
    #[error(transparent)]
    StoreFiles(#[from] AdminError),
    /// A call to a datastore member failed.
    #[error(transparent)]
    StoreMember(#[from] RemoteError),
    /// An error of the crate `minictl-machine`, such as a local cluster that cannot be started.
    #[error(transparent)]
    Machine(Box<dyn Error + Send + Sync>),
    /// This machine could not join the cluster.
    #[error(transparent)]
    Join(#[from] minipod_client::daemon::JoinError),
    /// A manifest is invalid.
    #[error("{source_name}: {problems}")]
    Manifest {
        /// The file, or `standard input`.
        source_name: String,
        /// The problems that were found in the manifest.
        problems: Problems,
    },
    /// An operation on a file or stream failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// Writing to standard output failed.
    #[error("write to standard output")]
    Output(#[source] io::Error),
    /// The command line is invalid in a way that clap cannot detect.
    #[error("{message}")]
    Usage {
        /// The mistake, without advice.
        message: String,
        /// Advice, such as a correct command.
        hint: String,
    },
    /// Some of several operations failed. Each error was printed already.
    #[error("{failed} of {all} failed")]
    PartlyFailed {
        /// Number of failed operations.
        failed: usize,
        /// Total number of operations.
        all: usize,
    },
    /// Copying files failed.
    #[error(transparent)]
    Transfer(#[from] minipod_transfer::TransferError),
    /// Something that the command waited for did not happen in time.
    #[error("{what} did not happen within {seconds} s; last seen: {last}")]
    Waited {
        /// What the command waited for, such as `the start of pod "web"`.
        what: String,
        /// How long minictl waited, in seconds.
        seconds: u64,
        /// The last state that minictl has seen.
        last: String,
    },
    /// The object or connection that the command needs is gone.
    #[error("lost {what}: {why}")]
    Lost {
        /// The object or connection, such as `pod/web` or `connection to pod web`.
        what: String,
        /// Why it is gone, such as `it was deleted`.
        why: String,
    },
    /// The cluster's state does not allow the command, or the requested operation failed.
    #[error("{message}")]
    Failed {
        /// The object, and the reason.
        message: String,
        /// Advice, such as the next command.
        hint: String,
    },
    /// Like `Failed`, but without a hint.
    #[error("{0}")]
    FailedWithoutHint(String),
    /// None of a backup destination's namespace passwords is right.
    #[error("its passwords open no backups at this place")]
    WrongBackupPasswords,
    /// A backup destination does not work, so its changes were undone.
    #[error("destination {name} is not saved: {cause}")]
    DestinationNotSaved {
        /// The destination's name.
        name: String,
        /// The error of the attempt to use it.
        cause: Box<CliError>,
    },
    /// A backup repository cannot be read.
    #[error(transparent)]
    Backup(#[from] minipod_backup::Error),
    /// The command depends on a record that is unreadable.
    #[error(transparent)]
    Record(#[from] minipod_proto::annotation_record::RecordError),
    /// A command in a container exited with this code. minictl exits with the same code.
    #[error("the command ended with exit code {0}")]
    Exit(i32),
    /// The process that reads minictl's standard output has closed the pipe, as `| head` does.
    #[error("standard output was closed")]
    Closed,
}

impl CliError {
    /// A mistake on the command line.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> CliError {
        CliError::Usage { message: message.into(), hint: hint.into() }
    }

    /// A failure with advice.
    pub fn failed(message: impl Into<String>, hint: impl Into<String>) -> CliError {
        CliError::Failed { message: message.into(), hint: hint.into() }
    }

    /// The error for an unknown `what` with this name. The hint lists the first `known` names or, if there are none,
    /// suggests the `to_create` command.
    #[must_use]
    pub fn unknown(what: &str, name: &str, known: &[&str], to_create: &str) -> CliError {
        let hint = match known.split_at_checked(MAX_NAMES) {
            Some((first, rest @ [_, ..])) => format!("want one of: {}, or {} more", first.join(", "), rest.len()),
            _ if known.is_empty() => format!("there is none yet: {to_create}"),
            _ => format!("want one of: {}", known.join(", ")),
        };
        CliError::failed(format!("there is no {what} {name:?}"), hint)
    }

    /// Converts the error of a write to standard output. A broken pipe becomes `Closed`.
    #[must_use]
    pub fn output(error: io::Error) -> CliError {
        if error.kind() == io::ErrorKind::BrokenPipe { CliError::Closed } else { CliError::Output(error) }
    }

    /// Returns a function for `map_err` that builds a [`CliError::File`].
    pub fn file(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> CliError {
        let path = path.into();
        move |source| FileError { operation, path, source }.into()
    }

    /// The error and its causes in one line.
    #[must_use]
    pub fn message_with_causes(&self) -> String {
        let mut sentence = self.to_string();
        let mut cause = self.source();
        while let Some(error) = cause {
            let words = error.to_string();
            if !sentence.contains(&words) {
                sentence = format!("{sentence}: {words}");
            }
            cause = error.source();
        }

        sentence
    }

    /// The machine-readable reason, if the error has one.
    #[must_use]
    pub fn reason(&self) -> Option<ErrorReason> {
        match self {
            CliError::Client(error) => error.reason(),
            CliError::DestinationNotSaved { cause, .. } => cause.reason(),
            CliError::Backup(error) if error.is_wrong_password() => Some(ErrorReason::BackupPasswordInvalid),
            CliError::WrongBackupPasswords => Some(ErrorReason::BackupPasswordInvalid),
            _ => None,
        }
    }

    /// Advice for the user, such as the next command.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            CliError::DestinationNotSaved { cause, .. } => Some(destination_hint(cause).to_owned()),
            CliError::Client(error @ ClientError::Unreachable { servers, .. }) => {
                let mut hint = error.hint().unwrap_or_default().to_owned();
                // `minictl up` prints a command that sets MINIPOD_SERVER. The user may have run that command in another
                // terminal, but not in this one.
                if let Some(local) = local_clusters::detached_servers().find(|local| local != servers) {
                    hint += &format!("; a cluster of this machine is at MINIPOD_SERVER={local}");
                }
                if std::env::var_os(KUBECTL_VARIABLE).is_some_and(|files| !files.is_empty()) {
                    hint += "; KUBECONFIG counts only for a minipod cluster, and only if no flag, MINIPOD_ variable, \
                             context or API server of this machine applies";
                }
                Some(hint)
            }
            CliError::Client(error) => client_hint(error),
            CliError::Join(minipod_client::daemon::JoinError::Unreachable(_)) => {
                Some("check that an API server runs, and that this machine reaches its port".to_owned())
            }
            CliError::Manifest { source_name, .. } => {
                let source = if source_name == INLINE_PATCH { INLINE_PATCH } else { "the file" };
                Some(format!("nothing was sent; correct {source} and try again"))
            }
            CliError::Usage { hint, .. } | CliError::Failed { hint, .. } => Some(hint.clone()),
            CliError::StoreMember(RemoteError::Connect { .. }) => Some(
                "the API server serves its datastore where --store-listen says; without --endpoints minictl asks the \
                 API server"
                    .to_owned(),
            ),
            CliError::StoreFiles(error) => store_hint(error).map(str::to_owned),
            _ => None,
        }
    }

    /// minictl's exit code: that of the command in the container, 0 for a closed stdout, 2 for a usage error, and
    /// otherwise 1.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            // An exit code has only one byte, so this keeps the lowest byte, as a shell does. If that byte is 0 it
            // becomes 1, because 0 would mean success.
            CliError::Exit(code) => ExitCode::from(u8::try_from(code & 0xff).unwrap_or(1).max(1)),
            CliError::Closed => ExitCode::SUCCESS,
            CliError::Usage { .. } => ExitCode::from(2),
            _ => ExitCode::FAILURE,
        }
    }
}

/// Converts a "not found" error into `None`.
pub fn if_found<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

/// Advice about an unusable backup destination. Directory and S3 errors already carry their own.
fn destination_hint(cause: &CliError) -> &'static str {
    match cause.reason() {
        Some(ErrorReason::BackupPasswordInvalid) => "a place with backups needs their password: --password-file FILE",
        _ => "correct that, and run the command again",
    }
}

/// Advice about a failed call.
fn client_hint(error: &ClientError) -> Option<String> {
    let object = error.operation().map_or("", |operation| operation.object());
    let (kind, requested_key) = object.split_once(' ').unwrap_or((object, ""));
    let requested = Kind::from_name(kind);

    match error.reason() {
        // The missing object is the namespace, and not the object that the user wanted to create in it.
        Some(ErrorReason::ObjectNotFound { kind: Kind::Namespace, key }) if requested != Some(Kind::Namespace) => {
            Some(format!("make it: minictl create namespace {key}"))
        }
        Some(ErrorReason::ObjectNotFound { .. }) => requested.map(|kind| {
            let all = if kind.namespaced() { " -A" } else { "" };
            format!("see what there is: minictl get {}{all}", kind.plural())
        }),
        Some(ErrorReason::NotRunning) if requested == Some(Kind::Pod) => {
            let (namespace, name) = requested_key.split_once('/')?;
            Some(format!("see what it waits for: minictl why {name} -n {namespace}"))
        }
        Some(ErrorReason::NodeUnreachable { node }) => {
            Some(format!("see how the node is: minictl describe node {node}"))
        }
        _ => error.hint().map(str::to_owned),
    }
}

/// Advice about an unusable data directory or snapshot. `None` if the error message itself says what to do.
fn store_hint(error: &AdminError) -> Option<&'static str> {
    match error {
        AdminError::InvalidSnapshot { .. } | AdminError::Restore { .. } => {
            Some("use an older snapshot, or save one from a running server: minictl store snapshot FILE")
        }
        AdminError::Replica(error) if error.is_damage() => Some(
            "while its API server runs, `minictl scrub` rewrites the files from memory. Otherwise start the server: it \
             repairs them if no write is lost, or prints the command for a restore",
        ),
        AdminError::NotEmpty { .. } => {
            Some("a restore never replaces a datastore: move the directory away first, or name another one")
        }
        AdminError::Empty { .. } => {
            Some("name the directory that the API server has as --data-dir, or a saved snapshot")
        }
        _ => None,
    }
}

/// The source name that [`CliError::Manifest`] uses for a patch given on the command line.
pub const INLINE_PATCH: &str = "the patch";

#[cfg(test)]
mod tests {
    use minipod_client::Operation;
    use minipod_proto::error_reason::with_reason;
    use tonic::{Code, Status};

    use super::*;

    fn hint_for(object: &str, code: Code, reason: Option<ErrorReason>) -> Option<String> {
        let status = with_reason(Status::new(code, "any words"), reason);
        CliError::from(ClientError::from_status(Operation::new("use", object), &status)).hint()
    }

    #[test]
    fn the_hint_refers_to_the_missing_object() {
        for (object, kind, key, expected) in [
            ("Pod default/web", Kind::Pod, "default/web", "minictl get pods -A"),
            ("Pod team/web", Kind::Namespace, "team", "minictl create namespace team"),
            ("Namespace team", Kind::Namespace, "team", "minictl get namespaces"),
        ] {
            let reason = ErrorReason::ObjectNotFound { kind, key: key.to_owned() };
            let hint = hint_for(object, Code::NotFound, Some(reason)).expect(object);
            assert!(hint.ends_with(expected), "{object}: {hint}");
        }

        // A file in the pod is missing.
        assert_eq!(hint_for("Pod default/web", Code::NotFound, None), None);
    }

    #[test]
    fn the_hint_points_to_the_unresponsive_node() {
        let reason = ErrorReason::NodeUnreachable { node: "m2".to_owned() };
        let hint = hint_for("Pod team/web", Code::Unavailable, Some(reason)).expect("a hint");
        assert!(hint.ends_with("minictl describe node m2"), "{hint}");

        assert!(hint_for("Pod team/web", Code::Unavailable, None).is_some_and(|hint| hint.starts_with("try again")));
    }

    #[test]
    fn the_hint_for_a_pod_that_has_not_started_suggests_why() {
        let hint = hint_for("Pod team/web", Code::FailedPrecondition, Some(ErrorReason::NotRunning)).expect("a hint");
        assert!(hint.ends_with("minictl why web -n team"), "{hint}");

        assert_eq!(hint_for("Pod team/web", Code::FailedPrecondition, None), None);
    }
}
