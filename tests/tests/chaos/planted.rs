//! Plants deliberate bugs in the daemons through failpoints. The matching chaos test must then report a violation of
//! the right invariant, which shows that the chaos tests can fail.

use crate::case;
use crate::claims::{self, moves, promotions};
use crate::faults::{daemons, network};
use crate::run::{Run, Setup};

/// A bug, and how a test must find it.
struct Bug {
    /// A substring of its test's name.
    name: &'static str,
    failpoint: &'static str,
    /// The failure's cause must have a line that begins with this invariant letter (see `docs/development/chaos.md`)
    /// and contains `words`.
    letter: char,
    words: &'static str,
}

fn finds(bug: Bug, setup: Setup, fault: impl AsyncFnOnce(&mut Run)) {
    let Bug { name, failpoint, letter, words } = bug;
    let setup = Setup { has_failpoints: true, variable: Some(("FAILPOINTS", failpoint)), ..setup };
    let Err(failure) = case::attempt(name, &setup, fault) else { panic!("the test has passed with {failpoint}") };
    let is_found = failure.cause.lines().any(|line| line.starts_with(&format!("{letter}:")) && line.contains(words));
    assert!(is_found, "want {letter} with {words:?}, but the failure is: {}", failure.report);
    println!("found: {}", failure.cause);
}

#[test]
fn detects_a_binding_that_skips_the_ledger_comparison() {
    let bug = Bug { name: "compare_the_ledger", failpoint: "bug:ledger-not-compared=return", letter: 'R', words: "" };
    finds(bug, Setup::USUAL, daemons::many_schedulers);
}

#[test]
fn detects_a_watch_that_starts_one_revision_late() {
    let bug = Bug { name: "one_revision_late", failpoint: "bug:watch-starts-late=return", letter: 'D', words: "gap" };
    finds(bug, Setup::USUAL, daemons::kill_api_server);
}

#[test]
fn detects_a_pod_replaced_before_its_supervisor_stopped_it() {
    let bug =
        Bug { name: "replaced_before", failpoint: "bug:move-before-deadline=return", letter: 'S', words: "mover" };
    finds(bug, Setup::USUAL, network::cut_node);
}

#[test]
fn an_agent_that_forgets_a_pod() {
    let bug = Bug { name: "forgets_a_pod", failpoint: "bug:pods-forgotten=return", letter: 'O', words: "process" };
    finds(bug, Setup::USUAL, daemons::kill_agent);
}

#[test]
fn detects_an_address_that_is_allocated_twice() {
    let bug =
        Bug { name: "given_twice", failpoint: "bug:address-given-twice=return", letter: 'R', words: "same address" };
    finds(bug, Setup::USUAL, daemons::kill_scheduler);
}

#[test]
fn detects_a_promotion_without_proof_that_the_old_pod_stopped() {
    let bug = Bug {
        name: "without_proof",
        failpoint: "bug:promote-without-proof=return",
        letter: 'N',
        words: "still writes",
    };
    finds(bug, claims::ONE_SERVER, promotions::promote_without_fencing);
}

#[test]
fn detects_a_move_that_skips_its_final_sync() {
    let bug = Bug {
        name: "skips_its_last_copy",
        failpoint: "bug:last-copy-skipped=return",
        letter: 'F',
        words: "older copy",
    };
    finds(bug, claims::ONE_SERVER, moves::without_disruption);
}

#[test]
fn detects_a_move_that_deletes_the_old_copy_early() {
    let bug = Bug {
        name: "old_copy_early",
        failpoint: "bug:old-copy-deleted-early=return",
        letter: 'K',
        words: "no complete copy",
    };
    finds(bug, claims::ONE_SERVER, moves::without_disruption);
}
