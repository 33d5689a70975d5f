//! Tests the decisions of install.sh without booting a machine: downloads, signatures, options and downgrades. It runs
//! in a throwaway root (`sandbox.sh`), and installs releases whose minictl only records its calls (`fake_release.sh`).

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

const SANDBOX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/install/sandbox.sh");
/// Defines the commands that the tests' scripts use. The first line makes sure that they never run on the host.
const PRELUDE: &str = r#"[ -e /run/test/tls.pem ] || exit 99
    set -eo pipefail; exec 2>&1; cd /run/test
    export CURL_CA_BUNDLE=/run/test/tls.pem
    release() { bash fake_release.sh "$@"; }
    install() { sh install.sh --archive "$@"; }
"#;
/// A systemd on which only the API server runs. It is restarted all the time once the file `crashes` exists.
const FAKE_SYSTEMD: &str = r"mkdir -p /run/systemd/system; cat >/usr/local/sbin/systemctl <<'END'
#!/bin/sh
case $* in
*--value*apiserver*) echo active ;;
esac
END
    chmod +x /usr/local/sbin/systemctl";

struct Sandbox {
    server: Child,
    _dir: TempDir,
}

impl Sandbox {
    fn new() -> Sandbox {
        let dir = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig=KILL", "unshare", "--mount", "--propagation=private", "--net", "bash", SANDBOX]);
        let mut server = command.current_dir(dir.path()).stdout(Stdio::piped()).spawn().expect("setpriv");

        let mut line = String::new();
        BufReader::new(server.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line");
        assert_eq!(line, "ready\n", "sandbox.sh needs root and `cargo xtask setup`");
        Sandbox { server, _dir: dir }
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        let mut enter = Command::new("nsenter");
        enter.arg(format!("--target={}", self.server.id())).args(["--mount", "--net", "timeout", "120", "bash", "-c"]);
        enter.arg(format!("{PRELUDE}{script}")).stdin(Stdio::null()).env_clear();
        enter.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");

        let output = enter.output().expect("nsenter");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.try_run(script).expect(script)
    }

    /// The calls of minictl since the last time.
    fn take_calls(&self) -> String {
        self.run("touch calls; cat calls; rm calls")
    }

    /// Asserts that the script fails with this message, and leaves the installation and the keys as they were.
    #[track_caller]
    fn assert_refuses(&self, script: &str, message: &str) {
        let files = "find /opt /usr/local /etc/minipod -printf '%p %l\\n' 2>/dev/null | sort || true";
        let before = self.run(files);

        let output = self.try_run(script).expect_err(script);
        assert!(output.contains(message), "{script}: {output}");
        assert_eq!(self.run(files), before, "{script}");
    }

    fn current(&self) -> String {
        self.run("basename $(readlink /opt/minipod/current)").trim().to_owned()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

#[test]
fn a_download_is_installed_only_if_a_trusted_key_verifies_it() {
    let sandbox = Sandbox::new();
    sandbox.run("release 1.0 old; release 1.1 other; release 1.2; release 1.3 old; echo >>$(ls /www/1.3/*.tar.gz)");
    sandbox.run("release 1.4 old; sed -i 's/version 1.4/version 9/' /www/1.4/SHA256SUMS");

    let published = "sh /www/1.0/install.sh --archive --from";
    for (source, message) in [
        ("https://localhost/1.1", "no trusted key verifies"),
        ("/www/1.1", "no trusted key verifies"),
        ("https://localhost/1.2", "a download must be signed"),
        ("https://localhost/1.3", "does not have the checksum"),
        ("https://localhost/1.4", "no trusted key verifies"),
        ("https://localhost/none", "cannot get https://localhost/none/SHA256SUMS"),
    ] {
        sandbox.assert_refuses(&format!("{published} {source}"), message);
    }
    sandbox.assert_refuses(&format!("unset CURL_CA_BUNDLE; {published} https://localhost/1.0"), "certificate");
    assert_eq!(sandbox.take_calls(), "");

    // The unsigned release in the working directory must not be taken for the script's own.
    let output = sandbox.run("cd /www/1.2; curl -fsS https://localhost/1.0/install.sh | sh -s -- --archive");
    assert!(output.contains("next: `minictl up`"), "{output}");
    assert_eq!(sandbox.take_calls(), "1.0: switch-release install TREE\n");
    assert_eq!(sandbox.run("cmp old.pem /etc/minipod/release-keys/*; ls /opt/minipod"), "current\nreleases\n");

    // The machine has a key now, so another script's key no longer counts. Neither does damage turn verification off.
    sandbox.assert_refuses("sh /www/1.1/install.sh", "no trusted key verifies");
    sandbox.run("truncate --size=30 /etc/minipod/release-keys/*");
    sandbox.assert_refuses("sh /www/1.1/install.sh", "has no Ed25519 public key");

    assert!(sandbox.run("sh /www/1.2/install.sh").contains("unsigned local build"));
    assert_eq!(sandbox.current(), "1.2");
}

#[test]
fn keys_are_added_and_rotated() {
    let sandbox = Sandbox::new();
    sandbox.run("release 1.0; release 1.1 old; release 1.2 new; release 1.3 old");
    sandbox.assert_refuses("install --from http://localhost/1.0", "use https:// or --key FILE");
    assert!(sandbox.run("install --from https://localhost/1.0").contains("warning: this machine has no release key"));

    sandbox.assert_refuses("install --from /www/1.1 --key old.key", "want an Ed25519 public key");
    sandbox.assert_refuses("sh /www/1.1/install.sh --key other.pem", "no trusted key verifies");
    sandbox.run("cp -r /www/1.1 /www/bare; rm /www/bare/SHA256SUMS.sig");
    sandbox.assert_refuses("install --from /www/bare --key old.pem", "has no SHA256SUMS.sig to verify");
    sandbox.run("sed 's/$/\\r/' old.pem >windows.pem; install --from https://localhost/1.1 --key windows.pem");
    sandbox.assert_refuses("install --from https://localhost/1.2", "pass it with --key");

    sandbox.run("install --from https://localhost/1.1 --key new.pem; install --from https://localhost/1.2");
    assert_eq!(sandbox.current(), "1.2");
    assert_eq!(sandbox.run("ls /etc/minipod/release-keys").lines().count(), 2);

    sandbox.run("rm $(grep -lF $(sed -n 2p old.pem) /etc/minipod/release-keys/*)");
    sandbox.assert_refuses("install --from https://localhost/1.3", "no trusted key verifies");
}

#[test]
fn options_are_checked_and_passed_on() {
    let sandbox = Sandbox::new();
    for (options, message) in [
        ("--name a", "--name needs --init or a token"),
        ("--no-node abcdef.x:y@z", "--no-node needs --init"),
        ("--init --no-node --kubelet-port", "cannot be combined"),
        ("--observe soon", "found \"soon\""),
        ("--force", "--force needs --downgrade"),
        ("--key", "--key needs a file"),
    ] {
        sandbox.assert_refuses(&format!("install {options}"), message);
    }

    sandbox.run("release 1.0; install --from /www/1.0 --init --no-node --name 'a;b *' --no-encryption --observe 2m");
    sandbox.run("install --from=/www/1.0/ abcdef.x:y@z --kubelet-port --address=10.0.0.1 --publish requested");
    assert_eq!(
        sandbox.take_calls(),
        "1.0: switch-release install TREE --observe=2m\n\
         1.0: init --name=a;b * --no-encryption --no-node\n\
         1.0: switch-release install TREE\n\
         1.0: join abcdef.x:y@z --address=10.0.0.1 --publish=requested --kubelet-port\n"
    );

    sandbox.run("release 1.1 old; echo 1 >exit-switch-release");
    sandbox.assert_refuses("sh /www/1.1/install.sh --init", "");
    assert_eq!(sandbox.take_calls(), "1.1: switch-release install TREE\n");
}

#[test]
fn a_downgrade_needs_the_flag_and_no_features_in_use() {
    let sandbox = Sandbox::new();
    sandbox.run("for version in 1.9 1.10~rc1 1.10; do release $version; done; install --from /www/1.10; rm calls");
    for older in ["1.9", "1.10~rc1"] {
        sandbox.assert_refuses(&format!("install --from /www/{older}"), "add --downgrade");
    }

    sandbox.run("echo 3 >exit-upgrade");
    sandbox.assert_refuses("install --from /www/1.10~rc1 --downgrade", "prevent the downgrade");
    assert_eq!(sandbox.take_calls(), "1.10: upgrade notes --downgrade 1.10~rc1\n");
    sandbox.run("install --from /www/1.10~rc1 --downgrade --force; rm calls");

    let output = sandbox.run("echo 1 >exit-upgrade; install --from /www/1.9 --downgrade");
    assert!(output.contains("run that check on an API server's machine"), "{output}");
    assert!(sandbox.take_calls().ends_with("1.9: switch-release install TREE --downgrade\n"));
}

#[test]
fn a_machine_with_binaries_in_usr_local_is_checked_before_it_changes_its_layout() {
    let sandbox = Sandbox::new();
    sandbox.run("release 0.9; tar -xzf /www/0.9/*.tar.gz --strip-components=1 --no-overwrite-dir -C /usr/local");
    sandbox.run(&format!("release 1.0; {FAKE_SYSTEMD}"));

    sandbox.run("echo 1 >exit-preflight");
    sandbox.assert_refuses("install --from /www/1.0", "does not pass the checks");
    sandbox.run("rm calls; mv exit-preflight exit-upgrade; install --from /www/1.0; rm exit-upgrade");
    assert_eq!(sandbox.take_calls(), "1.0: preflight\n1.0: upgrade notes\n1.0: switch-release install TREE\n");
}

#[test]
fn a_release_without_a_version_is_refused() {
    let sandbox = Sandbox::new();
    sandbox.run("release 1.0; sed -i '/^#/d' /www/1.0/SHA256SUMS");

    sandbox.assert_refuses("install --from /www/1.0", "want a release from 0.1.3 on");
}
