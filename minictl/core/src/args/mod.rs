//! Flag values and output formats that several minictl commands share.

mod dry_run;
mod duration;
mod environment;
mod format;
mod resource;

pub use dry_run::DryRun;
pub(crate) use dry_run::{dry_run, dry_run_note};
pub use duration::{duration, duration_or_unlimited};
pub(crate) use duration::{duration_or_week, seconds};
pub(crate) use environment::environment;
pub(crate) use format::{ExplanationFormat, Format, JsonFormat, SimpleFormat};
pub use format::{JsonArgs, WideFormat};
pub(crate) use resource::ResourceName;

/// Test helper that parses one command's arguments from a string.
#[cfg(test)]
pub(crate) fn parse<T: clap::Args>(words: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("minictl").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(words.split_whitespace())?)
}
