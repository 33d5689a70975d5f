//! `minictl backup recover`: disaster recovery. Rebuilds a lost cluster on this machine from a backup destination (a
//! directory or S3 bucket) and its password.

mod journal;
mod namespaces;
mod nodes;

use std::fs;
use std::io::IsTerminal as _;

use minictl_backup::fetch::BackupSelector;
use minictl_backup::repository::LATEST;
use minictl_backup::restore::objects::FailureCounter;
use minictl_backup::restore::{RestoreRun, workloads};
use minictl_backup::{RecoverArgs, destination, location};
use minictl_core::commands::store;
use minictl_core::connection::{self, Connection, ConnectionArgs};
use minictl_core::console::{confirm, print_escaped, print_progress, print_stderr};
use minictl_core::error::CliError;
use minictl_core::problems::alerts;
use minictl_core::view::{age, text};
use minictl_core::{network, waiting};
use minipod_client::Query;
use minipod_proto::data_kinds::{BackupDestination, DestinationSpec, DirectorySpec};
use minipod_proto::v1::{BackupName, Time};
use minipod_proto::{Kind, Resource};

use super::membership::{self, TargetCluster};
use super::{init, join};
use crate::services::clients::own_server;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;
use crate::services::{Service, address, clock};
use journal::{RecoveryJournal, RecoveryStage};

const HOW_TO_JOIN: &str = "\
minictl token create                   # here, for each node; add --for=apiserver for a further API server
minictl join TOKEN --name NAME         # on that machine, with an old name or a new one";

/// Performs the steps that earlier runs have not completed. No step replaces the data of a PVC.
pub async fn run(options: &RecoverArgs) -> Result<(), CliError> {
    if let Some(found) = options.source.only_namespace_backups().await {
        return namespaces::run(options, &found).await;
    }

    Service::ALL.into_iter().try_for_each(Service::require)?;
    clock::require_set()?;
    join::node_name(&options.machine)?;
    let password = location::read_password(&options.source.password_file)?;
    let mut server_options = OptionsFile::read(Service::ApiServer)?;
    address::listen_on_ipv6_if_new(&mut server_options);
    let store = StoreDir::of(&server_options);
    let mut journal = RecoveryJournal::read(&store)?;
    if journal.stage < RecoveryStage::StoreRestored {
        restore_store(options, &mut server_options, &mut journal).await?;
    } else if options.backup != LATEST && options.backup != journal.backup {
        let message = format!("--backup {}: this machine has begun with backup {}", options.backup, journal.backup);
        return Err(CliError::usage(message, start_over_hint(&store)));
    } else {
        print_stderr!("continuing the recovery from backup {}", text::line(&journal.backup));
    }
    if journal.stage < RecoveryStage::Joined {
        init::start_server(&mut server_options, &options.machine).await?;
    }
    let connection = &connect(&store)?;
    if let Err(error) = connection.client.who_am_i().await {
        return Err(CliError::failed(
            error.to_string(),
            format!("start it with minictl init; {}", start_over_hint(&store)),
        ));
    }
    if journal.stage < RecoveryStage::NodesRemoved {
        nodes::remove_old(connection, &mut journal).await?;
    }
    if journal.stage < RecoveryStage::Joined {
        journal.own_node = init::join_own_node(&connection.client, &options.machine).await?;
        nodes::restore_labels_and_taints(connection, &mut journal).await?;
        Service::Scheduler.start()?;
        journal.save_stage(RecoveryStage::Joined)?;
    }
    network::warn_if_unencrypted(&connection.client).await;
    alerts::warn_of_recovered_targets(connection).await;
    let destination = point_destination(connection, options, &journal.own_node, &password).await?;
    // Pods without PVCs can start now. The restore below tries again with all machines, and reports the failures.
    RestoreRun::new(connection, &destination, &options.common).images().await;
    await_machines(connection, options, &mut journal).await?;

    let mut failures = FailureCounter::default();
    let restore = RestoreRun::new(connection, &destination, &options.common);
    nodes::create_lost_pods(connection, &mut journal, &mut failures).await?;
    let namespaces = connection.client.list_objects(Kind::Namespace, &Query::all()).await?.items;
    let write_files = async |failures: &mut FailureCounter| {
        for namespace in &namespaces {
            failures.count(recover_files(connection, &namespace.meta().name).await);
        }
    };
    restore.cluster(Some(&journal.were_ready), write_files, &mut failures).await?;

    let age = age::since(journal.time, minipod_clock::now().into());
    print_escaped(&format!("the cluster's objects are from backup {}, which is {age} old\n", journal.backup))?;
    store::print_how_to_reopen();
    failures.result().map_err(|_| {
        let hint = "let missing machines join, load missing images, and run the same command again";
        CliError::failed("the cluster runs, but a part of it is not back: see the errors above", hint)
    })
}

/// Connects to this machine's API server as its administrator.
fn connect(store: &StoreDir) -> Result<Connection, CliError> {
    let server = Some(own_server(&store.admin_kubeconfig())?.servers());
    let admin_args = ConnectionArgs { kubeconfig: Some(store.admin_kubeconfig()), server, ..ConnectionArgs::default() };

    connection::open(&admin_args)
}

/// A Compose project without mounted directories gets a directory in the working directory.
async fn recover_files(connection: &Connection, namespace: &str) -> Result<(), CliError> {
    let here = std::env::current_dir().map_err(CliError::file("find", "the working directory"))?;

    minictl_compose::recover_project_files(connection, namespace, Some(&here)).await
}

fn start_over_hint(store: &StoreDir) -> String {
    let dir = store.0.display();
    format!("to give up that cluster: systemctl stop minipod-apiserver, move {dir} away, and run the command again")
}

/// Restores the datastore. The machine is modified only after the backup has been read and the user has confirmed.
async fn restore_store(
    options: &RecoverArgs,
    server_options: &mut OptionsFile,
    journal: &mut RecoveryJournal,
) -> Result<(), CliError> {
    let store = StoreDir::of(server_options);
    if journal.stage == RecoveryStage::Nothing && store.admin_kubeconfig().exists() {
        return Err(CliError::usage("this machine has the API server of a cluster already", start_over_hint(&store)));
    }

    journal.save_stage(journal.stage)?;
    let snapshot = journal.snapshot();
    let backup = options.source.fetch(BackupSelector::of(&options.backup, BackupSelector::Newest), &snapshot).await?;
    let time = Time::from_unix_ms(backup.time_ms);
    print_progress!("the cluster's objects come from backup {} of {time}", text::line(&backup.name));
    journal.backup = backup.name;
    journal.time = Some(time);

    let restored = membership::agent_kubeconfig()
        .and_then(|kubeconfig| membership::protect(&kubeconfig, TargetCluster::Snapshot(&snapshot), &options.machine))
        .and_then(|()| confirm_that_old_is_off(options))
        .and_then(|()| journal.save_stage(RecoveryStage::Fetched))
        .and_then(|()| Service::Scheduler.stop())
        .and_then(|()| init::restore(&snapshot, server_options))
        .and_then(|()| journal.save_stage(RecoveryStage::StoreRestored));

    // The next run fetches both files again if it needs them.
    let _ = [snapshot.with_added_extension("keys"), snapshot].map(fs::remove_file);
    restored
}

fn confirm_that_old_is_off(options: &RecoverArgs) -> Result<(), CliError> {
    let danger = "Two clusters would run the same applications, and damage each other's backups";
    let question = format!("The old cluster must be off. {danger}. Is it off? [y/N]");
    if options.yes || (std::io::stdin().is_terminal() && confirm(&question)) {
        return Ok(());
    }
    let hint = format!("turn it off, and answer y or add --yes. {danger}");
    Err(CliError::usage("nothing was restored, because the old cluster may still run", hint))
}

/// Finds the destination with this password and points it at the location given on the command line. Returns its name.
async fn point_destination(
    connection: &Connection,
    options: &RecoverArgs,
    node: &str,
    password: &str,
) -> Result<String, CliError> {
    let spec = location_on(node, options)?;
    let all = connection.client.list_objects(Kind::BackupDestination, &Query::all()).await?.items;
    let mut all = Vec::from_iter(all.iter().filter_map(BackupDestination::read));

    // Several destinations may share a password.
    all.sort_by_key(|stored| (path_of(&stored.spec) != path_of(&spec), stored.spec.s3.is_some() != spec.s3.is_some()));
    for stored in all {
        let repository = BackupName { destination: stored.metadata.name, ..BackupName::default() };
        if connection.client.backup_password(&repository).await.is_ok_and(|own| own == password) {
            let name = repository.destination;
            destination::define(connection, &name, spec, None).await?;
            print_progress!("backupdestination/{name} now has this place");
            return Ok(name);
        }
    }

    let hint = "name the password file of the first run, or add the place: minictl backup destination --help";
    Err(CliError::failed("no destination of the restored cluster has this password", hint))
}

/// The location on the command line, where this machine is `node`.
fn location_on(node: &str, options: &RecoverArgs) -> Result<DestinationSpec, CliError> {
    let mut spec = DestinationSpec { s3: options.source.bucket(), ..DestinationSpec::default() };
    if let Some(path) = &options.source.directory {
        let path = path.canonicalize().map_err(CliError::file("read", path))?.display().to_string();
        spec.directory = Some(DirectorySpec { node: node.to_owned(), path });
    }

    Ok(spec)
}

fn path_of(spec: &DestinationSpec) -> Option<String> {
    let in_bucket = spec.s3.as_ref().map(|s3| format!("{}/{}/{}", s3.endpoint, s3.bucket, s3.prefix));
    in_bucket.or_else(|| spec.directory.as_ref().map(|directory| directory.path.clone()))
}

/// Waits for other machines to join before any PVC is restored, because they may still have newer data.
async fn await_machines(
    connection: &Connection,
    options: &RecoverArgs,
    journal: &mut RecoveryJournal,
) -> Result<(), CliError> {
    nodes::restore_labels_and_taints(connection, journal).await?;
    let absent = Vec::from_iter(journal.absent_nodes.iter().map(Resource::name)).join(", ");
    if !absent.is_empty() {
        print_stderr!("no machine has joined yet under these old names: {absent}. To add one:\n{HOW_TO_JOIN}");
        print_stderr!("a machine that still has its disk keeps its data only if it joins now, under its old name");
    }
    for name in &options.wait_for {
        print_stderr!("waiting for node {name}");
        waiting::until(connection, Kind::Node, ("", name), |node| node?.as_node()?.is_ready().then_some(())).await?;
    }

    if !absent.is_empty() && !options.yes {
        workloads::warn_of_absent_images(connection, &workloads::list(connection, "").await?).await;
        if !(std::io::stdin().is_terminal() && confirm("Restore the PVCs on the machines that have joined? [y/N]")) {
            let hint = "run the same command again when the machines have joined, and answer y or add --yes";
            return Err(CliError::usage("the cluster runs, but no further PVC was restored", hint));
        }
    }

    nodes::restore_labels_and_taints(connection, journal).await
}
