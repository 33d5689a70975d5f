//! `uninstall`: removes minipod from this machine: services, pods, network, data and binaries. Volumes go only on
//! request.

mod files;
mod member;

use std::fs;
use std::io::IsTerminal;
use std::path::Path;
use std::process::Command;

use minictl_core::commands::machine::UninstallArgs;
use minictl_core::console::{confirm, print, print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::members::MemberDeparture;
use minictl_core::view::text;
use minipod_installation::{Installation, ROOT};
use minipod_release::KEYS_DIR;

use self::files::{remove_dir, remove_dir_except};
use self::member::MemberRemoval;
use super::release::system_files::{self, FILE_LIST, LOCAL_PREFIX, PACKAGE_TREE};
use super::up::bin_dir;
use crate::local;
use crate::services::clients::node_kubeconfig;
use crate::services::options::{self, OptionsFile};
use crate::services::store_dir::StoreDir;
use crate::services::{self, DATA_DIR, Service};

/// The API server's unit makes systemd keep this directory when the service stops.
const SERVER_RUNTIME_DIR: &str = "/run/minipod-apiserver";

/// Asks for confirmation, and removes everything that the options do not keep. After a failure, a rerun resumes the
/// removal.
pub async fn run(options: &UninstallArgs) -> Result<(), CliError> {
    services::require_root()?;
    let absence = if options.keep_data && !options.leave { MemberDeparture::Stays } else { MemberDeparture::Removed };
    let member_removal = match MemberRemoval::plan(absence).await {
        Err(error) if options.force => {
            print_warning!("{}", error.message_with_causes());
            MemberRemoval::Nothing
        }
        planned => planned?,
    };

    let agent_options = OptionsFile::read(Service::Agent)?;
    if !options.keep_data {
        warn_of_losses(options, &member_removal, &agent_options);
    }
    if !options.yes {
        ask(options, &member_removal)?;
    }
    match member_removal.perform().await {
        Err(error) if options.force => print_warning!("{}", error.message_with_causes()),
        performed => performed?,
    }

    let node = agent_options.get("MINIPOD_NODE_NAME").filter(|_| node_kubeconfig(&agent_options).exists());
    Service::ALL.into_iter().filter(|service| service.is_installed()).try_for_each(Service::stop)?;
    remove_dir(Path::new(SERVER_RUNTIME_DIR))?;
    local::remove_all(!options.delete_volumes)?;
    let programs = bin_dir(None)?;
    let (agent, arguments) = local::find_daemon(&programs, "minipod-nodeagent")?;

    // Unmount the PVC disk images first, so that no removal descends into them. A pod keeps its own mount until it is
    // killed.
    let claim_disks = agent_options.agent_data_dir().join(local::CLAIM_DISKS);
    let mounts = local::unmount(std::slice::from_ref(&claim_disks));
    if !mounts.is_empty() {
        return Err(local::LocalError::Leftovers(mounts.join("\n")).into());
    }

    let mut reset = Command::new(agent);
    reset.args(arguments).args(agent_options.flags()).args(options.delete_volumes.then_some("--delete-volumes"));
    local::run(reset.arg(if options.keep_data { "--reset=pods" } else { "--reset=all" }), "remove the pods")?;
    for device in local::attached_claim_disks(&claim_disks) {
        print_warning!("the {device} stays until its last user ends");
    }

    if !options.keep_data {
        // The agent has left this directory only if it has volumes.
        let claims = agent_options.agent_data_dir().join("claims");
        let volumes = (!options.delete_volumes && claims.exists()).then_some(&*claims);
        match volumes {
            Some(dir) => print_note!("the volumes stay in {}; delete that directory to erase them", dir.display()),
            None => remove_dir(&claim_disks)?,
        }

        let server_options = OptionsFile::read(Service::ApiServer)?;
        let StoreDir(store) = StoreDir::of(&server_options);
        if store == Path::new(DATA_DIR).join("store") {
            // The datastore and the cluster's keys are deleted even if they are on a separate disk.
            remove_dir(&store)?;
        } else if !store.starts_with(DATA_DIR) {
            print_note!("the datastore in {} stays, because you chose that directory", store.display());
        }

        let snapshots = server_options.get("MINIPOD_SNAPSHOT_DIR");
        if let Some(dir) = snapshots.filter(|dir| !Path::new(dir).starts_with(DATA_DIR)) {
            print_note!("the snapshots in {dir} stay, with the cluster's keys, because you chose that directory");
        }
        remove_dir(&Installation::of_this_machine().snapshot_dir())?;
        remove_dir_except(Path::new(DATA_DIR), volumes)?;
        remove_options(options.keep_programs)?;
    }

    print(if options.keep_data { "services and pods are removed\n" } else { "services, pods and data are removed\n" })?;
    if let Some(node) = node.filter(|_| !options.keep_data && !matches!(member_removal, MemberRemoval::LastServer)) {
        print_stderr!("if the cluster still lists this node: minictl node remove {}", text::line(&node));
    }
    if options.keep_programs { Ok(()) } else { remove_binaries(&programs, options.keep_data) }
}

/// The release keys belong to the binaries: without them, a machine that joins again could not be upgraded.
fn remove_options(keeps_release_keys: bool) -> Result<(), CliError> {
    if !keeps_release_keys || !Path::new(KEYS_DIR).exists() {
        return remove_dir(Path::new(options::DIR));
    }

    let entries = fs::read_dir(options::DIR).map_err(CliError::file("read", options::DIR))?;
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path != Path::new(KEYS_DIR))
        .try_for_each(|path| remove_dir(&path))
}

/// Warns about the data that exists only on this machine.
fn warn_of_losses(options: &UninstallArgs, member_removal: &MemberRemoval, agent_options: &OptionsFile) {
    if matches!(member_removal, MemberRemoval::LastServer) {
        print_warning!("this machine has the only API server, and its datastore is the whole cluster");
    }

    let dir = agent_options.agent_data_dir().join("claims");
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut claims: Vec<String> = entries.filter_map(|entry| claim_of(entry.file_name().to_str()?)).collect();
    claims.sort();
    if options.delete_volumes && !claims.is_empty() {
        print_warning!("the data of these PVCs is lost: {}", claims.join(", "));
    }
}

/// The `namespace/name` of the PVC whose directory has the name `NAMESPACE_NAME_UID`.
fn claim_of(directory: &str) -> Option<String> {
    let [namespace, name, _] = directory.split('_').collect::<Vec<_>>()[..] else { return None };
    // Directories that the agent is creating or removing begin with a dot.
    (!namespace.starts_with('.')).then(|| format!("{namespace}/{name}"))
}

fn ask(options: &UninstallArgs, member_removal: &MemberRemoval) -> Result<(), CliError> {
    print_stderr!("This stops minipod's services, and kills all pods of this machine.");
    if !options.keep_data {
        let volumes = if options.delete_volumes { "with" } else { "except for" };
        print_stderr!("It deletes {DATA_DIR} and {}, {volumes} the data of the volumes here.", options::DIR);
    }
    if let MemberRemoval::Remove { member, .. } = member_removal {
        print_stderr!("It removes the member {} from the cluster's datastore.", text::line(&member.name));
    }
    if !std::io::stdin().is_terminal() {
        return Err(CliError::usage("nothing was removed, because minictl cannot ask you", "add --yes"));
    }

    if confirm("Go on? [y/N]") { Ok(()) } else { Err(CliError::usage("nothing was removed", "answer y to go on")) }
}

/// Removes the binaries according to how they were installed: with dpkg, or using the release archive's file list. For
/// any other installation, such as by cargo, it only prints a message.
fn remove_binaries(programs: &Path, keeps_data: bool) -> Result<(), CliError> {
    let is_managed = Installation::of_this_machine().release_of(programs).is_some();
    let prefix = if is_managed { Path::new(LOCAL_PREFIX) } else { programs.parent().unwrap_or(programs) };
    let of_cargo = fs::read_to_string(prefix.join(".crates.toml")).unwrap_or_default();
    if system_files::has_package() && (is_managed || programs.starts_with(PACKAGE_TREE)) {
        let action = if keeps_data { "--remove" } else { "--purge" };
        // The environment variable tells the package's `prerm` script that its work is done.
        let mut dpkg = Command::new("dpkg");
        local::run(
            dpkg.args([action, "minipod"]).env("MINIPOD_IS_UNINSTALLED", "1"),
            &format!("dpkg {action} minipod"),
        )?;
    } else if let Ok(list) = fs::read_to_string(prefix.join(FILE_LIST)) {
        for path in list.lines().map(|line| prefix.join(line)) {
            // This fails, and the directory stays, if it still contains files from other software.
            let _ = fs::remove_dir(&path);
            if path.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
                fs::remove_file(&path).map_err(CliError::file("remove", &path))?;
            }
        }
        if is_managed {
            // These go first, because `ROOT` may be a link, whose target stays.
            for name in ["current", "previous", "releases", "snapshot", "last-switch"] {
                remove_dir(&Path::new(ROOT).join(name))?;
            }
            remove_dir(Path::new(ROOT))?;
        }
        services::reload()?;
    } else if of_cargo.contains("\"minipod ") {
        return print("to remove the programs too: cargo uninstall minipod\n");
    } else {
        return print(&format!("the programs in {} stay, because no package has brought them\n", programs.display()));
    }

    print("the programs are removed\n")
}
