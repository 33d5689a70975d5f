//! Reads a Compose service: its image, process settings and dependencies.

use super::{
    environment,
    field::{FieldReader, MapReader, last_of_each},
    image_build::read_build,
    mounts::read_mounts,
    networking::read_networking,
    resources::read_resources,
};
use crate::{
    model::{
        ComposeService, DependencyCondition, HealthTest, Healthcheck, LifecycleHook, Located, ServiceDependency,
        StartStep,
    },
    syntax::words,
    tree::{YamlNode, YamlValue},
};

/// `is_active` says whether a service with these profiles is active.
pub(super) fn read_service(fields: &MapReader, is_active: &dyn Fn(&[String]) -> bool) -> ComposeService {
    let node = fields.field.node;
    let profiles = last_of_each(fields.list("profiles", &FieldReader::text), Clone::clone);
    let profiles: Vec<String> = profiles.into_iter().map(|profile| profile.value).collect();
    let is_active = is_active(&profiles);
    let mut service = ComposeService {
        location: node.location(),
        image: fields.text("image"),
        build: fields.located("build", &|build| build.fields(|build| read_build(build, &node.origin.directory))),
        pull_policy: fields.located("pull_policy", &pull_policy),
        platform: fields.text("platform"),
        profiles,
        command: fields.located("command", &command),
        entrypoint: fields.located("entrypoint", &command),
        written_command: node.get("command").and_then(written_command),
        written_entrypoint: node.get("entrypoint").and_then(written_command),
        environment: environment::environment(fields, is_active),
        working_dir: fields.text("working_dir"),
        user: fields.text("user"),
        group_add: fields.texts("group_add"),
        init: fields.located("init", &FieldReader::flag),
        tty: fields.located("tty", &FieldReader::flag),
        stdin_open: fields.located("stdin_open", &FieldReader::flag),
        stop_signal: fields.text("stop_signal"),
        stop_grace_period: fields.located("stop_grace_period", &FieldReader::duration),
        pre_start: fields.list("pre_start", &|step| step.fields(|step| Some(start_step(step)))),
        post_start: fields.list("post_start", &|hook| hook.fields(lifecycle_hook)),
        pre_stop: fields.list("pre_stop", &|hook| hook.fields(lifecycle_hook)),
        healthcheck: fields.located("healthcheck", &|check| check.fields(healthcheck)),
        privileged: fields.located("privileged", &FieldReader::flag),
        read_only: fields.located("read_only", &FieldReader::flag),
        cap_add: fields.texts("cap_add"),
        cap_drop: fields.texts("cap_drop"),
        security_opt: fields.texts("security_opt"),
        sysctls: fields.pairs("sysctls"),
        pid: fields.text("pid"),
        ipc: fields.text("ipc"),
        labels: environment::labels(fields, is_active),
        annotations: fields.pairs("annotations"),
        minipod: fields.minipod(),
        ..ComposeService::default()
    };
    read_networking(fields, &mut service);
    read_mounts(fields, &mut service);
    read_resources(fields, &mut service);
    for (name, field) in fields.entries("depends_on") {
        service.depends_on.extend(field.fields(dependency).map(|entry| (name.to_owned(), field.node.located(entry))));
    }

    add_implied_dependencies(&mut service);
    // Already resolved. Looking it up registers it as a known key for the spelling hints.
    fields.get("extends");

    // If errors were reported, a null value means that its interpolation failed.
    let has_failed = node.get("image").is_some_and(|image| image.is_null()) && fields.field.owner.loading.has_errors();
    if is_active
        && service.image.is_none()
        && !has_failed
        && node.get("build").or(node.get("provider")).is_none_or(|key| key.is_null())
    {
        fields.get("image").as_ref().unwrap_or(&fields.field).report("want an image, or the key build");
    }

    service.untyped = fields.untyped();
    service
}

fn pull_policy(field: &FieldReader) -> Option<String> {
    match field.node.text() {
        Some("if_not_present") => Some("missing".to_owned()),
        Some(interval) if interval.starts_with("every_") => Some(interval.to_owned()),
        _ => field.one_of(&["always", "never", "missing", "build", "refresh", "daily", "weekly"]),
    }
}

/// A command may contain a password, so messages never show it.
fn command(field: &FieldReader) -> Option<Vec<String>> {
    let Some(text) = field.node.text() else { return arguments(field) };
    let split = words::split(text).map_or_else(|want| field.fail(format!("want {want}")), Some)?;
    if let Some(operator) = split.ended_at {
        field.warn(format!(
            "no shell runs this command, so it ends before its first {operator}; write sh -c '...' for a shell"
        ));
    }
    Some(split.words)
}

/// A command before interpolation. `None` if no variable has contributed to it.
fn written_command(command: &YamlNode) -> Option<String> {
    let nodes = match &command.value {
        YamlValue::List(items) => items.as_slice(),
        _ => std::slice::from_ref(command),
    };

    let mut words = Vec::new();
    for node in nodes {
        words.push(if node.variable.is_some() { node.written.as_deref()? } else { node.text()? }.trim());
    }
    nodes.iter().any(|node| node.variable.is_some()).then(|| words.join(" "))
}

fn arguments(field: &FieldReader) -> Option<Vec<String>> {
    if let YamlValue::List(items) = &field.node.value
        && items.iter().any(|item| item.is_null())
        && !field.owner.loading.has_errors()
    {
        return field
            .fail("found an item without a value, want \"\" for an empty argument, and quotes around null and ~");
    }
    let words: Vec<_> = field.items().iter().map(FieldReader::text).collect();
    words.into_iter().collect()
}

fn start_step(fields: &MapReader) -> StartStep {
    let variables = environment::variables(fields, "environment");

    StartStep {
        image: fields.text("image"),
        command: fields.located("command", &command),
        entrypoint: fields.located("entrypoint", &command),
        user: fields.text("user"),
        working_dir: fields.text("working_dir"),
        environment: variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        privileged: fields.is_set("privileged"),
        per_replica: fields.is_set("per_replica"),
    }
}

fn lifecycle_hook(fields: &MapReader) -> Option<LifecycleHook> {
    let user = fields.value("user", &FieldReader::non_empty_text);
    let working_dir = fields.value("working_dir", &FieldReader::non_empty_text);
    Some(LifecycleHook { command: command(&fields.required("command")?)?, user, working_dir })
}

fn healthcheck(fields: &MapReader) -> Option<Healthcheck> {
    let duration = |key| fields.value(key, &FieldReader::duration).filter(|duration| !duration.is_zero());
    let test = fields.value("test", &health_test).unwrap_or_default();
    Some(Healthcheck {
        test: if fields.is_set("disable") { HealthTest::Disabled } else { test },
        interval: duration("interval"),
        timeout: duration("timeout"),
        start_period: duration("start_period"),
        start_interval: duration("start_interval"),
        retries: fields.value("retries", &FieldReader::count).filter(|retries| *retries > 0),
    })
}

fn health_test(field: &FieldReader) -> Option<HealthTest> {
    if let Some(script) = field.node.text() {
        return Some(HealthTest::Shell(vec![script.to_owned()]));
    }

    let words = arguments(field)?;
    match words.split_first().map(|(kind, rest)| (kind.as_str(), rest)) {
        None => Some(HealthTest::OfImage),
        Some(("NONE", _)) => Some(HealthTest::Disabled),
        Some(("CMD", rest @ [_, ..])) => Some(HealthTest::Command(rest.to_vec())),
        Some(("CMD-SHELL", rest @ [_, ..])) => Some(HealthTest::Shell(rest.to_vec())),
        Some(_) => field.fail("want CMD or CMD-SHELL and then a command, or NONE, such as [CMD, pg_isready]"),
    }
}

fn dependency(fields: &MapReader) -> Option<ServiceDependency> {
    const CONDITIONS: [&str; 3] = ["service_started", "service_healthy", "service_completed_successfully"];
    let condition = match fields.value("condition", &|condition| condition.one_of(&CONDITIONS)).as_deref() {
        Some("service_healthy") => DependencyCondition::Healthy,
        Some("service_completed_successfully") => DependencyCondition::CompletedSuccessfully,
        _ => DependencyCondition::Started,
    };
    let required = fields.value("required", &FieldReader::flag).unwrap_or(true);
    Some(ServiceDependency { condition, required, restart: fields.is_set("restart"), is_implied: false })
}

fn add_implied_dependencies(service: &mut ComposeService) {
    let linked =
        service.links.iter().map(|link| (link.value.service.as_str(), &link.location, link.from_variable, true));
    let namespaces = [&service.network_mode, &service.ipc, &service.pid].into_iter().flatten();
    let joined = namespaces
        .filter_map(|mode| Some((mode.value.strip_prefix("service:")?, &mode.location, mode.from_variable, true)));
    let lenders = service.volumes_from.iter().filter(|from| !from.value.starts_with("container:"));
    let lenders =
        lenders.filter_map(|from| Some((from.value.split(':').next()?, &from.location, from.from_variable, false)));
    for (name, location, from_variable, restart) in linked.chain(joined).chain(lenders) {
        let value =
            ServiceDependency { condition: DependencyCondition::Started, required: true, restart, is_implied: true };
        service.depends_on.entry(name.to_owned()).or_insert(Located {
            value,
            location: location.clone(),
            from_variable,
        });
    }
}
