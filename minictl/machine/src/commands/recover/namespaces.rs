//! `minictl backup recover` without a cluster backup, as after a Compose project's own schedule: starts a new cluster on
//! this machine, and restores each namespace into it.

use minictl_backup::namespace_backups::NamespaceBackups;
use minictl_backup::repository::LATEST;
use minictl_backup::restore::RestoreRun;
use minictl_backup::restore::objects::FailureCounter;
use minictl_backup::{RecoverArgs, destination, location};
use minictl_core::commands::machine::InitArgs;
use minictl_core::commands::ssh::SshArgs;
use minictl_core::console::{print_escaped, print_progress, print_warning};
use minictl_core::error::CliError;

use super::journal::{RecoveryJournal, RecoveryStage};
use super::{confirm_that_old_is_off, connect, location_on, recover_files};
use crate::commands::{init, join};
use crate::services::Service;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;

/// Performs the steps that earlier runs have not completed. No step replaces the data of a PVC.
pub async fn run(options: &RecoverArgs, found: &NamespaceBackups) -> Result<(), CliError> {
    let refusal = || found.to_error(&options.source.destination_options());
    if options.backup != LATEST || !options.wait_for.is_empty() {
        return Err(refusal());
    }

    Service::ALL.into_iter().try_for_each(Service::require)?;
    let password = location::read_password(&options.source.password_file)?;
    let store = StoreDir::of(&OptionsFile::read(Service::ApiServer)?);
    let mut journal = RecoveryJournal::read(&store)?;
    let names = found.namespaces.join(", ");

    if !journal.is_new_cluster {
        if store.admin_kubeconfig().exists() || journal.stage != RecoveryStage::Nothing {
            return Err(refusal());
        }

        print_progress!("the password opens no cluster backup, so a new cluster gets these namespaces: {names}");
        confirm_that_old_is_off(options)?;
        journal.is_new_cluster = true;
        journal.save_stage(RecoveryStage::Nothing)?;
    }
    if journal.own_node.is_empty() {
        init::run(&init_args(options)).await?;
        journal.own_node = join::node_name(&options.machine)?;
        journal.save_stage(RecoveryStage::Nothing)?;
    }

    let connection = connect(&store)?;
    let name = &found.destination;
    destination::define(&connection, name, location_on(&journal.own_node, options)?, Some(password)).await?;

    let mut is_complete = true;
    for namespace in &found.namespaces {
        let connection = &connection.in_namespace(namespace);

        // The failures of another namespace must not suspend this one's schedules.
        let mut failures = FailureCounter::default();
        let write_files = async |failures: &mut FailureCounter| {
            failures.count(recover_files(connection, namespace).await);
        };
        let restore = RestoreRun::new(connection, name, &options.common);
        let restored = restore.namespace(namespace, write_files, &mut failures).await;
        failures.count(restored);
        is_complete &= failures.result().is_ok();
    }

    if !found.has_cluster_password {
        print_warning!(
            "a namespace's password cannot write backups. Choose a new place for them: minictl backup destination \
             {name} --directory NODE:/PATH"
        );
    }
    if !is_complete {
        let hint = "load or build missing images, and run the same command again";
        return Err(CliError::failed("the cluster runs, but a part of it is not back: see the errors above", hint));
    }
    print_escaped(&format!("recovered in a new cluster: {names}\n"))
}

fn init_args(options: &RecoverArgs) -> InitArgs {
    InitArgs {
        machine: options.machine.clone(),
        no_node: false,
        no_encryption: false,
        restore: None,
        skip_preflight: false,
        ssh: SshArgs::default(),
    }
}
