//! `patch`: changes a part of an object.

use std::io::Read;
use std::path::Path;

use clap::{ArgAction, Args, ValueEnum};
use minipod_proto::Kind;
use minipod_proto::manifest::{self, Problem, Problems};
use minipod_proto::v1::Object;
use serde_json::Value;

use crate::args::{Format, dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{self, print};
use crate::error::{CliError, INLINE_PATCH};
use crate::manifests::encoding;
use crate::targets::{self, Target};
use crate::{objects, waiting};

/// The arguments of `minictl patch`.
#[derive(Debug, Args)]
pub struct PatchArgs {
    /// Resource to patch: KIND NAME or KIND/NAME.
    #[arg(required = true, value_name = "KIND NAME")]
    pub targets: Vec<String>,
    /// Patch to apply, as JSON or YAML, such as {"metadata":{"labels":{"tier":"web"}}}.
    #[arg(short, long, value_name = "PATCH", required_unless_present = "patch_file")]
    pub patch: Option<String>,
    /// Read the patch from a file; - for stdin.
    #[arg(long, value_name = "FILE", conflicts_with = "patch")]
    pub(crate) patch_file: Option<String>,
    /// Patch type.
    #[arg(long = "type", value_enum, default_value_t = PatchType::Strategic)]
    pub kind: PatchType,
    /// Output format [default: one line].
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Validate the request on the server without persisting it.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// The kind of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PatchType {
    /// Strategic merge patch: lists such as containers, volumes and env are merged by name.
    Strategic,
    /// JSON merge patch (RFC 7386): lists are replaced entirely.
    Merge,
    /// JSON patch (RFC 6902): a list of add, remove, replace, move, copy and test operations.
    Json,
}

/// Applies a patch to an object.
pub async fn run(connection: &Connection, options: &PatchArgs) -> Result<(), CliError> {
    let targets = targets::parse(&options.targets)?;
    let (kind, name) = match targets.as_slice() {
        [Target { kind, names }] if names.len() == 1 => (*kind, &names[0]),
        _ => return Err(CliError::usage("a patch is for one object", "minictl patch pod NAME -p PATCH")),
    };

    let (source_name, text) = read(options)?;
    let wrong = |problems: Problems| CliError::Manifest { source_name: source_name.clone(), problems };
    let patch: Value = manifest::parse_value(&text).map_err(wrong)?;
    let update = async || {
        let live = connection.get(kind, name).await?;
        // The patched object keeps the resourceVersion that was read. The server rejects the update if another client
        // has changed the object in the meantime.
        let patched = patched(kind, &live, options.kind, &patch).map_err(wrong)?;
        Ok((connection.client.update_object(patched, options.dry_run).await?, live))
    };
    let (updated, live) = waiting::retry_on_conflict(update).await?;
    if let Some(format) = &options.output {
        return console::print_object(format, &updated);
    }

    let is_unchanged = updated.meta().resource_version == live.meta().resource_version;
    let remark = if is_unchanged && !options.dry_run { " (no change)" } else { dry_run_note(options.dry_run) };
    print(&format!("{} patched{remark}\n", objects::name(&updated)))
}

/// Reads the patch. Returns the name of its source, for error messages, and its text.
fn read(options: &PatchArgs) -> Result<(String, String), CliError> {
    match (&options.patch, options.patch_file.as_deref()) {
        (Some(patch), _) => Ok((INLINE_PATCH.to_owned(), patch.clone())),
        (None, Some("-") | None) => {
            let name = "standard input".to_owned();
            let mut bytes = Vec::new();
            std::io::stdin().lock().read_to_end(&mut bytes).map_err(CliError::file("read", "-"))?;
            let text = encoding::decode_named(&name, &bytes)?;
            Ok((name, text))
        }
        (None, Some(file)) => Ok((file.to_owned(), encoding::read(Path::new(file))?)),
    }
}

/// The object after a patch.
fn patched(kind: Kind, live: &Object, patch_type: PatchType, patch: &Value) -> Result<Object, Problems> {
    let wrong = |text: String| Problems::from(Problem::new("", text));
    let mut json = objects::json(live);
    match patch_type {
        PatchType::Json => apply_operations(&mut json, patch).map_err(wrong)?,
        _ if !patch.is_object() => return Err(wrong("the patch is no JSON object".to_owned())),
        PatchType::Merge => json_patch::merge(&mut json, patch),
        PatchType::Strategic => json = objects::strategic_patch(kind, json, patch.clone()).map_err(wrong)?,
    }

    for (name, expected) in [("apiVersion", kind.api_version()), ("kind", kind.name())] {
        if json[name] != expected {
            return Err(Problem::new(name, format!("cannot be changed by a patch: want {expected}")).into());
        }
    }
    manifest::from_request(kind, json)
}

/// Applies a JSON patch (RFC 6902): all operations or none.
fn apply_operations(json: &mut Value, patch: &Value) -> Result<(), String> {
    let operations = serde_json::from_value::<json_patch::Patch>(patch.clone()).map_err(|error| {
        let example = r#"[{"op": "add", "path": "/metadata/labels/tier", "value": "web"}]"#;
        format!("want a list of operations such as {example}: {error}")
    })?;
    json_patch::patch(json, &operations).map_err(|error| error.to_string())
}
