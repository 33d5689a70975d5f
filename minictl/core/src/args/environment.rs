//! Parses the `--env` flag.

use minipod_proto::v1::EnvVar;

use crate::error::CliError;

/// Parses `NAME=VALUE` pairs.
pub fn environment(pairs: &[String]) -> Result<Vec<EnvVar>, CliError> {
    let variable = |pair: &String| {
        let (name, value) = pair
            .split_once('=')
            .filter(|(name, _)| !name.is_empty())
            .ok_or_else(|| CliError::usage(format!("--env {pair:?} has no NAME=VALUE"), "such as --env LEVEL=debug"))?;
        Ok(EnvVar { name: name.to_owned(), value: value.to_owned(), ..EnvVar::default() })
    };
    pairs.iter().map(variable).collect()
}
