//! Tips for commands that users know from Docker, and that minictl does not have.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

const LIST_TIP: &str = "to list pods: minictl get pods";

/// If the error is about `ps`, `ls` or `list`, replaces clap's suggestion by a tip. `words` is the command line.
pub(super) fn add(error: &mut clap::Error, words: &[OsString]) {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else { return };

    // Below another command, as in `config ls`, only `ps` is about pods.
    let is_top_level = words.get(1).is_some_and(|word| word == unknown.as_str());
    if unknown == "ps" || (is_top_level && matches!(unknown.as_str(), "ls" | "list")) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![LIST_TIP.into()]));
    }
}
