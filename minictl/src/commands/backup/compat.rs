//! Recognizes backup password errors by their message, because released API servers have no status code for them.

use crate::error::CliError;

/// Whole phrases, because the name or path of a backup destination (a directory or bucket) may contain the word
/// "password" too.
const PASSWORD_PHRASES: [&str; 6] = [
    "the password is wrong",
    "their password is missing",
    "lacks the cluster's password",
    "lacks the password of namespace",
    "passwords open no backups",
    "want the key password",
];

/// Whether a destination cannot be read because its password is missing or wrong.
pub fn is_about_password(error: &CliError) -> bool {
    let message = error.to_string();

    PASSWORD_PHRASES.iter().any(|phrase| message.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_destination_is_not_reported_as_a_wrong_password() {
        for (message, expected) in [
            ("backupdestination nas: open the repository: the password is wrong", true),
            ("backupdestination passwords: open /mnt/password: No such file or directory", false),
        ] {
            assert_eq!(is_about_password(&CliError::FailedWithoutHint(message.to_owned())), expected, "{message}");
        }
    }
}
