//! Installs the missing Debian packages, and does not run apt when nothing is missing. Also downloads and unpacks
//! packages without installing them.

use crate::{images, run};
use std::path::Path;
use std::process::Command;

/// A Debian package, and how to detect that it is installed: `proof` is a command name or a file's full path. The file
/// name may contain one `*` wildcard. If the package name ends in `-static`, the binary must be statically linked.
pub struct RequiredPackage {
    /// The name in Debian.
    pub package: &'static str,
    proof: &'static str,
    why: &'static str,
}

pub const fn need(package: &'static str, proof: &'static str, why: &'static str) -> RequiredPackage {
    RequiredPackage { package, proof, why }
}

/// Packages that building, testing and the demo need.
pub const BASE: &[RequiredPackage] = &[
    need("protobuf-compiler", "protoc", "compiles proto/"),
    need("libprotobuf-dev", "/usr/include/google/protobuf/descriptor.proto", "the well-known .proto files"),
    need("etcd-server", "etcd", "the store"),
    need("etcd-client", "etcdctl", "the tests of the store's protocol"),
    need("busybox-static", "busybox", "the image minipod.local/busybox"),
    need("netcat-openbsd", "nc.openbsd", "unix sockets in the image minipod.local/toolbox"),
    need("iproute2", "ip", "a network namespace per node"),
    need("docker-registry", "docker-registry", "the registry of the pull tests"),
    need("skopeo", "skopeo", "fills it"),
    need("dnsmasq-base", "dnsmasq", "the nameserver of the machines that run docs/guides/install.md"),
    need("pebble", "pebble", "the CA and the nameserver of the tests of ACME"),
    need("knot", "/usr/sbin/knotd", "the nameserver that takes the updates of ACME's dns-01"),
    need("openssl", "openssl", "checks the certificates of the gateway"),
    need("curl", "curl", "downloads releases in the tests of install.sh"),
    need("python3-kubernetes", "/usr/lib/python3/dist-packages/kubernetes", "a client of Kubernetes' API"),
    need("python3-aiosmtpd", "/usr/lib/python3/dist-packages/aiosmtpd", "the mail server of the alert tests"),
    need("nftables", "nft", "the nodes' packet rules"),
    need("iptables", "iptables", "the packet rules of whoever else is on a node"),
    need("wireguard-go", "wireguard-go", "encrypts the packets between nodes if the kernel cannot"),
    need("wireguard-tools", "wg", "shows the peers of a WireGuard device"),
    need("xz-utils", "xz", "unpacks the samples of earlier releases"),
    need("tcpdump", "tcpdump", "looks for plain text between nodes"),
    need("e2fsprogs", "mkfs.ext4", "formats the disks of local volumes"),
    need("runc", "runc", "the runtime that containers are compared with"),
    need("binutils", "objcopy", "strips the programs of a release"),
    need("systemd", "systemd-creds", "seals the Secrets in a node's boot record"),
    need("tzdata", "/usr/share/zoneinfo/Europe/Berlin", "the time zones of CronJobs"),
    need("ca-certificates", "/etc/ssl/certs/ca-certificates.crt", "the authorities that nodes trust"),
];

/// Packages that `cargo xtask test` needs to run its jobs.
pub const QUEUE: &[RequiredPackage] = &[
    need("tini", "tini", "adopts the orphans of a test, so that their CPU time counts"),
    need("procps", "kill", "ends a test that hangs"),
];

/// Packages that are needed to create a clean Debian root directory.
pub const DEBOOTSTRAP: &[RequiredPackage] = &[
    need("debootstrap", "debootstrap", "makes the machines that run docs/guides/install.md"),
    need("wget", "wget", "downloads for debootstrap"),
];

/// Packages whose daemons Debian starts after installation and at each boot, with their systemd units. The tests start
/// their own daemons. Debian's daemons would occupy ports that a user needs, such as 2379, which docs/guides/store.md
/// uses for the API server's datastore.
const DAEMONS: &[(&str, &str)] = &[
    ("haproxy", "haproxy"),
    ("knot", "knot"),
    ("nginx", "nginx"),
    ("prometheus-alertmanager", "prometheus-alertmanager"),
    ("etcd-server", "etcd"),
    ("docker-registry", "docker-registry"),
    ("postgresql", "postgresql"),
    ("openssh-server", "ssh"),
];

/// Packages that the images of the example tomcat-war need.
pub const TOMCAT: &[RequiredPackage] =
    &[need("zip", "zip", "packs the example's war"), need("dpkg", "dpkg-deb", "unpacks the packages of Tomcat")];

/// The packages in the image `minipod.local/tomcat`, apart from the Java runtime. They are unpacked into the image and
/// not installed on this machine.
pub const TOMCAT_CONTENT: &[&str] = &["tomcat10", "tomcat10-common", "libtomcat10-java"];

/// This package depends on the Java runtime of the installed Debian version.
const JAVA: &str = "default-jre-headless";
/// This package depends on the newest kernel for virtual machines of the installed Debian version.
const KERNEL: &str = "linux-image-cloud-amd64";

/// Packages that the chaos tests and the volume data tests need. The demo does without them.
pub const CHAOS: &[RequiredPackage] = &[
    need("btrfs-progs", "mkfs.btrfs", "the disks of claims with a standby copy"),
    need("restic", "restic", "checks and restores the backups"),
    // The package has no file of its own, and the paths of the server binaries contain its version.
    need("postgresql", "/var/lib/dpkg/info/postgresql.list", "a database on a claim"),
    need("sqlite3", "sqlite3", "a database on a claim"),
    need("strace", "strace", "makes a daemon's syncs slow, or lets them fail"),
    need("vde-switch", "vde_switch", "leads a machine's packets out of the kernel"),
    need("vde-wirefilter", "wirefilter", "delays and reorders them"),
];

/// Packages that the tests with a browser need.
pub const BROWSER: &[RequiredPackage] = &[
    need("chromium-headless-shell", "chromium-headless-shell", "the browser"),
    need("libnss3-tools", "certutil", "lets it trust the cluster's CA"),
    need("fonts-inter", "/usr/share/fonts/opentype/inter", "the letters in the screenshots of the page"),
];

/// Packages that `cargo xtask picture` needs in addition to [`BROWSER`].
pub const PICTURE: &[RequiredPackage] = &[need("pngquant", "pngquant", "makes the picture small")];

/// Packages that `cargo xtask code-order` needs.
pub const CODE_ORDER: &[RequiredPackage] = &[need("valgrind", "valgrind", "lists the functions that have run")];

/// Packages that the test of docs/guides/first-hour.md needs.
pub const FIRST_HOUR: &[RequiredPackage] = &[
    need("podman", "podman", "builds the app's image"),
    // This package includes the server binary too, and starts no daemon.
    need("redis-tools", "redis-check-rdb", "the image of the database"),
];

/// Packages for comparing the alert format with Alertmanager's.
pub const ALERTMANAGER: &[RequiredPackage] =
    &[need("prometheus-alertmanager", "prometheus-alertmanager", "its messages are the model for ours")];

/// Packages that the benchmark `costs` needs.
pub const COSTS: &[RequiredPackage] = &[need("strace", "strace", "counts system calls and processes")];

/// Packages that the benchmarks against podman need.
pub const PODMAN: &[RequiredPackage] = &[
    need("podman", "podman", "the benchmarks compare with it"),
    need("runc", "runc", "the runtime that podman uses here"),
    need("conmon", "conmon", "podman's monitor of a container"),
    need("catatonit", "/usr/bin/catatonit", "podman's pause"),
    need("containernetworking-plugins", "/usr/lib/cni/bridge", "podman's network"),
];

/// Packages that the benchmark `gateway` (reverse proxies) needs. Debian does not package the third competitor,
/// traefik.
pub const GATEWAY_PEERS: &[RequiredPackage] = &[
    need("nginx", "nginx", "the benchmark compares with it"),
    need("haproxy", "haproxy", "the benchmark compares with it"),
];

/// Packages that the benchmark `volumes` needs in addition to [`CHAOS`].
pub const VOLUME_PEERS: &[RequiredPackage] = &[
    need("rsync", "rsync", "the benchmark compares a move with it"),
    need("openssh-server", "sshd", "carries rsync's data, as TLS carries minipod's"),
    need("openssh-client", "ssh", "carries rsync's data, as TLS carries minipod's"),
];

/// Packages that `cargo xtask vm-test` needs.
pub const MACHINE: &[RequiredPackage] = &[
    need("qemu-system-x86", "qemu-system-x86_64", "the machine"),
    need("qemu-utils", "qemu-img", "a disk that loses what was not flushed"),
    need("kmod", "depmod", "lists the modules of its kernel"),
    need("dpkg", "dpkg-deb", "unpacks its kernel"),
    need("e2fsprogs", "mke2fs", "makes its disk"),
    need("binutils", "strip", "makes the tests on it small"),
    need("nftables", "nft", "the nodes' packet rules"),
    need("iptables", "iptables", "the packet rules of whoever else is on a node"),
    need("apparmor", "apparmor_parser", "loads the nodes' profiles: its kernel has AppArmor"),
];

/// Packages that a build for arm64 needs on another architecture.
pub const CROSS_ARM64: &[RequiredPackage] = &[
    need("gcc-aarch64-linux-gnu", "aarch64-linux-gnu-gcc", "compiles C and links for arm64"),
    need("libc6-dev-arm64-cross", "/usr/aarch64-linux-gnu/include/stdio.h", "the headers for that"),
    need("qemu-user", "qemu-aarch64", "runs the programs that write the manual pages"),
];

/// Packages that a build for arm64 needs too if rustup lacks that target.
pub const DEBIAN_RUST: &[RequiredPackage] =
    &[need("rustc-web", "/usr/share/doc/rustc-web", "a compiler whose standard library Debian has for arm64")];

/// Packages that `cargo xtask arm-test` needs in addition to [`MACHINE`].
pub const ARM_MACHINE: &[RequiredPackage] = &[need("qemu-system-arm", "qemu-system-aarch64", "the machine")];

/// Packages that the NFS tools need in the virtual machine.
pub const NFS_LIBRARIES: &[RequiredPackage] = &[
    need("libtirpc3", "/lib/x86_64-linux-gnu/libtirpc.so.3", "remote calls"),
    need("libwrap0", "/usr/lib/x86_64-linux-gnu/libwrap.so.0", "a library of rpc.mountd"),
    need("libxml2", "/usr/lib/x86_64-linux-gnu/libxml2.so.2", "a library of rpc.mountd"),
    need("netbase", "/etc/protocols", "the names of protocols and ports"),
];

/// Packages that `cargo xtask compose` needs.
pub const DOCKER: &[RequiredPackage] = &[
    need("docker.io", "dockerd", "runs the containers of deploy/compose.yaml"),
    need("binutils", "strip", "makes the binaries in the images small"),
];

/// Packages that `cargo xtask compose` needs too if docker lacks the plugin `compose`.
pub const COMPOSE: &[RequiredPackage] = &[need("docker-compose", "docker-compose", "reads deploy/compose.yaml")];

/// Installs the packages of `needs` that are missing.
///
/// # Errors
/// When a package is missing and cannot be installed: without root, without apt or without a reachable package archive.
pub fn install(needs: &[RequiredPackage]) -> Result<(), String> {
    let missing: Vec<&RequiredPackage> = needs.iter().filter(|n| !present(n)).collect();
    if missing.is_empty() {
        return Ok(());
    }

    let names: Vec<&str> = missing.iter().map(|n| n.package).collect();
    for need in &missing {
        eprintln!("    missing: {} ({})", need.package, need.why);
    }

    let by_hand = format!("install them by hand: apt-get install {}", names.join(" "));
    if run::find("apt-get").is_none() {
        return Err(format!("packages are missing and there is no apt-get here; {by_hand} (Debian's names)"));
    }
    if !is_root() {
        return Err(format!("packages are missing and this is not root; {by_hand}"));
    }

    run::step(&format!("install {}", names.join(" ")));
    apt(&["update"]).map_err(|e| format!("{e}\nthe package archive cannot be reached; {by_hand}"))?;
    let mut args = vec!["install", "--yes", "--no-install-recommends"];
    args.extend(&names);
    apt(&args).map_err(|e| format!("{e}\n{by_hand}"))?;
    disable_daemons(&names);
    if let Some(need) = missing.iter().find(|n| !present(n)) {
        return Err(format!("{} is installed, but {} is not there", need.package, need.proof));
    }

    // apt removes a package that conflicts with a new one, such as qemu-utils of the backports.
    let removed: Vec<&str> = needs.iter().filter(|n| !present(n)).map(|n| n.package).collect();
    if removed.is_empty() {
        return Ok(());
    }

    args.extend(removed);
    apt(&args)
}

/// Stops and disables the daemons of packages that were just installed. Daemons that were installed before keep
/// running.
fn disable_daemons(installed: &[&str]) {
    let units: Vec<&str> =
        DAEMONS.iter().filter(|(package, _)| installed.contains(package)).map(|(_, unit)| *unit).collect();
    if units.is_empty() || !Path::new("/run/systemd/system").is_dir() {
        return;
    }
    if let Err(problem) = run::output(Command::new("systemctl").args(["disable", "--now"]).args(&units)) {
        eprintln!("    {problem}");
    }
}

/// Downloads packages to `into` and unpacks them below `root`, without installing them.
///
/// # Errors
/// When a package does not exist, or no package archive can be reached.
pub fn unpack(packages: &[&str], into: &Path, root: &Path) -> Result<(), String> {
    for dir in [into, root] {
        std::fs::create_dir_all(dir).map_err(|e| format!("make {}: {e}", dir.display()))?;
    }
    fetch(packages, into)?;
    extract(into, root)
}

/// Unpacks the packages of the directory `packages` below `root`.
///
/// # Errors
/// When a file is not a package.
pub fn extract(packages: &Path, root: &Path) -> Result<(), String> {
    for package in run::entries(packages)? {
        run::output(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(root))?;
    }
    Ok(())
}

fn fetch(packages: &[&str], into: &Path) -> Result<(), String> {
    let mut download = Command::new("apt-get");
    // By default, apt as root downloads as another user, who may not write to this directory, and prints a warning.
    download.args(["-qq", "-o", "APT::Sandbox::User=root", "download"]).args(packages).current_dir(into);
    with_lists(|| run::output(&mut download).map(|_| ()))
}

/// The name of the package with this Debian version's Java runtime.
///
/// # Errors
/// When no package archive can be reached.
pub fn java_package() -> Result<String, String> {
    with_lists(|| dependency(Command::new("apt-cache"), JAVA, ("openjdk-", "-jre-headless")))
}

/// The name of the package with this Debian version's kernel for virtual machines.
///
/// # Errors
/// When no package archive can be reached.
pub fn kernel_package() -> Result<String, String> {
    with_lists(|| dependency(Command::new("apt-cache"), KERNEL, ("linux-image-", "-cloud-amd64")))
}

/// The URL of the archive from which this machine gets Debian's packages.
///
/// # Errors
/// When no package archive can be reached.
pub fn debian_archive() -> Result<String, String> {
    with_lists(|| {
        let listed =
            run::output(Command::new("apt-get").args(["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]))?;
        listed.lines().next().map(str::to_owned).ok_or_else(|| "apt knows no archive of Debian".to_owned())
    })
}

/// Queries `apt_cache` for the dependency of `package` whose name starts with `begin` and ends with `end`.
///
/// # Errors
/// When there is no such dependency.
pub fn dependency(mut apt_cache: Command, package: &str, (begin, end): (&str, &str)) -> Result<String, String> {
    let listed = run::output(apt_cache.args(["depends", "--important", package]))?;
    let wanted = |word: &&str| *word != package && word.starts_with(begin) && word.ends_with(end);
    let found = listed.split_whitespace().find(wanted).map(str::to_owned);
    found.ok_or_else(|| format!("{package} depends on no {begin}*{end}:\n{listed}"))
}

/// Runs `work`, which needs apt's package lists. If it fails, updates the lists and tries once more: a new machine has
/// no lists, and old lists refer to packages that no longer exist.
fn with_lists<T>(mut work: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    work().or_else(|_| {
        apt(&["update"]).map_err(|e| format!("{e}\nthe package archive cannot be reached"))?;
        work()
    })
}

fn apt(args: &[&str]) -> Result<(), String> {
    let mut apt = Command::new("apt-get");
    apt.arg("-qq").args(args).env("DEBIAN_FRONTEND", "noninteractive");
    // Keeps packages from starting their daemons on machines without systemd. With systemd, `disable_daemons` stops
    // them.
    apt.env("RUNLEVEL", "1");
    run::output(&mut apt).map(|_| ())
}

fn present(need: &RequiredPackage) -> bool {
    let path = Path::new(need.proof);
    match (path.parent(), path.file_name().and_then(|name| name.to_str()).and_then(|name| name.split_once('*'))) {
        _ if !path.is_absolute() => {
            run::find(need.proof).is_some_and(|program| !need.package.ends_with("-static") || is_static(&program))
        }
        (Some(dir), Some((head, tail))) => std::fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            name.starts_with(head) && name.ends_with(tail)
        }),
        _ => path.exists(),
    }
}

/// Whether a binary is statically linked, so that it can run in an image without libraries. The busybox that Debian
/// installs by default is linked dynamically.
fn is_static(program: &Path) -> bool {
    !images::shared_libraries(program).is_ok_and(|libraries| !libraries.is_empty())
}

fn is_root() -> bool {
    run::output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0")
}
