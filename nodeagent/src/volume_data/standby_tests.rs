//! Tests change detection and scrubbing for standby copies (volume replicas on a second node), using real loop-mounted
//! btrfs images (*disks*).

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use minipod_scrub::{Finding, Outcome, Pass, ScrubTarget, Scrubber};

use super::health::DiskMonitor;
use super::verify::{Damage, Repair, Verification};
use super::{idle, standby, verify};
use crate::volumes::disk::{BtrfsDisk, btrfs, run};

const BLOCK_BYTES: usize = 4096;
const SUPERBLOCK_MAGIC_OFFSET: u64 = 0x1_0040;

/// A volume on a disk of its own, which is deleted even if the test fails.
struct Volume {
    disk: BtrfsDisk,
    dir: PathBuf,
    snapshot: u64,
}

impl Volume {
    fn create(claims: &Path, size_bytes: u64) -> Volume {
        let volume = Volume { disk: BtrfsDisk::at(claims, "id"), dir: claims.join("shop_db_id"), snapshot: 0 };
        volume.disk.provide(size_bytes).expect("a disk (needs root)");
        volume.disk.create_subvolume("live").expect("created");
        volume.disk.link("live", &volume.dir).expect("linked");

        volume
    }

    fn take_snapshot(&mut self) -> PathBuf {
        self.snapshot += 1;
        let path = self.disk.snapshot(&self.dir, &standby::name_of(self.snapshot), true).expect("a snapshot");
        fs::write(path.with_extension("done"), "").expect("marked");
        assert!(self.is_unchanged());

        path
    }

    fn shell(&self, script: &str) {
        run(Command::new("sh").args(["-ec", script]).current_dir(&self.dir)).expect(script);
    }

    fn is_unchanged(&self) -> bool {
        idle::compare(&self.dir, self.snapshot).expect("compared")
    }

    fn verify(&self) -> Verification {
        verify::verify(&self.disk, &|| None).expect("verified").expect("the disk stays")
    }

    fn is_intact(&self) -> bool {
        self.verify().damage.is_none()
    }

    fn truncate(&self, bytes: u64) {
        fs::File::options().write(true).open(self.disk.file()).and_then(|file| file.set_len(bytes)).expect("truncated");
    }

    /// The findings of a pass over the volume's `claims` directory.
    fn scrub(&self) -> Vec<Finding> {
        let monitor = DiskMonitor::new(self.dir.parent().expect("a parent").to_owned(), Scrubber::load(None));
        let pass = Pass::unlimited();
        monitor.scrub(&pass).expect("scrubbed");

        pass.findings()
    }

    /// The offset of the first block that `yes LINE` has filled. Metadata can contain shorter runs, from freed memory.
    fn find_block(&self, line: &str) -> u64 {
        let wanted: Vec<u8> = format!("{line}\n").bytes().cycle().take(BLOCK_BYTES).collect();
        let file = fs::File::open(self.disk.file()).expect("opened");

        let mut block = vec![0; BLOCK_BYTES];
        let mut offset = 0;
        loop {
            file.read_exact_at(&mut block, offset).expect("the disk has such a block");
            if block == wanted {
                return offset;
            }
            offset += BLOCK_BYTES as u64;
        }
    }

    /// Overwrites one byte of the disk's image file.
    fn damage(&self, offset: u64) {
        let file = fs::File::options().write(true).open(self.disk.file()).expect("opened");
        file.write_all_at(b"?", offset).expect("written");
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.disk.delete().expect("deleted");
    }
}

#[test]
fn unsynced_changes_of_data_and_metadata_count_but_reads_and_neighbours_do_not() {
    let claims = tempfile::tempdir().expect("a directory");
    let mut volume = Volume::create(claims.path(), 1 << 20);

    for change in [
        "seq 5000 >file",
        "printf x | dd of=file conv=notrunc",
        "chmod 600 file",
        "chown 7 file",
        "touch -d 2001-01-01 file",
        "ln file link",
        "mv link renamed",
        "rm renamed",
        "truncate -s 1M file",
    ] {
        volume.take_snapshot();
        volume.shell(change);
        assert!(!volume.is_unchanged(), "{change}");
    }

    volume.take_snapshot();
    volume.shell("cat file >/dev/null; ls -l");
    let neighbour = volume.disk.create_subvolume("live-2").expect("created");
    fs::write(neighbour.join("file"), "busy").expect("written");
    assert!(volume.is_unchanged());
    assert_eq!(standby::numbers(&volume.disk), [volume.snapshot]);

    // A snapshot that was never recorded is neither compared nor deleted.
    volume.shell("rm file");
    let unrecorded = volume.disk.snapshot(&volume.dir, "snap-99", true).expect("a snapshot");
    assert!(!volume.is_unchanged());
    assert!(unrecorded.exists());
}

#[test]
fn each_write_to_the_same_mapped_page_counts() {
    const WRITER: &str = "import mmap, sys
file = open(sys.argv[1], 'r+b')
memory = mmap.mmap(file.fileno(), 0)
for line in sys.stdin:
    memory[0] = ord(line[0])
    print(flush=True)";

    let claims = tempfile::tempdir().expect("a directory");
    let mut volume = Volume::create(claims.path(), 1 << 20);
    volume.shell("seq 5000 >plain; touch in-place; chattr +C in-place; seq 5000 >>in-place");

    for name in ["plain", "in-place"] {
        let mut command = Command::new("python3");
        command.args(["-c", WRITER]).arg(volume.dir.join(name)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut writer = command.spawn().expect("started");
        let mut responses = BufReader::new(writer.stdout.take().expect("a pipe")).lines();
        volume.take_snapshot();

        for letter in ['a', 'b', 'c'] {
            writeln!(writer.stdin.as_mut().expect("a pipe"), "{letter}").expect("sent");
            responses.next().expect("a response").expect("read");
            assert!(!volume.is_unchanged(), "{name}: {letter}");

            let saved = fs::read_to_string(volume.take_snapshot().join(name)).expect("read");
            assert!(saved.starts_with(letter), "{name}: {letter}");
        }

        writer.wait().expect("exited");
    }
}

#[test]
fn damage_is_found_although_the_page_cache_has_good_data() {
    let claims = tempfile::tempdir().expect("a directory");
    let node_disk = Volume::create(claims.path(), 64 << 20);
    // As on ext4, the node's file system has no checksums of its own.
    node_disk.shell("chattr +C .");
    let volume = Volume::create(&node_disk.dir, 1 << 20);
    volume.shell("yes PRECIOUS | head -c 200000 >file; sync -f .");
    assert!(volume.is_intact());

    node_disk.damage(node_disk.find_block("PRECIOUS"));
    assert!(!volume.is_intact());
}

#[test]
fn the_copy_of_a_file_without_checksums_has_checksums() {
    let source_claims = tempfile::tempdir().expect("a directory");
    let mut source = Volume::create(source_claims.path(), 1 << 20);
    source.shell("chattr +C .; yes PRECIOUS | head -c 200000 >file");
    let snapshot = source.take_snapshot();

    let standby_claims = tempfile::tempdir().expect("a directory");
    let copy = Volume::create(standby_claims.path(), 1 << 20);
    copy.shell(&format!("btrfs send '{}' | btrfs receive .; sync -f .", snapshot.display()));
    assert!(copy.is_intact());

    copy.damage(copy.find_block("PRECIOUS"));
    assert!(!copy.is_intact());
}

#[test]
fn a_disk_that_is_not_mounted_counts_as_damaged_only_if_it_is() {
    let claims = tempfile::tempdir().expect("a directory");
    let volume = Volume::create(claims.path(), 1 << 20);
    volume.disk.unmount().expect("unmounted");
    fs::create_dir(&volume.disk.top).expect("created");
    assert!(verify::verify(&volume.disk, &|| None).is_err());

    volume.damage(SUPERBLOCK_MAGIC_OFFSET);
    assert_eq!(volume.verify().damage, Some(Damage::Metadata));
}

#[test]
fn damage_that_would_only_prevent_the_next_mount_is_repaired() {
    let claims = tempfile::tempdir().expect("a directory");
    let volume = Volume::create(claims.path(), 1 << 20);
    volume.shell("echo kept >file; sync -f .");

    volume.damage(SUPERBLOCK_MAGIC_OFFSET);
    assert_eq!(volume.verify().repair, Some(Repair::Superblock));

    volume.truncate(volume.disk.file_bytes() / 2);
    volume.disk.provide_or_keep(1 << 20).expect("still mounted");
    assert_eq!(volume.verify().repair, Some(Repair::Length));

    volume.disk.unmount().expect("unmounted");
    volume.disk.provide(1 << 20).expect("mounted again");
    assert_eq!(fs::read_to_string(volume.dir.join("file")).expect("read"), "kept\n");
    assert_eq!(volume.scrub(), []);
}

#[test]
fn a_finding_names_the_claim_the_file_and_the_remedy_for_the_use_of_the_disk() {
    let claims = tempfile::tempdir().expect("a directory");
    let mut volume = Volume::create(claims.path(), 1 << 20);
    volume.shell("mkdir a; yes PRECIOUS | head -c 200000 >a/table; seq 5000 >other; sync -f .");
    volume.damage(volume.find_block("PRECIOUS"));

    let assert_finding = |volume: &Volume, words: &str, command: &str| {
        let [Finding { path, damage, outcome: Outcome::Unrepaired { remedy } }] = &volume.scrub()[..] else {
            panic!("want one finding with {words}");
        };
        assert_eq!(*path, volume.disk.file());
        assert!(damage.contains("PVC shop/db") && damage.ends_with(words), "{damage}");
        assert!(remedy.contains(command), "{remedy}");
    };
    assert_finding(&volume, "in the volume's file \"a/table\"", "`minictl volume promote db -n shop`");

    let former = claims.path().join(".former-shop_db_id");
    fs::rename(std::mem::replace(&mut volume.dir, former), &volume.dir).expect("renamed");
    assert_finding(&volume, "their checksums", "`minictl volume discard db -n shop`");

    // A new, empty image must not hide the loss.
    fs::remove_file(volume.disk.file()).expect("deleted");
    volume.disk.provide_or_keep(1 << 20).expect("still mounted");
    assert!(!volume.disk.file().exists());
    assert_finding(&volume, "has been deleted", "discard");
}

#[test]
fn a_scrub_keeps_to_its_rate_limit_and_stops_when_its_disk_is_deleted() {
    const BYTES_PER_SECOND: u64 = 4096;
    let claims = tempfile::tempdir().expect("a directory");
    let volume = Volume::create(claims.path(), 64 << 20);
    volume.shell("head -c 32M /dev/zero >file; sync -f .");
    let limit_file = volume.disk.sysfs_dir().expect("in sysfs").join("devinfo/1/scrub_speed_max");

    std::thread::scope(|scope| {
        let scrub = scope.spawn(|| verify::verify(&volume.disk, &|| Some(BYTES_PER_SECOND)));

        let started = Instant::now();
        while !btrfs("scrub status", &[&volume.disk.top]).is_ok_and(|status| status.contains("running")) {
            assert!(!scrub.is_finished() && started.elapsed() < Duration::from_mins(2), "no scrub is running");
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(fs::read_to_string(&limit_file).expect("read").trim(), BYTES_PER_SECOND.to_string());

        volume.disk.delete().expect("deleted");
        assert_eq!(scrub.join().expect("no panic").expect("no error"), None);
    });
}
