//! A seeded model test of guarded rollouts, in virtual time. It plays a user's edits in random order against the real
//! controllers. `MINIPOD_ROLLOUT_SEEDS=1000` runs more scenarios, and `MINIPOD_ROLLOUT_SEED=s` starts at another one.
//!
//! | file | purpose |
//! |---|---|
//! | `scenario.rs` | the edits, and how scenarios are generated and shrunk |
//! | `content.rs` | what a pod can run, and the manifests that ask for it |
//! | `simulation.rs` | carries out the edits, and advances the clock |
//! | `pods.rs` | the scheduler, and the processes on the nodes |
//! | `client.rs` | rollout status, undo, prune and restore, through the functions that the product uses |
//! | `requests.rs` | which content the user's edits ask for |
//! | `oracle.rs` | the rules. It sees only edits, processes and reported results, and no stored object |
//! | `regressions.rs` | shrunk scenarios that once failed |

mod client;
mod content;
mod oracle;
mod pods;
mod regressions;
mod requests;
mod scenario;
mod simulation;

use std::panic::catch_unwind;

use oracle::{Rule, Violation};
use scenario::Scenario;
use simulation::Simulation;

const DEFAULT_SEEDS: u64 = 4;

fn number_from(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// A panic counts as a violation, so that its scenario is shrunk too.
fn play(scenario: &Scenario) -> Result<(), Violation> {
    catch_unwind(|| Simulation::play(scenario)).unwrap_or_else(|_| Rule::NothingPanics.broken("see above".to_owned()))
}

/// Describes the shortest scenario found that breaks the same rule.
fn shrink(scenario: Scenario, mut violation: Violation) -> String {
    let shrunk = scenario.shrunk(|candidate| match play(candidate) {
        Err(found) if found.rule == violation.rule => {
            violation = found;
            true
        }
        _ => false,
    });
    format!("{shrunk}\n{violation}")
}

#[test]
fn random_edits_end_with_the_newest_request_or_with_what_has_served() {
    let first = number_from("MINIPOD_ROLLOUT_SEED", 0);
    let mut first_failure = None;
    for seed in first..first + number_from("MINIPOD_ROLLOUT_SEEDS", DEFAULT_SEEDS) {
        let scenario = Scenario::random(seed);
        if let Err(violation) = play(&scenario) {
            println!("seed {seed} breaks {:?} with {:?}", violation.rule, scenario.setup);
            first_failure.get_or_insert((seed, scenario, violation));
        }
    }

    if let Some((seed, scenario, violation)) = first_failure {
        panic!("MINIPOD_ROLLOUT_SEED={seed} fails. Shrunk:\n{}", shrink(scenario, violation));
    }
}
