//! Plants bugs in the programs. The test of a fault must then fail, with the right invariant. This shows that the chaos
//! tests can fail.

use crate::case;
use crate::faults::{daemons, network};
use crate::run::{Run, Setup};

/// Runs `fault` with a bug. The cause of the failure must have a line that begins with `letter` and contains `words`.
fn finds(name: &str, failpoints: &'static str, (letter, words): (&str, &str), fault: impl AsyncFnOnce(&mut Run)) {
    let setup = Setup { has_failpoints: true, variable: Some(("FAILPOINTS", failpoints)), ..Setup::USUAL };
    let Err(failure) = case::attempt(name, &setup, fault) else { panic!("the test has passed with {failpoints}") };
    let is_found = failure.cause.lines().any(|line| line.starts_with(letter) && line.contains(words));
    assert!(is_found, "want {letter} with {words:?}, but the failure is: {}", failure.report);
    println!("found: {}", failure.cause);
}

#[test]
fn a_binding_that_does_not_compare_the_ledger() {
    finds("compare_the_ledger", "bug:ledger-not-compared=return", ("R:", ""), daemons::many_schedulers);
}

#[test]
fn a_watch_that_starts_one_revision_late() {
    finds("one_revision_late", "bug:watch-starts-late=return", ("D:", "gap"), daemons::kill_api_server);
}

#[test]
fn a_pod_that_is_replaced_before_its_supervisor_ended_it() {
    finds("replaced_before", "bug:move-before-deadline=return", ("S:", "mover"), network::cut_node);
}

#[test]
fn an_agent_that_forgets_a_pod() {
    finds("forgets_a_pod", "bug:pods-forgotten=return", ("O:", "process"), daemons::kill_agent);
}

#[test]
fn an_address_that_is_given_twice() {
    finds("given_twice", "bug:address-given-twice=return", ("R:", "same address"), daemons::kill_scheduler);
}
