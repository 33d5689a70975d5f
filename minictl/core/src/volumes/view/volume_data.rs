//! Describes a PVC's data: its location, size and copies, and how to recover it when its node is lost. A *standby copy*
//! is a replica on a second node, and a *spare* is any other retained copy.

use minipod_proto::annotation_record::RecordError;
use minipod_proto::v1::measured_claims::Claim as Measured;
use minipod_proto::v1::{PersistentVolumeClaim, Pod, Time};
use minipod_proto::volume_data::{DataRecord, Role, Spare, Standby};
use minipod_proto::{Resource, claims, templates};

use crate::view::project_names::{DataName, ProjectNames};
use crate::view::table::Table;
use crate::view::text::{self, counted};
use crate::view::{age, columns, placement};

const NONE: &str = "<none>";
/// Stands for a value in a record that is unreadable.
pub(crate) const UNREADABLE: &str = "<unreadable>";
/// The title of the fact that says why a PVC's record is unreadable.
pub const UNREADABLE_RECORD: &str = "Unreadable record";
/// A timestamp further in the future than this indicates a wrong clock.
const CLOCK_SLACK_SECONDS: i64 = 60;

/// The state of the node that has a PVC's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// The node sends heartbeats, or its state is unknown.
    Reachable,
    /// The node sends no heartbeats.
    Unreachable,
    /// The node sends heartbeats, but cannot write to a disk that the PVC's pods need.
    Unwritable,
    /// The Node is deleted.
    Deleted,
}

/// The age of a standby copy, such as `4s`.
pub(crate) fn standby_age(standby: &Standby, now: Time) -> String {
    let seconds = now.unix_ms().saturating_sub(standby.time_ms()) / 1_000;
    if seconds < -CLOCK_SLACK_SECONDS { "<unknown>".to_owned() } else { age::human(seconds.max(0)) }
}

fn used(measured: &Measured) -> String {
    format!("{}{}", if measured.is_complete { "" } else { ">" }, text::size(measured.bytes))
}

/// The table of `minictl volume list`.
pub(crate) fn table(
    all: &[PersistentVolumeClaim],
    measured: &[Measured],
    names: &ProjectNames,
    layout: Layout,
    now: Time,
) -> Table {
    let mut titles = Vec::from_iter(layout.has_namespaces.then_some("NAMESPACE"));
    titles.extend(["CLAIM", "NODE", "STATUS", "USED", "SIZE", "STANDBY", "BACKUP"]);
    if layout.is_wide {
        titles.extend(["CLASS", "SPARE COPIES"]);
    }
    let has_names = names.all_data().any(|data| !data.is_plain());
    if has_names {
        titles.extend(["SERVICES", "CONTENT"]);
    }

    let mut table = Table::new(&titles);
    for claim in all {
        let data = names.data(claim.namespace(), claim.name());
        let size = measured.iter().find(|size| size.namespace == claim.namespace() && size.name == claim.name());
        let [capacity, standby, backup, spares] =
            record_cells(claim, now).unwrap_or_else(|_| [UNREADABLE; 4].map(str::to_owned));

        let mut cells = Vec::from_iter(layout.has_namespaces.then(|| claim.namespace().to_owned()));
        cells.extend([
            claim.name().to_owned(),
            claim.node().unwrap_or(NONE).to_owned(),
            columns::claim_status(claim),
            size.map_or_else(|| "<unknown>".to_owned(), used),
            if data.holds_data() { capacity } else { NONE.to_owned() },
            standby,
            backup,
        ]);
        if layout.is_wide {
            cells.extend([claim.class().to_owned(), spares]);
        }
        if has_names {
            cells.extend(name_cells(&data));
        }
        table.row(cells);
    }

    table
}

/// The services that mount a PVC's data, and what they know it as.
fn name_cells(data: &DataName) -> [String; 2] {
    let services = Vec::from_iter(data.services.iter().map(String::as_str)).join(",");

    [
        if services.is_empty() { NONE.to_owned() } else { services },
        if data.is_plain() { "-".to_owned() } else { data.label() },
    ]
}

/// The cells that come from a PVC's record: its size, its standby copy, its last backup and its spare copies.
fn record_cells(claim: &PersistentVolumeClaim, now: Time) -> Result<[String; 4], RecordError> {
    let data = claim.data()?;
    let standby = match (&data.standby, data.standby_policy()) {
        (Some(standby), _) if data.is_standby_damaged() => format!("{} (damaged)", standby.node),
        (Some(standby), _) if data.standby_idle => format!("{} (current)", standby.node),
        (Some(standby), _) => format!("{} ({})", standby.node, standby_age(standby, now)),
        (None, Some(_)) => "<missing>".to_owned(),
        (None, None) => NONE.to_owned(),
    };
    let spares: Vec<_> = data.spares.iter().map(|spare| format!("{} ({})", spare.node, role(spare.role))).collect();

    Ok([
        claim.capacity()?.unwrap_or_default(),
        standby,
        data.backup.map_or_else(|| NONE.to_owned(), |backup| age::since(Some(backup.time), now)),
        if spares.is_empty() { NONE.to_owned() } else { spares.join(", ") },
    ])
}

/// The optional columns of [`table`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    /// Whether the first column is the namespace.
    pub has_namespaces: bool,
    /// Whether the table has the StorageClass and the spare copies.
    pub is_wide: bool,
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Partial => "partial",
        Role::Unused => "unused",
        Role::Replaced => "replaced",
        Role::SetAside => "set aside",
        Role::Standby => "unused standby",
    }
}

/// The location of a spare copy and what to do about it, if it is newer than the restored datastore.
fn newer_data(claim: &PersistentVolumeClaim, data: &DataRecord, spare: &Spare) -> Option<String> {
    data.is_newer(spare).then(|| {
        format!(
            "newer data on node {} in {}, which no pod gets since the restore of the datastore. Copy the files that \
             you need, and then: minictl volume discard {} -n {}",
            spare.node,
            spare.path,
            claim.name(),
            claim.namespace()
        )
    })
}

fn spare(claim: &PersistentVolumeClaim, spare: &Spare) -> String {
    let mut line = format!("{}, on node {}", role(spare.role), spare.node);
    if !spare.path.is_empty() {
        line += &format!(" in {}", spare.path);
    }

    match spare.until {
        Some(until) => format!("{line}, kept until {until}"),
        // The entry stays after the removal of its node, because the machine may join again with the data.
        None if spare.role == Role::SetAside && spare.path.is_empty() => format!(
            "{line}, which has not reported it yet. If that machine is gone for good: minictl volume discard {} -n {}",
            claim.name(),
            claim.namespace()
        ),
        None if spare.role == Role::SetAside => format!(
            "{line}; it may have writes that the PVC lacks. To delete it: minictl volume discard {} -n {}",
            claim.name(),
            claim.namespace()
        ),
        None => line,
    }
}

/// What is damaged in the data that a PVC's pods use, and the way out.
pub(crate) fn volume_damage(claim: &PersistentVolumeClaim, data: &DataRecord) -> Option<String> {
    if data.volume_damage.is_empty() {
        return None;
    }

    let words = format!("{} -n {}", claim.name(), claim.namespace());
    let remedy = match &data.backup {
        _ if data.standby.is_some() && !data.is_standby_damaged() => {
            format!("To switch to the standby copy: minictl volume promote {words}")
        }
        Some(backup) => {
            format!(
                "To restore it: minictl backup restore {} --from {} --claim {words} --overwrite",
                backup.name, backup.destination
            )
        }
        None => "It has no intact copy. Replace or delete the unreadable files, and then: minictl scrub".to_owned(),
    };

    Some(format!("{}. {remedy}", data.volume_damage))
}

/// What `ReadWriteMany` means for a directory.
pub(crate) const SHARED_ON_ONE_NODE: &str = "its pods run on one node, move together, and all stop if that node fails";

/// Labelled details on the size and copies of a PVC's node-local directory. Empty for any other kind of PVC.
pub fn facts(claim: &PersistentVolumeClaim, measured: Option<&Measured>, now: Time) -> Vec<(&'static str, String)> {
    if !claim.is_directory() {
        return Vec::new();
    }

    let mut facts =
        Vec::from_iter(measured.map(|it| ("Used", format!("{} in {}", used(it), counted(it.files, "file")))));
    match record_facts(claim, measured, now) {
        Ok(of_record) => facts.extend(of_record),
        Err(error) => facts.push((UNREADABLE_RECORD, error.to_string())),
    }
    facts
}

fn record_facts(
    claim: &PersistentVolumeClaim,
    measured: Option<&Measured>,
    now: Time,
) -> Result<Vec<(&'static str, String)>, RecordError> {
    let data = claim.data()?;
    let capacity_bytes = claim.capacity_bytes()?;

    let mut facts = Vec::new();
    let is_full = measured.is_some_and(|measured| measured.bytes >= capacity_bytes / 10 * 9);
    if is_full && data.standby_policy().is_some() {
        let size = claim.capacity()?.unwrap_or_default();
        facts.push(("Nearly full", format!("writes beyond {size} fail; raise spec.resources.requests.storage")));
    }

    facts.extend(data.host_paths.as_ref().map(|paths| ("Host paths", paths.absolute().join(", "))));
    if claim.requests_many_writers() {
        facts.push(("Shared", SHARED_ON_ONE_NODE.to_owned()));
    }
    facts.extend(claim.resize_problem().map(|why| ("Size problem", why.to_owned())));
    facts.extend(data.why_held(claim.name()).map(|why| ("Held", why)));
    let standby = match (&data.standby, data.standby_policy()) {
        (Some(standby), _) if data.is_standby_damaged() => format!("on node {}, damaged", standby.node),
        (Some(standby), _) if data.standby_idle => format!("on node {}, current (the volume is idle)", standby.node),
        (Some(standby), _) => format!("on node {}, {} old", standby.node, standby_age(standby, now)),
        (None, Some(_)) => "none yet".to_owned(),
        (None, None) => "none".to_owned(),
    };
    facts.push(("Standby copy", standby));
    facts
        .extend(data.standby_verified_at.map(|time| ("Copy verified", format!("{} ago", age::since(Some(time), now)))));
    facts.extend(volume_damage(claim, &data).map(|damage| ("Damage", damage)));

    let problems = [("Standby problem", &data.standby_problem), ("No failover", &data.no_failover)];
    facts.extend(problems.into_iter().filter(|(_, why)| !why.is_empty()).map(|(title, why)| (title, why.clone())));
    let backup = data.backup.as_ref().map(|backup| {
        format!("{} in destination {}, {} old", backup.name, backup.destination, age::since(Some(backup.time), now))
    });
    facts.push(("Last backup", backup.unwrap_or_else(|| "none".to_owned())));
    facts.extend((!data.backup_problem.is_empty()).then(|| ("Backup problem", data.backup_problem.clone())));
    facts.extend(
        data.spares
            .iter()
            .map(|one| ("Spare copy", newer_data(claim, &data, one).unwrap_or_else(|| spare(claim, one)))),
    );
    Ok(facts)
}

/// The `minictl why` lines for a PVC.
pub(crate) fn lines(
    claim: &PersistentVolumeClaim,
    measured: Option<&Measured>,
    state: NodeState,
    now: Time,
) -> Vec<String> {
    let name = DataName::of(claim);
    let location = match (claim.node(), state) {
        (Some(node), NodeState::Deleted) => format!("its data was on node {node}, which is deleted"),
        (Some(node), _) if claim.is_lost() => format!("node {node} no longer has its directory"),
        (Some(node), NodeState::Unreachable) => format!("its data is on node {node}, which does not respond"),
        (Some(node), NodeState::Unwritable) => format!("its data is on node {node}, which cannot write to its disk"),
        (Some(node), NodeState::Reachable) if !name.holds_data() => format!("it is on node {node}"),
        (Some(node), NodeState::Reachable) => {
            format!("its data is on node {node}, in {}", placement::directory(claim))
        }
        (None, _) if claim.is_lost() && !claim.volume_name().is_empty() => {
            format!("it has lost its volume {}", claim.volume_name())
        }
        (None, _) if claim.is_directory() => "it has no node and no data yet".to_owned(),
        (None, _) if !claim.volume_name().is_empty() => format!("its data is in the volume {}", claim.volume_name()),
        (None, _) => claim.why_no_directory().unwrap_or_else(|| "it has no volume yet".to_owned()),
    };
    let owner = if name.is_plain() { String::new() } else { format!(" of {}", name.app) };
    let mut lines = vec![format!("{}{owner}: {location}", name.title())];
    let facts = facts(claim, measured, now).into_iter();
    lines.extend(facts.map(|(title, fact)| format!("  {}: {fact}", title.to_ascii_lowercase())));
    // Without the record, the copies are unknown. The facts say so.
    if claim.node().is_some()
        && (claim.is_lost() || state != NodeState::Reachable)
        && let Ok(data) = claim.data()
    {
        lines.extend(recovery_commands(claim, &data, state, now));
    }

    lines
}

/// The commands that recover a PVC's data without its node.
fn recovery_commands(claim: &PersistentVolumeClaim, data: &DataRecord, state: NodeState, now: Time) -> Vec<String> {
    let node = claim.node().unwrap_or_default();
    let words = format!("{} -n {}", claim.name(), claim.namespace());
    let is_automatic =
        data.standby.is_some() && data.fails_over() && data.no_failover.is_empty() && !data.is_standby_damaged();
    let mut lines = Vec::new();

    if state == NodeState::Unwritable && !claim.is_lost() {
        lines.push(format!("  to take the data to another node: minictl volume move {words}"));
    }

    if let Some(standby) = &data.standby {
        let state = if data.is_standby_damaged() {
            "is damaged".to_owned()
        } else if data.standby_idle {
            "was current at its last check".to_owned()
        } else {
            format!("is {} old", standby_age(standby, now))
        };
        let copy = format!("the standby copy on node {}, which {state}", standby.node);

        if is_automatic {
            lines.push(format!("  automatic failover: when the pod's lease has ended, the API server promotes {copy}"));
        } else {
            lines.push(format!("  to go on with {copy}, and lose the later writes:"));
            lines.push(format!("    minictl volume promote {words}"));
        }
    }

    if let Some(backup) = &data.backup {
        let age = age::since(Some(backup.time), now);
        lines.push(format!("  to go on with the backup, which is {age} old, and lose the later writes:"));
        lines.push(format!("    minictl backup restore {} --from {} --claim {words}", backup.name, backup.destination));
    }

    if lines.is_empty() && data.spares.iter().any(|spare| data.is_newer(spare)) {
        lines
            .push(format!("  to go on with the newer data, copy it to {} on node {node}", placement::directory(claim)));
    } else if lines.is_empty() {
        lines.push(format!("  the cluster knows no copy of this data outside of node {node}"));
    } else if state == NodeState::Unreachable && !is_automatic {
        lines.push(format!(
            "  a pod without a lease may still write on {node}. So first turn that machine off, and then: \
             minictl node remove {node}"
        ));
    }

    lines
}

/// The names of the pods that use a PVC. The placeholder pods that represent a scaled-to-zero workload appear under the
/// workload's name.
pub(crate) fn users(claim: &PersistentVolumeClaim, pods: &[Pod]) -> Vec<String> {
    let users = pods.iter().filter(|pod| claims::all_of_pod(pod).contains(claim.name()));
    let name = |pod: &Pod| match templates::workload_of(pod) {
        Some((kind, name)) => format!("{}/{name} (sleeping)", kind.name().to_ascii_lowercase()),
        None => pod.name().to_owned(),
    };
    let mut names: Vec<String> = users.map(name).collect();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::MicroTime;
    use minipod_proto::volume_data::{LastBackup, Policy, StandbyPolicy};

    use super::*;

    #[test]
    fn a_lost_claim_has_no_data_in_its_volume() {
        let json = serde_json::json!({"spec": {"volumeName": "nfs"}, "status": {"phase": "Lost"}});
        let claim: PersistentVolumeClaim = serde_json::from_value(json).expect("a PVC");

        let shown = lines(&claim, None, NodeState::Reachable, Time::default());
        assert!(shown[0].ends_with("it has lost its volume nfs"), "{shown:?}");
    }

    #[test]
    fn an_unreadable_record_is_not_shown_as_a_volume_without_copies() {
        let mut claim = PersistentVolumeClaim::default();
        claim.bind("a");
        claim.meta_mut().annotations.insert(minipod_proto::volume_data::ANNOTATION.into(), "{".into());

        let text = lines(&claim, None, NodeState::Unreachable, Time::default()).join("\n");
        assert!(text.contains("unreadable record: ") && !text.contains("copy"), "{text}");

        let layout = Layout { has_namespaces: false, is_wide: true };
        let text = table(&[claim], &[], &ProjectNames::default(), layout, Time::default()).render(false);
        assert_eq!(text.matches(UNREADABLE).count(), 4, "{text}");
    }

    #[test]
    fn recovery_advice_depends_on_the_available_copies() {
        let promote = "minictl volume promote data -n shop";
        let restore = "minictl backup restore nightly-1 --from nas --claim data -n shop";
        for (is_automatic, has_backup, state, want, unwanted) in [
            (None, false, NodeState::Reachable, "last backup: none", "no copy"),
            (None, false, NodeState::Unreachable, "no copy of this data outside of node a", "minictl"),
            (None, true, NodeState::Unreachable, "minictl node remove a", promote),
            (None, true, NodeState::Deleted, restore, "node remove"),
            (Some(false), false, NodeState::Reachable, "standby copy: on node b, 7s old", promote),
            (Some(false), false, NodeState::Unreachable, promote, "automatic"),
            (Some(true), false, NodeState::Unreachable, "automatic failover", promote),
        ] {
            let mut claim = PersistentVolumeClaim::default();
            claim.meta_mut().namespace = "shop".into();
            claim.meta_mut().name = "data".into();
            claim.bind("a");
            claim
                .change_data(|data| {
                    let standby = is_automatic.map(|is_automatic| StandbyPolicy { is_automatic, ..Default::default() });
                    data.policy = Some(Policy { standby, ..Policy::default() });
                    let copy = Standby { node: "b".into(), snapshot: 1, time: MicroTime::from_unix_ms(93_000) };
                    data.standby = standby.map(|_| copy);
                    let backup =
                        LastBackup { name: "nightly-1".into(), destination: "nas".into(), ..Default::default() };
                    data.backup = has_backup.then_some(backup);
                })
                .expect("no record yet");
            let text = lines(&claim, None, state, Time::from_unix(100, 0)).join("\n");
            assert!(text.contains(want) && !text.contains(unwanted), "{text}");
        }
    }
}
