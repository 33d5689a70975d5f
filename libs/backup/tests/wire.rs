//! Tests the remote backup storage protocol and the wrappers that restrict a storage. A backup *destination* contains
//! several restic repositories, whose data files are called *packs*.

use std::{
    fs,
    io::{self, Cursor, ErrorKind, Read},
    ops::Range,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Condvar, Mutex},
    time::Duration,
};

use bytes::Bytes;
use minipod_backup::{
    Repository, SharedStorage, Storage, append_only, directory, limited, read_only, remote, serve, serve_destination,
    subdirectory, used_bytes,
};

use crate::fixture::{Fixture, PASSWORD};

/// The SHA-256 of "abc".
const ID: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

fn through_stream(storage: SharedStorage) -> SharedStorage {
    let (near, far) = UnixStream::pair().unwrap();
    std::thread::spawn(move || serve(&*storage, &far, &far).unwrap());
    remote(near.try_clone().unwrap(), near)
}

#[test]
fn a_node_saves_and_restores_through_limited_storages() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let open = |storage| Repository::open(through_stream(storage), PASSWORD).unwrap().unwrap();
    let saved =
        open(append_only(fixture.storage())).save_quiesced(&fixture.tree("backup"), None, Arc::default()).unwrap();
    let into = fixture.path("scratch");
    open(read_only(fixture.storage())).restore_tree(&saved.snapshot, "data", &into, Arc::default()).unwrap();
    assert_eq!(fs::read(into.join("file")).unwrap(), b"content");
}

/// A storage whose reads block until two have started. The response is the name, made larger than the socket buffers.
#[derive(Default)]
struct BarrierStorage(Mutex<u32>, Condvar);

impl Storage for BarrierStorage {
    fn list(&self, _: &str) -> io::Result<Vec<(String, u64)>> {
        Err(ErrorKind::Unsupported.into())
    }

    fn read(&self, name: &str, _: Option<Range<u64>>) -> io::Result<Bytes> {
        let mut begun = self.0.lock().unwrap();
        *begun += 1;
        self.1.notify_all();
        let waited = self.1.wait_timeout_while(begun, Duration::from_secs(120), |begun| *begun < 2).unwrap().1;
        if waited.timed_out() { Err(ErrorKind::TimedOut.into()) } else { Ok(name.repeat(10_000).into()) }
    }

    fn write(&self, _: &str, _: Vec<Bytes>) -> io::Result<()> {
        Err(ErrorKind::StorageFull.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}

#[test]
fn requests_overlap_through_two_streams_and_each_gets_its_own_answer() {
    let storage = &through_stream(through_stream(Arc::new(BarrierStorage::default())));
    std::thread::scope(|scope| {
        for name in (0..16).map(pack) {
            scope.spawn(move || {
                assert!(storage.read(&name, None).unwrap() == name.repeat(10_000));
                assert_eq!(write_bytes(storage, &name, 1 << 20), Err(ErrorKind::StorageFull));
            });
        }
    });
}

#[test]
fn limited_storages_refuse_changes() {
    let dir = tempfile::tempdir().unwrap();
    let storage = subdirectory(directory(dir.path()), "namespaces/a");
    let appending = through_stream(append_only(storage.clone()));
    let pack = format!("data/ba/{ID}");
    let write = |storage: &SharedStorage, name: &str, text: &'static str| storage.write(name, vec![text.into()]);
    assert_eq!(appending.read(&pack, None).unwrap_err().kind(), ErrorKind::NotFound);

    appending.write(&pack, vec!["a".into(), "bc".into()]).unwrap();
    for refused in [
        write(&appending, &pack, "other"),
        write(&appending, "config", "abc"),
        write(&appending, &format!("keys/{ID}"), "abc"),
        appending.write_with_reserve(&pack, vec!["other".into()]),
        appending.remove(&pack),
        write(&through_stream(read_only(storage.clone())), &pack, "abc"),
        through_stream(read_only(storage)).remove(&pack),
    ] {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::PermissionDenied);
    }

    assert_eq!(appending.read(&pack, Some(1..9)).unwrap(), "bc");
    assert_eq!(appending.list("data").unwrap(), [(ID.to_owned(), 3)]);
    assert!(appending.read(&pack, Some(0..u64::MAX)).unwrap_err().to_string().contains("the limit is"));
}

#[test]
fn only_names_of_a_repository_pass() {
    let dir = tempfile::tempdir().unwrap();
    let served = through_stream(subdirectory(directory(dir.path()), "a"));
    let outside = dir.path().join("config").display().to_string();
    let misplaced = format!("data/00/{ID}");
    for name in ["", "..", "../config", &outside, "data/../../config", "other", "keys/x", &misplaced, "config/"] {
        let results = [served.read(name, None).map(drop), served.write(name, vec![]), served.remove(name)];
        for result in results.into_iter().chain([served.list(name).map(drop)]) {
            assert_eq!(result.unwrap_err().kind(), ErrorKind::InvalidInput, "{name}");
        }
    }

    assert_eq!(
        directory(&dir.path().join("a")).write("../config", vec![]).unwrap_err().kind(),
        ErrorKind::InvalidInput
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

fn destination(dir: &Path) -> SharedStorage {
    let (storage, (near, far)) = (directory(dir), UnixStream::pair().unwrap());
    std::thread::spawn(move || serve_destination(&*storage, &far, &far).unwrap());
    remote(near.try_clone().unwrap(), near)
}

fn pack(number: usize) -> String {
    format!("data/00/{number:064}")
}

fn write_bytes(storage: &SharedStorage, name: &str, bytes: usize) -> Result<(), ErrorKind> {
    storage.write(name, vec![vec![1; bytes].into()]).map_err(|error| error.kind())
}

#[test]
fn a_destination_names_its_repositories_and_no_other_directories() {
    let dir = tempfile::tempdir().unwrap();
    let served = destination(dir.path());
    assert!(served.directories("namespaces").unwrap().is_empty());
    for name in ["namespaces/b/config", "namespaces/a/config"] {
        write_bytes(&served, name, 1).unwrap();
    }
    fs::write(dir.path().join("namespaces/notes"), "").unwrap();
    assert!(["", "..", "other"].iter().all(|dir| served.directories(dir).is_err()));
    assert_eq!(served.directories("namespaces").unwrap(), ["a", "b"]);
}

#[test]
fn a_limit_refuses_packs_until_others_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    write_bytes(&directory(dir.path()), &pack(0), 60).unwrap();
    let storage = through_stream(limited(directory(dir.path()), 100));
    write_bytes(&storage, &pack(1), 40).unwrap();
    assert_eq!(write_bytes(&storage, &pack(2), 1), Err(ErrorKind::StorageFull));
    write_bytes(&storage, &format!("index/{ID}"), 10).unwrap();
    assert_eq!(used_bytes(&*storage).unwrap(), 110);
    storage.remove(&pack(0)).unwrap();
    write_bytes(&storage, &pack(2), 50).unwrap();
}

#[test]
fn a_full_disk_is_cleared_of_leftovers_and_still_accepts_an_index() {
    // The mount disappears when the shell exits at the end of this test.
    let dir = tempfile::tempdir().unwrap();
    let mut shell = Command::new("unshare");
    shell.args(["-m", "sh", "-c", "mount -t tmpfs -o size=4m disk $0 && cd $0 && echo && cat"]).arg(dir.path());
    let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    shell.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("the test runs as root");
    let root = PathBuf::from(format!("/proc/{}/cwd", shell.id()));
    let fill = |name: &str| fs::write(root.join(name), vec![1; 4 << 20]).unwrap_err();

    let storage = subdirectory(destination(&root), "namespaces/data");
    write_bytes(&storage, &pack(0), 1).unwrap();
    let busy = root.join("namespaces/data/.tmpLOCKED");
    fs::write(&busy, "a part").unwrap();
    let writer = fs::File::open(&busy).unwrap();
    writer.lock().unwrap();
    fill("namespaces/data/data/00/.tmpKILLED");
    write_bytes(&storage, &pack(1), 1 << 20).unwrap();
    assert!(busy.exists());

    fill(".tmpOTHERS");
    assert_eq!(write_bytes(&storage, &pack(2), 1), Err(ErrorKind::StorageFull));
    write_bytes(&storage, &format!("index/{ID}"), 64 << 10).unwrap();
    assert_eq!(write_bytes(&storage, &pack(2), 1), Err(ErrorKind::StorageFull), "packs must leave the reserve");
    storage.write_with_reserve(&pack(3), vec![vec![1; 32 << 10].into()]).unwrap();
    storage.remove(&pack(1)).unwrap();
    write_bytes(&storage, &pack(2), 512 << 10).unwrap();
    assert!(root.join(".tmpOTHERS").exists(), "it is outside of the repositories");
    shell.wait().unwrap();
}

fn field(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes(), content].concat()
}

fn damage(random: &mut fastrand::Rng, mut message: Vec<u8>) -> Vec<u8> {
    for _ in 0..random.usize(..3) {
        let position = random.usize(..message.len());
        message[position] = if random.bool() { random.u8(..6) } else { random.u8(..) };
    }
    message.truncate(random.usize(..message.len() * 3));
    message
}

#[test]
fn damaged_messages_cause_no_panic_and_no_change() {
    let dir = tempfile::tempdir().unwrap();
    directory(dir.path()).write("config", vec!["abc".into()]).unwrap();
    let storage = append_only(directory(dir.path()));
    let range = [1u64.to_be_bytes(), 2u64.to_be_bytes()].concat();
    let request =
        |operation: u8, name: &str, body: &[u8]| [vec![operation], field(name.as_bytes()), field(body)].concat();
    let requests =
        [request(1, "data", b""), request(2, "config", &range), request(3, "config", b"x"), request(4, "config", b"")];
    let response = [vec![0], field(&[&3u64.to_be_bytes()[..], &field(b"name")].concat())].concat();
    let mut served = 0;
    let mut listed = 0;

    for seed in 0..3000 {
        let mut random = fastrand::Rng::with_seed(seed);
        served += u32::from(serve(&*storage, &damage(&mut random, requests.concat())[..], io::sink()).is_ok());
        listed +=
            u32::from(remote(Cursor::new(damage(&mut random, response.clone())), io::sink()).list("data").is_ok());
        assert_eq!(storage.read("config", None).unwrap(), "abc", "seed {seed}");
    }

    assert!((300..2700).contains(&served) && (300..2700).contains(&listed), "{served} and {listed} passed");
    let huge = [vec![3], field(b"config"), u32::MAX.to_be_bytes().to_vec()].concat();
    assert_eq!(serve(&*storage, &huge[..], io::sink()).unwrap_err().kind(), ErrorKind::InvalidData);
}
