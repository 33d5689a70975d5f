//! Fuzzes the receiving side of a node-to-node volume copy. No message may make it modify anything outside its
//! directory.
#![no_main]

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::{fs, io};

use libfuzzer_sys::fuzz_target;

/// Any change to a file or to a directory's entries alters one of these values.
fn state(path: &Path) -> [i64; 4] {
    let metadata = fs::metadata(path).expect("it is still there");
    [metadata.ctime(), metadata.ctime_nsec(), metadata.mtime(), metadata.size() as i64]
}

// The input is a list of tags and bodies, so that the fuzzer need not guess lengths.
fuzz_target!(|messages: Vec<(u8, Vec<u8>)>| {
    let mut stream = Vec::new();
    for (tag, body) in messages {
        stream.push(tag % 12);
        stream.extend((body.len() as u32).to_le_bytes());
        stream.extend(body);
    }
    // In memory, because each pass syncs the file system.
    let top = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let root = top.path().join("r");
    let victim = top.path().join("v");
    fs::create_dir(&root).expect("a root");
    fs::write(&victim, "victim").expect("a file");
    fs::write(root.join("f"), "old").expect("a file");
    symlink("..", root.join("a")).expect("a link");
    symlink("../v", root.join("b")).expect("a link");
    let before = [state(top.path()), state(&victim)];
    let _ = minipod_tree_copy::receive(&root, &root, &stream[..], io::sink(), || Ok(()));
    assert_eq!([state(top.path()), state(&victim)], before);
    assert_eq!(fs::read(&victim).expect("the file"), b"victim");
});
