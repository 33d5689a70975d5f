//! Scenarios that once failed. They run whatever the seeds generate.

use super::{
    content::Value::*,
    scenario::{Origin::*, Outage::*, Scenario, Setup, Step, Step::*},
    simulation::Simulation,
};

#[track_caller]
fn check(setup: Setup, steps: &[Step]) {
    let scenario = Scenario { setup, steps: steps.to_vec() };
    if let Err(violation) = Simulation::play(&scenario) {
        panic!("{scenario}\n{violation}");
    }
}

fn recreating() -> Setup {
    Setup { recreate: true, ..Setup::default() }
}

fn with_database() -> Setup {
    Setup { database: true, ..Setup::default() }
}

#[test]
fn a_client_follows_its_database_to_a_new_password() {
    check(with_database(), &[SetPassword(V2)]);
}

#[test]
fn a_new_password_arrives_after_a_failed_edit() {
    check(Setup { database: true, ..recreating() }, &[SetSetting(Broken), Wait(6), SetPassword(V3)]);
}

#[test]
fn a_new_password_arrives_although_it_came_with_a_broken_edit() {
    check(with_database(), &[SetConfig(Broken), SetPassword(V2)]);
}

#[test]
fn a_retry_survives_a_fallback_to_the_last_good_template() {
    check(with_database(), &[SetPassword(Unstable), RolloutRestart, Settle, SetPassword(V2)]);
}

#[test]
fn a_rollout_is_retried_if_the_old_pods_failed_at_the_same_time() {
    check(with_database(), &[SetPassword(V3), Settle, SetTag("app:2"), SetPassword(V2), Wait(8), SetPassword(V3)]);
}

#[test]
fn a_new_guard_pins_the_pods_of_an_unreachable_node() {
    let steps = [Publish("app:1", Broken), Begin(Unreachable("one"), 12), AddGuard, SetPassword(V3), SetTag("absent")];
    check(Setup { unguarded: true, ..Setup::default() }, &steps);
}

#[test]
fn an_abandoned_undo_does_not_reorder_the_history() {
    check(Setup::default(), &[RolloutRestart, Wait(6), Undo, SetSetting(V3), Settle, Undo]);
}

#[test]
fn taking_a_setting_back_keeps_the_newest_load() {
    check(Setup::default(), &[Publish("app:1", V2), SetSetting(V3), Settle, SetSetting(V1)]);
}

#[test]
fn a_repaired_tag_runs_its_newest_load() {
    let steps = [Publish("app:2", Broken), SetTag("app:2"), Settle, Revert, Settle, Publish("app:2", V3), Revert];
    check(Setup::default(), &steps);
}

#[test]
fn a_new_guard_returns_to_the_load_that_ran() {
    check(Setup { unguarded: true, ..recreating() }, &[Publish("app:1", Broken), AddGuard, SetSetting(V2)]);
}

#[test]
fn separate_archives_roll_back() {
    check(Setup { origin: LoadedSeparately, ..recreating() }, &[Publish("app:1", Unstable), SetSetting(V2)]);
}

#[test]
fn a_rollback_ignores_a_moved_tag() {
    check(Setup { origin: PulledAlways, ..recreating() }, &[Publish("app:1", V3), SetConfig(Broken)]);
}

#[test]
fn a_recreated_secret_promises_no_way_back() {
    check(recreating(), &[RecreateSecret(Broken)]);
    check(Setup { volume: true, ..recreating() }, &[SetSetting(Broken), RecreateSecret(V2)]);
}

#[test]
fn a_mistyped_tag_leaves_an_app_with_a_volume_running() {
    check(Setup { volume: true, ..recreating() }, &[SetTag("absent")]);
}

#[test]
fn undo_takes_back_only_the_last_change_of_a_source() {
    check(Setup::default(), &[SetTag("app:2"), Settle, SetConfig(V2), Settle, Undo]);
    check(Setup::default(), &[RolloutRestart, Settle, SetPassword(V3), Undo]);
}

#[test]
fn undo_passes_over_a_failed_revision() {
    check(Setup::default(), &[SetTag("absent"), Settle, Undo, Undo]);
}

#[test]
fn a_restore_gives_each_user_of_a_config_map_what_it_served() {
    check(with_database(), &[SetConfig(Broken), Settle, Backup, Restore]);
}

#[test]
fn a_stalled_node_does_not_hide_a_crash() {
    check(Setup::default(), &[SetSetting(Unstable), Wait(3), Begin(Stalled("two"), 20)]);
}

#[test]
fn an_update_in_place_survives_an_agent_crash_after_each_step() {
    let setup = Setup { in_place: true, ..Setup::default() };
    for seconds in 0..4 {
        let crash = [Wait(seconds), CrashAgent("one"), Settle];
        check(setup, &[&[SetSetting(V2)][..], &crash, &[SetSetting(Broken)], &crash].concat());
    }
}
