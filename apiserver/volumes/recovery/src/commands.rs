//! The `minictl` command lines that close gaps. Words in capitals are placeholders.

use minipod_identity::rbac::shell_quote;
use minipod_proto::data_kinds::scope_option;

/// Every night at 3:00.
const SCHEDULE: &str = "0 3 * * *";

/// A command line with these arguments, quoted for a shell.
pub(crate) fn minictl(arguments: &[&str]) -> String {
    let words: Vec<_> = arguments.iter().map(|argument| shell_quote(argument)).collect();

    format!("minictl {}", words.join(" "))
}

/// Defines a destination: a directory on `node`, or else a bucket.
pub(crate) fn define_destination(name: &str, node: Option<&str>) -> String {
    match node {
        Some(node) => format!("minictl backup destination {name} --directory {node}:/PATH"),
        None => format!("minictl backup destination {name} --s3 https://HOST/BUCKET"),
    }
}

/// In this function and the next two, the empty namespace means the whole cluster.
pub(crate) fn back_up(destination: &str, namespace: &str) -> String {
    format!("minictl backup create --to {destination} {}", scope_option(namespace))
}

pub(crate) fn schedule(plan: &str, destination: &str, namespace: &str) -> String {
    format!("minictl backup create {plan} --to {destination} {} --schedule '{SCHEDULE}'", scope_option(namespace))
}

pub(crate) fn print_password(destination: &str, namespace: &str) -> String {
    format!("minictl backup password --from {destination} {}", scope_option(namespace))
}

/// `wanted`, or else the first of `wanted-2`, `wanted-3` and so on that is free. A command with a taken name would
/// change the existing object.
pub(crate) fn free_name(wanted: &str, taken: &[&str]) -> String {
    let numbered = (2..taken.len() + 2).map(|number| format!("{wanted}-{number}"));
    let mut candidates = std::iter::once(wanted.to_owned()).chain(numbered);

    candidates.find(|name| !taken.contains(&name.as_str())).unwrap_or_default()
}
