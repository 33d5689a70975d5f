//! The scheduler. The module `plan` decides, and the loop in `run` carries the decisions out.
//!
//! | module | what it does |
//! |---|---|
//! | `program` | reads the flags and starts the loop |
//! | `plan` | decides where pods go. It does no I/O |
//! | `run` | lists and watches the cluster, passes events to `plan`, and sends the bindings that `plan` proposes |
//! | `claims` | makes sure that a pod goes to the node that has the data of its volume claims |
//! | `services` | reads the selectors of Services |
//! | `answer` | answers the API server's questions for `minictl why` and `minictl fit` |
//! | `spans` | adds the scheduler's spans to the traces of pods |
//! | `cases` | compares decisions with known results |
//! | `sim` | compares scheduling strategies in virtual time. The daemon does not use it |
//!
//! Several schedulers may run at the same time: the API server's binding transaction decides between them.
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
