//! `store reopen`: lets outside clients and users into a cluster that a restore of its datastore has closed.

use crate::connection::{self, ConnectionArgs};
use crate::console::{print, print_stderr};
use crate::error::CliError;

pub(super) async fn run(args: &ConnectionArgs) -> Result<(), CliError> {
    let was_closed = connection::open(args)?.client.reopen_cluster().await?;

    print(if was_closed { "the cluster is open again\n" } else { "the cluster is open already\n" })
}

/// For each command that makes the datastore go back in time.
pub fn print_how_to_reopen() {
    print_stderr!(
        "the datastore may have lost restrictions, so ports and sites are closed, and users need new tokens. Check \
         `minictl network ports`, the nodes and the role bindings, and then run:\n  minictl store reopen"
    );
}
