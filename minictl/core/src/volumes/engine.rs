//! Asks the local container engine (docker or podman) for its volumes and containers.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minipod_proto::v1::LocateHostPathRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::transfer::Location;
use crate::connection::Connection;
use crate::error::CliError;

const PROJECT_LABEL: &str = "com.docker.compose.project";
const SERVICE_LABEL: &str = "com.docker.compose.service";
const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The docker or podman binary.
#[derive(Debug, Clone)]
pub struct VolumeEngine {
    program: PathBuf,
}

/// A volume as `volume inspect` prints it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineVolume {
    /// The volume's name in the engine.
    pub name: String,
    driver: String,
    mountpoint: PathBuf,
    options: Option<BTreeMap<String, String>>,
    labels: Option<BTreeMap<String, String>>,
}

/// A container as `container inspect` prints it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineContainer {
    name: String,
    image: String,
    state: ContainerState,
    config: ContainerConfig,
    host_config: HostConfig,
    mounts: Option<Vec<EngineMount>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ContainerState {
    /// Also true while it is paused, or waits for its restart.
    running: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ContainerConfig {
    image: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    restart_policy: Option<RestartPolicy>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

/// A volume or a host path in a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EngineMount {
    /// The volume's name; empty for a host path.
    pub name: String,
    /// The path on the machine.
    pub source: PathBuf,
    /// The path in the container.
    pub destination: String,
    /// Whether the container may write there.
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

impl VolumeEngine {
    /// `chosen` is a binary, or `none`. Without it, the first of docker and podman in `PATH`.
    pub fn find(chosen: Option<&Path>) -> Option<VolumeEngine> {
        if let Some(program) = chosen {
            return (program != "none").then(|| VolumeEngine { program: program.to_owned() });
        }

        let path = std::env::var_os("PATH")?;
        let in_path = |name| std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
        ["docker", "podman"].into_iter().find_map(in_path).map(|program| VolumeEngine { program })
    }

    /// Lists all volumes of the engine.
    pub fn volumes(&self) -> Result<Vec<EngineVolume>, CliError> {
        self.inspect_all("volume", &["--quiet"])
    }

    /// Lists all containers of the engine, including stopped ones.
    pub fn containers(&self) -> Result<Vec<EngineContainer>, CliError> {
        self.inspect_all("container", &["--quiet", "--all"])
    }

    pub(crate) fn create_volume(&self, name: &str) -> Result<(), CliError> {
        self.output(&["volume", "create", "--", name]).map(drop)
    }

    fn inspect_all<T: DeserializeOwned>(&self, kind: &str, list_flags: &[&str]) -> Result<Vec<T>, CliError> {
        let listed = self.output(&[&[kind, "ls"], list_flags].concat())?;
        if listed.trim().is_empty() {
            return Ok(Vec::new());
        }

        // The command fails if an object has been removed meanwhile, and still prints the others.
        let mut command = Command::new(&self.program);
        command.args([kind, "inspect", "--"]).args(listed.lines()).stdin(Stdio::null());
        let output = command.output().map_err(CliError::file("start", &self.program))?;

        serde_json::from_slice(&output.stdout).map_err(|error| {
            CliError::FailedWithoutHint(format!(
                "read the output of {} {kind} inspect: {error}",
                self.program.display()
            ))
        })
    }

    fn output(&self, arguments: &[&str]) -> Result<String, CliError> {
        let output = Command::new(&self.program).args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(CliError::file("start", &self.program))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }

        let cause = String::from_utf8_lossy(&output.stderr);
        let command = format!("{} {}", self.program.display(), arguments.join(" "));
        Err(CliError::FailedWithoutHint(format!("{command} has failed: {}", cause.trim())))
    }
}

/// Whether the engine has failed because this user may not use its socket. Its containers may then be running.
pub fn is_denial(error: &CliError) -> bool {
    error.to_string().to_lowercase().contains("permission denied")
}

impl EngineVolume {
    /// The Compose project that has created it.
    pub fn project(&self) -> Option<&str> {
        self.labels.as_ref()?.get(PROJECT_LABEL).map(String::as_str)
    }

    /// The directory with its files. `None` if they are only visible while a container mounts the volume.
    pub fn directory(&self) -> Option<&Path> {
        if self.driver != "local" {
            return None;
        }

        let option = |name: &str| self.options.as_ref()?.get(name);
        let is_bind = option("o").is_some_and(|flags| flags.split(',').any(|flag| matches!(flag, "bind" | "rbind")));
        match option("device") {
            None => Some(&self.mountpoint),
            Some(device) => is_bind.then_some(Path::new(device)),
        }
    }

    /// Whether this user can see that it has no files.
    pub fn is_known_empty(&self) -> bool {
        let entries = self.directory().and_then(|directory| std::fs::read_dir(directory).ok());
        entries.is_some_and(|mut entries| entries.next().is_none())
    }

    /// How to reach its files. Usually only root may, so for other users a node on this machine does the work.
    pub async fn location(&self, connection: &Connection, node: Option<&str>) -> Result<Location, CliError> {
        let name = &self.name;
        let Some(directory) = self.directory() else {
            let hint = "copy it to a directory with a container that mounts it, and name that directory";
            return Err(CliError::failed(format!("the volume {name} is no plain directory of this machine"), hint));
        };

        // An interrupted export has moved the directory itself away.
        let parent = directory.parent().unwrap_or(directory);
        match std::fs::read_dir(parent) {
            Ok(_) => return Ok(Location::Local(directory.to_owned())),
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {}
            Err(_) => {
                let message = format!("the volume {name} is at {}, which this machine lacks", directory.display());
                return Err(CliError::failed(message, "run the command on the machine on which the engine runs"));
            }
        }

        on_this_node(connection, directory, node).await.map(|(node, path)| Location::Node { node, path }).ok_or_else(
            || {
                let message = format!("only root may read the volume {name}, at {}", directory.display());
                CliError::failed(
                    message,
                    "run the command as root, or on a node with the permission to mount host paths",
                )
            },
        )
    }
}

/// A node that runs on this machine, and its path for an absolute `directory`. `preferred` wins if there are several.
pub async fn on_this_node(
    connection: &Connection,
    directory: &Path,
    preferred: Option<&str>,
) -> Option<(String, String)> {
    let visible = directory.ancestors().find(|path| path.exists())?;
    let real = visible.canonicalize().ok()?;
    let metadata = real.metadata().ok()?;
    let request = LocateHostPathRequest {
        namespace: connection.namespace.clone(),
        boot_id: std::fs::read_to_string(BOOT_ID).ok()?.trim().to_owned(),
        path: real.to_str()?.to_owned(),
        device: metadata.dev(),
        inode: metadata.ino(),
    };

    let nodes = connection.client.locate_host_path(request).await.ok()?.nodes;
    let node = nodes.iter().find(|node| Some(node.as_str()) == preferred).or(nodes.first())?.clone();
    let path = real.join(directory.strip_prefix(visible).ok()?).to_str()?.trim_end_matches('/').to_owned();
    Some((node, path))
}

impl EngineContainer {
    /// The container's name, as the engine's commands accept it.
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// The id of its image. podman omits `sha256:`.
    pub fn image_id(&self) -> &str {
        &self.image
    }

    /// The name that its image had when it was created.
    pub fn image_name(&self) -> &str {
        &self.config.image
    }

    /// Whether the container may write to its mounts now.
    pub fn is_running(&self) -> bool {
        self.state.running
    }

    /// Whether the engine starts it at the next boot, although somebody has stopped it.
    pub fn returns_at_boot(&self) -> bool {
        self.host_config.restart_policy.as_ref().is_some_and(|policy| policy.name == "always")
    }

    /// Its Compose project.
    pub fn project(&self) -> Option<&str> {
        self.config.labels.as_ref()?.get(PROJECT_LABEL).map(String::as_str)
    }

    /// Its service in that project.
    pub fn service(&self) -> Option<&str> {
        self.config.labels.as_ref()?.get(SERVICE_LABEL).map(String::as_str)
    }

    /// Whether `docker compose run` has created it.
    pub fn is_one_off(&self) -> bool {
        let label = self.config.labels.as_ref().and_then(|labels| labels.get(ONE_OFF_LABEL));
        label.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The container's volumes and bind mounts.
    pub fn mounts(&self) -> &[EngineMount] {
        self.mounts.as_deref().unwrap_or_default()
    }

    pub(crate) fn mount_of(&self, volume: &str) -> Option<&EngineMount> {
        self.mounts().iter().find(|mount| mount.name == volume)
    }
}
