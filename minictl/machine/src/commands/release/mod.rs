//! `switch-release`: the steps with which this machine changes its release. `minictl upgrade`, `install.sh` and the
//! package all use them. See docs/design/upgrades.md.
//!
//! | module | purpose |
//! |---|---|
//! | `install` | copies a release that root has unpacked to `/opt/minipod`, and switches to it |
//! | `trial` | tries a release, and rolls back |
//! | `baseline` | what works before the switch, and so must work after it |
//! | `preparation` | the new release's preflight check, and the datastore snapshot |
//! | `system_files` | the systemd units, and the links in `/usr/local` |

mod baseline;
mod install;
mod preparation;
pub mod system_files;
mod trial;

use std::time::Duration;

use minictl_core::commands::machine::SwitchReleaseCommand;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minipod_component_base::report;
use minipod_installation::{Installation, InstallationError};

use self::trial::TrialOptions;
use crate::services;
use crate::services::health::START_TIMEOUT;

/// Runs one step.
pub async fn run(command: &SwitchReleaseCommand) -> Result<(), CliError> {
    services::require_root()?;
    let installation = Installation::of_this_machine();
    if let Err(error) = minipod_installation::close_local_clusters() {
        print_warning!("other users may read the files of local clusters: {error}");
    }

    match command {
        SwitchReleaseCommand::Install { tree, downgrade, observe, skip_preflight } => {
            install::run(&installation, tree, *downgrade, TrialOptions::new(START_TIMEOUT, *observe, *skip_preflight))
                .await
        }
        SwitchReleaseCommand::Run { release, id, timeout, observe, skip_preflight } => {
            trial::run(&installation, release, id, TrialOptions::new(*timeout, *observe, *skip_preflight)).await
        }
        SwitchReleaseCommand::Undo => {
            install::undo(&installation, TrialOptions::new(START_TIMEOUT, Duration::ZERO, true)).await
        }
        SwitchReleaseCommand::Recover => trial::recover(&installation),
    }
}

fn failed(error: InstallationError) -> CliError {
    CliError::FailedWithoutHint(report::chain(&error))
}
