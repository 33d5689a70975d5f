//! Decides whether the app has kept what it acknowledged, and whether its rows and files belong together.

use std::collections::BTreeMap;

use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::Write;

/// What the app's volumes hold, as [`super::INVENTORY_COMMAND`] prints it.
#[derive(Clone, Debug, Deserialize)]
pub struct Inventory {
    rows: Vec<Row>,
    /// By name, which is the SHA-256 that the file had when it was stored.
    files: BTreeMap<String, File>,
    /// PostgreSQL's messages about corruption.
    damage: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct Row {
    name: String,
    sha256: String,
    /// The worker's result.
    words: Option<usize>,
}

/// The current content of a file.
#[derive(Clone, Debug, Deserialize)]
struct File {
    sha256: String,
    words: usize,
}

/// Something that is wrong with the app's data. All but the last variant name a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// An acknowledged write has no row.
    LostRow(String),
    /// The row of a write stands for other content than the client has sent.
    WrongRow(String),
    /// A row or an acknowledged write has no file.
    LostFile(String),
    /// The content of a row's file has another hash than the row.
    ChangedFile(String),
    /// The worker's result does not match the file.
    WrongCount(String),
    /// The worker has not yet processed an acknowledged write.
    Uncounted(String),
    /// PostgreSQL reports corruption with this message.
    DamagedDatabase(String),
}

/// Returns the sorted faults. The inventory must be newer than all `writes`.
///
/// A write that was not acknowledged may be stored, be absent, or have only its file. Rows of other clients need only
/// match their files.
#[must_use]
pub fn verdict(writes: &[Write], inventory: &Inventory) -> Vec<Fault> {
    let mut faults = Vec::from_iter(inventory.damage.iter().cloned().map(Fault::DamagedDatabase));
    faults.extend(inventory.rows.iter().filter_map(|row| compare_with_file(row, inventory)));

    let rows: BTreeMap<&str, &Row> = inventory.rows.iter().map(|row| (row.name.as_str(), row)).collect();
    for write in writes {
        let name = write.name();
        let sha256 = hex::encode(Sha256::digest(write.content()));
        let has_file = inventory.files.contains_key(&sha256);
        match rows.get(name.as_str()) {
            Some(row) if row.sha256 != sha256 => faults.push(Fault::WrongRow(name)),
            _ if !write.is_acknowledged() => {}
            None if has_file => faults.push(Fault::LostRow(name)),
            None => faults.extend([Fault::LostRow(name.clone()), Fault::LostFile(name)]),
            Some(row) if row.words.is_none() && has_file => faults.push(Fault::Uncounted(name)),
            Some(_) => {}
        }
    }

    faults.sort();
    faults
}

fn compare_with_file(row: &Row, inventory: &Inventory) -> Option<Fault> {
    let name = row.name.clone();
    match inventory.files.get(&row.sha256) {
        None => Some(Fault::LostFile(name)),
        Some(file) if file.sha256 != row.sha256 => Some(Fault::ChangedFile(name)),
        Some(file) if row.words.is_some_and(|words| words != file.words) => Some(Fault::WrongCount(name)),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::time::{Duration, Instant};

    use super::Fault::{ChangedFile, DamagedDatabase, LostFile, LostRow, Uncounted, WrongCount, WrongRow};
    use super::*;
    use crate::filebox::Outcome;

    const NAME: &str = "write-1";
    /// From `printf '1 word\n' | sha256sum`.
    const SHA256: &str = "65785a96b8df70727f003a8fcf535516bdce1aa3aa2f2ef45026fbb62683340e";

    type Change = fn(&mut Inventory);
    type NewFault = fn(String) -> Fault;

    /// Each change to the stored write, its faults if it was acknowledged, and its faults otherwise.
    const CASES: [(&str, Change, &[NewFault], &[NewFault]); 10] = [
        ("intact", |_| {}, &[], &[]),
        ("only the file", |inventory| inventory.rows.clear(), &[LostRow], &[]),
        ("only the row", |inventory| inventory.files.clear(), &[LostFile], &[LostFile]),
        ("neither", remove_row_and_file, &[LostRow, LostFile], &[]),
        ("changed file", change_file, &[ChangedFile], &[ChangedFile]),
        ("row and file of other content", replace_content, &[WrongRow], &[WrongRow]),
        ("wrong count", |inventory| inventory.rows[0].words = Some(3), &[WrongCount], &[WrongCount]),
        ("no count", |inventory| inventory.rows[0].words = None, &[Uncounted], &[]),
        ("no count and no file", remove_count_and_file, &[LostFile], &[LostFile]),
        ("damage", |inventory| inventory.damage.push(NAME.to_owned()), &[DamagedDatabase], &[DamagedDatabase]),
    ];

    fn intact() -> Inventory {
        let row = Row { name: NAME.to_owned(), sha256: SHA256.to_owned(), words: Some(2) };
        let file = File { sha256: SHA256.to_owned(), words: 2 };
        Inventory { rows: vec![row], files: [(SHA256.to_owned(), file)].into(), damage: Vec::new() }
    }

    fn remove_row_and_file(inventory: &mut Inventory) {
        inventory.rows.clear();
        inventory.files.clear();
    }

    fn remove_count_and_file(inventory: &mut Inventory) {
        inventory.rows[0].words = None;
        inventory.files.clear();
    }

    fn change_file(inventory: &mut Inventory) {
        inventory.files.insert(SHA256.to_owned(), File { sha256: "other".to_owned(), words: 2 });
    }

    fn replace_content(inventory: &mut Inventory) {
        "other".clone_into(&mut inventory.rows[0].sha256);
        inventory.files.insert("other".to_owned(), File { sha256: "other".to_owned(), words: 2 });
    }

    fn write(outcome: Outcome) -> Write {
        Write { number: 1, size_bytes: 7, started: Instant::now(), latency: Duration::ZERO, outcome }
    }

    fn faults(kinds: &[NewFault]) -> Vec<Fault> {
        kinds.iter().map(|kind| kind(NAME.to_owned())).collect()
    }

    #[test]
    fn each_change_gets_its_faults() {
        for (case, change, if_acknowledged, otherwise) in CASES {
            let mut inventory = intact();
            change(&mut inventory);

            assert_eq!(verdict(&[write(Outcome::Acknowledged)], &inventory), faults(if_acknowledged), "{case}");
            for outcome in [Outcome::Failed(503), Outcome::Unknown(ErrorKind::TimedOut)] {
                assert_eq!(verdict(&[write(outcome)], &inventory), faults(otherwise), "{case}, {outcome:?}");
            }
        }
    }

    #[test]
    fn the_row_of_another_client_needs_only_its_file() {
        let mut inventory = intact();
        inventory.rows[0].words = None;
        assert_eq!(verdict(&[], &inventory), []);

        inventory.files.clear();
        assert_eq!(verdict(&[], &inventory), faults(&[LostFile]));
    }
}
