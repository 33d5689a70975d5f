//! Failpoints at which the crash tests kill the node agent: before and after each step (one operation on a pod), and
//! inside steps that create or remove several things. In step names, the shim is the process that runs the pod's
//! containers, and a helper is an injected sidecar.
//!
//! The failpoints are active only in builds with the `failpoints` feature. With `FAILPOINTS=before:spawn-shim=return`
//! the agent sends itself SIGKILL when it hits that failpoint. With `=1*off->return` it does so only on the second hit.

use crate::pod::plan::model::Step;

macro_rules! failpoints {
    ($($pattern:pat => $name:literal,)*; $($inner:literal,)*) => {
        /// The names of all failpoints.
        pub const FAILPOINTS: &[&str] = &[
            $(concat!("before:", $name), concat!("after:", $name),)*
            $($inner,)*
        ];

        /// The name of the failpoint before a step.
        #[must_use]
        pub fn before(step: &Step) -> &'static str {
            match step { $($pattern => concat!("before:", $name),)* }
        }

        /// A step's name, for metrics.
        #[must_use]
        pub fn name(step: &Step) -> &'static str {
            match step { $($pattern => $name,)* }
        }

        /// The name of the failpoint after a step.
        #[must_use]
        pub fn after(step: &Step) -> &'static str {
            match step { $($pattern => concat!("after:", $name),)* }
        }
    };
}

failpoints! {
    Step::EnsurePodDir => "ensure-pod-dir",
    Step::SpawnShim => "spawn-shim",
    Step::CleanUpShim => "clean-up-shim",
    Step::PrepareVolumes => "prepare-volumes",
    Step::CreateSandbox { .. } => "create-sandbox",
    Step::AttachNetwork { .. } => "attach-network",
    Step::WriteEtcFiles { .. } => "write-etc-files",
    Step::PrepareImage { .. } => "prepare-image",
    Step::StartContainer { .. } => "start-container",
    Step::KillContainer { .. } => "kill-container",
    Step::PostStart { .. } => "post-start",
    Step::PreStop { .. } => "pre-stop",
    Step::Resize { .. } => "resize",
    Step::AwaitListener { .. } => "await-listener",
    Step::RemoveSidecar { .. } => "remove-helper",
    Step::StopSandbox => "stop-sandbox",
    Step::DetachNetwork => "detach-network",
    Step::RemovePodData => "remove-pod-data",
    Step::RemovePodDir => "remove-pod-dir",
    ;
    "ensure-pod-dir:before-spec",
    "spawn-shim:before-connect",
    "start-container:before-request",
    "remove-pod-data:before-files",
    "remove-pod-dir:before-logs",
    "remove-pod-dir:before-run",
}

/// Reads the environment variable `FAILPOINTS`. The failpoints are active until the returned value is dropped.
#[cfg(feature = "failpoints")]
#[must_use]
pub fn arm() -> impl Sized {
    fail::FailScenario::setup()
}

/// Does nothing: this build has no failpoints.
#[cfg(not(feature = "failpoints"))]
#[must_use]
pub fn arm() -> impl Sized {}

/// Kills the agent if the environment variable `FAILPOINTS` activates the failpoint `name`.
pub fn failpoint(name: &str) {
    debug_assert!(FAILPOINTS.contains(&name), "{name} is not in the list");
    #[cfg(feature = "failpoints")]
    fail::fail_point!(name, |_| die(name));
}

/// Terminates the process like `kill -9`: it flushes no buffers and runs no destructors.
#[cfg(feature = "failpoints")]
fn die(name: &str) {
    use nix::sys::signal::{Signal, kill};
    eprintln!("failpoint {name}: the agent kills itself");
    let _ = kill(nix::unistd::getpid(), Signal::SIGKILL);
    std::process::abort();
}
