//! The minictl command line. [`main`] parses it and dispatches to the command.
//!
//! A new command needs a variant of [`Command`], whose doc comment is its help text, a line in [`run`], and its code in
//! `minictl/core`. It also needs a group in `help.rs` and an example in `examples.txt`. A command that administers a
//! Linux machine is a variant of `MachineCommand` instead.

mod bool_flags;
mod complete;
mod completion;
mod help;
#[cfg(test)]
mod tests;
mod tips;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use minictl_core::args::DryRun;
use minictl_core::commands::machine::MachineCommand;
use minictl_core::commands::{
    api_resources, apply, attach, auth, autoscale, check, config, cordon, cp, create, debug, delete, describe, drain,
    edit, events, evict, exec, explain, expose, fit, get, kubeconfig, label, logs, node, patch, port_forward, replace,
    resize, restart, run as run_pod, scale, scrub, secrets, ssh, store, taint, timeline, token, top, upgrade, version,
    wait, wake,
};
use minictl_core::connection::known_servers::KnownServers;
use minictl_core::connection::{self, Connection, ConnectionArgs};
use minictl_core::error::CliError;
use minictl_core::network::{self, address};
use minictl_core::own_node::OwnNode;
use minictl_core::problems::{self, alerts, silence};
use minictl_core::{console, gateway, images, rollouts, volumes, why};
use minipod_client::ClientError;

use crate::machine::Machine;

/// minictl controls minipod, a Kubernetes-compatible pod orchestrator for Linux machines.
#[derive(Debug, Parser)]
#[command(name = "minictl", version = minipod_component_base::version::full(), propagate_version = true)]
struct Cli {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create or update resources from manifests.
    Apply(apply::ApplyArgs),
    /// Create resources from manifests, or a Deployment, namespace, ConfigMap, Secret, role or token from flags.
    Create(create::CreateArgs),
    /// Display one or many resources.
    Get(get::GetArgs),
    /// Replace resources from manifests, removing the fields that they omit.
    Replace(replace::ReplaceArgs),
    /// Run an image in a new pod.
    Run(run_pod::RunArgs),
    /// Update the labels on a resource.
    Label(label::LabelArgs),
    /// Update the annotations on a resource.
    Annotate(label::LabelArgs),
    /// Update fields of a resource.
    Patch(patch::PatchArgs),
    /// Edit a resource in your editor (EDITOR, or vi by default).
    Edit(edit::EditArgs),
    /// Wait for a condition on one or many resources.
    Wait(wait::WaitArgs),
    /// List events, newest last.
    Events(events::EventsArgs),
    /// Show details of a resource, including its events.
    Describe(describe::DescribeArgs),
    /// List the API resources that the cluster supports.
    ApiResources(api_resources::ApiResourcesArgs),
    /// Show the documentation of a resource and its fields.
    Explain(explain::ExplainArgs),
    /// Export your credentials as a kubeconfig for kubectl, Helm and other tools.
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Run an application from a Compose file.
    Compose(minictl_compose::ComposeArgs),
    /// Manage the rollout of a Deployment, StatefulSet, DaemonSet or Sidecar.
    #[command(subcommand)]
    Rollout(rollouts::RolloutCommand),
    /// Set the replica count of a Deployment, StatefulSet or ReplicaSet.
    Scale(scale::ScaleArgs),
    /// Autoscale a workload based on CPU usage.
    Autoscale(autoscale::AutoscaleArgs),
    /// Expose a workload or pod as a Service, and with --host through an HTTPS Ingress.
    Expose(expose::ExposeArgs),
    /// Wake a sleeping (paused or scaled-to-zero) Deployment or StatefulSet, or those behind a Service.
    Wake(wake::WakeArgs),
    /// Manage the built-in Ingress and Gateway API proxy: settings, hostnames and CA.
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    /// List current cluster problems, with their age, cause and suggested fix.
    Problems(problems::ProblemsArgs),
    /// Send alerts about problems by e-mail, chat, push or webhook, or ping a heartbeat URL.
    #[command(subcommand, alias = "alarms")]
    Alerts(alerts::AlertsCommand),
    /// Stop alerts for a known problem, or during planned work.
    #[command(subcommand)]
    Silence(silence::SilenceCommand),
    /// Show the problems of an object or URL, and explain its state.
    Why(why::WhyArgs),
    /// Serve a read-only web dashboard of the cluster, its workloads and its problems.
    #[command(alias = "ui")]
    Dashboard(minictl_dashboard::DashboardArgs),
    /// Show how long each stage of a pod's startup took, in milliseconds.
    Timeline(timeline::TimelineArgs),
    /// Display the CPU and memory usage of pods or nodes.
    #[command(subcommand)]
    Top(top::TopCommand),
    /// Simulate scheduling: show where pods would run, without creating them.
    Fit(fit::FitArgs),
    /// Resize the CPU and memory of a running pod in place (a resizePolicy may require a restart).
    Resize(resize::ResizeArgs),
    /// Restart one container of a pod, and leave its other containers running.
    Restart(restart::RestartArgs),
    /// Delete resources by name, selector or manifest.
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(delete::DeleteArgs),
    /// Print the logs of a container, or the access log of an Ingress or route.
    Logs(logs::LogsArgs),
    /// Execute a command in a container.
    Exec(exec::ExecArgs),
    /// Attach to the main process of a running container.
    Attach(attach::AttachArgs),
    /// Copy files to and from containers (the image does not need tar).
    Cp(cp::CopyArgs),
    /// Debug a pod with an ephemeral container or a copy of the pod, or debug a node.
    Debug(debug::DebugArgs),
    /// Forward local ports to a pod, or to one pod of a workload or Service.
    PortForward(port_forward::ForwardArgs),
    /// Manage container images.
    #[command(subcommand)]
    Image(images::ImageCommand),
    /// List, cordon or remove nodes, or accept a node from another cluster.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Mark nodes as unschedulable. Their pods keep running.
    Cordon(cordon::NodesArgs),
    /// Mark nodes as schedulable.
    Uncordon(cordon::NodesArgs),
    /// Update the taints on one or more nodes.
    Taint(taint::TaintArgs),
    /// Evict pods, respecting their PodDisruptionBudgets.
    ///
    /// Only pods that are managed by a controller are recreated.
    Evict(evict::EvictArgs),
    /// Drain nodes in preparation for maintenance.
    ///
    /// Cordons the nodes, evicts their pods as PodDisruptionBudgets allow, and waits until the pods are deleted. Their
    /// PersistentVolumeClaims move with them. Pods without a controller need --force. DaemonSet pods keep running.
    Drain(drain::DrainArgs),
    /// Manage pod network encryption, and show open ports and the connectivity between nodes.
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Manage virtual IPs (VIPs) for LoadBalancer Services, the gateway and the API server.
    #[command(subcommand)]
    Address(address::AddressCommand),
    /// Manage the data of PersistentVolumeClaims (PVCs): list it, move it, or fail over to a standby copy.
    #[command(subcommand)]
    Volume(volumes::VolumeCommand),
    /// Back up volumes and resources to a directory or S3, and verify and restore backups.
    #[command(subcommand)]
    Backup(minictl_backup::BackupCommand),
    /// Inspect your identity and permissions, and reconcile RBAC resources.
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Manage the join tokens that add machines to the cluster.
    #[command(subcommand)]
    Token(token::TokenCommand),
    #[command(flatten)]
    Machine(MachineCommand),
    /// Upgrade all machines to a new release while their pods keep running, and roll back if it fails.
    Upgrade(upgrade::UpgradeArgs),
    /// Manage the contexts in minictl's configuration file.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage the encryption of Secrets at rest.
    #[command(subcommand)]
    Secrets(secrets::SecretsCommand),
    /// Manage the datastore: status, members, snapshots, verification and restore.
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Check that the API, the datastore and the nodes' kernel state are consistent (read-only)
    ///
    /// Prints one line for each invariant of a healthy cluster. An invariant holds, is broken, or is unchecked because
    /// a component did not respond. Exits with 1 if any is broken. Each invariant has a letter:
    ///
    ///   S  single     no pod that can be rescheduled has processes on two nodes
    ///   D  durable    all datastore members and all API servers have the same data
    ///   C  converged  all nodes and members respond, and have processed every pod and every deletion
    ///   O  orphans    deleted pods have left nothing behind on their nodes
    ///   I  init       no container started before its init containers succeeded
    ///   A  alive      every container that is reported as running has a process
    ///   B  bounded    no node is low on memory or disk, no node agent leaks, and the datastore is not full
    ///   R  resources  each node's allocated CPU and memory match its pods, and no port or IP is allocated twice
    ///   N  network    the nodes can reach each other's pods, and every Service has its ports
    ///   V  volumes    no PersistentVolumeClaim has lost its data
    ///   E  equal      all API servers run with the cluster-wide settings
    ///
    /// Warnings list the output of `minictl problems`, followed by recommendations. They do not affect the exit code.
    #[command(verbatim_doc_comment)]
    Check(check::CheckArgs),
    /// Reread the files that minipod has stored on all machines, and repair damaged ones.
    ///
    /// Each machine also does this on its own, at a limited rate. This command reads at full speed: the datastore and
    /// its snapshots, keys, records, images, and volumes that have a standby copy. It does not check the files of other
    /// volumes. Exits with 1 if damage remains, or if some files could not be checked. After Ctrl-C the scrub continues.
    Scrub(scrub::ScrubArgs),
    /// Print the client, API server and node versions.
    Version(version::VersionArgs),
    /// Print a shell completion script: source <(minictl completion bash).
    Completion(completion::CompletionArgs),
}

/// The clap command definition, including all examples.
#[must_use]
pub fn command() -> clap::Command {
    help::with_examples(Cli::command())
}

/// Parses the command line and runs the command. If the command fails, prints the error with a hint.
pub fn main(words: Vec<OsString>, machine: &dyn Machine) -> ExitCode {
    if complete::complete_if_requested(Cli::command, &words, machine) {
        return ExitCode::SUCCESS;
    }

    // Only the help needs examples and groups, and clap returns the help as an error. So the first parse leaves them
    // out, and a second parse with them follows only after an error.
    let parsed = bool_flags::parse(Cli::command(), words.clone());
    let mut cli: Cli = match parsed.or_else(|_| bool_flags::parse(help::with_groups(command()), words.clone())) {
        Ok(cli) => cli,
        Err(mut error) => {
            tips::add(&mut error, &words);
            // clap knows whether this is help (standard output, exit code 0) or a usage error (standard error, exit
            // code 2).
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };

    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            console::print_stderr!("error: start: {error}");
            return ExitCode::FAILURE;
        }
    };

    let known_servers = KnownServers::default();
    cli.connection.known_servers = Some(known_servers.clone());
    let result = runtime.block_on(run(&cli, words.first(), machine));
    runtime.block_on(known_servers.finish());

    // minictl must not wait for a thread that still reads standard input.
    runtime.shutdown_background();
    let has_no_server = matches!(&result, Err(CliError::Client(error)) if error.is_transient());
    let own_node = has_no_server.then(OwnNode::read).flatten();
    let local_log = match (&own_node, &cli.command) {
        (Some(node), Command::Logs(options)) => node.print_log(options, cli.connection.namespace.as_deref()),
        _ => None,
    };

    match local_log.unwrap_or(result) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            console::report(&error);
            if matches!(error, CliError::Client(ClientError::Unreachable { .. }))
                && let Err(missing_disk) = machine.require_server_data()
            {
                console::report(&missing_disk);
            }
            own_node.iter().for_each(OwnNode::report);
            error.exit_code()
        }
    }
}

/// Runs the command. `called` is the name or path that minictl was invoked with.
async fn run(cli: &Cli, called: Option<&OsString>, machine: &dyn Machine) -> Result<(), CliError> {
    let args = &cli.connection;
    let connect = || connection::open(args);
    match &cli.command {
        Command::Apply(options) => apply::run(&connect()?, options).await,
        Command::Create(options) if options.is_offline() => {
            create::run(&connection::open_for_namespace(args)?, options).await
        }
        Command::Create(options) => create::run(&connect()?, options).await,
        Command::Get(options) => get::run(&connect()?, options).await,
        Command::Replace(options) => replace::run(&connect()?, options).await,
        Command::Run(options) if options.dry_run == DryRun::Client => {
            run_pod::run(&connection::open_for_namespace(args)?, options).await
        }
        Command::Run(options) => run_pod::run(&connect()?, options).await,
        Command::Label(options) => label::run(&connect()?, options, label::MetadataMap::Labels).await,
        Command::Annotate(options) => label::run(&connect()?, options, label::MetadataMap::Annotations).await,
        Command::Patch(options) => patch::run(&connect()?, options).await,
        Command::Edit(options) => edit::run(&connect()?, options).await,
        Command::Wait(options) => wait::run(&connect()?, options).await,
        Command::Events(options) => events::run(&connect()?, options).await,
        Command::Describe(options) => describe::run(&connect()?, options).await,
        Command::ApiResources(options) => api_resources::run(&connect()?, options).await,
        Command::Explain(options) => explain::run(&connect()?, options).await,
        Command::Kubeconfig(options) => kubeconfig::run(&connect()?, options).await,
        Command::Rollout(command) => rollouts::run(&connect()?, command).await,
        Command::Scale(options) => scale::run(&connect()?, options).await,
        Command::Autoscale(options) => autoscale::run(&connect()?, options).await,
        Command::Expose(options) => expose::run(&connect()?, options).await,
        Command::Wake(options) => wake::run(&connect()?, options).await,
        // Before a migration, `KUBECONFIG` often still points at the old cluster.
        Command::Gateway(command @ gateway::GatewayCommand::Check(_)) => {
            gateway::run(&connection::open_for_namespace(args)?, command).await
        }
        Command::Gateway(command) => gateway::run(&connect()?, command).await,
        Command::Problems(options) => problems::run(&connect()?, options).await,
        Command::Silence(command) => silence::run(&connect()?, command).await,
        Command::Alerts(command) => alerts::run(&connect()?, command).await,
        Command::Why(options) => why::run(&connect()?, options).await,
        Command::Dashboard(options) => minictl_dashboard::run(&connect()?, args, options).await,
        Command::Timeline(options) => timeline::run(&connect()?, options).await,
        Command::Top(command) => top::run(&connect()?, command).await,
        Command::Fit(options) => fit::run(&connect()?, options).await,
        Command::Restart(options) => restart::run(&connect()?, options).await,
        Command::Resize(options) => resize::run(&connect()?, options).await,
        Command::Delete(options) => delete::run(&connect()?, options).await,
        Command::Logs(options) => logs::run(&connect()?, options).await,
        Command::Exec(options) => exec::run(&connect()?, options).await,
        Command::Attach(options) => attach::run(&connect()?, options).await,
        Command::Cp(options) => cp::run(&connect()?, options).await,
        Command::Debug(options) => debug::run(&connect()?, options).await,
        Command::PortForward(options) => port_forward::run(&connect()?, options).await,
        Command::Image(command) => images::run(&connect()?, command).await,
        Command::Node(command) => node::run(&connect()?, command).await,
        Command::Cordon(options) => cordon::run(&connect()?, options, true).await,
        Command::Uncordon(options) => cordon::run(&connect()?, options, false).await,
        Command::Taint(options) => taint::run(&connect()?, options).await,
        Command::Evict(options) => evict::run(&connect()?, options).await,
        Command::Drain(options) => drain::run(&connect()?, options).await,
        Command::Network(command) => network::run(&connect()?, command).await,
        Command::Address(command) => address::run(&connect()?, command).await,
        Command::Volume(command) => run_volume(&connect()?, command).await,
        Command::Auth(command) => auth::run(&connect()?, command).await,
        Command::Token(command) => token::run(&connect()?, command).await,
        Command::Secrets(command) => secrets::run(&connect()?, command).await,
        Command::Upgrade(options) => upgrade::run(&connect()?, options).await,
        Command::Check(options) => check::run(&connect()?, options).await,
        Command::Scrub(options) => scrub::run(&connect()?, options).await,
        // These commands work without an API server, or at least some of their subcommands do.
        Command::Compose(options) => minictl_compose::run(args, options).await,
        Command::Config(command) => config::run(args, command),
        Command::Backup(command) => {
            let recover_files = async |connection: &connection::Connection, namespace: &str| {
                minictl_compose::recover_project_files(connection, namespace, None).await
            };
            minictl_backup::run(args, command, async |options| machine.recover(options).await, recover_files).await
        }
        Command::Store(command) => store::run(args, command, |options| machine.restore_store(options)).await,
        Command::Version(options) => version::run(args, options).await,
        Command::Machine(command) => run_on_machine(args, command, machine).await,
        Command::Completion(options) => completion::run(options, called),
    }
}

/// Runs `volume`, with Compose's check of an export to Docker.
async fn run_volume(connection: &Connection, command: &volumes::VolumeCommand) -> Result<(), CliError> {
    volumes::run(connection, command, async |engine, users| {
        minictl_compose::check_export(connection, engine, users).await
    })
    .await
}

/// Runs a command on the machine that `--ssh` names, or else on this one.
async fn run_on_machine(args: &ConnectionArgs, command: &MachineCommand, local: &dyn Machine) -> Result<(), CliError> {
    if let MachineCommand::Init(init) = command
        && let Some(destination) = &init.ssh.destination
    {
        return ssh::init(args, destination, &init.ssh, init.remote_flags()).await;
    }

    if let MachineCommand::Join(join) = command
        && let Some(destination) = &join.ssh.destination
    {
        let daemon = join.daemon.unwrap_or(token::Daemon::Node);
        return ssh::join(&connection::open(args)?, destination, &join.ssh, daemon, join.remote_flags()).await;
    }

    local.run(command).await
}
