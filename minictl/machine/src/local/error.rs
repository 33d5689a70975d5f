//! Errors from starting or removing a local (single-machine) cluster.

use std::io;
use std::path::PathBuf;

use minictl_core::error::CliError;
use minipod_fs::FileError;

/// Why a cluster on this machine cannot be started or removed.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// A required binary is not installed. The fields are its name and the Debian package that provides it.
    #[error("{0} is not installed; install it with: apt-get install {1}")]
    NotInstalled(&'static str, &'static str),
    /// One of minipod's own binaries is missing at this path.
    #[error(
        "{} is missing: it has to be beside minictl, or where --bin-dir says; in a checkout: cargo build --workspace --bins",
        .0.display()
    )]
    MissingBinary(PathBuf),
    /// minictl is not running as root.
    #[error(
        "a cluster on this machine needs root: it makes network namespaces, mounts and cgroups; `minictl up --no-nodes` needs none"
    )]
    NotRoot,
    /// A non-root user's cluster directory is accessible to other users.
    #[error("{}: want a directory of yours with the mode 0700; remove it, or set TMPDIR to another place", .0.display())]
    NotPrivate(PathBuf),
    /// All cluster numbers are in use.
    #[error("all {0} places for clusters on this machine are taken; end one with: minictl down NUMBER")]
    Full(u8),
    /// Another cluster has the name already.
    #[error("cluster {number} of this machine has the name {name:?} already; end it with: minictl down {name}")]
    NameTaken {
        /// The requested name.
        name: String,
        /// The number of the cluster that has the name.
        number: u8,
    },
    /// The cluster's saved data was created with different flags.
    #[error(
        "the data of cluster {name} belongs to {shape}; give these flags again, or delete it: minictl down {name} --delete-data"
    )]
    FlagsMismatch {
        /// The cluster's name.
        name: String,
        /// The flags with which the cluster was created.
        shape: String,
    },
    /// The cluster is owned by a running process.
    #[error("cluster {0} belongs to a program that still runs, a demo or a test, which ends it itself")]
    Owned(u8),
    /// There are not enough user ids for this many nodes.
    #[error("{nodes} nodes: a cluster on one machine can have {most}, each with user ids of its own for its pods")]
    TooManyNodes {
        /// Number of nodes in the options.
        nodes: usize,
        /// The maximum number of nodes.
        most: u32,
    },
    /// An operation on a file or directory failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// An external command, such as `ip`, failed.
    #[error("{command}: {message}")]
    Command {
        /// The command line.
        command: String,
        /// The error output of the command.
        message: String,
    },
    /// A daemon exited while the cluster was starting.
    #[error("{name} ended ({how}); the end of its log:\n{log}")]
    DaemonExited {
        /// The daemon's name.
        name: String,
        /// The exit status of the daemon.
        how: String,
        /// The last lines of its log.
        log: String,
    },
    /// The nodes did not become ready in time.
    #[error("the cluster did not become ready in {seconds} s: {state}; logs are in {}", logs.display())]
    NotReady {
        /// How long minictl waited, in seconds.
        seconds: u64,
        /// The last state that minictl has seen.
        state: String,
        /// The directory with the logs.
        logs: PathBuf,
    },
    /// The API client could not be created.
    #[error("reach the cluster")]
    Client(#[source] Box<minipod_client::ClientError>),
    /// The cluster's certificates could not be generated.
    #[error("make the cluster's certificates")]
    Certificates(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The cluster has no daemon with this name.
    #[error("the cluster has no daemon {0:?}")]
    NoSuchDaemon(String),
    /// Some parts of the cluster could not be removed.
    #[error("could not remove everything of the cluster:\n{0}")]
    Leftovers(String),
}

impl LocalError {
    /// Returns a function for `map_err` that builds a [`LocalError::File`].
    pub(super) fn file(operation: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> LocalError {
        let path = path.into();
        move |source| FileError { operation, path, source }.into()
    }
}

impl From<LocalError> for CliError {
    fn from(error: LocalError) -> CliError {
        CliError::Machine(Box::new(error))
    }
}
