//! Tests uploads and pruning in a temporary installation, through the requests that a daemon receives.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Output};
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::{Compression, write::GzEncoder};
use minipod_component_base::{report, version::architecture};
use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::{
    MachineStatus, MachineStatusRequest, PruneReleases, ReleaseChunk, ReleaseKeys, SignedChecksums, SwitchRelease,
};
use minipod_release::sha256;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tempfile::TempDir;

use crate::launch::is_main_process;
use crate::serve::Daemon;
use crate::{INFO_FILE, Installation, Link};

const TRUSTED: u8 = 1;
const UNTRUSTED: u8 = 2;

/// A machine that runs release 1.0, and trusts one key.
struct Machine {
    installation: Installation,
    dir: TempDir,
}

struct Release {
    signed: SignedChecksums,
    archive: Vec<u8>,
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key")
}

fn pem(seed: u8) -> String {
    let body = format!("MCowBQYDK2VwAyEA{}", STANDARD.encode(key(seed).public_key()));
    format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n")
}

fn info(version: &str) -> String {
    format!("# version {version}\n# levels 1 1\n")
}

fn release(version: &str, stated_version: &str, signer: u8) -> Release {
    let name = format!("minipod_{version}_{}", architecture());
    let content = info(stated_version);
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);

    let mut builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    builder.append_data(&mut header, format!("{name}/{INFO_FILE}"), content.as_bytes()).expect("packed");
    let archive = builder.into_inner().and_then(GzEncoder::finish).expect("packed");

    let checksums = format!("{}{}  {name}.tar.gz\n", info(version), sha256(&archive[..]).expect("read"));
    let signature = key(signer).sign(checksums.as_bytes()).as_ref().to_vec();
    Release { signed: SignedChecksums { checksums: checksums.into(), signature: signature.into() }, archive }
}

impl Release {
    fn chunk(&self, start: usize, end: usize) -> ReleaseChunk {
        ReleaseChunk {
            signed: Some(self.signed.clone()),
            offset: start as u64,
            data: self.archive[start..end].to_vec().into(),
            total_bytes: self.archive.len() as u64,
        }
    }

    fn whole(&self) -> Action {
        Action::Chunk(self.chunk(0, self.archive.len()))
    }
}

impl Machine {
    fn new() -> Machine {
        let dir = tempfile::tempdir().expect("a directory");
        let installation = Installation::at(&dir.path().join("opt"), dir.path());
        let first = "1.0".parse().expect("a version");
        let info_path = installation.release_dir(&first).join(INFO_FILE);
        fs::create_dir_all(info_path.with_file_name(""))
            .and_then(|()| fs::write(info_path, info("1.0")))
            .expect("written");
        installation.set_link(Link::Current, &first).expect("a link");

        fs::write(dir.path().join("trusted.pem"), pem(TRUSTED)).expect("written");

        Machine { installation, dir }
    }

    fn call(&self, action: &Action) -> Result<MachineStatus, String> {
        let program = self.dir.path().canonicalize().expect("a path").join("opt/releases/1.0/bin/minipod");
        self.installation
            .handle(&Daemon { program, is_system_service: true }, action)
            .map_err(|error| report::chain(&error))
    }

    fn versions(&self) -> Vec<String> {
        let status = self.call(&Action::Status(MachineStatusRequest {})).expect("a status");
        status.releases.into_iter().map(|release| release.version).collect()
    }

    #[track_caller]
    fn assert_refuses(&self, action: &Action, expected: &str) {
        let error = self.call(action).expect_err(expected);
        assert!(error.contains(expected), "{error}");
        assert_eq!(self.versions(), ["1.0"]);
        assert!(!self.installation.incoming_dir().exists());
    }
}

#[test]
fn an_upload_tolerates_repeated_chunks_and_leaves_the_current_release_selected() {
    let machine = Machine::new();
    let release = release("2.0", "2.0", TRUSTED);
    let end = release.archive.len();

    for (start, end) in [(0, 10), (10, 20), (10, 20), (20, end), (20, end)] {
        let status = machine.call(&Action::Chunk(release.chunk(start, end))).expect("stored");
        assert_eq!(status.current, "1.0");
    }

    assert_eq!(machine.versions(), ["1.0", "2.0"]);
    assert!(!machine.installation.incoming_dir().exists());
}

#[test]
fn nothing_is_kept_of_a_release_that_does_not_verify() {
    let machine = Machine::new();
    machine.assert_refuses(&release("2.0", "2.0", UNTRUSTED).whole(), "verifies the release's signature");
    machine.assert_refuses(&Action::Chunk(ReleaseChunk::default()), "verifies the release's signature");
    machine.assert_refuses(&release("2.0", "0.9", TRUSTED).whole(), "the version in minipod_2.0_");

    let mut changed = release("2.0", "2.0", TRUSTED);
    changed.archive[30] ^= 1;
    machine.assert_refuses(&changed.whole(), "does not match the signed checksums");

    let good = release("2.0", "2.0", TRUSTED);
    machine.assert_refuses(&Action::Chunk(good.chunk(10, 20)), "start again at 0");
    machine.assert_refuses(&Action::Chunk(ReleaseChunk { total_bytes: u64::MAX, ..good.chunk(0, 10) }), "MB free");
}

#[test]
fn a_damaged_or_missing_key_is_named() {
    let machine = Machine::new();
    fs::write(machine.dir.path().join("old.pem"), "garbage").expect("written");
    machine.call(&Action::Verify(release("2.0", "2.0", TRUSTED).signed)).expect("another key verifies it");
    machine.assert_refuses(&release("2.0", "2.0", UNTRUSTED).whole(), "old.pem: want an Ed25519 public key");

    for name in ["old.pem", "trusted.pem"] {
        fs::remove_file(machine.dir.path().join(name)).expect("removed");
    }
    machine.assert_refuses(&release("2.0", "2.0", TRUSTED).whole(), "trusts no release");
}

#[test]
fn a_switch_needs_an_unpacked_release_and_a_plain_id() {
    let machine = Machine::new();
    for (version, id, expected) in [
        ("2.0", "a1", "release 2.0 is not on the machine"),
        ("../../tmp", "a1", "found version"),
        ("1.0", "a $b", "switch.id"),
    ] {
        let request = SwitchRelease { version: version.into(), id: id.into(), timeout_seconds: 1, observe_seconds: 0 };
        machine.assert_refuses(&Action::Switch(request), expected);
    }
}

#[test]
fn the_previous_release_stays_until_it_is_pruned() {
    let machine = Machine::new();
    machine.call(&release("0.9", "0.9", TRUSTED).whole()).expect("unpacked");
    machine.installation.set_link(Link::Previous, &"0.9".parse().expect("a version")).expect("a link");

    for version in ["2.0", "3.0"] {
        machine.call(&release(version, version, TRUSTED).whole()).expect("unpacked");
        assert_eq!(machine.versions(), ["0.9", "1.0", version]);
    }

    let status = machine.call(&Action::Prune(PruneReleases {})).expect("pruned");
    assert_eq!(status.previous, "");
    assert_eq!(machine.versions(), ["1.0"]);
}

#[test]
fn no_release_changes_during_a_trial() {
    let machine = Machine::new();
    machine.installation.set_link(Link::Fallback, &"1.0".parse().expect("a version")).expect("a link");

    machine.assert_refuses(&release("2.0", "2.0", TRUSTED).whole(), "another upgrade is in progress");
    machine.assert_refuses(&Action::Prune(PruneReleases {}), "another upgrade is in progress");
}

#[test]
fn a_daemon_from_elsewhere_or_outside_the_services_only_reports() {
    let machine = Machine::new();
    let installed = machine.dir.path().canonicalize().expect("a path").join("opt/releases/1.0/bin/minipod");

    for (daemon, reason) in [
        (Daemon { program: "/usr/bin/minipod".into(), is_system_service: true }, "from /usr/bin/minipod"),
        (Daemon { program: installed, is_system_service: false }, "not minipod's systemd services"),
    ] {
        let status = machine.installation.handle(&daemon, &Action::Status(MachineStatusRequest {})).expect("a status");
        assert!(status.unmanaged_reason.contains(reason) && status.current.is_empty(), "{status:?}");
        assert!(machine.installation.handle(&daemon, &release("2.0", "2.0", TRUSTED).whole()).is_err());
    }
}

#[test]
fn an_uploaded_release_checks_the_machine() {
    let machine = Machine::new();
    let release = release("2.0", "2.0", TRUSTED);
    let verify = Action::Verify(release.signed.clone());
    machine.call(&verify).expect("only the signature counts before the upload");

    // The release has no minictl, so its check fails.
    machine.call(&release.whole()).expect("unpacked");
    let error = machine.call(&verify).expect_err("the check has run");
    assert!(error.contains("the release refuses the machine") && error.contains("2.0/bin/minictl"), "{error}");
}

#[test]
fn systemctl_is_asked_for_the_main_process_until_it_has_answered() {
    let output = |code: i32, pids: &str| {
        Ok(Output { status: ExitStatus::from_raw(code << 8), stdout: pids.into(), stderr: Vec::new() })
    };

    for (pids, is_main) in [(format!("0\n{}\n", std::process::id()), true), ("0\n0\n".to_owned(), false)] {
        let answer = OnceLock::new();

        assert!(!is_main_process(&answer, || output(1, "")));
        assert_eq!(is_main_process(&answer, || output(0, &pids)), is_main);
        assert_eq!(is_main_process(&answer, || panic!("systemctl runs again")), is_main);
    }
}

#[test]
fn a_machine_adds_the_keys_of_its_cluster_and_never_trusts_a_removed_one_again() {
    let machine = Machine::new();
    let accepted_after = |files: &[(&str, u8)]| {
        let files = files.iter().map(|(name, seed)| ((*name).to_owned(), pem(*seed))).collect();
        machine.call(&Action::Keys(ReleaseKeys { files })).expect("merged");

        [TRUSTED, UNTRUSTED].map(|signer| machine.call(&Action::Verify(release("2.0", "2.0", signer).signed)).is_ok())
    };

    assert_eq!(accepted_after(&[("notes.txt", UNTRUSTED)]), [true, false]);
    assert_eq!(accepted_after(&[("../new.pem", UNTRUSTED)]), [true, true]);
    assert_eq!(accepted_after(&[("new.pem", UNTRUSTED), ("old.removed", TRUSTED)]), [false, true]);
    // A snapshot from before all this is restored.
    assert_eq!(accepted_after(&[("old.pem", TRUSTED)]), [false, true]);
}
