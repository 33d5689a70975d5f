//! The default snapshots of the embedded datastore, with a real API server: when they are saved, when rotation stops,
//! and how a damaged datastore comes back.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use minipod_tests::cluster::{bin_dir, text};

use crate::support::{Server, planted, temporary, until};

/// Shortens the hour between two snapshots to 0.3 seconds.
const FAST: [&str; 2] = ["--snapshot-min-interval=5ms", "--problem-haste=1000"];
/// Several of these hours, for the check that nothing happens.
const HOURS: Duration = Duration::from_secs(1);
const LOG: &str = "wal/0000000000000001.wal";

/// The server's snapshots, oldest first.
fn snapshots(server: &Server) -> Vec<PathBuf> {
    let entries = fs::read_dir(server.dir.join("snapshots")).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();

    files.retain(|file| file.extension() == Some("db".as_ref()));
    files.sort();
    files
}

fn offset_of(file: &Path, word: &str) -> Option<usize> {
    fs::read(file).ok()?.windows(word.len()).position(|window| window == word.as_bytes())
}

fn until_saved(server: &Server, word: &str) -> PathBuf {
    until(word, || {
        snapshots(server).pop().filter(|newest| offset_of(newest, word).is_some()).ok_or_else(|| server.log())
    })
}

fn create(server: &Server, name: &str) {
    server.stdout_of(&["create", "configmap", name]);
}

fn flip_bit_in(file: &Path, word: &str) {
    let mut bytes = fs::read(file).expect("the file");
    bytes[offset_of(file, word).expect(word)] ^= 1;

    fs::write(file, bytes).expect("written");
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

/// Starts a server whose datastore is damaged, and returns the command that it prints.
fn printed_command(server: &mut Server) -> String {
    fs::remove_file(server.dir.with_extension("log")).expect("the earlier log");
    server.spawn(&["--store=embedded", &format!("--data-dir={}", server.dir.display())]);

    let command = until("the restore command", || {
        let log = server.log();
        let line = log.split_inclusive('\n').find(|line| line.starts_with("  minictl") && line.ends_with('\n'));
        line.map(str::to_owned).ok_or_else(|| log.clone())
    });
    server.process = None;
    command
}

fn run_in_shell(command: &str) -> Output {
    Command::new("/bin/sh").args(["-c", command]).env_clear().env("PATH", bin_dir()).output().expect("a shell")
}

fn until_stopped(server: &Server, reason: &str) {
    until(reason, || {
        let problems = text(&server.minictl(&["problems", "-o", "json"]).stdout);
        if problems.contains("SnapshotFailed") && problems.contains(reason) { Ok(()) } else { Err(problems) }
    });
}

#[test]
fn the_printed_command_restores_the_newest_valid_default_snapshot() {
    let root = temporary();
    let mut server = Server::new(&root, "it's $here");
    server.start_embedded(&[]);

    let first = until_saved(&server, "/minipod/ca");
    assert_eq!(mode(&server.dir.join("snapshots")), 0o700);
    assert_eq!([mode(&first), mode(&first.with_added_extension("keys"))], [0o600; 2]);

    server.stdout_of(&["create", "secret", "generic", "kept-secret", "--from-literal=a=b"]);
    server.stop();
    server.start_embedded(&FAST);
    let good = until_saved(&server, "kept-secret");

    // This kills the server.
    server.process = None;
    server.start_embedded(&FAST);
    std::thread::sleep(HOURS);
    assert_eq!(snapshots(&server).last(), Some(&good), "neither a restart nor idle time is a change");

    create(&server, "lost-map");
    until_saved(&server, "lost-map");
    server.stop();
    for newer in snapshots(&server).iter().filter(|file| **file > good) {
        flip_bit_in(newer, "kept-secret");
    }
    flip_bit_in(&server.dir.join(LOG), "kept-secret");
    let damaged = fs::read(server.dir.join(LOG)).expect("the log");
    let before = snapshots(&server);

    let command = printed_command(&mut server);
    let restored = run_in_shell(&command);
    assert!(restored.status.success(), "{command}: {}", text(&restored.stderr));
    assert_eq!(snapshots(&server), before);
    let mut entries = fs::read_dir(&server.dir).expect("listed").flatten();
    assert!(entries.any(|former| fs::read(former.path().join(LOG)).is_ok_and(|log| log == damaged)));

    server.start_embedded(&FAST);
    assert_eq!(server.stdout_of(&["get", "secret", "kept-secret", "-o", "jsonpath={.data.a}"]).trim(), "Yg==");
    assert!(text(&run_in_shell(&command).stderr).contains("stop its API server first"));
    create(&server, "after-the-restore");
    until_saved(&server, "after-the-restore");
}

#[test]
fn a_rolled_back_or_empty_datastore_displaces_no_snapshot() {
    let root = temporary();
    let mut server = Server::new(&root, "store");
    let flags = ["--snapshot-min-interval=50ms", FAST[1], "--snapshot-keep=1"];
    server.start_embedded(&["--snapshot-every=off"]);
    create(&server, "early");
    server.stop();
    let early_log = fs::read(server.dir.join(LOG)).expect("the log");

    server.start_embedded(&["--snapshot-every=off"]);
    for number in 0..5 {
        create(&server, &format!("precious-{number}"));
    }
    server.stop();
    server.start_embedded(&flags);
    until_saved(&server, "precious-4");
    server.stop();
    let good = snapshots(&server);

    fs::write(server.dir.join(LOG), early_log).expect("written");
    server.start_embedded(&flags);
    until_stopped(&server, "revision has gone back");
    server.stop();
    assert_eq!(snapshots(&server), good);

    for part in ["wal", "snap"] {
        fs::remove_dir_all(server.dir.join(part)).expect("removed");
    }
    server.start_embedded(&flags);
    create(&server, "new-beginning");
    until_stopped(&server, "the datastore is a new one");
    assert_eq!(snapshots(&server), good);

    fs::rename(server.dir.join("snapshots"), root.path().join("kept")).expect("moved");
    until_saved(&server, "new-beginning");
}

#[test]
fn a_key_rotation_replaces_the_default_snapshots() {
    let root = temporary();
    let mut server = Server::new(&root, "store");
    server.start_embedded(&FAST);

    // A deleted ConfigMap stands for a former value, because a search can find it.
    planted::apply(&planted::secret("map").replace("Secret", "ConfigMap"), |apply| server.stdout_of(apply));
    let copy = server.dir.join("snapshots/a-copy.db");
    fs::copy(until_saved(&server, &planted::encoded()), &copy).expect("copied");
    server.stdout_of(&["delete", "configmap", "map"]);

    server.stdout_of(&["secrets", "rotate-key"]);
    server.process = None;

    assert_eq!(planted::search(&server.dir), [copy.to_string_lossy()]);
    let keys = fs::read_to_string(server.dir.join("pki/secrets.key")).expect("the keys");
    let saved_keys = snapshots(&server).pop().expect("a snapshot").with_added_extension("keys");
    assert!(offset_of(&saved_keys, keys.split_whitespace().last().expect("a key")).is_some());
}
