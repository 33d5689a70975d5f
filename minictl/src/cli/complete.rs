//! Dynamic shell completion for minictl. clap_complete handles commands, flags and files. This module adds kinds,
//! objects, containers, nodes and contexts, by querying the cluster that the partial command line selects.

use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Command, FromArgMatches};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use minictl_core::connection::config_file::ConfigFile;
use minictl_core::connection::{self, Connection, ConnectionArgs};
use minictl_core::targets::{self, SelectArgs};
use minictl_core::{pod_choice, rollouts};
use minipod_proto::Kind;
use minipod_proto::data_kinds::PLAN_KINDS;
use minipod_proto::v1::Pod;

use crate::cli::completion::COMPLETE_ENV_VAR;
use crate::machine::Machine;

/// How long a completion waits for the cluster before it gives up. It is short because the user is waiting.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Where the completion candidates of an argument come from.
#[derive(Debug, Clone, Copy)]
enum CompletionSource {
    Kinds,
    /// A kind and then names, or `KIND/NAME`.
    Targets,
    /// Like `Targets`, but only the kinds that `rollout` accepts.
    Rollouts,
    Names(Kind),
    /// Backup destinations (the directories or buckets that store backups). A namespace-scoped user may not list them
    /// as objects, so they need their own request.
    Destinations,
    BackupPlans,
    Containers,
    /// The services of the Compose files.
    ComposeServices,
    Contexts,
    LocalClusters,
}

/// Which values an argument takes. `id` is the argument's id in clap, and `command` the top-level command, such as
/// `get`.
fn values_of(command: &str, id: &str) -> Option<CompletionSource> {
    Some(match (command, id) {
        ("up", _) => return None,
        ("compose", "services" | "service_and_command") => CompletionSource::ComposeServices,
        ("compose", "project_name") => CompletionSource::Names(Kind::Namespace),
        (_, "targets" | "about") | ("label" | "annotate" | "taint", "words") => CompletionSource::Targets,
        (_, "pod" | "pods") => CompletionSource::Names(Kind::Pod),
        (_, "node" | "nodes") => CompletionSource::Names(Kind::Node),
        ("volume" | "backup", "claim" | "claims" | "exclude_claim") => {
            CompletionSource::Names(Kind::PersistentVolumeClaim)
        }
        ("backup", "destination" | "name") => CompletionSource::Destinations,
        ("alerts", "target") => CompletionSource::Names(Kind::AlarmTarget),
        ("alerts", "namespaces") => CompletionSource::Names(Kind::Namespace),
        ("backup", "plan") => CompletionSource::BackupPlans,
        ("backup", "namespaces" | "exclude_namespace" | "into_namespace") => CompletionSource::Names(Kind::Namespace),
        (_, "namespace") | ("gateway", "owner") => CompletionSource::Names(Kind::Namespace),
        (_, "container") | ("logs", "named") | ("debug", "target") => CompletionSource::Containers,
        (_, "context") | ("config", "name") => CompletionSource::Contexts,
        ("rollout", "object") => CompletionSource::Rollouts,
        ("auth", "resource") | ("explain", "path") => CompletionSource::Kinds,
        ("down", "clusters") => CompletionSource::LocalClusters,
        _ => return None,
    })
}

/// Prints the completions if a shell requested them. Returns whether this invocation was such a request.
pub(super) fn complete_if_requested(definition: fn() -> Command, words: &[OsString], machine: &dyn Machine) -> bool {
    if std::env::var_os(COMPLETE_ENV_VAR).is_none() {
        return false;
    }

    let words = join_flags(words);
    // The arguments are `minictl`, `--` and the user's command line. Most shells pass the index of the word at the
    // cursor. With fish, it is the last word.
    let line = words.get(2..).unwrap_or_default();
    let cursor = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|index| index.parse().ok());
    let typed = PartialCommandLine::read(definition(), line, cursor.unwrap_or(line.len().saturating_sub(1)));
    let typed = Arc::new(PartialCommandLine { local_clusters: machine.local_cluster_names(), ..typed });
    let command = || with_completers(definition(), "", &typed);
    let completer = CompleteEnv::with_factory(command).var(COMPLETE_ENV_VAR);

    // An error means that there is no completion. An error message would only disturb the user's command line.
    completer.try_complete(words.clone(), std::env::current_dir().ok().as_deref()).unwrap_or(true)
}

/// bash splits `--flag=value` into three words. This function replaces them by `--flag=value --flag value`, which means
/// the same and keeps the index of the word at the cursor.
fn join_flags(words: &[OsString]) -> Vec<OsString> {
    let mut words = words.to_vec();
    for at in 2..words.len() {
        if words[at - 1] == "=" && words[at - 2].to_string_lossy().starts_with("--") {
            let flag = words[at - 2].clone();
            words[at - 2] = [flag.as_os_str(), &words[at]].join(OsStr::new("="));
            words[at - 1] = flag;
        }
    }
    words
}

fn with_completers(command: Command, top: &str, typed: &Arc<PartialCommandLine>) -> Command {
    let command = command.mut_args(|argument| {
        let Some(values) = values_of(top, argument.get_id().as_str()) else { return argument };
        let typed = Arc::clone(typed);
        argument.add(ArgValueCompleter::new(move |start: &OsStr| {
            let start = start.to_string_lossy();
            let mut found = typed.values(values, &start).unwrap_or_default();
            // The shell inserts a candidate into the command line without quoting, and a role name can contain any
            // character, so only shell-safe names are offered.
            let is_plain = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/@".contains(c));
            found.retain(|word| word.starts_with(&*start) && is_plain(word));
            found.into_iter().map(CompletionCandidate::new).collect()
        }))
    });
    command.mut_subcommands(|sub| {
        let top = if top.is_empty() { sub.get_name() } else { top }.to_owned();
        with_completers(sub, &top, typed)
    })
}

/// The arguments that the user has already typed.
#[derive(Debug, Default)]
struct PartialCommandLine {
    connection: ConnectionArgs,
    /// The kinds and names of a command like `get`.
    targets: Vec<String>,
    pod: Option<String>,
    /// The arguments of `compose`, if that is the command.
    compose: Option<ArgMatches>,
    /// The clusters that `down` could name.
    local_clusters: Vec<String>,
}

impl PartialCommandLine {
    fn read(command: Command, line: &[OsString], cursor: usize) -> PartialCommandLine {
        // The flag just before the cursor is left out, because its value may still be missing.
        let is_open_flag = |at: usize, word: &OsStr| {
            at + 1 == cursor && word.to_str().is_some_and(|word| word.starts_with('-') && !word.contains('='))
        };
        let others = line.iter().enumerate().filter(|(at, word)| *at != cursor && !is_open_flag(*at, word));
        let parsed =
            command.ignore_errors(true).args_override_self(true).try_get_matches_from(others.map(|(_, word)| word));
        let Ok(matches) = parsed else { return PartialCommandLine::default() };
        let last =
            std::iter::successors(Some(&matches), |above| Some(above.subcommand()?.1)).last().unwrap_or(&matches);
        let texts = |id| last.try_get_many::<String>(id).ok().flatten().into_iter().flatten().cloned();
        PartialCommandLine {
            connection: ConnectionArgs::from_arg_matches(&matches).unwrap_or_default(),
            targets: texts("targets").chain(texts("words")).chain(texts("object")).collect(),
            pod: texts("pod").next(),
            compose: matches.subcommand_matches("compose").cloned(),
            local_clusters: Vec::new(),
        }
    }

    /// The possible values. `start` is the part of the word that the user has typed.
    fn values(&self, values: CompletionSource, start: &str) -> Option<Vec<String>> {
        let kind_of = |word: &str| Some(targets::parse(&[word.to_owned()]).ok()?.first()?.kind);
        match values {
            CompletionSource::Kinds => Some(Kind::ALL.iter().map(|kind| kind.plural().to_owned()).collect()),
            CompletionSource::Rollouts if self.targets.is_empty() && !start.contains('/') => {
                Some(rollouts::KINDS.iter().map(|kind| kind.name().to_ascii_lowercase()).collect())
            }
            CompletionSource::Rollouts => self.values(CompletionSource::Targets, start),
            CompletionSource::Targets => {
                match (start.split_once('/'), self.targets.first().filter(|word| !word.contains('/'))) {
                    (Some((kind, _)), _) => {
                        Some(self.names(kind_of(kind)?)?.iter().map(|name| format!("{kind}/{name}")).collect())
                    }
                    (None, Some(kind)) => Some(
                        self.names(kind_of(kind)?)?
                            .into_iter()
                            .filter(|name| !self.targets[1..].contains(name))
                            .collect(),
                    ),
                    (None, None) => self.values(CompletionSource::Kinds, start),
                }
            }
            CompletionSource::Names(_) if start.contains('/') => self.values(CompletionSource::Targets, start),
            CompletionSource::Names(kind) => self.names(kind),
            CompletionSource::Destinations => self.names(Kind::BackupDestination).or_else(|| {
                self.query_cluster(async |cluster| cluster.client.backup_destinations(&cluster.namespace).await.ok())
            }),
            CompletionSource::BackupPlans => {
                Some(PLAN_KINDS.into_iter().filter_map(|kind| self.names(kind)).flatten().collect())
            }
            CompletionSource::Containers => {
                let word = self.pod.as_deref()?;
                let pod: Pod = self.query_cluster(async |cluster| {
                    let name = pod_choice::name(cluster, word, None).await.ok()?;
                    cluster.client.get(&cluster.namespace, &name).await.ok()
                })?;
                let added = pod.spec().ephemeral_containers.iter().map(|container| container.name.clone());
                Some(pod.spec().all_containers().map(|container| container.name.clone()).chain(added).collect())
            }
            CompletionSource::ComposeServices => {
                minictl_compose::service_names(&self.connection, self.compose.as_ref()?)
            }
            CompletionSource::Contexts => {
                let file = ConfigFile::load(self.connection.config.as_deref()).ok()?;
                Some(file.contexts.into_iter().map(|context| context.name).collect())
            }
            CompletionSource::LocalClusters => Some(self.local_clusters.clone()),
        }
    }

    fn names(&self, kind: Kind) -> Option<Vec<String>> {
        let every = SelectArgs::default();
        let list = self
            .query_cluster(async |cluster| cluster.client.list_objects(kind, &every.query(cluster, kind)).await.ok());
        Some(list?.items.iter().map(|object| object.meta().name.clone()).collect())
    }

    fn query_cluster<T>(&self, request: impl AsyncFnOnce(&Connection) -> Option<T>) -> Option<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let answer = runtime.block_on(async {
            let cluster = connection::open_within(&self.connection, TIMEOUT).ok()?;
            tokio::time::timeout(TIMEOUT, request(&cluster)).await.ok()?
        });
        // Shuts down without waiting, because a thread may still be blocked in a DNS lookup.
        runtime.shutdown_background();
        answer
    }
}
