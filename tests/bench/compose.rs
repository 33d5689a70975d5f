//! The `compose` benchmark: starts three services and updates one, alternating between minictl and Docker Compose. Both
//! get the same file and image, and both wait until all services are healthy.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use minipod_tests::cluster::{bin_dir, image, text};
use minipod_tests::plane::http_get;
use minipod_tests::port::free_port;
use minipod_tests::wait::WAIT_TIMEOUT;

use super::pods::one_node;
use super::{millis, percentile, print_measurement};

/// The first round is a warm-up, and is not measured.
const ROUNDS: usize = 11;
/// The interval between requests to `web`, which limits the precision of the results.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// The delay before the update, for both tools. minipod monitors the initial rollout for 5 s after `up` returns, and an
/// earlier update would wait for that.
const IDLE_PERIOD: Duration = Duration::from_secs(6);

const FILE: &str = r#"x-server: &server
  image: minipod.local/busybox:latest
  restart: unless-stopped
  command: [sh, -c, "trap exit TERM; echo version-$$VERSION >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
  healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1:8080/"], interval: 1s, timeout: 1s, retries: 1}
services:
  db:
    <<: *server
    volumes: ["data:/data"]
  cache:
    <<: *server
  web:
    <<: *server
    environment: {VERSION: "${VERSION}"}
    ports: ["${PUBLISHED}:8080"]
    depends_on:
      db: {condition: service_healthy}
      cache: {condition: service_healthy}
volumes:
  data:
"#;

#[derive(Debug, Args)]
pub struct Flags {
    /// The program of Docker Compose, from version 2 [default: Docker's plugin, else docker-compose].
    #[arg(long, value_name = "PROGRAM")]
    peer: Option<String>,
}

/// One of the two tools being compared, with its timings in milliseconds.
struct Side {
    /// The prefix of its result keys.
    prefix: &'static str,
    /// The command and arguments that precede the Compose options.
    program: Vec<String>,
    /// The host side of the `ports` entry.
    published: String,
    web: SocketAddr,
    times: [(&'static str, Vec<f64>); 4],
}

impl Side {
    fn new(prefix: &'static str, program: &[&str], published: String, web: SocketAddr) -> Side {
        let times = ["up_ms", "up_answer_ms", "release_ms", "release_answer_ms"].map(|key| (key, Vec::new()));
        Side { prefix, program: program.iter().map(|word| (*word).to_owned()).collect(), published, web, times }
    }

    fn compose(&self, dir: &Path, version: u8, words: &[&str]) -> Result<(), String> {
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).args(["-p", &format!("minipod-bench-{}", std::process::id())]).args(words);
        command.current_dir(dir).env("VERSION", version.to_string()).env("PUBLISHED", &self.published);
        output_of(&mut command).map(drop)
    }

    /// Returns two times: until the command has exited and `web` serves this version, and until `web` serves it
    /// regardless of the command.
    fn up(&self, dir: &Path, version: u8) -> Result<[f64; 2], String> {
        let start = Instant::now();
        let wanted = format!("version-{version}");
        std::thread::scope(|scope| {
            let command = scope.spawn(|| self.compose(dir, version, &["up", "-d", "--wait"]).map(|()| start.elapsed()));
            let mut answered = None;
            while answered.is_none() && start.elapsed() < WAIT_TIMEOUT {
                std::thread::sleep(REQUEST_INTERVAL);
                answered = http_get(self.web, "/").is_ok_and(|page| page.contains(&wanted)).then(|| start.elapsed());
            }
            let ended = command.join().map_err(|_| "the thread of the command has panicked")??;
            let answered = answered.ok_or_else(|| format!("{} does not respond with {wanted}", self.web))?;
            Ok([millis(ended.max(answered)), millis(answered)])
        })
    }

    fn round(&mut self, dir: &Path) -> Result<(), String> {
        let measured = self.up(dir, 1).and_then(|first| {
            std::thread::sleep(IDLE_PERIOD);
            Ok([first, self.up(dir, 2)?])
        });
        self.compose(dir, 2, &["down", "--volumes"])?;
        for ((_, times), time) in self.times.iter_mut().zip(measured?.as_flattened()) {
            times.push(*time);
        }
        Ok(())
    }
}

pub async fn run(flags: &Flags) -> Result<(), String> {
    let dir = tempfile::tempdir().map_err(|error| format!("make a directory: {error}"))?;
    std::fs::write(dir.path().join("compose.yaml"), FILE).map_err(|error| format!("write compose.yaml: {error}"))?;
    load_into_docker(dir.path())?;
    let peer = match &flags.peer {
        Some(program) => vec![program.as_str()],
        None if output_of(Command::new("docker").args(["compose", "version"])).is_ok() => vec!["docker", "compose"],
        None => vec!["docker-compose"],
    };
    eprint!("the peer: {}", output_of(Command::new(peer[0]).args(&peer[1..]).arg("version"))?);
    if !output_of(Command::new(peer[0]).args(&peer[1..]).args(["up", "--help"]))?.contains("--wait") {
        return Err(format!("{} lacks `up --wait`: name Docker Compose version 2 with --peer", peer.join(" ")));
    }

    let cluster = one_node().await;
    let port = free_port();
    let minictl = bin_dir().join("minictl").display().to_string();
    let node = cluster.local.names().node_ip(0);
    let own = [minictl.as_str(), "--server", cluster.local.server(), "compose"];
    let mut sides = [
        Side::new("", &own, port.to_string(), (node, port).into()),
        Side::new("docker_", &peer, format!("127.0.0.1:{port}"), (Ipv4Addr::LOCALHOST, port).into()),
    ];
    let measured = (0..ROUNDS).try_for_each(|_| sides.iter_mut().try_for_each(|side| side.round(dir.path())));
    cluster.local.stop().map_err(|error| error.to_string())?;
    measured?;
    for Side { prefix, times, .. } in sides {
        for (key, mut times) in times {
            print_measurement(&format!("{prefix}{key}"), percentile(&mut times[1..], 50));
        }
    }
    Ok(())
}

/// Docker before version 25 cannot read an OCI layout, so skopeo converts the archive.
fn load_into_docker(dir: &Path) -> Result<(), String> {
    let archive = dir.join("busybox.tar");
    let from = format!("oci-archive:{}", image("busybox").display());
    let to = format!("docker-archive:{}:minipod.local/busybox:latest", archive.display());
    output_of(Command::new("skopeo").args(["--insecure-policy", "copy", &from, &to]))?;
    output_of(Command::new("docker").args(["load", "--input"]).arg(archive)).map(drop)
}

fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("start {}: {error}", command.get_program().display()))?;
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(format!("{command:?}: {}", text(&output.stderr)))
    }
}
