//! An upgraded datastore takes snapshots, although its command line has no flag for them.

use std::fs;
use std::path::PathBuf;

use crate::daemons::{Daemons, SERVERS};
use crate::old_user::OldUser;
use crate::support::{temporary, until};

pub fn assert_none(daemons: &Daemons) {
    for server in SERVERS {
        assert_eq!(find_snapshot(daemons, server), None);
    }
}

/// Waits until each API server has a snapshot with its keys, and restores it into a scratch directory.
pub fn await_first(user: &OldUser, daemons: &Daemons) {
    let scratch = temporary();
    for server in SERVERS {
        let snapshot =
            until("a snapshot", || find_snapshot(daemons, server).ok_or_else(|| format!("{server} has none")));
        let restored = scratch.path().join(server);
        user.current(&format!("store restore {} --data-dir {}", snapshot.display(), restored.display()));
    }
}

/// `minictl up` passes the Secret encryption keys as flags, so a snapshot includes only keys from later rotations.
fn find_snapshot(daemons: &Daemons, server: &str) -> Option<PathBuf> {
    let directory = daemons.data().join(format!("store-{server}/snapshots"));
    fs::read_dir(directory)
        .ok()?
        .map(|entry| entry.expect("a directory entry").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "db"))
        .find(|path| path.with_extension("db.rotated-keys").is_file())
}
