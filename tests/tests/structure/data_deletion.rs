//! Checks that each row of the data deletion reference, one per code path that deletes data, links to a test, and that
//! each of these tests exists.

use std::fs;

use super::root;

const PAGE: &str = "docs/reference/data-deletion.md";

/// Between the name of a test and the path of its file, in a link.
const LINK_MIDDLE: &str = "`](../../";

#[test]
fn each_data_deletion_site_lists_existing_tests() {
    let page = fs::read_to_string(root().join(PAGE)).expect("the page");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| ") && !line.ends_with("| Test |")).collect();
    assert!(rows.len() > 30, "{PAGE} has only {} rows", rows.len());

    for row in rows {
        let last_cell = row.trim_end_matches(" |").rsplit(" | ").next().expect("a cell");
        for link in last_cell.split(", ") {
            let (test, path) = parse_link(link).unwrap_or_else(|| panic!("{PAGE}: want links to tests in: {row}"));
            let source = fs::read_to_string(root().join(path)).unwrap_or_default();
            assert!(has_test(&source, test), "{PAGE}: {path} has no test {test}");
        }
    }
}

#[test]
fn only_a_test_with_the_exact_name_counts() {
    let source = "#[test]\nfn plain_test() {}\nfn helper() {}\n  #[tokio::test]\n  #[ignore]\n  async fn slow() {}";

    let found = ["plain_test", "slow", "plain", "helper"].map(|name| has_test(source, name));

    assert_eq!(found, [true, true, false, false]);
}

/// The name of the test, and the path of its file below the root.
fn parse_link(link: &str) -> Option<(&str, &str)> {
    link.strip_prefix("[`")?.strip_suffix(')')?.split_once(LINK_MIDDLE)
}

fn has_test(source: &str, name: &str) -> bool {
    let Some((before, _)) = source.split_once(&format!("fn {name}(")) else { return false };

    let lines_above = before.rsplit('\n').skip(1).map(str::trim);
    let mut attributes = lines_above.take_while(|line| line.starts_with("#["));
    attributes.any(|attribute| attribute == "#[test]" || attribute.starts_with("#[tokio::test"))
}
