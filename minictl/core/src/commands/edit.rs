//! `edit`: opens objects in the user's editor and sends the changes.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use minipod_proto::v1::{Object, Pod, PodSidecar};
use minipod_proto::{Kind, manifest};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::connection::Connection;
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use crate::manifests::encoding;
use crate::objects;
use crate::targets::{self, ChosenObject, SelectArgs};
use crate::view::injected_sidecars;

/// The arguments of `minictl edit`.
#[derive(Debug, Args)]
pub struct EditArgs {
    /// Resources to edit: KIND NAME… or KIND/NAME….
    #[arg(required = true, value_name = "KIND NAME")]
    pub targets: Vec<String>,
}

/// Edits the objects one after the other.
pub async fn run(connection: &Connection, options: &EditArgs) -> Result<(), CliError> {
    let chosen = targets::choose(connection, &options.targets, &SelectArgs::default(), false).await?;
    for ChosenObject { kind, namespace, name, .. } in chosen {
        let live = connection.client.get_object(kind, &namespace, &name).await?;
        let before = content(&live);
        let text = manifest::value_to_yaml(before.clone());
        let path = draft(&live.meta().name, &text)?;

        // Some editors use Ctrl-C as a normal key. The terminal then sends an interrupt to minictl too, which must not
        // exit before the editor.
        let _caught = [SignalKind::interrupt(), SignalKind::quit()].map(signal);
        run_editor(&path, &text)?;
        let text = encoding::read(&path)?;

        // If the server or the parser rejects the text, the file is not deleted: it may hold an hour of work.
        let refused = |why: String| {
            let path = path.display();
            // The hint suggests `--force` only for pods: with other kinds it could delete data.
            let force = if kind == Kind::Pod { "; --force makes the pod anew" } else { "" };
            let hint = format!("correct it, then: minictl replace -f {path}{force}");
            CliError::usage(format!("{path}: {why}"), hint)
        };
        let after = manifest::parse(&text).map_err(|problems| refused(problems.to_string()))?;
        let patch = match after.as_slice() {
            [] => None,
            [after] => objects::merge_patch(&before, &content(after)),
            more => return Err(refused(format!("found {} objects, want one", more.len()))),
        };

        if let Some((live, edited)) = live.as_pod().zip(after.first().and_then(Object::as_pod)) {
            for title in edited_sidecars(live, edited).map(injected_sidecars::title) {
                print_warning!("the {title} stays as it is: edit its Sidecar instead");
            }
        }

        match patch {
            None => print_stderr!("{} stays as it is", objects::name(&live)),
            Some(patch) => {
                // The patch contains only the user's edits, so it preserves concurrent changes by others.
                let patched = connection.client.patch_object(kind, &namespace, &name, &patch.to_string()).await;
                patched.map_err(|error| refused(error.to_string()))?;
                print(&format!("{} edited\n", objects::name(&live)))?;
            }
        }
        std::fs::remove_file(&path).map_err(CliError::file("remove", &path))?;
    }

    Ok(())
}

/// The injected sidecars (`helpers` in the API) whose containers the user has changed or removed. The API server
/// ignores these changes.
fn edited_sidecars<'a>(live: &'a Pod, edited: &'a Pod) -> impl Iterator<Item = &'a PodSidecar> {
    let container = |pod: &Pod, name: &str| serde_json::to_value(pod.spec().container(name)).ok();
    live.spec().current_helpers().filter(move |it| container(live, it.name()) != container(edited, it.name()))
}

/// The parts of an object that a user may change. The uid stays in the text, so that a later `minictl replace -f FILE`
/// cannot overwrite another object with the same name.
fn content(object: &Object) -> Value {
    let mut json = objects::json(object);
    objects::remove_field(&mut json, &["status"]);
    for owned_by_server in ["resourceVersion", "generation", "creationTimestamp"] {
        objects::remove_field(&mut json, &["metadata", owned_by_server]);
    }
    json
}

/// Writes the text to a new temporary file that only this user can read, because it may be a Secret.
fn draft(name: &str, text: &str) -> Result<PathBuf, CliError> {
    let path = std::env::temp_dir().join(format!("minictl-{name}-{}.yaml", std::process::id()));
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = file.map_err(CliError::file("create", &path))?;
    file.write_all(text.as_bytes()).map_err(CliError::file("write", &path))?;
    Ok(path)
}

/// Runs the editor on the file, and waits until it exits. `draft` is the file's original content.
fn run_editor(path: &Path, draft: &str) -> Result<(), CliError> {
    let set = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let editor = ["KUBE_EDITOR", "VISUAL", "EDITOR"].into_iter().find_map(set).unwrap_or_else(|| "vi".to_owned());

    // A shell starts the editor, because the environment variable may include arguments. The trap keeps an interrupt
    // from killing the shell, so the shell keeps waiting for the editor.
    let script = format!("trap : INT QUIT; {editor} \"$1\"");
    let status = Command::new("sh").arg("-c").arg(script).arg("sh").arg(path).status();
    let status = status.map_err(CliError::file("start a shell for", path))?;
    if status.success() {
        return Ok(());
    }

    let message = format!("{editor}: {status}");
    if std::fs::read_to_string(path).is_ok_and(|text| text != draft) {
        let hint = format!("nothing was changed; what was written is in {}", path.display());
        return Err(CliError::usage(message, hint));
    }

    // The editor failed and the file is unchanged, so deleting it loses no work.
    std::fs::remove_file(path).map_err(CliError::file("remove", path))?;
    Err(CliError::usage(message, "nothing was changed; EDITOR names another editor"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_edit_of_an_injected_sidecar_is_noticed() {
        let live = injected_sidecars::fixture::pod_with_overlapping_sidecars();
        let mut edited = live.clone();
        edited.spec_mut().containers[0].image = "other".into();
        assert_eq!(edited_sidecars(&live, &edited).count(), 0);
        edited.spec_mut().init_containers[0].image = "other".into();
        assert_eq!(edited_sidecars(&live, &edited).count(), 1);
    }

    #[test]
    fn a_patch_says_what_was_edited() {
        let before = json!({"data": {"a": "1", "b": "2"}, "list": [1, 2]});
        for (after, patch) in [
            (before.clone(), None),
            (json!({"data": {"a": "1", "c": "3"}, "list": [1, 2]}), Some(json!({"data": {"b": null, "c": "3"}}))),
            (json!({"data": {"a": "1", "b": "2"}, "list": [2]}), Some(json!({"list": [2]}))),
            (json!({"list": [1, 2]}), Some(json!({"data": null}))),
        ] {
            assert_eq!(objects::merge_patch(&before, &after), patch, "{after}");
        }
    }
}
