//! `label` and `annotate`: set or remove labels or annotations of objects.

use std::collections::BTreeMap;

use clap::{ArgAction, Args};
use minipod_client::HttpRequest;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde_json::{Map, Value, json};

use crate::args::DryRun;
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::objects;
use crate::resources::HttpResource;
use crate::targets::{self, SelectArgs};
use crate::view::text;

/// The arguments of `minictl label` and `annotate`.
#[derive(Debug, Args)]
pub struct LabelArgs {
    /// KIND NAME… or KIND/NAME…, then KEY=VALUE to set, KEY- to remove.
    #[arg(required = true, value_name = "KIND [NAME] KEY=VALUE")]
    pub words: Vec<String>,
    #[command(flatten)]
    pub(crate) select: SelectArgs,
    /// Select all resources of the given kind in the namespace.
    #[arg(long)]
    pub all: bool,
    /// Allow existing values to be overwritten.
    #[arg(long)]
    pub overwrite: bool,
    /// Print the labels or annotations.
    #[arg(long)]
    pub list: bool,
    /// Only print what would change.
    #[arg(long, value_enum, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: DryRun,
}

/// Which map in an object's metadata a command changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataMap {
    /// `metadata.labels`, which selectors use.
    Labels,
    /// `metadata.annotations`, which selectors ignore.
    Annotations,
}

impl MetadataMap {
    fn name(self) -> &'static str {
        if self == Self::Labels { "labels" } else { "annotations" }
    }

    fn map_of(self, object: &Object) -> &BTreeMap<String, String> {
        let meta = object.meta();
        if self == Self::Labels { &meta.labels } else { &meta.annotations }
    }

    fn past_verb(self) -> &'static str {
        if self == Self::Labels { "labeled" } else { "annotated" }
    }
}

/// Keys with their new values. `None` removes the key.
type Changes = Vec<(String, Option<String>)>;

/// Changes or prints the labels or annotations of the chosen objects.
pub async fn run(connection: &Connection, options: &LabelArgs, field: MetadataMap) -> Result<(), CliError> {
    let (targets, changes) = split(&options.words)?;
    if changes.is_empty() && !options.list {
        let command = if field == MetadataMap::Labels { "label" } else { "annotate" };
        let hint = format!("minictl {command} pod NAME KEY=VALUE; KEY- removes it");
        return Err(CliError::usage("there is nothing to change", hint));
    }

    let objects = choose(connection, options, &targets).await?;
    // All patches are computed before the first is sent. So if one object would need `--overwrite`, no object is
    // changed.
    let patches = objects.iter().map(|object| patch(object, field, &changes, options.overwrite));
    let patches = patches.collect::<Result<Vec<_>, _>>()?;

    for (object, patch) in objects.iter().zip(patches) {
        let kind = object.kind_of().unwrap_or(Kind::Pod);
        let meta = object.meta();
        let name = objects::name(object);
        let mut now = field.map_of(object).clone();
        match patch {
            Some(patch) if !options.dry_run.is_on() => {
                let changed =
                    connection.client.patch_object(kind, &meta.namespace, &meta.name, &patch.to_string()).await?;
                now.clone_from(field.map_of(&changed));
                print(&format!("{name} {}\n", field.past_verb()))?;
            }
            Some(patch) => {
                if options.dry_run == DryRun::Server {
                    try_patch(connection, kind, object, &patch).await?;
                }
                print(&format!("{name} {} (dry run)\n", field.past_verb()))?;
            }
            None if options.list => {}
            None => print(&format!("{name} not {}\n", field.past_verb()))?,
        }

        if options.list {
            now.iter().try_for_each(|(key, value)| print(&format!("{}\n", text::line(&format!("{key}={value}")))))?;
        }
    }

    Ok(())
}

/// Validates a patch on the server. Only the Kubernetes HTTP API has a dry run that needs just the `patch` verb.
async fn try_patch(connection: &Connection, kind: Kind, object: &Object, patch: &Value) -> Result<(), CliError> {
    let resource = HttpResource::of(kind);
    let meta = object.meta();
    let path = resource.path(&meta.namespace, &meta.name, &[("dryRun", "All")]);
    let body = patch.to_string();
    let request = HttpRequest { method: "PATCH", path, media_type: "application/merge-patch+json", body };
    resource.send(connection, "patch", &meta.name, &request).await?;
    Ok(())
}

/// Separates targets from changes. A change has an equals sign or ends in a dash, which no object's name does.
fn split(words: &[String]) -> Result<(Vec<String>, Changes), CliError> {
    let is_change = |word: &&String| word.contains('=') || word.ends_with('-');
    let (changes, targets): (Vec<&String>, Vec<&String>) = words.iter().partition(is_change);
    let change = |word: &String| match word.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), Some(value.to_owned()))),
        None if word.len() > 1 => Ok((word.trim_end_matches('-').to_owned(), None)),
        _ => Err(CliError::usage(format!("{word:?} has no key"), "KEY=VALUE sets it, KEY- removes it")),
    };
    let changes = changes.into_iter().map(change).collect::<Result<_, _>>()?;
    Ok((targets.into_iter().cloned().collect(), changes))
}

/// The merge patch for an object. `None` if nothing changes. Fails if a key already has a different value and
/// `overwrite` is false.
fn patch(object: &Object, field: MetadataMap, changes: &Changes, overwrite: bool) -> Result<Option<Value>, CliError> {
    let present = field.map_of(object);
    let mut map = Map::new();
    for (key, wanted) in changes {
        match (present.get(key), wanted) {
            (Some(now), Some(wanted)) if now == wanted => {}
            (Some(now), Some(_)) if !overwrite => {
                let message = format!("{} {key:?} is {now:?} already", object.meta().name);
                return Err(CliError::usage(message, "say --overwrite to change it; nothing was changed"));
            }
            (None, None) => {}
            (_, wanted) => {
                map.insert(key.clone(), wanted.clone().map_or(Value::Null, Value::String));
            }
        }
    }

    Ok((!map.is_empty()).then(|| json!({"metadata": {field.name(): map}})))
}

/// The objects given by name or by selector.
async fn choose(connection: &Connection, options: &LabelArgs, targets: &[String]) -> Result<Vec<Object>, CliError> {
    let mut objects = Vec::new();
    for chosen in targets::choose(connection, targets, &options.select, options.all).await? {
        objects.push(chosen.read(connection).await?);
    }
    if objects.is_empty() {
        print_stderr!("nothing is selected");
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;
    use minipod_proto::v1::Pod;

    use super::*;

    #[test]
    fn label_change_cases() {
        let mut pod = Pod::default();
        pod.meta_mut().labels =
            [("app", "web"), ("tier", "front")].map(|(key, value)| (key.into(), value.into())).into();
        let pod = Object::from(pod);
        for (words, overwrite, expected) in [
            ("pod a new=x", false, r#"{"metadata":{"labels":{"new":"x"}}}"#),
            ("pod a app=web", false, "nothing"),
            ("pod a app=db", false, "error"),
            ("pod a app=db", true, r#"{"metadata":{"labels":{"app":"db"}}}"#),
            ("pod a app- none-", false, r#"{"metadata":{"labels":{"app":null}}}"#),
            ("pod a empty=", false, r#"{"metadata":{"labels":{"empty":""}}}"#),
            ("pod a =x", false, "error"),
            ("pod a -", false, "error"),
        ] {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let patch = split(&words).and_then(|(targets, changes)| {
                assert_eq!(targets, ["pod", "a"]);
                patch(&pod, MetadataMap::Labels, &changes, overwrite)
            });
            let shown = patch.map(|patch| patch.map_or("nothing".to_owned(), |patch| patch.to_string()));
            assert_eq!(shown.unwrap_or_else(|_| "error".to_owned()), expected, "{words:?}");
        }
    }
}
