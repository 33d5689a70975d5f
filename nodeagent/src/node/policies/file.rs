//! Persists the NetworkPolicies, so that the agent can restart while no API server is reachable.
//!
//! The file is a list of records. The first one contains all policies, and each later one a change. Each begins with
//! its checksum. The boot record syncs the file, because only its pods start after a reboot without an API server.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::PathBuf;

use minipod_fs::checksum;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_nodeagent_dns::split_message;
use minipod_proto::v1::NetworkRules;
use prost::Message as _;

use crate::net::{Isolation, KnownPolicies};
use crate::paths::Paths;

/// The file is compacted once the appended changes exceed both this size and that of the first record.
const MIN_CHANGES_BYTES: usize = 64 << 10;

#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(message, optional, tag = "1")]
    rules: Option<NetworkRules>,
    /// The uids of the pods that deleted policies still isolate, until a follow-up message lifts the isolation.
    #[prost(string, repeated, tag = "2")]
    kept_ingress: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    kept_egress: Vec<String>,
}

/// Whether the agent knows the policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncState {
    /// No API server has sent policies.
    Never,
    /// The file is damaged, or could not be written.
    Lost,
    Complete,
}

/// Reads the file into `known`, which must already contain the pods.
pub(super) fn read(paths: &Paths, known: &mut KnownPolicies) -> SyncState {
    let bytes = match fs::read(paths.network_policies()) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // An API server sends the Services and the policies together.
            return if paths.network_rules().exists() { SyncState::Lost } else { SyncState::Never };
        }
        Err(_) => return SyncState::Lost,
    };

    // Without its later records, the file would replace the kernel's rules with older ones.
    let Some(records) = parse(&bytes) else { return SyncState::Lost };
    let mut last = None;
    for mut record in records {
        known.apply_message(record.rules.take().unwrap_or_default());
        last = Some(record);
    }

    let Some(last) = last else { return SyncState::Lost };
    let mut retained_isolation: BTreeMap<String, Isolation> = BTreeMap::new();
    for uid in last.kept_ingress {
        retained_isolation.entry(uid).or_default().ingress = true;
    }
    for uid in last.kept_egress {
        retained_isolation.entry(uid).or_default().egress = true;
    }

    known.restore(&retained_isolation);
    SyncState::Complete
}

/// `None` if any record is damaged or incomplete.
fn parse(mut bytes: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (message, rest) = split_message(bytes)?;
        let record = Record::decode(checksum::verify(message)?).ok()?;
        record.rules.as_ref()?.policy_changes.as_ref()?;
        records.push(record);
        bytes = rest;
    }

    Some(records)
}

/// Encodes the record for a message. `known` is the state after applying it.
pub(super) fn record(rules: NetworkRules, known: &KnownPolicies) -> Vec<u8> {
    let uids = |predicate: fn(Isolation) -> bool| {
        known
            .retained_isolation()
            .filter(|(_, retained_isolation)| predicate(*retained_isolation))
            .map(|(uid, _)| uid.to_owned())
            .collect()
    };
    let record = Record {
        rules: Some(rules),
        kept_ingress: uids(|retained_isolation| retained_isolation.ingress),
        kept_egress: uids(|retained_isolation| retained_isolation.egress),
    };

    let message = checksum::add(&record.encode_to_vec());
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(message.len() as u64, &mut bytes);
    bytes.extend(message);
    bytes
}

/// The next write to the file.
pub(super) enum Write {
    Whole(Vec<u8>),
    Changes(Vec<u8>),
}

/// Writes the file.
#[derive(Debug)]
pub(super) struct Writer {
    path: PathBuf,
    /// The bytes that may still be appended; `None` if the next write must replace the file.
    appendable_bytes: Option<usize>,
    /// The size that the file should have.
    size_bytes: usize,
    has_failed: bool,
}

impl Writer {
    pub(super) fn new(paths: &Paths) -> Self {
        Self { path: paths.network_policies(), appendable_bytes: None, size_bytes: 0, has_failed: false }
    }

    /// The file's path, if this writer has brought it up to date.
    pub(super) fn current_path(&self) -> Option<PathBuf> {
        self.appendable_bytes.map(|_| self.path.clone())
    }

    /// Whether `content` is what this writer has put into the file. If not, the next write replaces the file.
    pub(super) fn verify(&mut self, content: &[u8]) -> bool {
        let is_intact = content.len() == self.size_bytes && parse(content).is_some();
        if !is_intact {
            self.appendable_bytes = None;
        }
        is_intact
    }

    /// Decides how to save the state `known`. `changes` has the records since the last write.
    pub(super) fn prepare(&self, changes: Vec<u8>, known: &KnownPolicies) -> Write {
        match self.appendable_bytes {
            Some(appendable_bytes) if changes.len() <= appendable_bytes => Write::Changes(changes),
            _ => Write::Whole(record(known.complete(), known)),
        }
    }

    /// After an error the file is emptied, because old policies must not replace the kernel's newer rules.
    pub(super) fn write(&mut self, write: &Write) {
        let temp_path = self.path.with_extension("draft");
        let appendable_bytes = match write {
            Write::Changes(bytes) if bytes.is_empty() => return,
            Write::Changes(bytes) => OpenOptions::new()
                .append(true)
                .open(&self.path)
                .and_then(|mut file| file.write_all(bytes))
                .map(|()| self.appendable_bytes.unwrap_or(0).saturating_sub(bytes.len())),
            Write::Whole(bytes) => replace(&self.path, &temp_path, bytes, ReadableBy::Umask, Fsync::Nothing)
                .map(|()| bytes.len().max(MIN_CHANGES_BYTES)),
        };

        if let Err(error) = &appendable_bytes {
            if !self.has_failed {
                tracing::warn!(%error, "the NetworkPolicies are not saved: after a restart, new pods need an API server");
            }
            // Neither call needs free space. If they fail too, nothing more can be done.
            let _ = fs::remove_file(&temp_path);
            let _ = fs::write(&self.path, []);
        }

        self.size_bytes = match write {
            Write::Changes(bytes) => self.size_bytes + bytes.len(),
            Write::Whole(bytes) => bytes.len(),
        };
        self.has_failed = appendable_bytes.is_err();
        self.appendable_bytes = appendable_bytes.ok();
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{LabelSelector, ObjectMeta, Pod, PolicyChanges, SelectingPolicy};

    use super::*;

    fn changes(changes: PolicyChanges) -> NetworkRules {
        NetworkRules { policy_changes: Some(changes), ..NetworkRules::default() }
    }

    fn with_a_pod() -> KnownPolicies {
        let meta = ObjectMeta { uid: "u".into(), namespace: "n".into(), ..ObjectMeta::default() };
        let mut known = KnownPolicies::default();
        known.assign_address(&Pod { metadata: Some(meta), ..Pod::default() }, [10, 0, 0, 2].into());
        known
    }

    #[test]
    fn the_file_has_the_last_state_and_stays_small() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let mut writer = Writer::new(&paths);
        let mut known = with_a_pod();
        let mut save = |known: &mut KnownPolicies, rules: NetworkRules| {
            known.apply_message(rules.clone());
            writer.write(&writer.prepare(record(rules, known), known));
        };
        let policy = |key: String| SelectingPolicy {
            key,
            pod_selector: Some(LabelSelector::default()),
            isolates_egress: true,
            ..SelectingPolicy::default()
        };
        for number in 0..1_000 {
            let policies = vec![policy(format!("n/{:0200}", number % 3))];
            save(&mut known, changes(PolicyChanges { policies, ..PolicyChanges::default() }));
        }
        let removed_policies = (0..3).map(|number| format!("n/{number:0200}")).collect();
        let policies = vec![policy("other/p".to_owned())];
        save(&mut known, changes(PolicyChanges { policies, removed_policies, ..PolicyChanges::default() }));
        let mut bytes = fs::read(paths.network_policies()).expect("the file");
        assert!(bytes.len() < MIN_CHANGES_BYTES + 1_000, "{} bytes", bytes.len());
        assert!(writer.verify(&bytes));

        let mut again = with_a_pod();
        assert_eq!(read(&paths, &mut again), SyncState::Complete);
        assert_eq!(again.complete(), known.complete());
        assert_eq!(again.retained_isolation().collect::<Vec<_>>(), [("u", Isolation { ingress: false, egress: true })]);

        *bytes.last_mut().expect("a byte") ^= 1;
        for damaged in [&bytes[..], &bytes[..bytes.len() - 1]] {
            fs::write(paths.network_policies(), damaged).expect("written");
            assert_eq!(read(&paths, &mut with_a_pod()), SyncState::Lost);
            assert!(!writer.verify(damaged));
        }
    }

    #[test]
    fn policies_that_the_file_does_not_have_are_lost() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let mut known = KnownPolicies::default();
        assert_eq!(read(&paths, &mut known), SyncState::Never);

        fs::write(paths.network_rules(), "").expect("written");
        assert_eq!(read(&paths, &mut known), SyncState::Lost, "only the Services are saved");

        let without_policies = NetworkRules { is_complete: true, ..NetworkRules::default() };
        fs::write(paths.network_policies(), record(without_policies, &known)).expect("written");
        assert_eq!(read(&paths, &mut known), SyncState::Lost, "this is not an empty list of policies");

        let mut writer = Writer::new(&paths);
        writer.write(&Write::Whole(record(known.complete(), &known)));
        assert_eq!(read(&paths, &mut known), SyncState::Complete);

        fs::create_dir(paths.network_policies().with_extension("draft")).expect("a directory");
        writer.write(&Write::Whole(record(known.complete(), &known)));
        assert_eq!(read(&paths, &mut known), SyncState::Lost, "the write has failed");
    }
}
