//! Translates a Compose service's process settings: image, command, environment, lifecycle hooks and shutdown. Values
//! that may be secret are collected in a map (`hidden`) and reach the container through a Secret.

use std::{collections::BTreeMap, time::Duration};

use minipod_compose_file::{ComposeService, LifecycleHook, Located};
use minipod_proto::{
    Kind, base64,
    names::{config_key, env_name},
    v1::{Container, EnvVar, EnvVarSource, ExecAction, LifecycleHandler, PodOs, SecretKeySelector},
};
use serde_json::json;
use sha2::Digest;

use crate::{
    diagnostics::Diagnostics,
    draft::{PodDraft, PodMember, ProjectDraft},
    health,
    local::PinnedImages,
    names::{label_of, short_hash},
};

/// Docker's default grace period between the stop signal and SIGKILL.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// Linux signal names in numeric order, starting at 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
                       TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// The name of a service's image.
pub(crate) fn image_name(namespace: &str, member: &PodMember) -> String {
    match &member.service.image {
        Some(image) => image.value.clone(),
        None => format!("minipod.local/{namespace}-{}", member.id),
    }
}

/// The container of a service, without its volumes, security context and limits.
pub(crate) fn container(
    draft: &mut ProjectDraft,
    member: &PodMember,
    images: &PinnedImages,
    pod: &mut PodDraft,
) -> Container {
    let service = member.service;
    let is_on = |flag: &Option<Located<bool>>| flag.as_ref().is_some_and(|flag| flag.value);
    let mut hidden = BTreeMap::new();
    let mut container = Container {
        name: member.id.clone(),
        tty: is_on(&service.tty),
        stdin: is_on(&service.stdin_open),
        ..program(draft, member, service, images, &mut hidden)
    };

    health::probes(draft, member, &mut container, &mut hidden);
    hooks(member, &mut container, &mut draft.diagnostics);
    stop(member, &mut container, pod, &mut draft.diagnostics);
    if is_on(&service.init) {
        // The pause container is then PID 1 and reaps orphaned processes.
        pod.spec.share_process_namespace = Some(true);
    }

    add_secret_env(draft, member, &hidden, &mut container, pod);
    container
}

/// The container of a `pre_start` step. `service` has the step's settings.
pub(crate) fn step_container(
    draft: &mut ProjectDraft,
    member: &PodMember,
    service: &ComposeService,
    name: String,
    images: &PinnedImages,
    pod: &mut PodDraft,
) -> Container {
    let mut hidden = BTreeMap::new();
    let mut container = Container { name, ..program(draft, member, service, images, &mut hidden) };

    add_secret_env(draft, member, &hidden, &mut container, pod);
    container
}

/// A container with only its image, command, environment and working directory.
fn program(
    draft: &mut ProjectDraft,
    member: &PodMember,
    service: &ComposeService,
    images: &PinnedImages,
    hidden: &mut BTreeMap<String, String>,
) -> Container {
    let working_dir = service.working_dir.clone().unwrap_or_default().value;
    let mut container = Container { working_dir, ..Container::default() };
    image(draft, member, service, images, &mut container);

    let keeps_plain_variables = draft.facts.services_with_plain_variables.contains(&member.id);
    let diagnostics = &mut draft.diagnostics;
    if let Some(directory) = service.working_dir.as_ref().filter(|directory| directory.from_variable) {
        let message = "the value of a variable stands in the workload, and not in a Secret";
        diagnostics.note(&directory.location, member.key("working_dir"), message);
    }

    for (name, value) in &service.environment {
        if env_name(name).is_err() {
            // A malformed `env_file` line can leave part of a secret in the name.
            diagnostics.refuse(
                &value.location,
                member.key("environment"),
                "want a name of printable ASCII without '='",
            );
        } else if value.from_variable || !keeps_plain_variables {
            hidden.insert(name.clone(), value.value.clone());
        } else {
            container.env.push(EnvVar { name: name.clone(), value: escape_dollars(&value.value), value_from: None });
        }
    }

    command(member, service, &mut container, hidden, diagnostics);
    container
}

fn image(
    draft: &mut ProjectDraft,
    member: &PodMember,
    service: &ComposeService,
    images: &PinnedImages,
    container: &mut Container,
) {
    let name = service.image.as_ref().map_or_else(|| image_name(&draft.namespace, member), |image| image.value.clone());
    let is_reference = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && !text.ends_with([':', '/', '@'])
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/:@[]".contains(&byte))
    };
    if let Some(image) = service.image.as_ref().filter(|image| !is_reference(&image.value)) {
        draft.diagnostics.want(image, member.key("image"), "the name of an image, such as nginx:1.27");
    }

    let pinned = images.get(&name).cloned();
    let policy = match service.pull_policy.as_ref().filter(|_| service.build.is_none() && pinned.is_none()) {
        // Docker pulls an image only if it is missing, even with the `latest` tag.
        None => "IfNotPresent",
        Some(policy) => match policy.value.as_str() {
            "always" => "Always",
            "never" => "Never",
            "missing" | "build" => "IfNotPresent",
            _ => {
                let reason = "a node pulls only an image that it lacks. Use `always`, or change the tag";
                draft.diagnostics.without_effect(&policy.location, member.key("pull_policy"), reason);
                "IfNotPresent"
            }
        },
    };
    (container.image, container.image_pull_policy) = (pinned.unwrap_or(name), policy.to_owned());
}

/// The node agent expands `$(NAME)` and `$$` in commands and values, but Docker does not.
fn escape_dollars(text: &str) -> String {
    if text.contains("$(") || text.contains("$$") { text.replace('$', "$$") } else { text.to_owned() }
}

/// If a command contains an interpolated value, its arguments go into `hidden` (a Secret), and the node agent expands
/// them again.
fn words(list: Option<&Located<Vec<String>>>, prefix: &str, hidden: &mut BTreeMap<String, String>) -> Vec<String> {
    let Some(list) = list else { return Vec::new() };
    if !list.from_variable {
        return list.value.iter().map(|word| escape_dollars(word)).collect();
    }
    let names: Vec<String> = (0..list.value.len()).map(|position| format!("{prefix}_{position}")).collect();
    hidden.extend(names.iter().cloned().zip(list.value.iter().cloned()));
    names.iter().map(|name| format!("$({name})")).collect()
}

/// Whether a shell would treat the word as a `NAME=VALUE` assignment.
fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    })
}

fn command(
    member: &PodMember,
    service: &ComposeService,
    container: &mut Container,
    hidden: &mut BTreeMap<String, String>,
    diagnostics: &mut Diagnostics,
) {
    let entrypoint = service.entrypoint.as_ref().filter(|list| !list.value.iter().all(String::is_empty));
    let (key, first) =
        if entrypoint.is_some() { ("entrypoint", entrypoint) } else { ("command", service.command.as_ref()) };
    if let Some(list) = first.filter(|list| list.value.first().is_some_and(|word| is_assignment(word))) {
        let message = "no shell runs this, so NAME=VALUE at its start sets no variable: move it to `environment`";
        diagnostics.note(&list.location, member.key(key), message);
    }

    let arguments = words(service.command.as_ref(), "MINIPOD_COMMAND", hidden);
    match &service.entrypoint {
        Some(entrypoint) if entrypoint.value.iter().all(String::is_empty) => {
            if arguments.is_empty() {
                let message = "a pod cannot drop the image's entrypoint and keep its command: add `command`";
                diagnostics.refuse(&entrypoint.location, member.key("entrypoint"), message);
            }
            container.command = arguments;
        }
        entrypoint => {
            if let (Some(command), None) = (service.command.as_ref().filter(|_| arguments.is_empty()), entrypoint) {
                let reason = "the image's command stays. Set `entrypoint` to drop it";
                diagnostics.without_effect(&command.location, member.key("command"), reason);
            }
            (container.command, container.args) = (words(entrypoint.as_ref(), "MINIPOD_ENTRYPOINT", hidden), arguments);
        }
    }
}

fn hooks(member: &PodMember, container: &mut Container, diagnostics: &mut Diagnostics) {
    if let Some(handler) = hook(&member.service.post_start, member.key("post_start"), diagnostics) {
        container.lifecycle.get_or_insert_default().post_start = Some(handler);
    }
    if let Some(handler) = hook(&member.service.pre_stop, member.key("pre_stop"), diagnostics) {
        container.lifecycle.get_or_insert_default().pre_stop = Some(handler);
    }
}

fn hook(hooks: &[Located<LifecycleHook>], key: String, diagnostics: &mut Diagnostics) -> Option<LifecycleHandler> {
    let first = hooks.first()?;
    if let Some(second) = hooks.get(1) {
        diagnostics.refuse(&second.location, &key, "a container has one such hook: join the commands with sh -c");
    }

    if first.value.user.is_some() || first.value.working_dir.is_some() {
        let message =
            "a hook has the container's user and directory: remove `user` and `working_dir`, or use a one-off service";
        diagnostics.refuse(&first.location, &key, message);
    }

    if first.from_variable {
        diagnostics.note(&first.location, key, health::VISIBLE_VARIABLE);
    }
    Some(LifecycleHandler { exec: Some(ExecAction { command: first.value.command.clone() }), ..Default::default() })
}

fn stop(member: &PodMember, container: &mut Container, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    let grace = member.service.stop_grace_period.as_ref().map_or(DEFAULT_GRACE, |grace| grace.value);
    let longest = &mut pod.spec.termination_grace_period_seconds;
    *longest = (*longest).max(Some(health::whole_seconds(grace).into()));
    let Some(signal) = &member.service.stop_signal else { return };
    let written = signal.value.to_ascii_uppercase();
    let written = written.strip_prefix("SIG").unwrap_or(&written);
    let mut known = SIGNALS.split_whitespace().zip(1_u8..);
    let found = known.find(|(name, number)| *name == written || written.parse() == Ok(*number));
    let Some(name) = found.map(|(name, _)| name).or(written.starts_with("RTM").then_some(written)) else {
        return diagnostics.want(signal, member.key("stop_signal"), "a signal such as SIGINT");
    };

    container.lifecycle.get_or_insert_default().stop_signal = format!("SIG{name}");
    // Kubernetes accepts a stop signal only if the pod sets `spec.os`.
    pod.spec.os = Some(PodOs { name: "linux".to_owned() });
}

/// Passes these environment variables to the container through a Secret.
fn add_secret_env(
    draft: &mut ProjectDraft,
    member: &PodMember,
    hidden: &BTreeMap<String, String>,
    container: &mut Container,
    pod: &mut PodDraft,
) {
    if hidden.is_empty() {
        return;
    }

    let secret = label_of(&[&container.name, "env"]);
    let mut data = BTreeMap::new();
    for (name, value) in hidden {
        let key = if config_key(name).is_ok() { name.clone() } else { short_hash(name, 16) };
        data.insert(key.clone(), base64::encode(value.as_bytes()));
        let secret_key_ref = Some(SecretKeySelector { name: secret.clone(), key, optional: None });
        let value_from = Some(Box::new(EnvVarSource { secret_key_ref, ..EnvVarSource::default() }));
        container.env.push(EnvVar { name: name.clone(), value: String::new(), value_from });
    }

    let fields = json!({"data": data});
    pod.contents.update(fields.to_string());
    draft.add_service_object(member, Kind::Secret, &secret, (&member.service.location, "environment"), fields);
}
