//! Tests the order of an upgrade and what prevents one, on machines that are written in a shorthand.

use minipod_proto::v1::machine_request::Daemon;
use minipod_proto::v1::{LevelRange, MachineStatus, StoreMember, StoreMemberStatus, StoreStatus, UnpackedRelease};

use super::super::survey::MissingDaemon;
use super::*;

/// Each word is `NAME:CURRENT[<PREVIOUS]`. `s…` is an API server, `L` the leader, and any other name a node. A release
/// works at the levels from its number less one to its number. A machine without a current release is unmanaged.
fn machines(text: &str) -> Vec<Machine> {
    text.split_whitespace().map(machine).collect()
}

fn machine(word: &str) -> Machine {
    let (name, releases) = word.split_once(':').expect(word);
    let (current, previous) = releases.split_once('<').unwrap_or((releases, ""));
    let daemon = if name.starts_with(['s', 'L']) { Daemon::Server(name.into()) } else { Daemon::Node(name.into()) };

    let unpacked = previous.parse().ok().map(|number: i32| UnpackedRelease {
        version: previous.to_owned(),
        levels: Some(LevelRange { lowest: number - 1, highest: number }),
        checksum: String::new(),
    });
    let status = MachineStatus {
        running: "1+abc".to_owned(),
        current: current.to_owned(),
        previous: previous.to_owned(),
        releases: unpacked.into_iter().collect(),
        ..MachineStatus::default()
    };
    Machine { name: name.to_owned(), daemons: vec![daemon], is_leader: name == "L", status, needs_restart: false }
}

fn version(text: &str) -> Version {
    text.parse().expect(text)
}

fn shorthand(waves: &[Wave]) -> String {
    let step = |switch: &Switch| format!("{}>{}", switch.machine.name, switch.to);
    waves.iter().map(|wave| wave.iter().map(step).collect::<Vec<_>>().join(",")).collect::<Vec<_>>().join(" ")
}

#[test]
fn servers_go_first_and_alone_then_one_node_then_the_rest() {
    for (cluster, expected) in [
        ("L:1 a:1 b:1 c:1 s1:1 s2:1", "s1>2 s2>2 L>2 a>2 b>2,c>2"),
        ("L:1 a:1 s1:2<1", "L>2 a>2"),
        ("L:2<1 a:2<1 b:1 c:", "b>2"),
        ("L:2<1 a:2", ""),
    ] {
        assert_eq!(shorthand(&upgrade_waves(&machines(cluster), &version("2"))), expected, "{cluster}");
    }

    let stale = Machine { needs_restart: true, ..machine("a:2") };
    assert_eq!(shorthand(&upgrade_waves(&[stale], &version("2"))), "a>2");
}

#[test]
fn undo_takes_back_only_the_newest_release_and_only_once() {
    for (cluster, level, expected) in [
        ("L:2<1 a:2<1 b:2<1 s1:2<1", 1, Ok("a>1,b>1 s1>1 L>1")),
        ("L:2<1 a:2<1 s1:3<2", 1, Ok("s1>2")),
        // The state after the undo above.
        ("L:2<1 a:2<1 s1:2", 1, Err("no release from before 2: s1")),
        ("L:2<1", 2, Err("the upgrade is finished")),
        ("L:2<1.5", 1, Err("1.5 is damaged on L")),
        ("L:", 1, Err("no machine was installed")),
    ] {
        match (undo_waves(&machines(cluster), level), expected) {
            (Ok(waves), Ok(expected)) => assert_eq!(shorthand(&waves), expected, "{cluster}"),
            (Err(reason), Err(expected)) => assert!(reason.contains(expected), "{cluster}: {reason}"),
            (found, _) => panic!("{cluster}: {found:?}"),
        }
    }
}

#[test]
fn a_release_must_be_newer_and_work_at_the_clusters_level() {
    for (cluster, target, level, expected) in [
        ("L:2 a:2 b:", "3", 2, ""),
        ("L:2 a:3", "3", 3, ""),
        ("L:2", "3", 1, "needs a cluster at level 2"),
        ("L:2", "3", 4, "cannot read the formats"),
        ("L:2 a:10", "3", 2, "run a newer release than 3: a;"),
        ("L: a:2", "3", 2, "L needs a manual upgrade"),
        ("L: a:0", "1+2027.abc", 2, ""),
    ] {
        let release = ReleaseInfo { version: version(target), levels: 2..=3 };
        let blockers = release_blockers(&machines(cluster), &release, level).concat();
        assert!(blockers.contains(expected) && blockers.is_empty() == expected.is_empty(), "{cluster}: {blockers}");
    }
}

fn missing(kind: MissingKind) -> MissingDaemon {
    MissingDaemon { name: "x".to_owned(), kind, reason: String::new() }
}

#[test]
fn only_nodes_can_be_ignored() {
    let kinds = [MissingKind::AbsentNode, MissingKind::Node, MissingKind::Server];
    let survey = Survey { machines: Vec::new(), missing: kinds.map(missing).into() };

    assert_eq!([false, true].map(|ignores| absence_blockers(&survey, ignores).len()), [3, 1]);
}

#[test]
fn daemons_are_grouped_by_machine_and_the_members_decide_which_servers_are_missing() {
    let status = |id: &str| MachineStatus { id: id.into(), hostname: format!("host-{id}"), ..MachineStatus::default() };
    let reports = vec![
        (Daemon::Server("10.0.0.1:6443".into()), status("1")),
        (Daemon::Server("[fd00::2]:6443".into()), status("2")),
        (Daemon::Node("a".into()), status("1")),
    ];
    let member = |id, url: &str| StoreMember {
        id,
        peer_urls: vec![url.to_owned()],
        status: Some(StoreMemberStatus { leader_id: 2, ..StoreMemberStatus::default() }),
        ..StoreMember::default()
    };
    let members = vec![member(1, "https://10.0.0.1:7660"), member(2, "https://[fd00::2]:7660")];
    let mut store = StoreStatus { kind: "embedded".into(), members };

    let survey = Survey::assemble(reports.clone(), vec![missing(MissingKind::Server)], &store);
    let found = survey.machines.iter().map(|machine| (machine.name.as_str(), machine.daemons.len(), machine.is_leader));
    assert_eq!(found.collect::<Vec<_>>(), [("a", 2, false), ("host-2", 1, true)]);
    assert_eq!(survey.missing, [], "that server has been removed");

    store.members.push(StoreMember { name: "c".into(), problem: "refused".into(), ..StoreMember::default() });
    assert_eq!(Survey::assemble(reports, Vec::new(), &store).missing[0].name, "API server c");
}
