//! Tests of the rules for the scrubbers' findings.

use minipod_proto::v1::{DiskDamage, DiskReport, ScrubFailure};

use super::{cluster::server, *};
use crate::data::ApiServerFacts;

pub(super) fn damaged(is_repaired: bool, count: i32) -> DiskReport {
    let finding = DiskDamage {
        path: "/data/key".into(),
        damage: "is empty".into(),
        source: "memory".into(),
        is_repaired,
        since: Some(ago(5)),
        ..DiskDamage::default()
    };
    let (repaired_count, unrepaired_count) = if is_repaired { (count, 0) } else { (7, count) };
    DiskReport { findings: vec![finding], repaired_count, unrepaired_count, failures: Vec::new() }
}

pub(super) fn failing_for(seconds: i64) -> DiskReport {
    let failure = ScrubFailure { area: "images".into(), reason: "permission denied".into(), since: Some(ago(seconds)) };
    DiskReport { failures: vec![failure], ..DiskReport::default() }
}

#[test]
fn damage_is_critical_until_it_is_repaired() {
    for (name, report, want) in [
        ("a", damaged(false, 1), "critical DiskDamaged/Node//a: /data/key is empty, and*=> minictl scrub --node a"),
        ("a", damaged(false, 3), "critical*could not be repaired (and 2 more files)"),
        ("a", damaged(true, 1), "warning DiskDamaged/Node//a: /data/key*repaired from memory*--node a --status"),
        ("a", failing_for(60), ""),
        ("a", failing_for(3_600), "warning ScrubFailed/Node//a*cannot check all images: permission denied"),
        ("lost", damaged(false, 1), ""),
    ] {
        Fixture::new([node(name, NodeWarnings { scrub: Some(report), ..NodeWarnings::default() })]).lists(want);
    }
}

#[test]
fn damage_on_another_api_server_names_that_server() {
    let servers = vec![server("own"), ApiServerFacts { scrub: Some(damaged(false, 1)), ..server("b:6443") }];
    Fixture::with_facts(DataFacts { servers, ..DataFacts::default() })
        .lists("critical DiskDamaged/APIServer//b:6443*=> minictl scrub --api-server b:6443");
}

#[test]
fn the_first_file_does_not_hide_the_remedy_for_another() {
    let mut report = damaged(false, 3);
    let finding = |path: &str, remedy: &str| DiskDamage {
        path: path.into(),
        remedy: remedy.into(),
        ..report.findings[0].clone()
    };
    report.findings =
        vec![finding("/old", "discard it"), finding("/older", "discard it"), finding("/live", "promote it")];

    let mut fixture = Fixture::new([node("a", NodeWarnings { scrub: Some(report), ..NodeWarnings::default() })]);
    assert_eq!(fixture.report().problems[0].remedy, "discard it. Also, /live is empty: promote it");
}
