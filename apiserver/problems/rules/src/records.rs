//! The problem rule for [records in annotations](minipod_proto::annotation_record) that cannot be read. The other rules
//! skip such a record, and rely on this one to report it.

use std::collections::BTreeMap;

use minipod_proto::{Kind, annotation_record::RecordType, v1::ObjectMeta};

use crate::{Problem, ProblemId, ProblemKind, ProblemObject, compose_records, evaluation::Evaluation};

/// The kinds whose rules read a record of their object.
const DEPEND_ON_RECORDS: [ProblemKind; 9] = [
    ProblemKind::ReleaseFailed,
    ProblemKind::ImageUpdateFailed,
    ProblemKind::ImageUpdateBlocked,
    ProblemKind::BackupCareFailed,
    ProblemKind::ClaimStartedEmpty,
    ProblemKind::ClaimShrank,
    ProblemKind::ClaimCopyOld,
    ProblemKind::ClaimNotBackedUp,
    ProblemKind::RestoreIncomplete,
];

/// The records that were unreadable when their objects were last seen, by the kind and the key of the object.
#[derive(Default)]
pub(crate) struct UnreadableRecords(BTreeMap<(Kind, String), Vec<RecordType>>);

impl UnreadableRecords {
    pub fn note(&mut self, record: RecordType, key: &str, meta: &ObjectMeta) {
        if (record.check)(meta).is_ok() {
            return;
        }

        let records = self.0.entry((record.kind, key.to_owned())).or_default();
        if records.iter().all(|known| known.key != record.key) {
            records.push(record);
        }
    }

    /// Reports the records that are still unreadable, and forgets the others.
    pub fn find(&mut self, evaluation: &mut Evaluation) {
        self.0.retain(|(kind, key), records| {
            let Some(stored) = evaluation.view.get(*kind, key) else { return false };
            records.retain(|record| (record.check)(stored.meta()).is_err());
            let Some(first) = records.first() else { return false };

            let object = ProblemObject::of(*kind, stored.meta());
            keep_open(evaluation, &object);
            evaluation.report(None, problem(object, first, records.len()));
            true
        });
    }
}

/// Without its record, it is unknown whether an object's problems are resolved.
fn keep_open(evaluation: &mut Evaluation, object: &ProblemObject) {
    let is_destination = object.kind == Kind::BackupDestination.name();
    let depends_on_record = |id: &&ProblemId| match id.kind {
        ProblemKind::BackupDamaged => is_destination && id.object.name == object.name,
        kind => id.object == *object && DEPEND_ON_RECORDS.contains(&kind),
    };

    let before = evaluation.before;
    for id in before.keys().filter(depends_on_record) {
        if evaluation.has_begun(id) {
            evaluation.hide(id.clone());
        }
    }
}

/// The parser's error is left out, because it may quote the value, and alerts leave the cluster.
fn problem(object: ProblemObject, record: &RecordType, count: usize) -> Problem {
    let key = record.key;
    let annotate = object.command("annotate");
    let (consequence, remedy) = if key.starts_with(compose_records::PREFIX) {
        (
            "the parts of its Compose project that depend on it do not work",
            format!("correct it, or remove it with {annotate} {key}- and then run minictl compose up"),
        )
    } else {
        (
            consequence(record.kind),
            format!(
                "an administrator can put back a valid value with {annotate} --overwrite minipod.dev/repair={key} \
                 {key}=JSON, or remove the record with {key}- in place of the last word. If that would lose data, \
                 the refusal shows a valid value"
            ),
        )
    };
    let cause = format!("its annotation {key} is unreadable, so {consequence}");

    let command = object.command("describe");
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    Problem { remedy, count, ..Problem::new(ProblemKind::RecordUnreadable, object, &cause, command) }
}

fn consequence(kind: Kind) -> &'static str {
    match kind {
        Kind::PersistentVolumeClaim => {
            "new mounts, backups, copies and moves of the volume have stopped; its data stays"
        }
        Kind::BackupDestination => "the daily check and prune has stopped; the backups stay",
        Kind::BackupPlan | Kind::ClusterBackupPlan => "the plan's backups may have stopped",
        Kind::ReplicaSet => "it creates no pods, and its Deployment's rollouts have stopped; running pods stay",
        Kind::Deployment | Kind::Sidecar | Kind::ClusterSidecar => {
            "the rollouts and image updates that depend on it have stopped; running pods stay"
        }
        _ => "the operations that depend on it have stopped",
    }
}
