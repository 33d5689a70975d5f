//! The JSON of `minictl backup status`.

use minictl_core::view::json::non_empty;
use minictl_core::volumes::view::recovery::Recoverable;
use minipod_proto::v1::recovery_copy::Kind as CopyKind;
use minipod_proto::v1::recovery_gap::Effect;
use minipod_proto::v1::recovery_part::Kind as PartKind;
use minipod_proto::v1::{AppRecovery, RecoveryCopy, RecoveryGap, RecoveryPart, RecoveryPassword, Time};
use serde::Serialize;

#[derive(Serialize)]
pub struct App<'a> {
    namespace: String,
    kind: String,
    name: String,
    /// `None` if minipod cannot tell.
    recoverable: Option<bool>,
    parts: Vec<Part<'a>>,
}

#[derive(Serialize)]
struct Part<'a> {
    kind: Option<&'static str>,
    name: Option<&'a str>,
    node: Option<&'a str>,
    copies: Vec<PartCopy<'a>>,
    gaps: Vec<Gap<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PartCopy<'a> {
    kind: Option<&'static str>,
    location: Option<&'a str>,
    backup: Option<&'a str>,
    /// `None` for a copy that is up to date.
    time: Option<Time>,
    verified_at: Option<Time>,
    sampled_at: Option<Time>,
    password: Option<Password<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Password<'a> {
    /// `None` for the cluster password.
    namespace: Option<&'a str>,
    command: &'a str,
    exported_at: Option<Time>,
}

#[derive(Serialize)]
struct Gap<'a> {
    effect: &'static str,
    reason: &'a str,
    cause: &'a str,
    commands: &'a [String],
}

pub fn app(app: &AppRecovery) -> App<'_> {
    let subject = app.app.clone().unwrap_or_default();
    let answer = Recoverable::of(app);

    App {
        namespace: subject.namespace,
        kind: subject.kind,
        name: subject.name,
        recoverable: (answer != Recoverable::Unknown).then_some(answer == Recoverable::Yes),
        parts: app.parts.iter().map(part).collect(),
    }
}

fn part(part: &RecoveryPart) -> Part<'_> {
    let kind = match part.kind() {
        PartKind::Claim => Some("Claim"),
        PartKind::HostPath => Some("HostPath"),
        PartKind::Image => Some("Image"),
        PartKind::Objects => Some("Objects"),
        PartKind::Unspecified => None,
    };

    Part {
        kind,
        name: non_empty(&part.name),
        node: non_empty(&part.node),
        copies: part.copies.iter().map(copy).collect(),
        gaps: part.gaps.iter().map(gap).collect(),
    }
}

fn copy(copy: &RecoveryCopy) -> PartCopy<'_> {
    let kind = match copy.kind() {
        CopyKind::Backup => Some("Backup"),
        CopyKind::Standby => Some("Standby"),
        CopyKind::ImageReplica => Some("ImageReplica"),
        CopyKind::Registry => Some("Registry"),
        CopyKind::Bundled => Some("Bundled"),
        CopyKind::DatastoreMember => Some("DatastoreMember"),
        CopyKind::Unspecified => None,
    };

    PartCopy {
        kind,
        location: non_empty(&copy.location),
        backup: non_empty(&copy.backup),
        time: copy.time,
        verified_at: copy.verified_at,
        sampled_at: copy.sampled_at,
        password: copy.password.as_ref().map(password),
    }
}

fn password(password: &RecoveryPassword) -> Password<'_> {
    Password {
        namespace: non_empty(&password.namespace),
        command: &password.command,
        exported_at: password.exported_at,
    }
}

fn gap(gap: &RecoveryGap) -> Gap<'_> {
    let effect = match gap.effect() {
        Effect::Loss => "Loss",
        Effect::Unknown | Effect::Unspecified => "Unknown",
        Effect::Advice => "Advice",
    };

    Gap { effect, reason: &gap.reason, cause: &gap.cause, commands: &gap.commands }
}
