//! Tests `init --ssh` and `join --ssh`. A fake `ssh` runs the remote commands in a local shell, whose `PATH` has only
//! basic tools and fakes of `id`, `uname`, `sudo` and `minictl`.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};

use minipod_proto::base64;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::support::home::{Home, assert_fails};
use crate::support::secure::{JOIN_TOKEN, SecureCluster, SecureServer};
use crate::support::{ok, ran};

/// Hides /usr/local/bin, where a real minictl may be installed.
const SSH: &str = r#"echo "$*" >>"$HOME/ssh.log"
    [ "$1" != -O ] || exit 0
    [ ! -e "$HOME/offline" ] || exit 255
    for line; do :; done
    echo 'Welcome to this machine'
    exec env -i MACHINE="$HOME/machine" PATH="$HOME/machine/bin" TMPDIR="$HOME/machine/tmp" \
        sh -c "$(printf %s "$line" | sed 's|/usr/local/bin|/nowhere|')""#;
/// Wants the content of the file `password`, if there is one.
const SUDO: &str = r#"while [ "$1" != sh ]; do [ "$1" != -S ] || read -r given; shift; done
    [ ! -e "$MACHINE/password" ] || [ "$given" = "$(cat "$MACHINE/password")" ] || exit 1
    AS=root exec "$@""#;
const MINICTL: &str = r#"case $1 in
    init | join) echo "$AS: $*" >>"$MACHINE/commands"; cat >"$MACHINE/input"; [ ! -e "$MACHINE/broken" ] ;;
    apply) cat >"$MACHINE/applied" ;;
    kubeconfig) echo admin.conf ;;
    *) cat >/dev/null; cat "$MACHINE/issued" ;;
    esac"#;
const INSTALL: &str = r#"[ "$AS" = root ] && [ "$1" = --from ] && [ ! -e "$MACHINE/full" ] || exit 1
    ls "$2" >"$MACHINE/received"; [ "$3" != --key ] || cat "$4" >"$MACHINE/key"
    ln -sf ../minictl "$MACHINE/bin/minictl""#;
const ARM_FILES: &str = "minipod_0.2.0_arm64.deb\nminipod_0.2.0_arm64.tar.gz\n";
const INIT: &str = "init --ssh anna@pi --from release";

/// A laptop with a release, and an ARM machine on which `init` creates `cluster`.
struct Laptop {
    home: Home,
    cluster: SecureCluster,
    server: SecureServer,
}

impl Laptop {
    fn new() -> Laptop {
        let home = Home::new();
        home.script("bin/ssh", SSH);
        home.script("machine/minictl", MINICTL);
        home.script("machine/bin/sudo", SUDO);
        home.script("machine/bin/id", "echo 1000");
        home.script("machine/bin/uname", r#"if [ "$1" = -s ]; then echo Linux; else echo aarch64; fi"#);
        for tool in ["sh", "cat", "ln", "ls", "mktemp", "rm", "tar"] {
            symlink(format!("/bin/{tool}"), home.path("machine/bin").join(tool)).expect("a link");
        }
        fs::create_dir(home.path("machine/tmp")).expect("a directory");

        let mut sums = "# version 0.2.0\n# levels 1 1\n".to_owned();
        let others = ["minipod_0.2.0_amd64.tar.gz", "minipod_0.2.0_arm64_debug.tar.gz", "install.sh"];
        for name in ARM_FILES.lines().chain(others) {
            home.write(&format!("release/{name}"), INSTALL);
            sums += &format!("{}  {name}\n", minipod_release::sha256(INSTALL.as_bytes()).expect("a checksum"));
        }
        home.write("release/SHA256SUMS", sums);

        let cluster = SecureCluster::new();
        let server = cluster.start_server();
        home.write("machine/issued", cluster.kubeconfig(&server.url));
        Laptop { home, cluster, server }
    }

    /// Signs the release with a key derived from `seed`, and returns the public key in PEM.
    fn sign(&self, seed: u8) -> String {
        let key = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key");
        self.home.write("release/SHA256SUMS.sig", key.sign(self.home.read("release/SHA256SUMS").as_bytes()));

        let key = base64::encode(key.public_key().as_ref());
        format!("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA{key}\n-----END PUBLIC KEY-----\n")
    }

    #[track_caller]
    fn assert_cleaned_up(&self) {
        assert_eq!(fs::read_dir(self.home.path("machine/tmp")).expect("a directory").count(), 0);
        assert!(self.home.read("ssh.log").lines().last().is_some_and(|line| line.starts_with("-O exit")));
    }
}

#[test]
fn init_installs_the_release_and_saves_a_working_context() {
    let laptop = Laptop::new();
    let home = &laptop.home;
    ok(&home.run(&format!("{INIT} --name=one --address=2001:db8::1 --publish=all --kubelet-port --no-encryption")));

    assert_eq!(home.read("machine/received"), format!("SHA256SUMS\ninstall.sh\n{ARM_FILES}"));
    let flags = "--name=one --address=2001:db8::1 --kubelet-port --publish=all --no-encryption";
    assert_eq!(home.read("machine/commands"), format!("root: init {flags}\n"));
    assert!(home.read("machine/applied").contains("\"admin-anna-"));
    assert!(home.read("ssh.log").lines().all(|line| line.contains("ControlPath=") && line.contains(" -- anna@pi")));
    laptop.assert_cleaned_up();

    let saved = fs::metadata(home.path(".config/minipod/clusters/pi.conf")).expect("a kubeconfig");
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);
    assert!(ok(&home.run("auth whoami")).contains("anna"));
}

#[test]
fn a_rerun_completes_a_failed_init() {
    let laptop = Laptop::new();
    let home = &laptop.home;
    for (fault, why) in [
        ("offline", "check that `ssh anna@pi` works"),
        ("machine/full", "anna@pi: install.sh: failed"),
        ("machine/broken", "anna@pi: minictl init: failed"),
    ] {
        home.write(fault, "");
        assert_fails(&home.run(INIT), why);
        laptop.assert_cleaned_up();
        assert!(!home.path(".config").exists());
        fs::remove_file(home.path(fault)).expect("the fault");
    }

    // The machine has minipod by now.
    ok(&home.run("init --ssh anna@pi --no-node"));
    assert!(home.read("machine/commands").ends_with("root: init --no-node\n"));
    ok(&home.run("auth whoami"));
}

#[test]
fn init_keeps_the_contexts_of_other_clusters_and_reports_a_closed_port() {
    let Laptop { home, server: _server, .. } = Laptop::new();
    ok(&home.run("config set-context pi --server http://127.0.0.1:1"));
    for _ in 0..2 {
        ok(&home.run(INIT));
        assert_eq!(ok(&home.run("config current-context")), "pi-2\n");
    }

    let other = SecureCluster::new();
    let closed = other.start_server().url.clone();
    home.write("machine/issued", other.kubeconfig(&closed));
    let output = home.run(INIT);
    assert!(ok(&output).contains("\"pi-3\""));
    let port = closed.rsplit(':').next().expect("a port");
    assert!(output.stderr.contains(&format!("open TCP port {port} ")), "{}", output.stderr);

    ok(&home.run("--context pi-2 auth whoami"));
    assert!(ok(&home.run("config view")).contains("http://127.0.0.1:1"));
}

#[test]
fn join_passes_a_temporary_token_on_standard_input_and_remembers_the_servers() {
    let Laptop { home, cluster, server } = Laptop::new();
    ok(&home.run(INIT));

    home.write("machine/broken", "");
    assert_fails(&home.run("join --ssh anna@two"), "anna@two: minictl join: failed");
    fs::remove_file(home.path("machine/broken")).expect("the fault");

    let _second = cluster.start_server();
    ok(&home.run("join --ssh anna@two --for=machine --name=two"));
    assert!(home.read("machine/commands").ends_with("root: join -\nroot: join - --name=two\n"));
    assert_eq!(home.read("machine/input"), format!("{JOIN_TOKEN}\n"));
    assert!(!home.read("ssh.log").contains("abcdef"));

    let created = cluster.state().created_tokens.clone();
    let created = Vec::from_iter(created.iter().map(|token| (token.daemon.as_str(), token.uses, token.valid_seconds)));
    assert_eq!(created, [("node", 1, 900), ("machine", 1, 900)]);
    assert_eq!(cluster.state().deleted_tokens, ["abcdef", "abcdef"]);

    drop(server);
    ok(&home.run("auth whoami"));
}

#[test]
fn sudo_gets_its_password_from_one_prompt_and_nothing_else_does() {
    let laptop = Laptop::new();
    let home = &laptop.home;
    home.write("machine/password", "open sesame");
    assert_fails(&home.run(INIT), "sudo needs a password");

    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&keyboard).and_then(|()| unlockpt(&keyboard)).expect("a terminal");
    let name = ptsname(&keyboard, Vec::new()).expect("a name");
    let terminal = File::open(std::ffi::OsStr::from_bytes(name.to_bytes())).expect("a terminal");
    let mut keyboard = File::from(keyboard);
    keyboard.write_all(b"wrong\nopen sesame\n\n").expect("typed");

    let output = ran(home.command(INIT).stdin(terminal.try_clone().expect("a descriptor")).output().expect("runs"));
    ok(&output);
    assert_eq!(output.stderr.matches("sudo password for anna@pi: ").count(), 2, "{}", output.stderr);
    assert_eq!(home.read("machine/commands"), "root: init\n");
    assert!(["ssh.log", "machine/input", "machine/applied"].iter().all(|file| !home.read(file).contains("sesame")));
    assert!(tcgetattr(&terminal).expect("modes").local_modes.contains(LocalModes::ECHO));
}

#[test]
fn root_needs_no_sudo_but_other_users_do() {
    let laptop = Laptop::new();
    let home = &laptop.home;
    fs::remove_file(home.path("machine/bin/sudo")).expect("sudo");
    assert_fails(&home.run(INIT), "the machine has no sudo");

    home.script("machine/bin/id", "echo 0");
    symlink("../minictl", home.path("machine/bin/minictl")).expect("a link");
    ok(&home.run("init --ssh root@pi"));
    assert_eq!(home.read("machine/commands"), ": init\n");
}

#[test]
fn a_key_is_checked_before_the_machine_runs_anything() {
    let laptop = Laptop::new();
    let home = &laptop.home;
    let with_key = format!("{INIT} --key key.pem");
    home.write("key.pem", laptop.sign(1));

    laptop.sign(2);
    assert_fails(&home.run(&with_key), "is not signed by the key key.pem");
    laptop.sign(1);
    home.write("release/install.sh", "exit 0");
    assert_fails(&home.run(&with_key), "install.sh does not have the checksum");
    assert_eq!(home.read("ssh.log"), "");

    home.write("release/install.sh", INSTALL);
    home.script(
        "bin/curl",
        r#"while [ "$1" != --output ]; do shift; done; cp "release/${4#http://mirror.test/}" "$2""#,
    );
    ok(&home.run("init --ssh anna@pi --from http://mirror.test/ --key key.pem"));
    assert_eq!(home.read("machine/key"), home.read("key.pem"));
    let received = format!("SHA256SUMS\nSHA256SUMS.sig\ninstall.sh\n{ARM_FILES}release-key.pem\n");
    assert_eq!(home.read("machine/received"), received);
}

#[test]
fn bad_input_changes_nothing_on_the_machine() {
    let Laptop { home, server, .. } = Laptop::new();
    let closed = server.url.clone();
    drop(server);
    home.script("machine/bin/uname", r#"if [ "$1" = -s ]; then echo Linux; else echo riscv64; fi"#);

    let token = format!("abcdef.0123456789abcdef:{}@127.0.0.1:1", "0".repeat(64));
    for (line, why) in [
        ("init --ssh=-V", "want USER@HOST"),
        ("init --from release", "--ssh"),
        ("init --ssh pi --restore a.db", "cannot be used with"),
        ("init --ssh pi", "minipod is not installed on pi"),
        ("init --ssh pi --from nowhere", "nowhere/SHA256SUMS"),
        ("init --ssh pi --from http://mirror.test", "nothing would prove"),
        ("init --ssh pi --key key.pem", "--key needs a release"),
        (INIT, "architecture \"riscv64\""),
        ("join", "TOKEN"),
        (&format!("join {token} --ssh pi"), "cannot be used with"),
        (&format!("join {token} --for=machine"), "--for"),
        (&format!("join {token} --from release"), "--from"),
        ("join --ssh pi --data-dir a", "cannot be used with"),
        (&format!("join --ssh pi --from release --server {closed}"), "no API server responds"),
    ] {
        assert_fails(&home.run(line), why);
    }
    assert!(!home.path("machine/received").exists() && !home.path("machine/commands").exists());
}
