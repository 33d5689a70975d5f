//! The error log of the pod supervisor (shim) itself. Messages quote user-supplied commands and paths, so they are
//! escaped to prevent log injection.

/// Like `eprintln!`, but always writes one line.
macro_rules! log_error {
    ($($argument:tt)*) => {
        eprintln!("{}", $crate::error_log::one_line(&format!($($argument)*)))
    };
}

/// Escapes everything except printable ASCII.
pub fn one_line(text: &str) -> String {
    let shown = |it: char| if matches!(it, ' '..='~') { it.to_string() } else { it.escape_default().to_string() };
    text.chars().map(shown).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_characters_are_escaped_in_the_error_log() {
        assert_eq!(super::one_line("run \"a\nb\u{1b}\""), r#"run "a\nb\u{1b}""#);
    }
}
