//! Simulated machines for the installation tests. Each is a clean Debian with a real systemd, in namespaces and cgroups
//! of its own (`boot.sh`). Its disk is a directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_tests::cluster::{bin_dir, image, text};
use minipod_tests::wait::{WAIT_TIMEOUT, blocking as until};
use tempfile::TempDir;

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/install");

/// Lists every trace of minipod on a machine: files, cgroups, links, namespaces, routes, firewall rules, mounts,
/// processes and units.
const REMAINS: &str = "\
    find / \\( -path /proc -o -path /root -o -path /sys/kernel \\) -prune -o \\
        \\( -name '*minipod*' -o -name '*minictl*' -o -name mp -o -name 'mp[0-9]' -o -name 'mp[0-9][ns]*' \\) -print
    ls /sys/class/net | grep -vx 'lo\\|eth0' || true
    ip route | grep -v '^default\\|^10.0.0.0/24' || true
    ls -d /var/lib/kubelet /var/log/pods /var/log/containers 2>/dev/null || true
    nft list tables
    grep -h 'minipod\\|/run/mp\\|/run/netns/' /proc/mounts || true
    cat /proc/[0-9]*/comm 2>/dev/null | grep 'minipod\\|pause\\|sleep\\|httpd' || true
    systemctl list-units --all --no-legend 'minipod*'";

/// A temporary directory on a disk, because the files of a machine are large.
pub fn temporary() -> TempDir {
    tempfile::Builder::new().prefix("test-machine-").tempdir_in("/var/tmp").expect("a directory")
}

/// A command whose process dies with the thread that starts it, even if the test is killed.
fn bound_to_thread(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig=KILL", program]).stdin(Stdio::null());
    command
}

/// The network 10.0.0.0/24, with a registry and other servers (`outside.sh`). It has no link to the host.
pub struct Network {
    process: Child,
    dir: TempDir,
    /// All machines see the content of this directory in `/root`.
    downloads: PathBuf,
}

impl Network {
    pub fn new(downloads: &Path) -> Network {
        let dir = temporary();
        let mut outside = bound_to_thread("unshare");
        outside.args(["--net", "--pid", "--fork", "--kill-child", "bash"]).arg(format!("{HERE}/outside.sh"));
        outside.env("RELEASE", downloads.join("release")).env("MINIPOD", bin_dir().join("minipod"));
        let mut process = outside.current_dir(dir.path()).spawn().expect("unshare");
        until("the servers of outside.sh", || {
            assert!(process.try_wait().expect("a child").is_none(), "outside.sh needs root and `cargo xtask setup`");
            dir.path().join("ready").metadata().map_err(|error| error.to_string())
        });
        Network { process, dir, downloads: downloads.to_owned() }
    }

    /// Runs a script in the namespace of the network's router, 10.0.0.254.
    pub fn run_on_router(&self, script: &str) {
        let mut enter = Command::new("nsenter");
        enter.arg(format!("--net=/proc/{}/ns/net", self.process.id())).args(["bash", "-ec", script]);
        let output = enter.output().expect("nsenter");
        assert!(output.status.success(), "on the router: {}", text(&output.stderr));
    }

    /// The certificate of the CA behind the registry `images.test`.
    pub fn authority(&self) -> String {
        fs::read_to_string(self.dir.path().join("certs/ca.pem")).expect("outside.sh has made it")
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A machine with the address 10.0.0.`number`. Dropping it cuts its power and removes its disk.
pub struct Machine<'a> {
    network: &'a Network,
    number: u8,
    dir: TempDir,
    /// The parent process of the machine's systemd. `None` while the machine is off.
    power: Option<Child>,
}

impl<'a> Machine<'a> {
    pub fn new(network: &'a Network, name: &str, number: u8) -> Machine<'a> {
        Machine::from_root(network, "debian", name, number)
    }

    /// A machine whose disk is a copy of `root`, a directory in `target/images`.
    pub fn from_root(network: &'a Network, root: &str, name: &str, number: u8) -> Machine<'a> {
        let debian = image("busybox").with_file_name(root);
        assert!(debian.is_dir(), "{} is missing: run `cargo xtask images`", debian.display());
        let mut machine = Machine { network, number, dir: temporary(), power: None };
        let mut write_disk = Command::new("bash");
        let written = write_disk.arg(format!("{HERE}/disk.sh")).env("ROOT", machine.dir.path().join("disk"));
        let written = written.env("DEBIAN", debian).env("NAME", name);
        assert!(written.status().expect("bash").success(), "disk.sh has failed");
        machine.boot();
        machine
    }

    /// The host's path of a file on the machine's disk.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join("disk").join(file.trim_start_matches('/'))
    }

    pub fn write(&self, file: &str, content: &str) {
        fs::create_dir_all(self.path(file).parent().expect("a directory")).expect("a directory");
        fs::write(self.path(file), content).unwrap_or_else(|error| panic!("write {file}: {error}"));
    }

    pub fn boot(&mut self) {
        let cgroups = self.cgroups().into_iter().map(|(point, dir)| format!("{point} {}", dir.display()));
        let downloads = fs::read_dir(&self.network.downloads).expect("a directory").flatten();
        let downloads = downloads.map(|dir| format!("{} /root/{}", dir.path().display(), dir.file_name().display()));
        let shared: Vec<String> = downloads.chain([format!("{HERE} /opt/test")]).collect();
        let log_path = self.dir.path().join("boot.log");
        let log = File::create(&log_path).expect("a log");
        let mut boot = bound_to_thread("bash");
        boot.arg(format!("{HERE}/boot.sh")).stdout(log.try_clone().expect("a log")).stderr(log);
        boot.env("ROOT", self.path("/")).env("NUMBER", self.number.to_string());
        boot.env("SWITCH", format!("/proc/{}/ns/net", self.network.process.id()));
        boot.env("CGROUPS", cgroups.collect::<Vec<_>>().join("\n")).env("SHARED", shared.join("\n"));
        self.power = Some(boot.spawn().expect("setpriv"));
        until("the machine to boot", || {
            assert!(!self.is_off(), "the machine does not boot: {}", fs::read_to_string(&log_path).unwrap_or_default());
            self.try_run("systemctl is-active multi-user.target")
        });
    }

    /// Boots with another last part of the address, as after a new DHCP lease.
    pub fn boot_with_number(&mut self, number: u8) {
        self.number = number;
        self.boot();
    }

    /// Waits until the machine has shut down. After `reboot` it stays off too, until [`Machine::boot`].
    pub fn until_off(&mut self) {
        until("the machine to shut down", || if self.is_off() { Ok(()) } else { Err("it runs".to_owned()) });
        self.cut_power();
    }

    fn is_off(&mut self) -> bool {
        self.power.as_mut().is_none_or(|power| power.try_wait().expect("a child").is_some())
    }

    /// Runs a script as root on the machine, and returns its standard output.
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|error| panic!("on 10.0.0.{}: {error}", self.number))
    }

    /// Repeats a script until it succeeds.
    pub fn until(&self, script: &str) -> String {
        until(script, || self.try_run(script))
    }

    /// Waits until no trace of minipod is left. The kernel needs a moment to remove links and processes.
    pub fn until_clean(&self) {
        until("nothing to be left", || {
            self.try_run(REMAINS).and_then(|left| if left.is_empty() { Ok(()) } else { Err(left) })
        });
    }

    /// A process in the machine's network namespace, which is the parent of its systemd. `None` while it is off.
    pub fn pid(&self) -> Option<u32> {
        self.power.as_ref().map(Child::id)
    }

    pub fn try_run(&self, script: &str) -> Result<String, String> {
        let parent = self.pid().ok_or("the machine is off")?;
        let init = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();

        // Scripts remove files and reboot. The first line makes sure that they never do so on the host, whose files the
        // machine still sees early in its boot.
        let guarded = format!("[ -e /etc/test-machine ] || exit 99\nset -eo pipefail; cd /root\n{script}");
        let mut enter = Command::new("nsenter");
        enter.args(["--target", init.trim(), "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"]);
        enter.args(["timeout", "170", "bash", "-c", &guarded]).stdin(Stdio::null()).env_clear();
        enter.env("PATH", "/root/cargo/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");

        let output = enter.output().expect("nsenter");
        let out = text(&output.stdout);
        let errors = text(&output.stderr);
        if output.status.success() { Ok(out) } else { Err(format!("$ {script}\n{out}{errors}{}", output.status)) }
    }

    /// The mount point of each cgroup hierarchy, and the machine's directory in it.
    fn cgroups(&self) -> Vec<(String, PathBuf)> {
        let name = self.dir.path().file_name().expect("a name");
        let [mounts, own] =
            ["mounts", "cgroup"].map(|file| fs::read_to_string(format!("/proc/self/{file}")).expect(file));
        let hierarchy = |line: &str| {
            let [_, point, kind, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            // With cgroup v1, the machine stays below the test's own cgroup. In v2, a cgroup that contains processes
            // cannot delegate controllers.
            let parent =
                own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')).find_map(|(names, path)| {
                    let dir = PathBuf::from(format!("{point}{path}"));
                    (options.split(',').any(|option| names.split(',').any(|name| name == option)) && dir.is_dir())
                        .then_some(dir)
                });
            let dir = parent.unwrap_or_else(|| point.into()).join(name);
            (kind.starts_with("cgroup") && point.starts_with("/sys/fs/cgroup")).then(|| (point.to_owned(), dir))
        };
        mounts.lines().filter_map(hierarchy).collect()
    }

    /// Kills all processes of the machine, and removes its cgroups.
    pub fn cut_power(&mut self) {
        if let Some(mut power) = self.power.take() {
            let _ = power.kill();
            let _ = power.wait();
        }

        let start = Instant::now();
        for (_, dir) in self.cgroups() {
            // The kernel needs a moment to kill the processes.
            while !remove_cgroup(&dir) && start.elapsed() < WAIT_TIMEOUT {
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
}

/// Removes a cgroup and its descendants. Returns whether it is gone.
fn remove_cgroup(dir: &Path) -> bool {
    for child in fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir()) {
        remove_cgroup(&child.path());
    }
    fs::remove_dir(dir).is_ok() || !dir.exists()
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal = self.try_run(
                "journalctl --no-pager --lines=30 --unit='minipod*'; minictl get pods -o wide; minictl get events",
            );
            eprintln!("the journal of 10.0.0.{}:\n{}", self.number, journal.unwrap_or_else(|printed| printed));
        }
        self.cut_power();
    }
}
