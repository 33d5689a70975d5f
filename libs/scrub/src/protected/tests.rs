//! Tests of protected files in a temporary directory.

use tempfile::TempDir;

use super::*;
use crate::pass::{Pass, ScrubTarget};

const RANGE: &[u8] = b"10.244.1.0/24\n10.244.0.0/16\n";
const OTHER_RANGE: &[u8] = b"10.244.17.0/24\n";

fn written() -> (TempDir, ProtectedFile) {
    let dir = tempfile::tempdir().unwrap();
    let file =
        ProtectedFile::new(dir.path().join("range")).validated_by(|content| content.starts_with(b"1")).editable();
    file.write(RANGE).unwrap();
    (dir, file)
}

fn restart(file: &ProtectedFile) {
    known::forget(&file.path);
}

fn scrub(dir: &TempDir) -> Vec<Finding> {
    let pass = Pass::unlimited();
    ProtectedFiles::below(Area::Records, dir.path().to_owned()).scrub(&pass).unwrap();
    pass.findings()
}

fn repair_source(findings: &[Finding]) -> &str {
    match findings {
        [Finding { outcome: Outcome::Repaired { source }, .. }] => source,
        _ => panic!("want one repair: {findings:?}"),
    }
}

#[test]
fn damage_to_either_file_is_repaired_while_running_and_at_a_start() {
    let damages: [fn(&Path); 4] = [
        |path| fs::write(path, fs::read_to_string(path).unwrap().replace(".1.", ".3.")).unwrap(),
        |path| fs::write(path, &fs::read(path).unwrap()[..14]).unwrap(),
        |path| fs::write(path, "").unwrap(),
        |path| fs::remove_file(path).unwrap(),
    ];

    let (dir, file) = written();
    for path in [file.path.clone(), file.beside(COPY)] {
        let intact = fs::read(&path).unwrap();
        for damage in damages {
            damage(&path);
            let findings = scrub(&dir);
            repair_source(&findings);
            assert_eq!(findings[0].path, path);
            assert_eq!(fs::read(&path).unwrap(), intact);

            damage(&path);
            let is_from_earlier_release = !file.beside(COPY).exists();
            restart(&file);
            assert_eq!(file.read().unwrap(), RANGE);
            assert_eq!(fs::read(&path).unwrap(), intact);
            assert_eq!(scrub(&dir).len(), usize::from(!is_from_earlier_release));
            assert_eq!(scrub(&dir), []);
        }
    }
}

#[test]
fn memory_repairs_both_files_and_without_it_the_error_has_a_command() {
    let (dir, file) = written();
    let empty_both = || [file.path.clone(), file.beside(COPY)].map(|path| fs::write(path, "").unwrap());

    empty_both();
    assert_eq!(repair_source(&scrub(&dir)), "memory");
    assert_eq!(file.read_copy().unwrap(), RANGE);

    empty_both();
    restart(&file);
    let error = file.read().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert!(error.to_string().contains(&format!("`rm -f {}", file.path.display())), "{error}");
    for _ in 0..2 {
        assert!(matches!(&scrub(&dir)[..], [Finding { outcome: Outcome::Unrepaired { .. }, .. }]));
    }

    file.write(RANGE).unwrap();
    assert_eq!(scrub(&dir), []);
}

#[test]
fn a_damaged_file_never_replaces_a_damaged_copy() {
    let (_dir, file) = written();
    let intact_copy = fs::read(file.beside(COPY)).unwrap();

    for bit in 0..intact_copy.len() * 8 {
        let mut copy = intact_copy.clone();
        copy[bit / 8] ^= 1 << (bit % 8);
        assert!(!copy::contradicts(&copy, RANGE), "bit {bit}");
    }

    let copy = String::from_utf8(intact_copy).unwrap().replace("/16", "/17");
    fs::write(file.beside(COPY), &copy).unwrap();
    fs::write(&file.path, "10.244.3.0/24\n10.244.0.0/16\n").unwrap();
    restart(&file);

    assert_eq!(file.read().unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert_eq!(fs::read_to_string(file.beside(COPY)).unwrap(), copy);
}

#[test]
fn an_edit_counts_if_it_is_allowed_valid_and_unlike_damage() {
    let similar = b"10.244.3.0/24\n10.244.0.0/16\n";
    for (edit, is_editable, deletes_copy, counts) in [
        (OTHER_RANGE, true, false, true),
        (OTHER_RANGE, false, false, false),
        (b"no range", true, false, false),
        (similar, true, false, false),
        (similar, true, true, true),
    ] {
        let (dir, mut file) = written();
        file.rules.is_editable = is_editable;
        fs::write(&file.path, edit).unwrap();
        if deletes_copy {
            fs::remove_file(file.beside(COPY)).unwrap();
        }

        let (winner, loser) = if counts { (edit, RANGE) } else { (RANGE, edit) };
        assert_eq!(file.read().unwrap(), winner);
        assert_eq!(file.read_copy().unwrap(), winner);
        let kept = (is_editable && !deletes_copy).then_some(loser);
        assert_eq!(fs::read(file.beside(REPLACED)).ok().as_deref(), kept);
        assert_eq!(scrub(&dir).is_empty(), counts);
    }
}

#[test]
fn zeroed_or_erased_content_is_no_edit_even_if_any_content_is_valid() {
    for byte in [0_u8, 0xff] {
        let dir = tempfile::tempdir().unwrap();
        let file = ProtectedFile::new(dir.path().join("id")).editable();
        file.write(RANGE).unwrap();
        fs::write(&file.path, vec![byte; RANGE.len()]).unwrap();

        restart(&file);
        assert_eq!(file.read().unwrap(), RANGE);
        assert_eq!(repair_source(&scrub(&dir)), "its second copy");
    }
}

#[test]
fn a_crash_during_a_write_is_no_damage() {
    for has_replaced_copy in [false, true] {
        let (dir, file) = written();
        fs::write(file.beside(STAGED), OTHER_RANGE).unwrap();
        if has_replaced_copy {
            file.write_copy(OTHER_RANGE).unwrap();
        }

        restart(&file);
        let content = if has_replaced_copy { OTHER_RANGE } else { RANGE };
        assert_eq!(file.read().unwrap(), content);
        assert_eq!(fs::read(&file.path).unwrap(), content);
        assert_eq!(scrub(&dir), []);
    }
}

#[test]
fn a_file_that_a_power_loss_has_emptied_is_damage_only_if_it_was_flushed() {
    let (dir, file) = written();
    let file = file.with_fsync(Fsync::Nothing);
    fs::write(&file.path, "").unwrap();
    restart(&file);
    assert_eq!(file.read().unwrap(), RANGE);
    assert_eq!(scrub(&dir), []);

    fs::write(&file.path, "").unwrap();
    assert_eq!(repair_source(&scrub(&dir)), "its second copy");
}

#[test]
fn a_renamed_file_does_not_return_under_its_old_name() {
    let (dir, file) = written();
    let target = ProtectedFile::new(dir.path().join("target"));
    target.write(OTHER_RANGE).unwrap();
    fs::write(dir.path().join("unfinished.new"), RANGE).unwrap();

    file.rename_to(&target).unwrap();
    assert_eq!(scrub(&dir), []);
    assert_eq!(target.read_copy().unwrap(), RANGE);
    assert_eq!(ProtectedFile::list(dir.path()).unwrap(), [target.path()]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn a_repair_that_fails_still_returns_the_right_content() {
    let (dir, file) = written();
    fs::write(&file.path, "").unwrap();
    fs::create_dir(file.beside(TEMPORARY)).unwrap();

    restart(&file);
    assert_eq!(file.read().unwrap(), RANGE);
    assert!(matches!(&scrub(&dir)[..], [Finding { outcome: Outcome::Unrepaired { .. }, .. }]));
}

#[test]
fn a_file_that_cannot_get_its_first_copy_is_not_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let file = ProtectedFile::new(dir.path().join("range"));
    fs::write(&file.path, RANGE).unwrap();
    // This makes writes fail, as in a read-only directory.
    fs::create_dir(file.beside(TEMPORARY)).unwrap();

    assert_eq!(file.read().unwrap(), RANGE);
    assert_eq!(scrub(&dir), []);

    fs::remove_dir(file.beside(TEMPORARY)).unwrap();
    assert_eq!(scrub(&dir), []);
    assert_eq!(file.read_copy().unwrap(), RANGE);
}

#[test]
fn a_file_that_is_removed_on_purpose_stays_away() {
    let (dir, file) = written();
    assert_eq!(ProtectedFile::list(dir.path()).unwrap(), [file.path()]);
    file.remove().unwrap();
    assert_eq!(scrub(&dir), []);
    assert_eq!(file.read().unwrap_err().kind(), io::ErrorKind::NotFound);

    let file = file.deletable();
    file.write(RANGE).unwrap();
    fs::remove_file(&file.path).unwrap();
    assert_eq!(ProtectedFile::list(dir.path()).unwrap(), [file.path()]);
    assert_eq!(scrub(&dir), []);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_scrub_never_undoes_a_concurrent_write() {
    let (dir, file) = written();
    let file = file.with_fsync(Fsync::Nothing);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 100..130 {
                file.write(number.to_string().as_bytes()).unwrap();
                assert_eq!(fs::read_to_string(&file.path).unwrap(), number.to_string());
            }
        });
        while !writer.is_finished() {
            assert_eq!(scrub(&dir), []);
        }
    });
}

#[test]
fn a_copy_with_a_changed_bit_or_a_missing_end_is_rejected() {
    let mut random = fastrand::Rng::with_seed(79);
    for _ in 0..2_000 {
        let content: Vec<u8> = (0..random.usize(..60)).map(|_| random.u8(..20)).collect();
        let mut copy = copy::encode(&content);
        assert_eq!(copy::decode(&copy), Some(&content[..]));

        let position = random.usize(..copy.len());
        assert_eq!(copy::decode(&copy[..position]), None);
        copy[position] ^= 1 << random.u8(..8);
        assert_eq!(copy::decode(&copy), None);
    }
}
