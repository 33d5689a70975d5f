//! The option files for minipod's systemd services, such as `/etc/minipod/apiserver.env`. Each line sets an environment
//! variable, in the format of systemd's `EnvironmentFile`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use minictl_core::error::CliError;
use minictl_core::files::write_private;

use super::{DATA_DIR, Service};

/// The directory that contains the option files.
pub const DIR: &str = "/etc/minipod";

/// The content of a service's file.
#[derive(Debug, Clone)]
pub struct OptionsFile {
    path: PathBuf,
    text: String,
}

impl OptionsFile {
    /// Reads the file of a service. A missing file counts as an empty one.
    pub fn read(service: Service) -> Result<OptionsFile, CliError> {
        let path = Path::new(DIR).join(format!("{}.env", service.name()));
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(OptionsFile { path, text: String::new() }),
            read => Ok(OptionsFile { text: read.map_err(CliError::file("read", &path))?, path }),
        }
    }

    #[cfg(test)]
    pub fn of_text(text: &str) -> OptionsFile {
        OptionsFile { path: PathBuf::new(), text: text.to_owned() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The content, with the changes that are not saved yet.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The value of a variable. If several lines set the variable, the last one wins. `None` if the variable is missing
    /// or empty.
    pub fn get(&self, name: &str) -> Option<String> {
        let joined = self.text.replace("\r\n", "\n").replace("\\\n", "");
        let value = joined.lines().rev().find_map(|line| value_in(line, name))?;
        let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        Some(unquoted.unwrap_or(value).to_owned()).filter(|value| !value.is_empty())
    }

    /// The agent's flags in `MINIPOD_FLAGS`.
    pub fn flags(&self) -> Vec<String> {
        self.get("MINIPOD_FLAGS").unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }

    /// The value of a flag in `MINIPOD_FLAGS`, such as `--name`.
    pub fn flag(&self, name: &str) -> Option<String> {
        let mut words = self.flags().into_iter();
        let word = words.find(|word| word.split('=').next() == Some(name))?;
        word.split_once('=').map(|(_, value)| value.to_owned()).or_else(|| words.next())
    }

    /// The node name in the agent's options.
    pub fn node_name(&self) -> Option<String> {
        self.flag("--name").or_else(|| self.get("MINIPOD_NODE_NAME"))
    }

    /// The agent's data directory.
    pub fn agent_data_dir(&self) -> PathBuf {
        self.flag("--data-dir").unwrap_or_else(|| DATA_DIR.to_owned()).into()
    }

    /// Sets a variable, and leaves the other lines as they are. The value must not need quotes.
    pub fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.text += &format!("{name}={value}\n");
    }

    /// Removes a variable, and leaves the other lines as they are.
    pub fn remove(&mut self, name: &str) {
        let others = self.text.lines().filter(|line| value_in(line, name).is_none());
        self.text = others.flat_map(|line| [line, "\n"]).collect();
    }

    /// Whether an API server with these options uses the embedded datastore.
    pub fn has_embedded_store(&self) -> bool {
        self.get("MINIPOD_STORE").is_none_or(|store| store == "embedded")
    }

    /// Writes the file. Only root may read the file, because it may contain a token.
    pub fn save(&self) -> Result<(), CliError> {
        std::fs::create_dir_all(DIR).map_err(CliError::file("make directory", DIR))?;
        Ok(write_private(&self.path, self.text.as_bytes())?)
    }
}

fn value_in<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_once('=').filter(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_found_as_people_write_them() {
        for (text, name) in [
            ("MINIPOD_FLAGS=--name=a", Some("a")),
            (" MINIPOD_FLAGS = \"--tunnel=always --name a\" \r\n", Some("a")),
            ("MINIPOD_FLAGS='--label=x=y \\\n  --name=a'\n", Some("a")),
            ("MINIPOD_FLAGS=--name=a\nMINIPOD_FLAGS=\n", None),
            ("# MINIPOD_FLAGS=--name=a\n", None),
            ("MINIPOD_FLAGS=--names=a --name", None),
        ] {
            assert_eq!(OptionsFile::of_text(text).flag("--name").as_deref(), name, "{text:?}");
        }
    }

    #[test]
    fn setting_a_variable_changes_no_other() {
        const PIECES: [&str; 11] = ["A", "B", "=", "\n", "\r\n", " ", "#", "\"", "'", "ü", "B=1\n"];
        for seed in 0..2_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let text: String = (0..random.usize(..20)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
            let mut changed = OptionsFile::of_text(&text);
            changed.set("A", "new");
            assert_eq!(
                (changed.get("A").as_deref(), changed.get("B")),
                (Some("new"), OptionsFile::of_text(&text).get("B")),
                "{text:?}"
            );
        }
    }
}
