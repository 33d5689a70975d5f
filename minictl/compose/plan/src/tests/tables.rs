//! Runs the golden tests in `testdata`. A case is a line `=== TITLE`, the project's files, and a line `>>> PARTS` with
//! the expected text after it. `UPDATE_TESTDATA=1` rewrites the expected output; review the diff.

use std::{fs, path::Path};

use minipod_kube_schema::rules;
use minipod_proto::{Kind, base64, validate};

use super::{plan_of, printed};
use crate::{ComposePlan, REMOVABLE_KINDS};

/// The value that the test cases give to every variable that must stay secret.
const SECRET: &str = "hunter2";

fn check_objects(title: &str, plan: &ComposePlan) {
    for planned in &plan.objects {
        let kind = planned.object.kind_of().expect("a kind");
        let json = planned.object.to_json();
        let stays = [Kind::Namespace, Kind::PersistentVolumeClaim].contains(&kind);
        assert_ne!(REMOVABLE_KINDS.contains(&kind), stays, "{title}: {kind}");

        let text = json.to_string();
        let has_secret = text.contains(SECRET) || text.contains(base64::encode(SECRET.as_bytes()).as_str());
        assert!(kind == Kind::Secret || !has_secret, "{title}: {text}");

        if let Some(mut pod) = rules::example_pod(&json["spec"]) {
            pod.meta_mut().expect("metadata").namespace.clone_from(&plan.namespace);
            assert_eq!(validate::create(&pod), [], "{title}");
        }
    }
}

#[test]
fn compose_files_convert_to_the_expected_objects() {
    let mut cases = 0;
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")).expect("testdata") {
        let path = entry.expect("an entry").path();
        let table = fs::read_to_string(&path).expect("a table");
        let mut parts = table.split("\n=== ");
        let mut present = parts.next().unwrap_or_default().to_owned();
        for case in parts {
            let (title, rest) = case.split_once('\n').expect("a title");
            let (files, rest) = rest.split_once("\n>>>").expect("a line >>>");
            let (shown, expected) = rest.split_once('\n').expect("a result");
            let result = plan_of(files);
            let found = printed(&result, &shown.split_whitespace().collect::<Vec<_>>());
            assert!(!printed(&result, &["plan"]).contains(SECRET), "{title}: {found}");

            result.iter().for_each(|plan| check_objects(title, plan));
            present.push_str(&format!("\n=== {title}\n{files}\n>>>{shown}\n{found}"));
            assert!(
                is_updating() || found == expected,
                "{}: {title}\nfound:\n{found}expected:\n{expected}",
                path.display()
            );
            cases += 1;
        }

        if is_updating() {
            fs::write(&path, present).expect("written");
        }
    }

    assert!(cases > 20, "only {cases} cases");
}

fn is_updating() -> bool {
    std::env::var_os("UPDATE_TESTDATA").is_some()
}
