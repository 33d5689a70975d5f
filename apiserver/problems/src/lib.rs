//! Maintains and serves the list of *problems*: persistent failures, each with its cause and a suggested command. The
//! rules are in `minipod_apiserver_problem_rules`, and the design is in `docs/design/problems.md`.
//!
//! | file | purpose |
//! |---|---|
//! | `scanner.rs` | runs the rules on the cache, and decides when the next scan is due |
//! | `finder.rs` | shares one scanner among requests, scrapes and subscribers |
//! | `visible.rs` | decides which problems a user may see |
//! | `service.rs` | the `Problems` gRPC service |
//! | `metric.rs` | counts the problems for `/metrics` |

mod finder;
mod metric;
mod scanner;
mod service;
mod visible;

pub use finder::ProblemFinder;
pub(crate) use metric::register_metric;
pub use scanner::FoundProblems;
pub(crate) use scanner::ProblemSources;
pub(crate) use service::ProblemsApi;
pub use visible::in_namespace;
