//! Reads and edits an object's `status.conditions` as JSON, for controllers.

use minipod_kube_schema::{elements, text};
use minipod_proto::v1::Time;
use serde_json::{Value as Json, json};

/// The conditions of one object.
pub struct Conditions {
    list: Vec<Json>,
    now: Time,
    /// The field in which this kind records when a condition was last written, such as `lastUpdateTime`.
    touched: Option<&'static str>,
}

impl Conditions {
    /// The conditions in a status. Changed ones get the time `now`.
    pub fn of(status: &Json, now: Time, touched: Option<&'static str>) -> Conditions {
        Conditions { list: elements(&status["conditions"]).to_vec(), now, touched }
    }

    /// The condition whose `type` is `kind`; null if it is absent.
    pub fn get(&self, kind: &str) -> &Json {
        self.list.iter().find(|one| one["type"] == kind).unwrap_or(&Json::Null)
    }

    /// The reason of a condition; empty if it is absent.
    pub fn reason(&self, kind: &str) -> &str {
        text(&self.get(kind)["reason"])
    }

    /// The message of a condition; empty if it is absent.
    pub fn message(&self, kind: &str) -> &str {
        text(&self.get(kind)["message"])
    }

    /// When a condition was last written, if its kind records that.
    pub fn touched_at(&self, kind: &str) -> Option<Time> {
        crate::owner::time(&self.get(kind)[self.touched?])
    }

    /// Whether a condition has the status `True`.
    pub fn is_true(&self, kind: &str) -> bool {
        self.get(kind)["status"] == "True"
    }

    /// Sets a condition, unless it already has this status, reason and message.
    pub fn set(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        let old = self.get(kind);
        if old["status"] != status || old["reason"] != reason || old["message"] != message {
            self.renew(kind, status, reason, message);
        }
    }

    /// Sets a condition even if it is unchanged, so that the field `touched` gets the current time.
    /// `lastTransitionTime` changes only with the status.
    pub fn renew(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        let old = self.get(kind);
        let since = if old["status"] == status { old["lastTransitionTime"].clone() } else { json!(self.now) };
        let mut new =
            json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
        if let Some(field) = self.touched {
            new[field] = json!(self.now);
        }
        match self.list.iter_mut().find(|one| one["type"] == kind) {
            Some(old) => *old = new,
            None => self.list.push(new),
        }
    }

    /// Sets a condition whose `lastTransitionTime` the caller tracks.
    pub fn set_since(&mut self, kind: &str, status: &str, reason: &str, message: &str, since: Time) {
        self.set(kind, status, reason, message);
        if let Some(condition) = self.list.iter_mut().find(|one| one["type"] == kind) {
            condition["lastTransitionTime"] = json!(since);
        }
    }

    /// Removes a condition.
    pub fn remove(&mut self, kind: &str) {
        self.list.retain(|one| one["type"] != kind);
    }

    /// The value for `status.conditions`.
    pub fn into_json(self) -> Json {
        self.list.into()
    }
}
