//! The minipod scheduler: assigns pending pods to nodes, like kube-scheduler.
//!
//! There is no leader election. Several schedulers may run at once, because they only propose bindings: the API server
//! validates each one in a transaction and rejects conflicts. Start reading at `run`, then `plan`.
//!
//! | module | purpose |
//! |---|---|
//! | `program` | parses the flags and starts the scheduling loop |
//! | `run` | the scheduling loop: watches the cluster, passes events to `plan`, and sends its bindings |
//! | `plan` | the scheduling queue, filtering, scoring and preemption, without I/O |
//! | `claims` | keeps a pod on the node that has the data of its PersistentVolumeClaims |
//! | `volumes`, `storage_watch` | filter nodes by PersistentVolumes and other storage objects |
//! | `services` | reads Service selectors, for the default topology spread |
//! | `queries` | serves `minictl why` (why a pod is pending) and `minictl fit` (a scheduling dry run) |
//! | `spans` | adds the scheduler's spans to pod traces |
//! | `cases` | checks decisions against test cases from Kubernetes |
//! | `sim` | a simulator that compares scheduling strategies; the daemon does not use it |
#![forbid(unsafe_code)]

pub mod cases;
pub mod claims;
pub mod plan;
pub mod program;
pub mod queries;
pub mod run;
mod services;
pub mod sim;
mod spans;
mod storage_watch;
mod volumes;
