//! Tests the upgrade from version 0.1.2 at commit 05f262cb.

mod alerts;
mod clients;
mod compose;
mod encryption;
mod pins;
mod publishing;
mod rollouts;
mod snapshots;

use crate::daemons::{Daemons, NODES, SERVERS};
use crate::evidence::assert_same;
use crate::old_user::OldUser;
use alerts::Alerts;
use clients::Clients;
use compose::Project;
use pins::PulledProject;

#[test]
#[ignore = "needs the programs of commit 05f262cb: cargo xtask upgrade-test"]
fn a_rolling_upgrade_keeps_projects_rollouts_alerts_and_encryption() {
    let user = OldUser::of("MINIPOD_FOURTH_RELEASE_BIN");
    let mut daemons = user.start_cluster("embedded");
    user.old("network encrypt");

    let alerts = Alerts::start(&user);
    let project = Project::start(&user);
    let pulled = PulledProject::start(&user, &daemons);
    rollouts::begin(&user);
    let clients = Clients::start(&user);
    snapshots::assert_none(&daemons);
    let before = state(&user, &daemons, &project, &pulled);

    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        if NODES.contains(&name) {
            publishing::assert_refused(&user, name);
        }
        user.upgrade(&mut daemons, name);
        alerts.await_heartbeat();
        clients.assert_served(name);
        assert_same(&before, &state(&user, &daemons, &project, &pulled), name);
    }
    user.current("check");
    publishing::await_accepted(&user);
    snapshots::await_first(&user, &daemons);

    pulled.await_pins();
    pulled.up_with_current_minictl();
    project.up_with_current_minictl();
    user.await_a_round_of_work("compose-up");
    assert_same(&before, &state(&user, &daemons, &project, &pulled), "compose up");

    rollouts::complete(&user);
    clients.assert_served("the rollout");
    drop(clients);

    rollouts::fail_and_roll_back(&user);
    rollouts::undo_with_old_minictl(&user);
    alerts.assert_delivery_continues();
    pulled.assert_only_up_follows_the_tag();
    project.assert_new_pods_keep_the_claims();
    project.assert_down_keeps_only_the_directory();
}

/// Everything that the upgrade must leave unchanged.
fn state(user: &OldUser, daemons: &Daemons, project: &Project, pulled: &PulledProject) -> Vec<String> {
    [project.state(), pulled.state(), rollouts::state(user), encryption::state(user, daemons)].concat()
}
