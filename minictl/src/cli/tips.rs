//! Tips for commands that users know from Docker, and that minictl does not have.

use clap::error::{ContextKind, ContextValue};

/// An unknown command, and the tip for it.
const TIPS: [(&str, &str); 1] = [("ps", "to list pods: minictl get pods")];

/// If the error is about an unknown command that is in `TIPS`, replaces clap's suggestion by the tip.
pub(super) fn add(error: &mut clap::Error) {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else { return };
    if let Some((_, tip)) = TIPS.iter().find(|(command, _)| command == unknown) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*tip).into()]));
    }
}
