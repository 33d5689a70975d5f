//! The result of `up --dry-run` and `down --dry-run`: what the command would do, as text or JSON.

use minictl_core::args::JsonArgs;
use minictl_core::console::{print, print_json, print_note};
use minictl_core::error::CliError;
use minictl_core::objects;
use minictl_core::view::text;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde::Serialize;

use super::record;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum PreviewAction {
    /// A step that is no change to one of the project's objects, such as a build or an upload.
    Prepare,
    /// A port or a route stops answering.
    Close,
    Create,
    /// An object changes, and no pod restarts because of that.
    Update,
    /// A workload gets new pods, or an object is deleted and created again.
    Replace,
    /// A stopped service runs again.
    Start,
    /// A service no longer sees the data that it has at a path.
    Empty,
    /// A port or a route begins to answer.
    Open,
    Delete,
}

impl PreviewAction {
    fn word(self) -> &'static str {
        match self {
            PreviewAction::Prepare => "prepare",
            PreviewAction::Close => "close",
            PreviewAction::Create => "create",
            PreviewAction::Update => "update",
            PreviewAction::Replace => "replace",
            PreviewAction::Start => "start",
            PreviewAction::Empty => "empty",
            PreviewAction::Open => "open",
            PreviewAction::Delete => "delete",
        }
    }
}

#[derive(Debug, Serialize)]
pub struct PreviewStep {
    action: PreviewAction,
    /// Such as `deployment/web`. Empty for [`PreviewAction::Prepare`].
    object: String,
    /// What changes, or why. It never has the value of a variable or the content of a file.
    detail: String,
}

impl std::fmt::Display for PreviewStep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.object.is_empty() || self.detail.is_empty() { "" } else { ": " };
        write!(f, "{:<7} {}{separator}{}", self.action.word(), self.object, self.detail)
    }
}

#[derive(Debug, Default, Serialize)]
pub struct Preview {
    pub steps: Vec<PreviewStep>,
}

impl Preview {
    pub fn add(&mut self, action: PreviewAction, object: impl Into<String>, detail: impl Into<String>) {
        self.steps.push(PreviewStep { action, object: object.into(), detail: detail.into() });
    }

    /// Adds the deletion of an object, and the ports that close with it.
    pub fn add_deletion(&mut self, object: &Object) {
        for opening in record::openings(object) {
            self.add(PreviewAction::Close, objects::name(object), opening);
        }

        let holds_data = object.kind_of() == Some(Kind::PersistentVolumeClaim);
        self.add(PreviewAction::Delete, objects::name(object), if holds_data { "with its data" } else { "" });
    }

    pub fn print(&self, output: JsonArgs) -> Result<(), CliError> {
        if output.is_json() {
            return print_json(self);
        }

        for step in &self.steps {
            print(&format!("{}\n", text::line(&step.to_string())))?;
        }
        if self.steps.is_empty() {
            print_note!("dry run: there is nothing to change");
        } else {
            print_note!("dry run: nothing was changed");
        }
        Ok(())
    }
}
