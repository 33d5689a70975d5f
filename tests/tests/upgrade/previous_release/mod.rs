//! Tests the rolling upgrade from version 0.1.3, with every mix of daemons that the documented order passes through.

mod alerts;
mod apps;
mod backups;
mod claims;
mod clients;
mod compose;
mod daemons;
mod encryption;
mod evidence;
mod pins;
mod rollouts;
mod user;

use alerts::Alerts;
use apps::Apps;
use backups::Backups;
use clients::Clients;
use compose::Project;
use daemons::{Daemons, NODES, SERVERS};
use evidence::assert_same;
use pins::PulledProject;
use user::User;

#[test]
#[ignore = "needs the binaries that `cargo xtask upgrade-test` builds"]
fn a_rolling_upgrade_keeps_projects_rollouts_alerts_and_encryption() {
    let user = User::of_previous_release();
    let mut daemons = user.start_cluster();
    user.minictl("network encrypt");
    encryption::assert_on(&user);

    let alerts = Alerts::start(&user);
    let project = Project::start(&user);
    let pulled = PulledProject::start(&user, &daemons);
    rollouts::begin(&user);
    let clients = Clients::start(&user);
    let before = state(&user, &daemons, &project, &pulled);

    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        user.upgrade(&mut daemons, name);
        alerts.await_heartbeat();
        clients.assert_served(name);
        assert_same(&before, &state(&user, &daemons, &project, &pulled), name);
    }
    user.minictl("check");
    encryption::assert_on(&user);

    pulled.await_pins();
    pulled.up_again();
    project.up_again();
    user.await_a_round_of_work("compose-up");
    let mut after = state(&user, &daemons, &project, &pulled);
    let saved_files = after.extract_if(.., |line| line.starts_with("secrets minipod.compose-files ")).count();
    assert_eq!(saved_files, 1, "`up` saves the project's files for backups");
    assert_same(&before, &after, "compose up");

    rollouts::complete(&user);
    clients.assert_served("the rollout");
    drop(clients);

    rollouts::fail_and_roll_back(&user);
    rollouts::undo(&user);
    alerts.assert_delivery_continues();
    pulled.assert_only_up_follows_the_tag();
    project.assert_data_lasts_until_down();
}

/// Everything that the upgrade must leave unchanged.
fn state(user: &User, daemons: &Daemons, project: &Project, pulled: &PulledProject) -> Vec<String> {
    [project.state(), pulled.state(), rollouts::state(user), encryption::state(daemons)].concat()
}

#[test]
#[ignore = "needs the binaries that `cargo xtask upgrade-test` builds"]
fn a_rolling_upgrade_keeps_apps_volumes_and_backups() {
    let user = User::of_previous_release();
    let mut daemons = user.start_cluster();
    claims::create(&user);
    let mut backups = Backups::create(&user);
    let apps = Apps::start(&user);
    let state = || [apps.state(), claims::state(&user)].concat();
    let before = state();

    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        user.upgrade(&mut daemons, name);
        claims::await_standby_round(&user);

        // With no agent upgraded, with one, and with both.
        if !SERVERS.contains(&name) {
            backups.add(name);
            claims::move_there_and_back(&user);
        }

        apps.assert_served(name);
        assert_same(&before, &state(), name);
    }
    user.minictl("check");

    apps.wake_and_roll_out();
    backups.verify_and_prune();
    claims::change_to_standby(&user);
    backups.restore_each();
    backups.restore_deleted_namespace();
}
