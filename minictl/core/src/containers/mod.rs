//! Chooses the container that a command uses. The submodules connect the user's input, output and terminal to that
//! container.

pub mod streams;
pub mod terminal;

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use minipod_proto::v1::Pod;

use crate::args::duration;
use crate::connection::Connection;
use crate::console::print_stderr;
use crate::error::CliError;
use crate::view::text;
use crate::waiting;

/// How a command chooses its container. These are the options of `exec` and `attach`.
#[derive(Debug, Default, Args)]
pub(crate) struct ContainerArgs {
    /// Container name [default: as with logs].
    #[arg(short, long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub container: String,
    /// Print only the container's output, without minictl's own messages.
    #[arg(short, long)]
    pub quiet: bool,
    /// How long to wait for the container to start [default: wait only for a workload that is waking up].
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub(crate) pod_running_timeout: Option<Duration>,
}

/// Returns the name of the container that a command uses. `pod` is the pod's namespace and name. If the user specified
/// no container and the pod has several, prints a note saying which one was chosen. With `choice.pod_running_timeout`,
/// also waits until the container has started.
pub(crate) async fn choose(
    connection: &Connection,
    pod: (&str, &str),
    choice: &ContainerArgs,
) -> Result<String, CliError> {
    let (namespace, name) = pod;
    let chosen = if choice.container.is_empty() {
        let pod: Pod = connection.client.get(namespace, name).await?;
        let chosen = pod.default_container().to_owned();
        if !choice.quiet {
            note_choice(&pod, &chosen);
        }
        chosen
    } else {
        choice.container.clone()
    };
    if choice.pod_running_timeout.is_some() {
        waiting::for_start(connection, pod, &chosen, choice.pod_running_timeout).await?;
    }

    Ok(chosen)
}

/// Tells a user at a terminal which of several containers the command uses.
fn note_choice(pod: &Pod, chosen: &str) {
    let spec = pod.spec();
    if spec.all_containers().count() > 1 && std::io::stderr().is_terminal() {
        let inits = spec.init_containers.iter().map(|container| format!("{} (init)", container.name));
        let all: Vec<String> = spec.containers.iter().map(|container| container.name.clone()).chain(inits).collect();
        print_stderr!("container {:?} of: {}", text::line(chosen), text::line(&all.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;
    use minipod_proto::v1::Container;

    use super::*;

    const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

    #[test]
    fn the_intended_container_is_selected() {
        let mut pod = Pod::default();
        assert_eq!(pod.default_container(), "");
        let container = |name: &str| Container { name: name.into(), ..Container::default() };
        pod.spec_mut().containers = vec![container("a"), container("b")];
        assert_eq!(pod.default_container(), "a");
        pod.meta_mut().annotations.insert(DEFAULT_CONTAINER.into(), "b".into());
        assert_eq!(pod.default_container(), "b");
        pod.meta_mut().annotations.insert(DEFAULT_CONTAINER.into(), "gone".into());
        assert_eq!(pod.default_container(), "a");
    }
}
