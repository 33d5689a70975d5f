//! For `minictl compose down`: decides whether invalid Compose files still reliably declare their volumes. No I/O.

use minipod_compose_file::{ComposeProblems, ComposeProject};

/// Top-level keys that have no effect on volumes.
const HARMLESS_SECTIONS: &[&str] = &["configs", "networks", "secrets"];
/// Service keys that often depend on environment variables or other files, and have no effect on volumes. An unknown
/// key is never harmless: it may be a misspelled `profiles`.
const HARMLESS_SERVICE_KEYS: &[&str] = &[
    "build",
    "command",
    "configs",
    "container_name",
    "cpus",
    "depends_on",
    "deploy",
    "entrypoint",
    "env_file",
    "environment",
    "expose",
    "extra_hosts",
    "healthcheck",
    "hostname",
    "image",
    "label_file",
    "labels",
    "logging",
    "mem_limit",
    "networks",
    "ports",
    "restart",
    "secrets",
    "user",
    "working_dir",
    "x-minipod",
];

/// Whether correcting the errors would leave the project's volumes as they are.
pub fn are_volumes_certain(project: &ComposeProject, problems: &ComposeProblems) -> bool {
    !project.services.is_empty() && problems.0.iter().all(|problem| is_harmless(project, &problem.key))
}

/// `path` is a dot-separated key path. An error in an extension is also reported in each service that uses it.
fn is_harmless(project: &ComposeProject, path: &str) -> bool {
    let (section, below) = path.split_once('.').unwrap_or((path, ""));
    if section != "services" {
        return section.starts_with("x-") || HARMLESS_SECTIONS.contains(&section);
    }

    // A service name can contain dots, so the path may match several services.
    let names = project.services.keys().chain(&project.inactive_services);
    let keys: Vec<&str> = names.filter_map(|name| key_of_service(below, name)).collect();

    !keys.is_empty() && keys.iter().all(|key| HARMLESS_SERVICE_KEYS.contains(key))
}

/// The key that follows the service's name in `path`. It is empty if the path means the whole service.
fn key_of_service<'a>(path: &'a str, service: &str) -> Option<&'a str> {
    match path.strip_prefix(service)? {
        "" => Some(""),
        rest => rest.strip_prefix('.')?.split('.').next(),
    }
}
