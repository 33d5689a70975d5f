//! Tests of the concurrency slots and the locks for jobs on PVC data, such as moves and backups.

use std::iter::from_fn;

use futures_util::FutureExt;
use minipod_apiserver_volumes::{
    decide::agenda::Action,
    jobs::{named_locks::NamedLocks, slots::JobSlots},
};

#[test]
fn a_namespace_can_use_up_only_its_own_share() {
    let slots = JobSlots::default();
    let all_it_gets = |namespace: &str| Vec::from_iter(from_fn(|| slots.try_take(Action::Backup, namespace)).take(99));
    let mut held = Vec::from_iter((0..19).map(|team| all_it_gets(&team.to_string())));
    assert_eq!(Vec::from_iter(held.iter().map(Vec::len)), [&[8, 8][..], &[1; 16], &[0]].concat());
    assert_eq!(all_it_gets("").len(), 1, "the cluster's own backup");
    assert!(slots.try_take(Action::Change, "0").is_some());

    let [mut next_of_same, mut cancelled, mut late] =
        ["2", "gone", "late"].map(|team| slots.take(Action::Backup, team).boxed());
    assert!([&mut next_of_same, &mut cancelled, &mut late].iter_mut().all(|job| job.now_or_never().is_none()));
    held[0].pop();
    drop(cancelled);
    let late = late.now_or_never().expect("the namespace without a place comes first");
    assert!(next_of_same.now_or_never().is_none());
    drop((held, late));
    assert_eq!(all_it_gets("0").len(), 8, "no place is lost");
}

#[test]
fn jobs_get_their_turns_in_order_and_hold_nothing_while_they_wait() {
    let turns = NamedLocks::default();
    let names = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
    let running = turns.try_take(names("a")).expect("free");
    let [mut cancelled, mut first, mut second] = ["a", "b a", "a b"].map(|text| turns.take(names(text)).boxed());
    assert!([&mut cancelled, &mut first, &mut second].iter_mut().all(|job| job.now_or_never().is_none()));
    assert!(turns.try_take(names("b")).is_some() && turns.try_take(names("a")).is_none());

    drop((running, cancelled));
    assert!((&mut second).now_or_never().is_none());
    assert!(first.now_or_never().is_some());
    assert!(second.now_or_never().is_some());
    assert!(!turns.is_taken("a") && !turns.is_taken("b"));
}
