//! Runs Debian's docker-registry for a test. skopeo pushes the images. The full-cluster tests include this file too.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::port::free_port;

/// A running registry. Dropping this value stops it.
#[derive(Debug)]
pub struct Registry {
    child: Child,
    /// The registry's address, as `host:port`.
    pub host: String,
    dir: tempfile::TempDir,
}

impl Drop for Registry {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Configuration that allows access only to the users in the file USERS.
const AUTH: &str = "auth: {htpasswd: {realm: test, path: 'USERS'}}\n";

impl Registry {
    /// Starts a registry on loopback.
    ///
    /// # Panics
    /// When the registry does not start.
    pub fn start() -> Registry {
        Registry::start_with(loopback(), "", "")
    }

    /// Starts a registry on loopback that requires the user `user` and the password `word`.
    ///
    /// # Panics
    /// When the registry does not start.
    pub fn closed() -> Registry {
        Registry::closed_at(loopback())
    }

    /// As [`Registry::closed`], on another address.
    ///
    /// # Panics
    /// When the registry does not start.
    pub fn closed_at(address: SocketAddr) -> Registry {
        Registry::start_with(address, "", AUTH)
    }

    /// Starts a registry on loopback that uses TLS with `server.pem` and `server-key.pem` from `certs`. If `clients`
    /// names a file there, each client must present a certificate from the CAs in that file.
    ///
    /// # Panics
    /// When the registry does not start.
    pub fn with_tls(certs: &Path, clients: Option<&str>) -> Registry {
        let at = |name: &str| certs.join(name).display().to_string();
        let clients = clients.map(|name| format!(", clientcas: ['{}']", at(name))).unwrap_or_default();
        let tls = format!(", tls: {{certificate: '{}', key: '{}'{clients}}}", at("server.pem"), at("server-key.pem"));
        Registry::start_with(loopback(), &tls, "")
    }

    /// Starts a registry on this address.
    ///
    /// # Panics
    /// When the registry does not start.
    pub fn at(address: SocketAddr) -> Registry {
        Registry::start_with(address, "", "")
    }

    fn start_with(address: SocketAddr, tls: &str, more: &str) -> Registry {
        let dir = tempfile::tempdir().expect("a directory");
        let host = address.to_string();
        let users = dir.path().join("users");

        // The bcrypt hash of the password `word`, with the fewest rounds. The password is not a secret.
        let line = "user:$2b$04$RB6GR70.lKCxsw0GVH79D.hbnMDo3FMUfeRvVzW.Wi8rfyUZ85sWG\n";
        std::fs::write(&users, line).expect("written");
        let config = format!(
            "version: 0.1\nlog: {{level: info}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{host}'{tls}}}\n{}",
            dir.path().join("data").display(),
            more.replace("USERS", &users.display().to_string())
        );
        let file = dir.path().join("config.yml");
        std::fs::write(&file, config).expect("written");

        let log = std::fs::File::create(dir.path().join("log")).expect("created");
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(&file).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("cloned")).stderr(log);
        let child = command.spawn().expect("docker-registry is installed (apt-get install docker-registry)");
        let registry = Registry { child, host, dir };
        let start = Instant::now();
        while TcpStream::connect(&registry.host).is_err() {
            assert!(start.elapsed() < super::WAIT_TIMEOUT, "the registry does not come up: {}", registry.log());
            std::thread::sleep(Duration::from_millis(20));
        }

        registry
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).expect("readable")
    }

    /// Pushes an image archive under this name.
    ///
    /// # Panics
    /// When skopeo fails.
    pub fn push(&self, archive: &Path, name: &str) {
        self.push_as(archive, name, &[]);
    }

    /// As [`Registry::push`], with additional flags for skopeo.
    ///
    /// # Panics
    /// When skopeo fails.
    pub fn push_as(&self, archive: &Path, name: &str, flags: &[&str]) {
        let target = format!("docker://{}/{name}", self.host);
        let source = format!("oci-archive:{}", archive.display());
        let output = Command::new("skopeo")
            .args(["copy", "--dest-tls-verify=false"])
            .args(flags)
            .args([&source, &target])
            .output();
        let output = output.expect("skopeo is installed (apt-get install skopeo)");
        assert!(output.status.success(), "skopeo: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// How many times clients have fetched each blob, by digest.
    ///
    /// # Panics
    /// When the registry's log cannot be read.
    pub fn fetches(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for line in self.log().lines().filter(|line| line.contains("\"GET /v2/")) {
            if let Some((_, rest)) = line.split_once("/blobs/") {
                *counts.entry(rest.split(' ').next().unwrap_or_default().to_owned()).or_default() += 1;
            }
        }
        counts
    }

    /// The successful GETs of manifests, which Docker Hub would count as pulls: each client's address and the path.
    ///
    /// # Panics
    /// When the registry's log cannot be read.
    pub fn manifest_gets(&self) -> Vec<(String, String)> {
        let mut gets = Vec::new();
        for line in self.log().lines() {
            // The Common Log Format: client, identity, user, time, time zone, request and status.
            if let [client, _, _, _, _, "\"GET", path, _, "200", ..] = line.split(' ').collect::<Vec<_>>()[..]
                && path.contains("/manifests/")
            {
                gets.push((client.to_owned(), path.to_owned()));
            }
        }
        gets
    }
}

fn loopback() -> SocketAddr {
    (IpAddr::V4(Ipv4Addr::LOCALHOST), free_port()).into()
}
