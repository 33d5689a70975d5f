//! Whether the data of a PVC would survive the loss of its node: in a backup, or in a *standby
//! copy*, its replica on a second node.

use std::cmp::Reverse;

use minipod_proto::{
    Resource,
    annotation_record::RecordError,
    claims::{self, Directory},
    v1::{PersistentVolumeClaim as Claim, RecoveryCopy, Time, recovery_copy, recovery_gap::Effect, recovery_part},
    volume_data::DataRecord,
};
use minipod_volume_binding::host_claims::is_host_claim;

use crate::{
    apps::{App, project_of},
    commands::minictl,
    context::Context,
    need::{Content, Need},
    report::{Gap, GapReason, Part, copy_at},
};

pub(crate) fn assess(context: &Context<'_>, app: &App, claim: &Claim) -> Part {
    let data = match claim.data() {
        Ok(data) => data,
        Err(error) => return with_unreadable_record(claim, &error),
    };

    let label = label_of(claim, &data);

    // A backup on the node that has lost the data is as good as any other.
    let is_intact = !claim.is_lost() && data.volume_damage.is_empty();
    let node = if is_intact { claim.node() } else { None };
    let need = Need {
        content: Content::Claim(claim.meta()),
        label: &label,
        namespace: claim.namespace(),
        created: claim.meta().creation_timestamp.unwrap_or_default(),
        node,
    };

    let mut part = Part::new(recovery_part::Kind::Claim, claim.name(), node);
    if !claim.is_directory() {
        part.gaps.extend(claim.is_bound().then(|| external_volume(context, &need)));
    } else if data.awaits_restore {
        part.gaps.push(awaited_restore(claim));
    } else if has_data(app, claim, &data) {
        add_copies(context, app, &need, claim, &data, &mut part);
    }

    part
}

/// Users know their folders, but not the PVCs that minipod creates to stand for them.
fn label_of(claim: &Claim, data: &DataRecord) -> String {
    let is_generated = project_of(claim.meta()).is_some() || is_host_claim(claim);

    match &data.host_paths {
        Some(paths) if is_generated => format!("the data in {}", paths.absolute().join(", ")),
        _ => format!("PVC {}", claim.name()),
    }
}

/// No backup or standby sync includes such a PVC, and none of its copies can be restored into it.
fn with_unreadable_record(claim: &Claim, error: &RecordError) -> Part {
    let gap = Gap::new(Effect::Unknown, GapReason::RecordUnreadable, error.to_string(), Vec::new());

    Part {
        gaps: vec![Gap { is_unexpected: true, ..gap }],
        ..Part::new(recovery_part::Kind::Claim, claim.name(), claim.node())
    }
}

/// A node creates a PVC's directory when the first pod starts, and reports that only later.
fn has_data(app: &App, claim: &Claim, data: &DataRecord) -> bool {
    let mut users = app.pods().filter(|pod| claims::of_pod(pod).contains(claim.name()));
    let is_made = claim.directory() != Directory::NotMade || data.host_paths.is_some();

    claim.node().is_some() && (is_made || users.any(|pod| pod.node_name().is_some() && !pod.uid().is_empty()))
}

fn add_copies(context: &Context<'_>, app: &App, need: &Need<'_>, claim: &Claim, data: &DataRecord, part: &mut Part) {
    part.copies = context.backups(need);
    let has_backup = !part.copies.is_empty();

    // A standby copy of a PVC that stands for host paths has only the PVC's own, empty directory.
    if data.host_paths.is_none() {
        part.copies.extend(standby_copy(context, data));
        part.copies.sort_by_key(|copy| Reverse(copy.time.map_or(i64::MAX, |time| time.seconds)));
    }

    if part.copies.is_empty() {
        part.gaps.push(missing_copy(context, app, need, claim, data));
    } else if need.node.is_none() {
        let restore = restore_command(claim, &part.copies[0]);
        part.gaps.extend(context.last_copy(need, &part.copies, restore));
    } else {
        part.gaps.extend(context.missing_schedule(need, has_backup));
    }
}

fn restore_command(claim: &Claim, copy: &RecoveryCopy) -> String {
    let name = claim.name();
    let namespace = claim.namespace();
    if copy.kind() == recovery_copy::Kind::Standby {
        return minictl(&["volume", "promote", name, "-n", namespace]);
    }

    let restore = minictl(&["backup", "restore", "latest", "--from", &copy.location, "--claim", name, "-n", namespace]);
    if claim.is_lost() { restore } else { format!("{restore} --overwrite") }
}

fn standby_copy(context: &Context<'_>, data: &DataRecord) -> Option<RecoveryCopy> {
    let standby = data.standby.as_ref()?;
    if data.is_standby_damaged() || context.ready_node(&standby.node).is_none() {
        return None;
    }

    Some(RecoveryCopy {
        time: (!data.standby_idle).then(|| Time::from_unix_ms(standby.time_ms())),
        verified_at: data.standby_verified_at,
        ..copy_at(recovery_copy::Kind::Standby, &standby.node)
    })
}

fn missing_copy(context: &Context<'_>, app: &App, need: &Need<'_>, claim: &Claim, data: &DataRecord) -> Gap {
    let mut gap = context.missing_backup(need);

    // Host paths keep the other volumes of their app on their node.
    let has_host_paths = app.claims.iter().any(|claim| matches!(claim.host_paths(), Ok(Some(_))));
    let may_move = !has_host_paths && need.node.is_some_and(|node| context.has_schedulable_node_besides(node));
    if gap.reason == GapReason::BackupOnSameMachine && may_move && context.destination_for(need).is_none() {
        gap.commands = vec![minictl(&["volume", "move", claim.name(), "-n", claim.namespace()])];
    }

    if data.standby_policy().is_some() {
        let state = match &data.standby {
            _ if data.is_standby_damaged() => "is damaged".to_owned(),
            Some(standby) => format!("is on node {}, which is not ready", standby.node),
            None => "is not complete".to_owned(),
        };
        gap.cause = format!("the standby copy of {} {state}, and {}", need.label, gap.cause);
    }

    gap
}

fn external_volume(context: &Context<'_>, need: &Need<'_>) -> Gap {
    let is_unexpected = context.is_scheduled(need);
    let advice = if is_unexpected { ", and add it to the backup plan's spec.exclude" } else { "" };
    let cause = format!(
        "backups leave out {}, which is no directory of a node; protect its volume with other tools{advice}",
        need.label
    );

    Gap { is_unexpected, ..Gap::new(Effect::Unknown, GapReason::ExternalVolume, cause, Vec::new()) }
}

fn awaited_restore(claim: &Claim) -> Gap {
    let cause = format!("PVC {} waits for its restore", claim.name());
    let command = minictl(&["backup", "restore", "latest", "--claim", claim.name(), "-n", claim.namespace()]);

    Gap::new(Effect::Unknown, GapReason::AwaitsRestore, cause, vec![command])
}
