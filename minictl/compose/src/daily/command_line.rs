//! The command of a container, as `compose ps` shows it. One with an interpolated value may have a password, so its
//! words are in a Secret, and the pod has only references to them. `ps` shows it as the Compose file writes it.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::connection::Connection;
use minipod_compose_file::ComposeService;
use minipod_proto::v1::{Container, Pod, Secret, SecretKeySelector};
use minipod_proto::{Resource, templates};

use super::deployed::DeployedProject;

/// Stands for words that the Compose files cannot supply.
const PROTECTED: &str = "<protected>";

/// The Secrets that have the words of commands, by name.
#[derive(Default)]
pub struct CommandSecrets(BTreeMap<String, Secret>);

impl CommandSecrets {
    /// Omits those that the user may not read.
    pub async fn read(connection: &Connection, project: &DeployedProject) -> CommandSecrets {
        let templates = Vec::from_iter(project.workloads.iter().filter_map(templates::pod_of));
        let pods = project.pods.iter().chain(&templates);
        let names: BTreeSet<&str> = pods.flat_map(secret_names).collect();

        let mut secrets = BTreeMap::new();
        for name in names {
            if let Ok(secret) = connection.client.get::<Secret>(&project.namespace, name).await {
                secrets.insert(secret.name().to_owned(), secret);
            }
        }
        CommandSecrets(secrets)
    }

    /// `service` is what the Compose files say now, which may differ from what runs.
    pub fn command_line(&self, container: &Container, service: Option<&ComposeService>) -> String {
        let mut parts = Vec::new();
        for words in [&container.command, &container.args].into_iter().filter(|words| !words.is_empty()) {
            if words.iter().any(|word| reference(container, word).is_some()) {
                parts.push(self.as_written(container, words, service).unwrap_or(PROTECTED).to_owned());
            } else {
                // The translation doubles the dollars of a word that the node would expand.
                parts.push(words.join(" ").replace("$$", "$"));
            }
        }

        parts.join(" ")
    }

    /// The text in the Compose file that results in these protected words.
    fn as_written<'a>(
        &self,
        container: &Container,
        words: &[String],
        service: Option<&'a ComposeService>,
    ) -> Option<&'a str> {
        let running: Vec<&[u8]> = words.iter().map(|word| self.value(container, word)).collect::<Option<_>>()?;
        let service = service?;

        let candidates =
            [(&service.entrypoint, &service.written_entrypoint), (&service.command, &service.written_command)];
        let (_, written) = candidates.into_iter().find(|(declared, _)| {
            declared.as_ref().is_some_and(|list| list.value.iter().map(String::as_bytes).eq(running.iter().copied()))
        })?;
        written.as_deref()
    }

    fn value(&self, container: &Container, word: &str) -> Option<&[u8]> {
        let selector = reference(container, word)?;

        Some(&self.0.get(&selector.name)?.data.get(&selector.key)?[..])
    }
}

fn secret_names(pod: &Pod) -> Vec<&str> {
    let mut names = Vec::new();
    for container in pod.spec().all_containers() {
        let selectors = container.command.iter().chain(&container.args).filter_map(|word| reference(container, word));
        names.extend(selectors.map(|selector| selector.name.as_str()));
    }
    names
}

/// The value in a Secret that a word such as `$(NAME)` stands for.
fn reference<'a>(container: &'a Container, word: &str) -> Option<&'a SecretKeySelector> {
    let name = word.strip_prefix("$(")?.strip_suffix(')')?;
    let variable = container.env.iter().find(|variable| variable.name == name)?;

    variable.value_from.as_ref()?.secret_key_ref.as_ref()
}
