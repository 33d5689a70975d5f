//! Code shared between the node agent and the pod supervisor (shim).
//!
//! The supervisor is the binary `minipod-podshim` (see `main.rs`). It runs the containers of one pod and outlives the
//! agent. Every pod has one, so it must use little memory: it has no async runtime and no HTTP library.
//!
//! | module | purpose |
//! |---|---|
//! | `protocol` | the messages between agent and supervisor |
//! | `assignment` | the message that assigns a pod to a pre-started (spare) supervisor |
//! | `cgroup` | a pod's cgroups, for v1 and v2 |
//! | `cleanup` | cleanup after a supervisor has died |
//! | `deadline` | the time at which a pod must stop if its node is cut off from the cluster |
//! | `program` | protects the supervisor's binary from containers |
//! | `fd_passing`, `mounts`, `process` | wrappers for `SCM_RIGHTS`, the descriptor-based mount API and pidfds |

pub mod assignment;
pub mod cgroup;
pub mod cleanup;
pub mod deadline;
pub mod fd_passing;
pub mod mounts;
pub mod process;
pub mod program;
pub mod protocol;
