//! The arguments of `minictl preflight`.

use clap::Args;

use crate::args::JsonArgs;

/// The arguments of `minictl preflight`.
#[derive(Debug, Args)]
pub struct PreflightArgs {
    #[command(flatten)]
    output: JsonArgs,
}

impl PreflightArgs {
    /// Whether to print the findings as JSON.
    #[must_use]
    pub fn is_json(&self) -> bool {
        self.output.is_json()
    }
}
