//! *Notices* tell alert targets about a successful automatic image update. They have the form of a problem, but appear
//! in no problem list or metric.

use std::collections::BTreeMap;

use minipod_api_types::image_updates::{KINDS, UpdateOutcome, UpdateRecord};
use minipod_proto::{Kind, v1};

use crate::{ProblemObject, evaluation::Evaluation, problem::one_line};

const KIND: &str = "ImageUpdated";
/// How long a notice is offered. That is enough for another API server to take over a target.
const OFFERED_S: i64 = 900;

/// The recent notices, by their objects' keys.
#[derive(Default)]
pub(crate) struct Notices(BTreeMap<(Kind, String), v1::Problem>);

impl Notices {
    pub fn note(&mut self, kind: Kind, key: &str, object: Option<&v1::Object>) {
        if KINDS.contains(&kind) {
            let key = (kind, key.to_owned());
            self.0.remove(&key);
            self.0.extend(object.and_then(|object| notice_of(kind, object.meta())).map(|notice| (key, notice)));
        }
    }

    /// Drops the expired notices, and returns the others.
    pub fn current(&mut self, evaluation: &mut Evaluation) -> Vec<v1::Problem> {
        self.0.retain(|_, notice| {
            let since = notice.since.unwrap_or_default();
            !evaluation.timers.is_ahead(since.unix_ms()) && !evaluation.is_due_or_requeue(since.plus_seconds(OFFERED_S))
        });
        self.0.values().cloned().collect()
    }
}

fn notice_of(kind: Kind, meta: &v1::ObjectMeta) -> Option<v1::Problem> {
    let Ok(Some(record)) = UpdateRecord::of(meta) else { return None };
    let result = record.last_result.filter(|result| result.outcome == UpdateOutcome::Succeeded)?;
    let object = ProblemObject::of(kind, meta);
    Some(v1::Problem {
        id: format!("{KIND}/{}/{}", meta.uid, result.update.id),
        kind: KIND.to_owned(),
        since: Some(result.finished_at),
        cause: one_line(&result.message()),
        command: object.command("why"),
        object_kind: object.kind,
        namespace: object.namespace,
        name: object.name,
        ..v1::Problem::default()
    })
}
