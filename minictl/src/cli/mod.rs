//! The list of all commands. [`main`] parses the command line and calls the command.
//!
//! A new command needs a variant of [`Command`], whose comment is the help text, a line in [`run`], and a file in
//! `commands`. It also needs a group in `help.rs` and an example in `examples.txt`.

mod bool_flags;
mod complete;
mod help;
#[cfg(test)]
mod tests;
mod tips;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use minipod_client::ClientError;

use crate::args::DryRun;
use crate::commands::{
    address, alarms, api_resources, apply, attach, auth, autoscale, backup, check, completion, compose, config, cordon,
    cp, create, debug, delete, demo, describe, down, drain, edit, events, evict, exec, explain, expose, fit, gateway,
    get, image, init, join, kubeconfig, label, logs, network, node, patch, port_forward, problems, replace, resize,
    rollout, run as run_pod, scale, secrets, store, taint, timeline, token, top, ui, uninstall, up, version, volume,
    wait, wake, why,
};
use crate::connection::{self, ConnectionArgs};
use crate::console;
use crate::error::CliError;
use crate::local;
use crate::services::Service;
use crate::targets::TargetArgs;

/// minictl: pods on a cluster of Linux machines.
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
    /// Create or update objects from files.
    Apply(apply::ApplyArgs),
    /// Create objects from manifests, or without one a Deployment, namespace, ConfigMap, Secret, role or login.
    Create(create::CreateArgs),
    /// Show objects.
    Get(get::GetArgs),
    /// Overwrite objects from files; fields that are not in the file are removed.
    Replace(replace::ReplaceArgs),
    /// Make a pod of one container, without a manifest.
    Run(run_pod::RunArgs),
    /// Set labels of objects, or remove them.
    Label(label::LabelArgs),
    /// Set annotations of objects, or remove them.
    Annotate(label::LabelArgs),
    /// Change a part of an object.
    Patch(patch::PatchArgs),
    /// Change an object in your editor (EDITOR, else vi).
    Edit(edit::EditArgs),
    /// Wait until objects reach a state.
    Wait(wait::WaitArgs),
    /// Show what has happened, the newest last.
    Events(events::EventsArgs),
    /// Show an object in detail, with its events.
    Describe(TargetArgs),
    /// List the kinds of objects.
    ApiResources(api_resources::ApiResourcesArgs),
    /// Describe the fields of a kind.
    Explain(explain::ExplainArgs),
    /// Give your login to kubectl, helm and other tools.
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Run the services of a compose file.
    Compose(compose::ComposeArgs),
    /// Follow, undo, restart or pause the update of a Deployment, a StatefulSet, a DaemonSet or a Sidecar.
    #[command(subcommand)]
    Rollout(rollout::RolloutCommand),
    /// Set the number of pods of a Deployment, a StatefulSet or a ReplicaSet.
    Scale(scale::ScaleArgs),
    /// Let the use of CPU set the number of pods.
    Autoscale(autoscale::AutoscaleArgs),
    /// Make a Service for the pods of a workload, or for one pod. With --host, also give it a host name with HTTPS.
    Expose(expose::ExposeArgs),
    /// Wake a Deployment or a StatefulSet that sleeps, or those of a Service.
    Wake(wake::WakeArgs),
    /// Manage the gateway, which serves Ingresses and Gateways: its settings, its host names and its CA.
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    /// Show what is wrong in the cluster: since when, why, and the command that helps.
    Problems(problems::ProblemsArgs),
    /// Send a message to a webhook, Slack or ntfy when a problem begins and when it ends, or call a heartbeat.
    #[command(subcommand, visible_alias = "alerts")]
    Alarms(alarms::AlarmsCommand),
    /// Say why a pod, a workload, a Service, a Sidecar or a URL does not work, and where the data of a claim is.
    Why(why::WhyArgs),
    /// Serve a page for your browser that shows the cluster, its apps and its problems. It only reads.
    #[command(visible_alias = "dashboard")]
    Ui(ui::UiArgs),
    /// Show how long each stage of a pod's start took, in milliseconds.
    Timeline(timeline::TimelineArgs),
    /// Show how much CPU and memory pods or nodes use now.
    #[command(subcommand)]
    Top(top::TopCommand),
    /// Show on which nodes pods would run, without creating them.
    Fit(fit::FitArgs),
    /// Change CPU and memory of a running pod or its container, without a restart unless a resizePolicy asks for one.
    Resize(resize::ResizeArgs),
    /// Delete objects.
    #[command(visible_alias = "rm", alias = "remove")]
    Delete(delete::DeleteArgs),
    /// Print the logs of a container, or the requests for an Ingress or a route.
    Logs(logs::LogsArgs),
    /// Run a command in a container; its exit code becomes that of minictl.
    Exec(exec::ExecArgs),
    /// Connect to a container's main process: its output from now on, with -i its input.
    Attach(attach::AttachArgs),
    /// Copy files into a container, or out of it: minictl cp POD:PATH FILE. The image needs no tar for it.
    Cp(cp::CopyArgs),
    /// Debug a running pod with an extra container, a copy of a pod, or a node.
    Debug(debug::DebugArgs),
    /// Forward a local port to a pod, or to one pod of a workload or a Service.
    PortForward(port_forward::ForwardArgs),
    /// Images in the nodes' stores.
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// List, cordon or remove nodes, or accept one that was in another cluster.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Take nodes out of scheduling; their pods stay.
    Cordon(cordon::NodesArgs),
    /// Give nodes back to scheduling.
    Uncordon(cordon::NodesArgs),
    /// Set taints of nodes, or remove them. A taint keeps away the pods that do not tolerate it.
    Taint(taint::TaintArgs),
    /// End pods, if their disruption budgets allow that now. Only pods with a controller are created again.
    Evict(evict::EvictArgs),
    /// Take nodes out of scheduling and evict their pods as the disruption budgets allow it; wait until they are gone.
    /// Their volume claims move too. Other pods are created again only by a controller. Pods of DaemonSets stay.
    Drain(drain::DrainArgs),
    /// Encrypt the network between the nodes, and show how the nodes reach each other.
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Name addresses that move between the nodes, for LoadBalancers, the gateway and the API.
    #[command(subcommand)]
    Address(address::AddressCommand),
    /// List the data of volume claims, move it to another node, or promote its standby copy.
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Back up claims and objects to a directory or to S3, check the backups, and restore them.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Say who you are for the cluster, and what you may do.
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Make, list and delete the tokens with which machines join the cluster.
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Begin a cluster: start API server, scheduler and node as services of this machine (needs root).
    Init(init::InitArgs),
    /// Make this machine a node or a further API server of a cluster, with a join token (needs root).
    Join(join::JoinArgs),
    /// Remove minipod from this machine, with its pods and its data (needs root).
    Uninstall(uninstall::UninstallArgs),
    /// The configuration file with its contexts.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage the encryption of Secrets in the store.
    #[command(subcommand)]
    Secrets(secrets::SecretsCommand),
    /// Manage the store: status, members, snapshots, checks, restore.
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Check that the API, the store and the nodes' kernels agree. It changes nothing
    ///
    /// It prints a line for each rule that a healthy cluster keeps. A rule holds, is broken, or is unchecked because a
    /// part did not answer. The exit code is 1 if a rule is broken. A letter names each rule:
    ///
    ///   S  single     no pod that may move to another node has processes on two nodes
    ///   D  durable    all members of the store and all API servers have the same data
    ///   C  converged  all nodes and members answer, and they have taken up each pod and each deletion
    ///   O  orphans    nothing is left on a node of a pod that is gone
    ///   I  init       no container has started before its init containers had succeeded
    ///   A  alive      each container that is shown as running has a process
    ///   B  bounded    no node is short of memory or disk, no agent leaks, and the store is not full
    ///   R  resources  the CPU and memory recorded for a node are the sum of its pods, and no port or address is shared
    ///   N  network    the nodes reach each other's pods, and each Service has its ports
    ///   V  volumes    no volume claim has lost its data
    ///   E  equal      all API servers run with the cluster's settings
    ///
    /// The warnings are the list of `minictl problems`, and then advice. They do not change the exit code.
    #[command(verbatim_doc_comment)]
    Check(check::CheckArgs),
    /// Start a cluster on this machine and leave it running (needs root, except with --no-nodes).
    Up(up::UpArgs),
    /// End clusters that `up` or `demo --keep` has left running on this machine.
    Down(down::DownArgs),
    /// Start a cluster on this machine, show with examples what pods can do, and remove everything (needs root).
    Demo(demo::DemoArgs),
    /// Print the versions of minictl, of the API server and of the nodes.
    Version(version::VersionArgs),
    /// Print a completion script: source <(minictl completion bash).
    Completion(completion::CompletionArgs),
}

/// The definition of the command line, with the examples of all commands.
#[must_use]
pub fn command() -> clap::Command {
    help::with_examples(Cli::command())
}

/// Parses the command line and runs the command. If the command fails, prints the error with a hint.
#[must_use]
pub fn main() -> ExitCode {
    main_with(std::env::args_os().collect())
}

/// As [`main`], for this command line.
#[must_use]
pub fn main_with(words: Vec<OsString>) -> ExitCode {
    // `up` and `demo` start this process. It is no command for users, so clap does not know it.
    if words.get(1).is_some_and(|word| word == local::FORWARDER) {
        return local::forward(&words[2..]);
    }
    if complete::complete_if_requested(Cli::command, &words) {
        return ExitCode::SUCCESS;
    }

    // Only the help needs examples and groups, and clap returns the help as an error. So the first parse leaves them
    // out, and a second parse with them follows only after an error.
    let parsed = bool_flags::parse(Cli::command(), words.clone());
    let cli: Cli = match parsed.or_else(|_| bool_flags::parse(help::with_groups(command()), words.clone())) {
        Ok(cli) => cli,
        Err(mut error) => {
            tips::add(&mut error);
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
    let result = runtime.block_on(run(cli, words.first()));

    // minictl must not wait for a thread that still reads standard input.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            console::report(&error);
            if matches!(error, CliError::Client(ClientError::Unreachable { .. }))
                && let Err(missing_disk) = Service::ApiServer.require_data()
            {
                console::report(&missing_disk);
            }
            error.exit_code()
        }
    }
}

/// Runs the command. `called` is the name or the path by which the user has called minictl.
async fn run(cli: Cli, called: Option<&OsString>) -> Result<(), CliError> {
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
        Command::Rollout(command) => rollout::run(&connect()?, command).await,
        Command::Scale(options) => scale::run(&connect()?, options).await,
        Command::Autoscale(options) => autoscale::run(&connect()?, options).await,
        Command::Expose(options) => expose::run(&connect()?, options).await,
        Command::Wake(options) => wake::run(&connect()?, options).await,
        // Before a move, `KUBECONFIG` often names the old cluster.
        Command::Gateway(command @ gateway::GatewayCommand::Check(_)) => {
            gateway::run(&connection::open_for_namespace(args)?, command).await
        }
        Command::Gateway(command) => gateway::run(&connect()?, command).await,
        Command::Problems(options) => problems::run(&connect()?, options).await,
        Command::Alarms(command) => alarms::run(&connect()?, command).await,
        Command::Why(options) => why::run(&connect()?, options).await,
        Command::Ui(options) => ui::run(&connect()?, args, options).await,
        Command::Timeline(options) => timeline::run(&connect()?, options).await,
        Command::Top(command) => top::run(&connect()?, command).await,
        Command::Fit(options) => fit::run(&connect()?, options).await,
        Command::Resize(options) => resize::run(&connect()?, options).await,
        Command::Delete(options) => delete::run(&connect()?, options).await,
        Command::Logs(options) => logs::run(&connect()?, options).await,
        Command::Exec(options) => exec::run(&connect()?, options).await,
        Command::Attach(options) => attach::run(&connect()?, options).await,
        Command::Cp(options) => cp::run(&connect()?, options).await,
        Command::Debug(options) => debug::run(&connect()?, options).await,
        Command::PortForward(options) => port_forward::run(&connect()?, options).await,
        Command::Image(command) => image::run(&connect()?, command).await,
        Command::Node(command) => node::run(&connect()?, command).await,
        Command::Cordon(options) => cordon::run(&connect()?, options, true).await,
        Command::Uncordon(options) => cordon::run(&connect()?, options, false).await,
        Command::Taint(options) => taint::run(&connect()?, options).await,
        Command::Evict(options) => evict::run(&connect()?, options).await,
        Command::Drain(options) => drain::run(&connect()?, options).await,
        Command::Network(command) => network::run(&connect()?, command).await,
        Command::Address(command) => address::run(&connect()?, command).await,
        Command::Volume(command) => volume::run(&connect()?, command).await,
        Command::Auth(command) => auth::run(&connect()?, command).await,
        Command::Token(command) => token::run(&connect()?, command).await,
        Command::Secrets(command) => secrets::run(&connect()?, command).await,
        Command::Check(options) => check::run(&connect()?, options).await,
        // These commands work without an API server, or at least some of their subcommands do.
        Command::Compose(options) => compose::run(args, options).await,
        Command::Config(command) => config::run(args, command),
        Command::Backup(command) => backup::run(args, command).await,
        Command::Store(command) => store::run(args, command).await,
        Command::Version(options) => version::run(args, options).await,
        Command::Init(options) => init::run(options).await,
        Command::Join(options) => join::run(options).await,
        Command::Uninstall(options) => uninstall::run(options).await,
        Command::Up(options) => up::run(options).await,
        Command::Down(options) => down::run(options),
        Command::Demo(options) => demo::run(options).await,
        Command::Completion(options) => completion::run(options, called),
    }
}
