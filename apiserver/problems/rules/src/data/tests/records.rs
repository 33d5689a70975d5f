//! Tests the problem for a record in an annotation that cannot be read.

use minipod_proto::{annotation_record::AnnotationRecord, volume_data::DataRecord};

use super::{
    claims::{claim, lost},
    *,
};
use crate::ProblemKind;

const PRIVATE: &str = "hunter2";

/// Damages the record of a PVC, such that the parser's error quotes the value.
pub fn unreadable(mut claim: Object) -> Object {
    let annotations = &mut claim.meta_mut().expect("metadata").annotations;
    annotations.insert(DataRecord::KEY.to_owned(), format!("{PRIVATE:?}"));
    claim
}

#[test]
fn the_problem_names_the_annotation_without_its_value_until_it_is_repaired() {
    let mut fixture = Fixture::new([unreadable(claim("a", |_| {}))]);
    fixture
        .lists(&format!("warning RecordUnreadable/PersistentVolumeClaim/shop/data*{}*have stopped", DataRecord::KEY));

    let problem = fixture.report().problems.remove(0);
    assert!(problem.remedy.contains("minictl annotate persistentvolumeclaim/data -n shop"), "{problem:?}");
    assert!(!format!("{problem:?}").contains(PRIVATE), "{problem:?}");

    fixture.put(claim("a", |_| {})).lists("");
}

#[test]
fn an_unreadable_record_neither_resolves_a_problem_nor_hides_a_loss() {
    let shrunk = claim("a", |data| data.shrinkage = "it has shrunk".into());
    let mut fixture = Fixture::new([shrunk.clone()]);
    fixture.lists("ClaimShrank").put(unreadable(shrunk.clone())).lists("RecordUnreadable");
    assert!(fixture.pass(3_600).report().unconfirmed.iter().any(|id| id.kind == ProblemKind::ClaimShrank));

    let problems = fixture.put(unreadable(lost(&shrunk))).report().problems;
    let kinds: Vec<ProblemKind> = problems.iter().map(|problem| problem.id.kind).collect();
    assert_eq!(kinds, [ProblemKind::ClaimLost, ProblemKind::RecordUnreadable]);
}

#[test]
fn the_owner_of_a_compose_project_can_repair_its_records() {
    let with_origin = |value: &str| {
        let mut claim = claim("a", |_| {});
        let annotations = &mut claim.meta_mut().expect("metadata").annotations;
        annotations.insert("compose.minipod.dev/origin".to_owned(), value.to_owned());
        claim
    };

    let mut fixture = Fixture::new([with_origin(r#"{"project": "#)]);
    let problem = fixture.lists("RecordUnreadable*Compose project").report().problems.remove(0);
    assert!(problem.remedy.contains("compose.minipod.dev/origin- and then"), "{problem:?}");

    fixture.put(with_origin(r#"{"project": "shop"}"#)).lists("");
}
