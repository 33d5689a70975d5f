//! Describes the progress of an update of a Deployment, a StatefulSet or a DaemonSet.

use minipod_kube_schema::{elements, text};
use minipod_proto::Kind;
use minipod_proto::sleep::CannotWake;
use serde_json::Value as Json;

/// The state of an update.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// All pods are available, and all have the current template, except those that a partition holds back.
    Done,
    /// The update is in progress. The text says what has not happened yet.
    Going(String),
    /// Waiting will not help. The text says why, as the end of a sentence about the workload, such as `is stuck: …`.
    Stuck(String),
}

/// The state of a workload's update.
#[must_use]
pub fn of(kind: Kind, workload: &Json) -> Progress {
    let (spec, status) = (&workload["spec"], &workload["status"]);
    let int = |value: &Json| value.as_i64().unwrap_or(0);
    let [wanted, all, updated, available] = match kind {
        Kind::DaemonSet => {
            ["desiredNumberScheduled", "currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"]
                .map(|it| int(&status[it]))
        }
        _ => {
            [&spec["replicas"], &status["replicas"], &status["updatedReplicas"], &status["availableReplicas"]].map(int)
        }
    };
    let held_back = int(&spec["updateStrategy"]["rollingUpdate"]["partition"]).min(wanted);
    let late =
        elements(&status["conditions"]).iter().find(|condition| condition["reason"] == "ProgressDeadlineExceeded");
    if int(&status["observedGeneration"]) < int(&workload["metadata"]["generation"]) {
        Progress::Going("the controller has not seen the last change yet".to_owned())
    } else if let Some(late) = late {
        Progress::Stuck(format!("is stuck: {}", text(&late["message"])))
    } else if let Some(obstacle) = CannotWake::while_down(status) {
        Progress::Going(format!("cannot wake: {}", obstacle.message))
    } else if updated < wanted - held_back && spec["updateStrategy"]["type"] == "OnDelete" {
        Progress::Stuck("updates a pod only when you delete it (updateStrategy: OnDelete)".to_owned())
    } else if updated < wanted - held_back {
        let pause = if spec["paused"] == true { "; the update is paused" } else { "" };
        Progress::Going(format!("{updated} of {} pods have the present template{pause}", wanted - held_back))
    } else if all > wanted {
        Progress::Going(format!("{} of {all} pods must still end", all - wanted))
    } else if available < wanted {
        Progress::Going(format!("{available} of {wanted} pods are available"))
    } else {
        Progress::Done
    }
}
