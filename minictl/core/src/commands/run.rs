//! `minictl run`: creates a single-container pod without a manifest.

use std::time::Duration;

use clap::Args;
use minipod_client::ClientError;
use minipod_proto::v1::{Container, ContainerPort, LogsRequest, Object, Pod, PodSpec};
use minipod_proto::{Kind, Resource};

use crate::args::{DryRun, Format, SimpleFormat, dry_run_note, duration, environment};
use crate::commands::logs;
use crate::connection::Connection;
use crate::console::{print, print_bytes, print_object, print_stderr};
use crate::containers::streams::{self, AttachOptions};
use crate::containers::terminal::TerminationSignals;
use crate::error::CliError;
use crate::volumes::operations;
use crate::{objects, waiting};

/// The arguments of `minictl run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Name of the pod and its container.
    pub name: String,
    /// Container image to run.
    #[arg(long, value_name = "IMAGE")]
    pub image: String,
    /// Image pull policy [default: based on the image tag].
    #[arg(long, value_name = "POLICY", value_parser = ["IfNotPresent", "Always", "Never"])]
    pub image_pull_policy: Option<String>,
    /// Restart policy of the pod.
    #[arg(long, value_name = "POLICY", default_value = "Always", value_parser = ["Always", "OnFailure", "Never"])]
    pub restart: String,
    /// Environment variable to set in the container. Can be repeated.
    #[arg(long = "env", value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// Pod labels, such as app=web,tier=front [default: run=NAME].
    #[arg(short = 'l', long, value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Port that the container listens on (containerPort).
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Attach and pass stdin to the container.
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Allocate a TTY for the container.
    #[arg(short = 't', long)]
    pub tty: bool,
    /// Stream the container's output until it exits [default: true with -i].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub attach: Option<bool>,
    /// Delete the pod when it exits or you disconnect.
    #[arg(long)]
    pub rm: bool,
    /// Print only the container's output.
    #[arg(short, long)]
    pub quiet: bool,
    /// With -i or --attach, how long to wait for the container to be running.
    #[arg(long, value_parser = duration, value_name = "DURATION", default_value = "1m")]
    pub(crate) pod_running_timeout: Duration,
    /// With client, only print the pod without sending it. With server, validate it without persisting it.
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1, require_equals = true, 
        default_value = "none", default_missing_value = "client", hide_default_value = true)]
    pub dry_run: DryRun,
    /// Output format [default: one line].
    #[arg(short, long, value_enum)]
    pub output: Option<SimpleFormat>,
    /// Use the arguments after -- as the container's command instead of its args.
    #[arg(long)]
    pub command: bool,
    /// Container arguments. Those that start with a dash must follow --.
    #[arg(hide = true, value_name = "WORD")]
    pub plain: Vec<String>,
    /// Container arguments, after --.
    #[arg(last = true, value_name = "ARGUMENT")]
    pub words: Vec<String>,
}

/// Creates the pod. With `--attach` it prints the output, and with `--rm` it deletes the pod afterwards.
pub async fn run(connection: &Connection, options: &RunArgs) -> Result<(), CliError> {
    let is_attached = options.attach.unwrap_or(options.stdin);
    if options.rm && !is_attached {
        return Err(CliError::usage("--rm removes the pod when its user has seen its end", "add -i, or --attach"));
    }

    let pod = make_pod(options, &connection.namespace)?;
    let created = match options.dry_run {
        DryRun::Client => pod.into(),
        dry_run => connection.client.create_object(pod.into(), dry_run.is_on()).await?,
    };

    let dry_run = dry_run_note(options.dry_run.is_on());
    match options.output {
        // minictl will attach, so standard output must have only the container's output.
        Some(SimpleFormat::Wide) | None if is_attached && !options.dry_run.is_on() => {}
        Some(SimpleFormat::Wide) | None => print(&format!("{} created{dry_run}\n", objects::name(&created)))?,
        Some(format) => print_object(&Format::Simple(format), &created)?,
    }

    if !is_attached || options.dry_run.is_on() {
        return Ok(());
    }

    // minictl catches signals only with `--rm`, because it then has to delete the pod before it exits.
    let mut signals = if options.rm { TerminationSignals::listen()? } else { TerminationSignals::default() };

    // It is safe to cancel `show_output` at any point, because nothing resumes it after a signal.
    let outcome = tokio::select! {
        outcome = show_output(connection, options) => outcome,
        code = signals.next() => Err(CliError::Exit(code)),
    };

    if options.rm {
        // Another pod may have taken the name during a long session.
        operations::delete(connection, Kind::Pod, created.meta()).await?;
        if !options.quiet {
            print_stderr!("pod {:?} deleted", options.name);
        }
    }

    outcome
}

/// Shows the container's output until the container exits. With `-i` this function attaches to the container, otherwise
/// it prints the log from the start. It fails with the container's exit code unless that is 0.
async fn show_output(connection: &Connection, options: &RunArgs) -> Result<(), CliError> {
    let namespace_and_name = (connection.namespace.as_str(), options.name.as_str());
    let pod =
        waiting::for_start(connection, namespace_and_name, &options.name, Some(options.pod_running_timeout)).await?;
    if options.stdin {
        let how = AttachOptions { stdin: true, tty: options.tty, from_start: true, is_quiet: options.quiet };
        match streams::attach(connection, &pod, &options.name, how).await {
            // The container has already exited, so the log has its output.
            Err(CliError::Client(ClientError::Refused { .. })) => {}
            attached => return attached,
        }
    }

    follow_until_exit(connection, &options.name, &options.name).await
}

/// Prints a container's log from its start, and fails with its exit code unless that is 0.
pub async fn follow_until_exit(connection: &Connection, pod: &str, container: &str) -> Result<(), CliError> {
    let namespace_and_name = (connection.namespace.as_str(), pod);
    let request = LogsRequest {
        namespace: connection.namespace.clone(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        follow: true,
        ..LogsRequest::default()
    };
    let mut log = connection.client.logs(request.clone()).await?;
    while let Some(chunk) = log.next().await? {
        print_bytes(&chunk)?;
        logs::warn_of_missed_lines(&request, &mut log);
    }

    let code =
        waiting::until(connection, Kind::Pod, namespace_and_name, |object| match object.and_then(Object::as_pod) {
            Some(pod) => pod.status().container_statuses.iter().find_map(|status| {
                let ended =
                    [&status.state, &status.last_state].into_iter().flatten().find_map(|one| one.terminated.as_ref());
                ended.map(|ended| ended.exit_code)
            }),
            None => Some(0),
        });
    match code.await? {
        0 => Ok(()),
        code => Err(CliError::Exit(code)),
    }
}

/// The pod that the options describe.
fn make_pod(options: &RunArgs, namespace: &str) -> Result<Pod, CliError> {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace) = (options.name.clone(), namespace.to_owned());
    for pair in &options.labels {
        let wrong =
            || CliError::usage(format!("--labels {pair:?} has no KEY=VALUE"), "such as --labels app=web,tier=front");
        let (key, value) = pair.split_once('=').ok_or_else(wrong)?;
        meta.labels.insert(key.to_owned(), value.to_owned());
    }

    if options.labels.is_empty() {
        meta.labels.insert("run".to_owned(), options.name.clone());
    }

    let words: Vec<String> = options.plain.iter().chain(&options.words).cloned().collect();
    let (command, args) = if options.command { (words, Vec::new()) } else { (Vec::new(), words) };
    let port = |port: u16| ContainerPort { container_port: port.into(), ..ContainerPort::default() };
    pod.spec = Some(PodSpec {
        containers: vec![Container {
            name: options.name.clone(),
            image: options.image.clone(),
            image_pull_policy: options.image_pull_policy.clone().unwrap_or_default(),
            command,
            args,
            env: environment(&options.env)?,
            ports: options.port.map(port).into_iter().collect(),
            stdin: options.stdin,
            stdin_once: options.stdin,
            tty: options.tty,
            ..Container::default()
        }],
        restart_policy: options.restart.clone(),
        ..PodSpec::default()
    });
    Ok(pod)
}
