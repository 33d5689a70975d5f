//! `switch-release leave`: prepares a downgrade to a release before 0.1.3. Those do not maintain the second copies of
//! keys and records. The next upgrade would take an outdated copy for the intact one, and bring back deleted files.

use std::fs;

use minictl_core::error::CliError;

use crate::services::Service;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;

pub(super) fn run() -> Result<(), CliError> {
    let agent_dir = OptionsFile::read(Service::Agent)?.agent_data_dir();
    let server_options = OptionsFile::read(Service::ApiServer)?;
    let StoreDir(store_dir) = StoreDir::of(&server_options);

    if server_options.get("MINIPOD_SNAPSHOT_EVERY").as_deref() == Some("off") {
        return Err(CliError::failed(
            "releases before 0.1.3 reject MINIPOD_SNAPSHOT_EVERY=off",
            "remove it from /etc/minipod/apiserver.env; those releases take no snapshots by default",
        ));
    }

    for dir in [agent_dir.join("images"), agent_dir, store_dir.join("pki"), store_dir] {
        for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
            // A copy without its original is the only one left.
            if path.extension().is_some_and(|extension| extension == "copy") && path.with_extension("").is_file() {
                fs::remove_file(&path).map_err(CliError::file("remove", &path))?;
            }
        }
    }
    Ok(())
}
