//! Boolean flags (switches) with an explicit value, as in kubectl: `--all-containers=true`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, FromArgMatches};

/// Parses a command line in which a switch may have the value `true` or `false`. clap rejects such a value, so this
/// function rewrites the switch without one and parses again.
pub fn parse<T: FromArgMatches>(mut command: Command, mut words: Vec<OsString>) -> Result<T, clap::Error> {
    loop {
        let error = match command.try_get_matches_from_mut(&words) {
            Ok(matches) => return T::from_arg_matches(&matches).map_err(|error| error.format(&mut command)),
            Err(error) => error,
        };
        let Some((index, plain)) = switch_with_value(&words, &error) else { return Err(error) };
        drop(words.splice(index..=index, plain));
    }
}

/// Finds a switch whose value clap rejected. Returns its index and its replacement: the switch alone for `true`,
/// nothing for `false`.
fn switch_with_value(words: &[OsString], error: &clap::Error) -> Option<(usize, Option<OsString>)> {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };

    if error.kind() != ErrorKind::TooManyValues {
        return None;
    }

    let switch = context(ContextKind::InvalidArg)?;
    let value = context(ContextKind::InvalidValue)?;
    let is_on = value.parse::<bool>().ok()?;
    let given = OsString::from(format!("{switch}={value}"));
    let index = words.iter().position(|word| *word == given)?;
    Some((index, is_on.then(|| switch.into())))
}
