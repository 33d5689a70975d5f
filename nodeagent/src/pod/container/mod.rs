//! Builds the runtime specs for pod sandboxes and containers from the pod, the image and the node's properties. The
//! node agent sends them to the pod's supervisor (podshim), the process that runs its containers.

pub mod env;
pub mod env_file;
pub mod expand;
pub mod memory;
mod mounts;
pub mod process;
mod service_links;
pub mod spec;

/// The container cannot be created as the manifest describes it. Its waiting reason is `CreateContainerConfigError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// An environment variable refers to a field that does not exist.
    #[error("env {variable} refers to unknown field {path}")]
    UnknownField {
        /// The variable.
        variable: String,
        /// The field.
        path: String,
    },
    /// Neither the manifest nor the image has a command.
    #[error("container {0}: neither the manifest nor the image has a command")]
    NoCommand(String),
    /// The container has `runAsNonRoot`, and its user is root.
    #[error("container has runAsNonRoot and would run as root")]
    WouldBeRoot,
    /// A mount of a volume that the pod does not have.
    #[error("volumeMounts refers to volume {0:?}, which the pod does not have")]
    UnknownVolume(String),
    /// A subPathExpr that does not expand to a valid path within the volume.
    #[error("volumeMounts.subPathExpr {expression:?}: {why}")]
    SubPathExpr {
        /// The expression from the manifest.
        expression: String,
        /// The problem.
        why: String,
    },
    /// A user or group id that does not exist in the pod's user namespace.
    #[error("the container has {what} {id}; a pod with hostUsers: false has the ids 0 to {last}")]
    IdOutsideUserNamespace {
        /// `user`, `group`, or `supplementary group`.
        what: &'static str,
        /// The id.
        id: u32,
        /// The highest id in the pod's user namespace.
        last: u32,
    },
    /// The agent cannot build the container's seccomp filter.
    #[error(transparent)]
    Seccomp(#[from] crate::seccomp::SeccompError),
    /// The node does not have the container's AppArmor profile.
    #[error(transparent)]
    AppArmor(#[from] crate::apparmor::AppArmorError),
    /// An unknown capability.
    #[error("unknown capability {0:?}")]
    UnknownCapability(String),
    /// A ConfigMap or Secret that does not exist (yet).
    #[error("{kind} {name:?} not found")]
    SourceNotFound {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// The name of the ConfigMap or Secret.
        name: String,
    },
    /// The ConfigMap or Secret does not have this key.
    #[error("couldn't find key {key} in {kind} {name:?}")]
    NoKey {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// The name of the ConfigMap or Secret.
        name: String,
        /// The missing key.
        key: String,
    },
    /// A file with environment variables cannot be used.
    #[error("env {variable}: file {path:?} of volume {volume:?}: {why}")]
    EnvFile {
        /// The variable that refers to the file.
        variable: String,
        /// The volume.
        volume: String,
        /// The file's path in the volume.
        path: String,
        /// The problem.
        why: String,
    },
    /// A value that an environment variable cannot hold.
    #[error("env {0}: the value is not text without NUL bytes")]
    NotText(String),
    /// A key that cannot be the name of an environment variable.
    #[error("envFrom: {0:?} cannot be the name of a variable: it is empty, or has `=` or unprintable characters")]
    BadName(String),
    /// A field that this agent does not support. This is an error, so that no field is ignored silently.
    #[error("{0} is not supported by this agent")]
    Unsupported(String),
}
