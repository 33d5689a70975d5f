//! The API server's flags as the `/flagz` endpoint shows them, with secrets redacted.

use std::collections::BTreeMap;

use clap::{Arg, ArgMatches, Command};

/// The placeholder for a secret value, as in Kubernetes.
const CLASSIFIED: &str = "CLASSIFIED";

/// Each flag with its value from the command line, the environment or the default. A flag that hides its value in
/// `--help` hides it here too.
pub(super) fn shown_flags(command: &Command, matches: &ArgMatches) -> BTreeMap<String, String> {
    let shown = |arg: &Arg| {
        let name = arg.get_long().filter(|name| !matches!(*name, "help" | "version"))?;
        let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        let value = values.map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(",");
        // An address may have a password before its `@`.
        let has_credentials = value.contains("://") && value.contains('@');
        let is_secret = has_credentials || (arg.is_hide_env_values_set() && !value.is_empty());
        Some((name.to_owned(), if is_secret { CLASSIFIED.to_owned() } else { value }))
    };
    command.get_arguments().filter_map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::command;

    #[test]
    fn secrets_are_hidden_and_defaults_are_shown() {
        let words = "server --store=etcd://me:secret@a:1 --etcd-user=me --etcd-password=secret --tls-san=a --tls-san=b";
        let flags = shown_flags(&command(), &command().try_get_matches_from(words.split(' ')).expect("valid"));
        for (name, want) in [
            ("store", CLASSIFIED),
            ("etcd-password", CLASSIFIED),
            ("etcd-user", "me"),
            ("tls-san", "a,b"),
            ("node-grace", "15s"),
            ("join", ""),
        ] {
            assert_eq!(flags[name], want, "{name}");
        }
    }

    #[test]
    fn each_flag_for_a_password_or_a_token_hides_its_value() {
        let is_secret = |arg: &&Arg| {
            let mut names = arg.get_value_names().into_iter().flatten();
            names.any(|name| ["PASSWORD", "TOKEN", "SECRET"].iter().any(|word| name.as_str().ends_with(word)))
        };
        let command = command();
        let hidden: Vec<bool> = command.get_arguments().filter(is_secret).map(Arg::is_hide_env_values_set).collect();
        assert!(hidden.len() >= 2 && !hidden.contains(&false), "{hidden:?}");
    }
}
