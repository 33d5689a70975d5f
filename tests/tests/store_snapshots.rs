//! Tests the automatic default snapshots of the embedded datastore, with a real API server: when they are saved, when
//! rotation stops, and how a damaged datastore is recovered.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use minipod_identity::cluster_keys;
use minipod_tests::cluster::{bin_dir, text};

use crate::support::{Server, planted, temporary, until};

/// Shortens the hour between two snapshots to 0.3 seconds.
const FAST: [&str; 2] = ["--snapshot-min-interval=5ms", "--problem-haste=1000"];
/// Several of these shortened hours, for checking that nothing happens.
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

/// An internal snapshot could make the damage harmless, or be newer than the saved ones.
fn damage_beyond_repair(server: &Server, word: &str) {
    flip_bit_in(&server.dir.join(LOG), word);
    fs::remove_dir_all(server.dir.join("snap")).expect("removed");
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

fn copy_datastore(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").args([from.join("wal"), from.join("snap")]).arg(to).status();

    assert!(copied.expect("cp runs").success());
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
    damage_beyond_repair(&server, "kept-secret");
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
fn a_lost_end_of_the_log_is_refused_and_the_rest_is_salvaged() {
    let root = temporary();
    let mut server = Server::new(&root, "store");
    server.start_embedded(&["--snapshot-every=off"]);
    server.stdout_of(&["create", "secret", "generic", "kept-secret", "--from-literal=a=b"]);
    create(&server, "lost-map");
    server.stop();

    let log = server.dir.join(LOG);
    let end = offset_of(&log, "lost-map").expect("the write");
    fs::File::options().write(true).open(&log).expect("the log").set_len(end as u64).expect("truncated");

    let command = printed_command(&mut server);
    assert!(fs::read_to_string(server.dir.with_extension("log")).expect("the output").contains(LOG));
    let restored = text(&run_in_shell(&command).stderr);
    assert!(restored.contains("keys stay as they are"), "{command}: {restored}");

    server.start_embedded(&[]);
    assert_eq!(server.stdout_of(&["get", "secret", "kept-secret", "-o", "jsonpath={.data.a}"]).trim(), "Yg==");
    assert!(!server.stdout_of(&["get", "configmaps"]).contains("lost-map"));
    assert!(!server.dir.join("salvage").exists());
}

#[test]
fn a_scrub_replaces_a_damaged_snapshot() {
    let root = temporary();
    let mut server = Server::new(&root, "store");
    server.start_embedded(&["--snapshot-min-interval=1s"]);
    let damaged = until_saved(&server, "/minipod/");

    flip_bit_in(&damaged, "/minipod/");
    let report = server.stdout_of(&["scrub"]);

    let new = snapshots(&server).pop().expect("a snapshot");
    assert!(!damaged.exists() && report.contains(&*damaged.to_string_lossy()), "{report}");
    server.stdout_of(&["store", "verify", &new.to_string_lossy()]);
}

#[test]
fn a_rolled_back_or_empty_datastore_displaces_no_snapshot() {
    let root = temporary();
    let mut server = Server::new(&root, "store");
    let flags = ["--snapshot-min-interval=50ms", FAST[1], "--snapshot-keep=1"];
    server.start_embedded(&["--snapshot-every=off"]);
    create(&server, "early");
    server.stop();
    let early_copy = root.path().join("early");
    fs::create_dir(&early_copy).expect("a directory");
    copy_datastore(&server.dir, &early_copy);

    server.start_embedded(&["--snapshot-every=off"]);
    for number in 0..5 {
        create(&server, &format!("precious-{number}"));
    }
    server.stop();
    server.start_embedded(&flags);
    until_saved(&server, "precious-4");
    server.stop();
    let good = snapshots(&server);

    copy_datastore(&early_copy, &server.dir);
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

    // A deleted ConfigMap stands in for an old Secret value, because a search can find it.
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

/// Writes new key files into `dir`. Returns the flags that point to them, and a fragment of each private key.
fn keys_from_flags(dir: &Path) -> (Vec<String>, Vec<String>) {
    let keys = cluster_keys::generate(minipod_clock::now()).expect("keys");
    let mut flags = Vec::new();
    let mut private_parts = Vec::new();

    for (flag, content) in [
        ("ca-cert", keys.authority_certificate),
        ("ca-key", keys.authority_key),
        ("secrets-key", keys.secrets_keys),
        ("token-key", keys.token_key),
    ] {
        let file = dir.join(flag);
        fs::write(&file, &content).expect("written");
        flags.push(format!("--{flag}={}", file.display()));

        if flag != "ca-cert" {
            private_parts.push(content.split_whitespace().find(|word| word.len() > 40).expect("base64").to_owned());
        }
    }

    (flags, private_parts)
}

fn assert_no_file_has(dir: &Path, words: &[String]) {
    for entry in fs::read_dir(dir).expect("listed").flatten() {
        let file = entry.path();
        assert!(words.iter().all(|word| offset_of(&file, word).is_none()), "{} has a key", file.display());
    }
}

#[test]
fn keys_from_flags_stay_out_of_default_snapshots() {
    let root = temporary();
    let (key_flags, private_parts) = keys_from_flags(root.path());
    let flags: Vec<&str> = key_flags.iter().map(String::as_str).chain(FAST).collect();
    let read_secret = ["get", "secret", "kept-secret", "-o", "jsonpath={.data.a}"];

    let mut server = Server::new(&root, "store");
    server.start_embedded(&flags);
    server.stdout_of(&["create", "secret", "generic", "kept-secret", "--from-literal=a=b"]);
    create(&server, "later-map");
    let first = until_saved(&server, "later-map");
    server.stop();
    assert_no_file_has(&server.dir.join("snapshots"), &private_parts);

    damage_beyond_repair(&server, "kept-secret");
    let restored = text(&run_in_shell(&printed_command(&mut server)).stderr);
    assert!(restored.contains("needs the same --ca-cert"), "{restored}");
    server.start_embedded(&flags);
    assert_eq!(server.stdout_of(&read_secret).trim(), "Yg==");
    assert_no_file_has(&server.dir.join("pki"), &private_parts);

    // No flag provides the new key, so the snapshot must carry it to a new disk.
    server.stdout_of(&["secrets", "rotate-key"]);
    server.stop();
    assert_no_file_has(&server.dir.join("snapshots"), &private_parts);
    assert!(!first.with_added_extension("rotated-keys").exists());

    let newest = snapshots(&server).pop().expect("a snapshot");
    let mut new = Server::new(&root, "new");
    new.stdout_of(&["store", "restore", &newest.to_string_lossy(), "--data-dir", &new.dir.to_string_lossy()]);
    new.start_embedded(&flags);
    assert_eq!(new.stdout_of(&read_secret).trim(), "Yg==");
}
