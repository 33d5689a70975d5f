//! Keeps the list of problems, and shows it. The rules are in `minipod_apiserver_problems`, and
//! `docs/design/problems.md` has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `survey.rs` | passes the changes of the cache to the rules, and says when a new look is due |
//! | `finder.rs` | shares one survey among requests, scrapes and subscribers |
//! | `visible.rs` | decides which problems a user may see |
//! | `service.rs` | is the gRPC service Problems |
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
