//! Builds the command lines that ssh passes to the remote user's shell, and validates ssh destinations.

use std::fmt;

/// What ssh connects to: `[USER@]HOST`, an alias from `~/.ssh/config`, or `ssh://[USER@]HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination(String);

impl Destination {
    /// Refuses text that ssh could take for an option, or that a `ProxyCommand`'s shell could interpret.
    pub fn parse(text: &str) -> Result<Destination, String> {
        let destination = Destination(text.to_owned());
        let rest = text.strip_prefix("ssh://").unwrap_or(text);
        let host = destination.host();

        let has_usual_characters = rest.chars().all(|sign| sign.is_alphanumeric() || "@.-_:[]%+".contains(sign));
        // ssh would take HOST:PORT for a host name. An IPv6 address has several colons.
        let has_bare_port = !text.starts_with("ssh://") && host.matches(':').count() == 1;
        if has_bare_port
            || !has_usual_characters
            || rest.starts_with(['-', '@'])
            || host.is_empty()
            || host.starts_with('-')
        {
            return Err("want USER@HOST, ssh://USER@HOST:PORT, or a host from ~/.ssh/config".to_owned());
        }
        Ok(destination)
    }

    /// The host name, address or alias.
    pub fn host(&self) -> &str {
        let url = self.0.strip_prefix("ssh://");
        let host = url.unwrap_or(&self.0).rsplit('@').next().unwrap_or_default();
        match host.strip_prefix('[') {
            Some(bracketed) => bracketed.split(']').next().unwrap_or_default(),
            None if url.is_some() => host.split(':').next().unwrap_or_default(),
            None => host,
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The command line that runs `script` in `sh`, with `arguments` as `"$@"`. `prefix` is a wrapper such as sudo.
///
/// The login shell may be fish or csh. csh rejects a quoted line break, so the lines of `script` are joined, and each
/// must end with its own separator.
pub fn command_line(prefix: &[&str], script: &str, arguments: &[String]) -> String {
    let script = script.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let shell = ["sh", "-c", &script, "sh"];

    let words = prefix.iter().copied().chain(shell).chain(arguments.iter().map(String::as_str));
    words.map(quote).collect::<Vec<_>>().join(" ")
}

/// Quotes one word. fish interprets a backslash within single quotes and csh a `!`, so these are escaped outside.
fn quote(word: &str) -> String {
    let mut quoted = String::from("'");
    for sign in word.chars() {
        if matches!(sign, '\'' | '\\' | '!') {
            quoted.extend(['\'', '\\', sign, '\'']);
        } else {
            quoted.push(sign);
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn destinations_name_their_host() {
        for (text, host) in [
            ("pi", "pi"),
            ("anna@10.0.0.1", "10.0.0.1"),
            ("anna@corp@my-host.example", "my-host.example"),
            ("root@2001:db8::1", "2001:db8::1"),
            ("ssh://anna@pi:2222", "pi"),
            ("ssh://[2001:db8::1]:2222", "2001:db8::1"),
        ] {
            assert_eq!(Destination::parse(text).expect(text).host(), host);
        }
    }

    #[test]
    fn a_destination_cannot_be_an_option_or_a_command() {
        for text in
            ["", "-V", "-Fa@b", "a@-V", "ssh://-V", "ssh://", "a@", "@b", "a b", "a;b", "$(a)", "a\n", "a/b", "a@b:22"]
        {
            assert!(Destination::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn every_argument_reaches_the_script_unchanged() {
        let mut random = fastrand::Rng::with_seed(1);
        let signs: Vec<char> = "a '\"\\!$`*?;&|<>(){}[]#~=-\n\té".chars().collect();
        let mut word = || (0..random.usize(..8)).map(|_| signs[random.usize(..signs.len())]).collect::<String>();
        let arguments: Vec<String> = (0..500).map(|_| word()).collect();

        let line = command_line(&["env"], "for word; do\n printf '%s/' \"$word\";\n done", &arguments);
        let dir = tempfile::tempdir().expect("a directory");
        let output = Command::new("sh").args(["-c", &line]).current_dir(dir.path()).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&output.stdout), arguments.join("/") + "/");
    }
}
