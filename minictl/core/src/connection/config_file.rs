//! minictl's configuration file. It has named contexts, each with a server and a namespace, and one of them is in use.

use std::io::ErrorKind;
use std::path::Path;

use minipod_client::config_path;
use minipod_fs::replace::ReadableBy;
use minipod_proto::manifest;
use serde::{Deserialize, Serialize};

use crate::error::CliError;

/// Maximum file size in bytes. A configuration has only a few lines.
const MAX_BYTES: u64 = 1 << 20;
const API_VERSION: &str = "minipod.dev/v1";
const KIND: &str = "Config";

/// The content of the configuration file. Like Kubernetes' configuration files, it has apiVersion and kind. Users see
/// the text of `expecting` in serde's error messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "struct File")]
pub struct ConfigFile {
    #[serde(rename = "apiVersion")]
    pub(super) api_version: String,
    pub(super) kind: String,
    /// Name of the current context; empty if there is none.
    #[serde(rename = "currentContext")]
    pub current: String,
    /// All contexts.
    pub contexts: Vec<Context>,
}

/// A cluster and a namespace for commands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// The name by which the user chooses the context.
    pub name: String,
    /// Addresses of API servers, separated by commas.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// A kubeconfig file with the credentials, and with the server if `server` is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kubeconfig: String,
    /// The namespace for commands without `--namespace`. Empty means `default`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
}

impl Default for ConfigFile {
    fn default() -> ConfigFile {
        ConfigFile { api_version: API_VERSION.into(), kind: KIND.into(), current: String::new(), contexts: Vec::new() }
    }
}

impl ConfigFile {
    /// Reads the file. `flag` is the value of `--config`. A missing file counts as an empty one.
    pub fn load(flag: Option<&Path>) -> Result<ConfigFile, CliError> {
        let Some(path) = config_path(flag) else { return Ok(ConfigFile::default()) };
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ConfigFile::default()),
            Err(error) => return Err(CliError::file("read", &path)(error)),
            Ok(meta) if meta.len() > MAX_BYTES => {
                let message = format!("{}: {} bytes are no configuration", path.display(), meta.len());
                return Err(CliError::usage(message, "name another file with --config"));
            }
            Ok(_) => {}
        }

        let text = std::fs::read_to_string(&path).map_err(CliError::file("read", &path))?;
        ConfigFile::parse(&text, &path)
    }

    /// Same as [`ConfigFile::load`], but fails if the file given with `--config` does not exist. Otherwise the command
    /// would miss that file's contexts, and silently talk to another cluster.
    pub(crate) fn load_for_connection(flag: Option<&Path>) -> Result<ConfigFile, CliError> {
        match flag {
            Some(path) if !path.exists() => Err(CliError::usage(
                format!("there is no configuration file {}", path.display()),
                format!("make it: minictl --config {} config set-context NAME --server URL", path.display()),
            )),
            _ => ConfigFile::load(flag),
        }
    }

    fn parse(text: &str, path: &Path) -> Result<ConfigFile, CliError> {
        let value = manifest::parse_value(text)
            .map_err(|problems| CliError::Manifest { source_name: path.display().to_string(), problems })?;
        if value.is_null() {
            return Ok(ConfigFile::default());
        }

        let hint = "start over: minictl config set-context NAME --server URL";
        let file: ConfigFile = serde_json::from_value(value)
            .map_err(|error| CliError::usage(format!("{}: {error}", path.display()), hint))?;
        let ConfigFile { api_version, kind, .. } = &file;
        if api_version != API_VERSION || kind != KIND {
            let message = format!("{}: found {api_version} {kind}, want {API_VERSION} {KIND}", path.display());
            return Err(CliError::usage(message, "name another file with --config"));
        }

        Ok(file)
    }

    /// The content as YAML.
    pub fn to_yaml(&self) -> String {
        manifest::value_to_yaml(serde_json::to_value(self).unwrap_or_default())
    }

    /// Writes a new file and renames it, so that the configuration file is never half written. `flag` is the value of
    /// `--config`.
    pub fn save(&self, flag: Option<&Path>) -> Result<(), CliError> {
        let path = config_path(flag).ok_or_else(|| {
            CliError::usage("there is no home directory for the configuration file", "name one with --config FILE")
        })?;
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir).map_err(CliError::file("make directory", dir))?;
        }
        Ok(crate::files::write(&path, self.to_yaml().as_bytes(), ReadableBy::Umask)?)
    }

    /// The name of the context in use.
    pub(crate) fn current_name(&self) -> Result<&str, CliError> {
        if !self.current.is_empty() {
            return Ok(&self.current);
        }
        let hint = match self.contexts.as_slice() {
            [] => "make one: minictl config set-context NAME --namespace=NAMESPACE",
            _ => "choose one: minictl config use-context NAME",
        };
        Err(CliError::usage("no context is in use", hint))
    }

    /// The context with this name.
    pub fn context(&self, name: &str) -> Result<&Context, CliError> {
        self.contexts.iter().find(|context| context.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.contexts.iter().map(|context| context.name.as_str()).collect();
            let hint = match names.as_slice() {
                [] => format!("make it: minictl config set-context {name} --server URL"),
                names => format!("there are: {}", names.join(", ")),
            };
            CliError::usage(format!("there is no context {name:?}"), hint)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_as_it_is_written() {
        let config = ConfigFile {
            current: "a".into(),
            contexts: vec![
                Context {
                    name: "a".into(),
                    server: "http://h:1".into(),
                    namespace: "yes".into(),
                    ..Context::default()
                },
                Context { name: "b: #".into(), ..Context::default() },
            ],
            ..ConfigFile::default()
        };

        let path = Path::new("c.yaml");
        assert_eq!(ConfigFile::parse(&config.to_yaml(), path).unwrap(), config);
        assert_eq!(ConfigFile::parse("# nothing\n", path).unwrap(), ConfigFile::default());
        assert!(config.to_yaml().starts_with("apiVersion: minipod.dev/v1\nkind: Config\n"));
    }

    #[test]
    fn an_invalid_config_file_is_reported() {
        for text in ["contexts: 7", "contexts: [{server: x}]", "kind: Pod", "a: b", "{", "currentContext: [a]"] {
            let error = ConfigFile::parse(text, Path::new("c.yaml")).unwrap_err();
            assert!(error.message_with_causes().contains("c.yaml"), "{text}: {}", error.message_with_causes());
        }
    }
}
