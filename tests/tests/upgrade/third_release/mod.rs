//! Tests the upgrade from version 0.1.2 at commit bd4dcf0b.

mod addresses;
mod apps;
mod backups;
mod certificates;
mod claims;
mod encryption;
mod ingresses;
mod recorded;

use crate::daemons::{NODES, SERVERS};
use crate::evidence::assert_same;
use crate::old_user::OldUser;
use apps::Apps;
use backups::Backups;

#[test]
#[ignore = "needs the programs of version 0.1.2: cargo xtask upgrade-test"]
fn a_rolling_upgrade_keeps_apps_copies_and_backups() {
    let user = OldUser::of("MINIPOD_THIRD_RELEASE_BIN");
    let mut daemons = user.start_cluster("embedded");
    claims::create(&user);
    let mut backups = Backups::create(&user);
    let apps = Apps::start(&user);
    ingresses::store(&user);
    let state = || [apps.state(), claims::state(&user)].concat();
    let before = state();

    let scheduler = daemons.scheduler();
    for name in SERVERS.into_iter().chain([scheduler.as_str()]).chain(NODES) {
        user.upgrade(&mut daemons, name);
        claims::await_standby_round(&user);

        // With two old agents, with one, and with none.
        if !SERVERS.contains(&name) {
            backups.add(name);
            claims::move_there_and_back(&user);
        }
        if name == NODES[0] {
            encryption::assert_refused(&user, NODES[1]);
        }

        apps.assert_served(name);
        assert_same(&before, &state(), name);
    }
    user.current("check");
    encryption::assert_unencrypted(&user, &daemons);
    certificates::assert_expired_one_is_renewed(&daemons.data());
    ingresses::write_again(&user);
    apps.wake_and_release();
    backups.assert_stored_settings_hold();
    backups.verify_and_prune();
    claims::change_to_standby(&user);
    backups.restore_each();
    backups.restore_deleted_namespace();
}

#[test]
#[ignore = "needs the programs of version 0.1.2: cargo xtask upgrade-test"]
fn a_stored_request_to_share_an_address_opens_no_port() {
    let user = OldUser::of("MINIPOD_THIRD_RELEASE_BIN");
    let mut daemons = user.start_cluster("embedded");
    addresses::create(&user);
    for name in SERVERS {
        user.upgrade(&mut daemons, name);
    }
    addresses::share_and_remove(&user);
}
