//! The tables of `minictl get`. The crate `minipod-columns` defines their columns and cells.

pub use minipod_columns::{Columns, budget_selector, claim_status, event_source, last_seen, node_status, row};
use minipod_proto::Kind;

use super::table::Table;

/// An empty table for objects of a kind.
pub fn table(kind: Kind, columns: Columns<'_>) -> Table {
    Table::new(&minipod_columns::titles(kind, columns))
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_proto::v1::{Object, Time};

    use super::*;

    const NOW: i64 = 1_790_000_000;

    /// The test cases. Each has objects as YAML, then the narrow and the wide table that `get` prints for them.
    const CASES: &str = include_str!("../../testdata/get.txt");

    #[test]
    fn the_tables() {
        let mut checked = 0;
        for case in CASES.split("\n=====\n") {
            let mut parts = case.splitn(3, "\n-----\n");
            let objects = parts.next().unwrap();
            let narrow = parts.next().expect("a narrow table");
            let wide = parts.next().expect("a wide table");
            let objects: Vec<Object> = manifest::parse(objects).unwrap_or_else(|problems| panic!("{problems}\n{case}"));
            let kind = objects[0].kind_of().unwrap();

            for (columns, expected) in [
                (Columns::default(), narrow),
                (Columns { namespace: true, wide: true, labels: true, ..Columns::default() }, wide),
            ] {
                let mut table = table(kind, columns);
                for object in &objects {
                    table.row(row(object, columns, Time::from_unix(NOW, 0)));
                }
                assert_eq!(table.render(true).trim_end(), expected.trim_end(), "{columns:?}");
                checked += 1;
            }
        }

        assert_eq!(checked, 18);
    }

    #[test]
    fn labels_and_gates_have_columns() {
        let objects = manifest::parse(
            "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {app.kubernetes.io/name: web}},
              spec: {containers: [{name: a, image: x}], readinessGates: [{conditionType: x/y}, {conditionType: x/z}]},
              status: {nominatedNodeName: n, conditions: [{type: x/z, status: \"True\"}]}}",
        );
        let objects = objects.unwrap_or_else(|problems| panic!("{problems}"));
        let keys = ["app.kubernetes.io/name".to_owned(), "tier".to_owned()];
        let columns = Columns { wide: true, keys: &keys, ..Columns::default() };
        let header = table(Kind::Pod, columns).header();
        assert!(header.ends_with("NOMINATED NODE   READINESS GATES   NAME   TIER"), "{header}");

        let cells = row(&objects[0], columns, Time::from_unix(NOW, 0));
        assert_eq!(cells[7..], ["n", "1/2", "web", ""]);
    }
}
