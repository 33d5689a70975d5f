//! A registry with the Kubernetes conformance suite's images, which the nodes use as a mirror. Loading the images into
//! the nodes is not enough, because some specs pull with the policy `Always`.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::{images, run};

/// An address on the loopback interface that is in no cluster's network. The nodes reach it through their default
/// gateway.
pub const HOST: &str = "172.29.255.1";
const PORT: u16 = 5000;
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The annotations that can hold an image's full name: containerd's, and that of the OCI image specification.
const NAME_ANNOTATIONS: [&str; 2] = ["\"io.containerd.image.name\"", "\"org.opencontainers.image.ref.name\""];

/// A running registry. Dropping this value stops it and removes its files.
pub struct Registry {
    process: Child,
    data: PathBuf,
    /// The registries in the images' names, such as `registry.k8s.io`.
    origins: BTreeSet<String>,
}

impl Registry {
    /// Starts a registry with its files in `work`, and pushes the archives in `images` to it.
    pub fn start(images: &Path, work: &Path) -> Result<Registry, String> {
        let data = work.join("registry");
        let config = data.join("config.yaml");
        images::make_dir(&data)?;
        let storage = format!("{{filesystem: {{rootdirectory: {:?}}}}}", data.display().to_string());
        images::write(&config, &format!("version: 0.1\nstorage: {storage}\nhttp: {{addr: '{HOST}:{PORT}'}}\n"))?;
        let log = File::create(work.join("registry.log")).map_err(|e| format!("create registry.log: {e}"))?;
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(&config).stdout(std::process::Stdio::null()).stderr(log);
        let process = command.spawn().map_err(|e| format!("start docker-registry: {e}"))?;
        let mut registry = Registry { process, data, origins: BTreeSet::new() };

        let start = Instant::now();
        while TcpStream::connect((HOST, PORT)).is_err() {
            if start.elapsed() > START_TIMEOUT {
                return Err(format!("the registry does not answer: see {}/registry.log", work.display()));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        for archive in run::entries(images)? {
            if archive.extension().is_some_and(|extension| extension == "tar") {
                registry.push(&archive)?;
            }
        }
        if registry.origins.is_empty() {
            return Err(format!("{} has no *.tar: see docs/development/conformance.md", images.display()));
        }
        Ok(registry)
    }

    fn push(&mut self, archive: &Path) -> Result<(), String> {
        let index =
            run::output(Command::new("tar").args(["-xO", "--wildcards", "-f"]).arg(archive).arg("*index.json"))?;
        let (origin, rest) = image_name(&index).ok_or_else(|| {
            format!("{}: index.json has no name such as registry.k8s.io/pause:3.10.1", archive.display())
        })?;

        let mut skopeo = Command::new("skopeo");
        skopeo.args(["copy", "--dest-tls-verify=false"]).env("NO_PROXY", HOST);
        skopeo.arg(format!("oci-archive:{}", archive.display())).arg(format!("docker://{HOST}:{PORT}/{rest}"));
        run::output(&mut skopeo)?;
        self.origins.insert(origin.to_owned());
        Ok(())
    }

    /// The options with which an agent pulls the images from here.
    pub fn agent_options(&self) -> Vec<String> {
        self.origins.iter().map(|origin| format!("--registry-mirror={origin}=http://{HOST}:{PORT}")).collect()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let ended = self.process.kill().and_then(|()| self.process.wait());
        if let Err(error) = ended.and_then(|_| std::fs::remove_dir_all(&self.data)) {
            eprintln!("xtask: remove the registry: {error}");
        }
    }
}

/// The registry and the rest of the image's name in the `index.json` of an archive.
fn image_name(index: &str) -> Option<(&str, &str)> {
    let name_after = |annotation| index.split_once(annotation)?.1.split('"').nth(1)?.split_once('/');
    NAME_ANNOTATIONS.into_iter().find_map(name_after)
}

#[cfg(test)]
mod tests {
    use super::image_name;

    #[test]
    fn the_name_comes_from_either_annotation() {
        let of_docker = r#"{"org.opencontainers.image.ref.name":"1","io.containerd.image.name":"a.io/b/c:1"}"#;
        assert_eq!(image_name(of_docker), Some(("a.io", "b/c:1")));
        assert_eq!(image_name(r#"{"org.opencontainers.image.ref.name" : "a.io/b:1"}"#), Some(("a.io", "b:1")));
        assert_eq!(image_name(r#"{"org.opencontainers.image.ref.name":"1","mediaType":"a/b"}"#), None);
    }
}
