//! The supervisor's own log. Its lines quote commands and paths of users, which must not begin another line.

/// Like `eprintln!`, but always writes one line.
macro_rules! log_error {
    ($($argument:tt)*) => {
        eprintln!("{}", $crate::error_log::one_line(&format!($($argument)*)))
    };
}

/// Escapes all that is not printable ASCII.
pub fn one_line(text: &str) -> String {
    let shown = |it: char| if matches!(it, ' '..='~') { it.to_string() } else { it.escape_default().to_string() };
    text.chars().map(shown).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_become_text() {
        assert_eq!(super::one_line("run \"a\nb\u{1b}\""), r#"run "a\nb\u{1b}""#);
    }
}
