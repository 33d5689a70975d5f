//! Whether an app's API objects would survive the loss of the datastore's machine, and whether the other parts could
//! be used without that datastore. It has the passwords of the backups, and it alone knows of standby copies and of
//! the replicas of loaded images.

use minipod_proto::v1::{
    RecoveryCopy,
    recovery_copy::Kind::{Backup, Bundled, DatastoreMember, Registry},
    recovery_gap::Effect,
    recovery_part,
};

use crate::{
    apps::App,
    commands::print_password,
    context::Context,
    destinations::PasswordState,
    facts::{Audience, Datastore},
    need::{Content, Need},
    report::{Gap, GapReason, Part, copy_at},
};

/// `others` are the app's other parts.
pub(crate) fn assess(context: &Context<'_>, app: &App, others: &[Part]) -> Part {
    let node = context.datastore_node();
    let need = Need {
        content: Content::Objects,
        label: "the app's objects",
        namespace: app.namespace(),
        created: app.created,
        node,
    };

    let backups = context.backups(&need);
    let has_backup = !backups.is_empty();
    let mut part = Part::new(recovery_part::Kind::Objects, "", node);
    if let Datastore::Replicated(members) = &context.facts.datastore {
        part.copies.extend(members.iter().map(|member| copy_at(DatastoreMember, member)));
    }
    part.copies.extend(backups);

    let is_single = matches!(context.facts.datastore, Datastore::Single { .. });
    if is_single && !has_backup {
        part.gaps.push(context.missing_backup(&need));
    } else {
        if is_single {
            part.gaps.extend(missing_cluster_backup(context, &need, others));
        }
        part.gaps.extend(context.missing_schedule(&need, has_backup));
    }

    let unsaved = unsaved_passwords(context, &need, &part, others);
    part.gaps.extend(unsaved);
    part
}

/// A namespace's backup is restored into a new cluster, which knows nothing of the old nodes. A cluster backup brings
/// back the standby copies that it knows of, and the images that it has.
fn missing_cluster_backup(context: &Context<'_>, objects: &Need<'_>, others: &[Part]) -> Option<Gap> {
    let need = Need { content: Content::Datastore, ..*objects };
    let has_cluster_backup = !context.backups(&need).is_empty();

    let mut dependent = others.iter().filter(|part| needs_datastore(part));
    let part = dependent.find(|part| part.kind == recovery_part::Kind::Image || !has_cluster_backup)?;
    let replica = match part.kind {
        recovery_part::Kind::Image => format!("the replicas of image {}", part.name),
        _ => format!("the standby copy of PVC {}", part.name),
    };

    let cause = format!("only the datastore knows of {replica}, and no cluster backup on another machine does");
    let gap = Gap::new(Effect::Loss, GapReason::NoClusterBackup, cause, context.backup_commands(&need));

    // The next backup of a cluster schedule closes the gap.
    Some(if context.is_scheduled(&need) { gap } else { gap.despite(context.plan_that_ran(objects)) })
}

/// Whether a part has only copies that a new cluster would not find.
fn needs_datastore(part: &Part) -> bool {
    !part.copies.is_empty() && !part.has_copy(&[Backup, Bundled, Registry])
}

/// One gap for each password that exists only in the cluster, and that a part depends on.
fn unsaved_passwords(context: &Context<'_>, need: &Need<'_>, objects: &Part, others: &[Part]) -> Vec<Gap> {
    // A cluster backup has the Secrets with all other passwords.
    let of_cluster = context.backups(&Need { content: Content::Datastore, ..*need });
    let survives = matches!(context.facts.datastore, Datastore::Replicated(_))
        || of_cluster.iter().any(|copy| password_state(context, copy, "") == PasswordState::Exported);

    let mut gaps: Vec<Gap> = Vec::new();
    for part in others.iter().chain([objects]) {
        let (copies, repository) = match part.kind {
            recovery_part::Kind::Image => (&part.copies, ""),
            _ if needs_datastore(part) => (&of_cluster, ""),
            _ => (&part.copies, need.namespace),
        };

        if let Some(gap) = password_gap(context, copies, repository, survives)
            && gaps.iter().all(|known| known.commands != gap.commands)
        {
            gaps.push(if gap.effect == Effect::Loss { gap.despite(context.plan_that_ran(need)) } else { gap });
        }
    }

    gaps
}

fn password_state(context: &Context<'_>, backup: &RecoveryCopy, repository: &str) -> PasswordState {
    let destination = context.destination(&backup.location);

    destination.map_or(PasswordState::Unknown, |destination| destination.password_state(repository))
}

/// The gap if no password outside the cluster opens one of these backups. `survives` is whether the cluster would still
/// have the passwords after the loss of one machine.
fn password_gap(context: &Context<'_>, copies: &[RecoveryCopy], repository: &str, survives: bool) -> Option<Gap> {
    let backups = copies.iter().filter(|copy| copy.kind() == Backup);
    let backup = backups.min_by_key(|copy| password_state(context, copy, repository))?;
    let name = &backup.location;

    let (effect, cause) = match password_state(context, backup, repository) {
        PasswordState::Exported => return None,
        PasswordState::Unknown => {
            (Effect::Unknown, format!("nothing shows that the password of destination {name} was saved"))
        }
        PasswordState::NeverExported => {
            (Effect::Loss, format!("only the cluster has the password of destination {name}"))
        }
    };

    let effect = if survives { Effect::Advice } else { effect };
    let cause = format!("{cause}; print it, and keep it outside the cluster");
    let scope = if context.facts.audience == Audience::Team { repository } else { "" };
    Some(Gap::new(effect, GapReason::PasswordNotSaved, cause, vec![print_password(name, scope)]))
}
