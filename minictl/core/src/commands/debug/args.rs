//! The flags of `minictl debug`.

use clap::{ArgAction, Args, ValueEnum};

/// The arguments of `minictl debug`.
#[derive(Debug, Args)]
pub struct DebugArgs {
    /// Pod to debug, or node/NAME to create a pod with access to the node's processes, network and files (at /host).
    #[arg(value_name = "POD|node/NAME")]
    pub pod: String,
    /// Image of the debug container.
    #[arg(long, value_name = "IMAGE", required_unless_present = "copy_to")]
    pub image: Option<String>,
    /// Image pull policy.
    #[arg(long, value_name = "POLICY", default_value = "IfNotPresent",
        value_parser = ["IfNotPresent", "Always", "Never"])]
    pub image_pull_policy: String,
    /// Debug a copy of the pod with this name instead of the original. The copy has no labels, annotations or probes.
    #[arg(long, value_name = "NAME", help_heading = "Pod copy options")]
    pub(crate) copy_to: Option<String>,
    /// Share the process namespace between the containers of the copy.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1,
        require_equals = true, default_missing_value = "true", help_heading = "Pod copy options")]
    pub(crate) share_processes: bool,
    /// Change container images in the copy, such as app=app:debug; *=IMAGE changes all.
    #[arg(
        long = "set-image",
        value_name = "CONTAINER=IMAGE",
        value_delimiter = ',',
        requires = "copy_to",
        help_heading = "Pod copy options"
    )]
    pub(crate) set_images: Vec<String>,
    /// Schedule the copy on the same node as the original.
    #[arg(long, requires = "copy_to", help_heading = "Pod copy options")]
    pub(crate) same_node: bool,
    /// Delete the original pod.
    #[arg(long, requires = "copy_to", help_heading = "Pod copy options")]
    pub replace: bool,
    /// Name of the debug container [default: debugger- plus a random suffix]. With --copy-to, it can be an existing
    /// container, which then gets --image and the command.
    #[arg(short, long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub container: String,
    /// Share the process namespace of this container.
    #[arg(long, value_name = "CONTAINER", default_value = "", hide_default_value = true)]
    pub(crate) target: String,
    /// Attach and pass stdin to the container.
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Allocate a TTY for the container.
    #[arg(short = 't', long)]
    pub tty: bool,
    /// Attach to the container [default: true with -i].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub attach: Option<bool>,
    /// Environment variable to set in the container. Can be repeated.
    #[arg(long = "env", value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// Security profile of the debug container.
    #[arg(long, value_enum, default_value_t = Profile::General)]
    pub(crate) profile: Profile,
    /// Print only the container's output.
    #[arg(short, long)]
    pub quiet: bool,
    /// Command to run instead of the image's default, after --.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
    #[command(flatten)]
    pub(crate) keep: KeepArgs,
}

/// Parts of the pod that a copy keeps or leaves out.
#[derive(Debug, Args)]
#[command(next_help_heading = "Pod copy options")]
pub struct KeepArgs {
    /// Keep the labels. Selectors, such as those of PodDisruptionBudgets, then match the copy too.
    #[arg(long, requires = "copy_to")]
    pub(crate) keep_labels: bool,
    /// Keep the annotations.
    #[arg(long, requires = "copy_to")]
    pub(crate) keep_annotations: bool,
    /// Keep the liveness probes.
    #[arg(long, requires = "copy_to")]
    pub(crate) keep_liveness: bool,
    /// Keep the readiness probes.
    #[arg(long, requires = "copy_to")]
    pub(crate) keep_readiness: bool,
    /// Keep the startup probes.
    #[arg(long, requires = "copy_to")]
    pub(crate) keep_startup: bool,
    /// Run the init containers.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set, num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub(crate) keep_init_containers: bool,
}

impl DebugArgs {
    /// The node's name, if the target is a node.
    pub(crate) fn target_node(&self) -> Option<&str> {
        let (kind, name) = self.pod.split_once('/')?;
        (minipod_proto::Kind::parse(kind) == Some(minipod_proto::Kind::Node)).then_some(name)
    }
}

/// The privileges of a debug container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// Allow tracing processes (SYS_PTRACE).
    General,
    /// Default container privileges.
    Baseline,
    /// Drop all capabilities and run as non-root.
    Restricted,
    /// Allow network administration (NET_ADMIN, NET_RAW).
    Netadmin,
    /// Full privileges.
    Sysadmin,
}
