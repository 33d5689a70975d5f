//! Tests the page, the checks and the report without a cluster.

use std::collections::BTreeSet;

use minipod_proto::v1::{Document, Node, NodeSystemInfo, Object};
use minipod_proto::{Kind, manifest};
use serde_json::{Value, json};

use super::checks::CHECKS;
use super::facts::{Facts, oldest_with_nodes};
use super::page::{self, PAGE, Stage};
use super::release::Release;
use super::report::{Direction, Outcome, Report};

/// These two directions cover all notes.
const OLDEST: [Direction; 2] =
    [Direction::UpgradeFrom(Release::PREVIOUS), Direction::DowngradeTo(Release::Unsupported)];
/// The fields of a Deployment that both `one-writer-deployments` and `written-host-paths` select.
const WRITER: &str = "{metadata: {namespace: shop}, spec: {replicas: 1, template: {spec: {volumes: [{name: v, \
                      hostPath: {path: /srv}}], \
                      containers: [{name: c, volumeMounts: [{name: v, mountPath: /v}]}]}}}}";

fn object(kind: Kind, fields: &str) -> Object {
    let mut value = manifest::parse_value(fields).expect(fields);
    value["apiVersion"] = kind.api_version().into();
    value["kind"] = kind.name().into();
    if value["metadata"]["name"].is_null() {
        value["metadata"]["name"] = "one".into();
    }

    if kind.is_document() {
        return Document::of(&value).expect(fields).into();
    }
    manifest::from_value(kind, value).expect(fields)
}

fn facts_with(objects: impl IntoIterator<Item = Object>) -> Facts {
    let mut facts = Facts::default();
    for object in objects {
        let kind = object.kind_of().expect("a built-in kind");
        facts.objects.entry(kind).or_insert(Ok(Vec::new())).as_mut().expect("readable").push(object);
    }
    facts
}

fn report(direction: Direction, facts: &Facts) -> Report {
    Report::new(direction, direction.notes(), facts)
}

/// The checks of the notes that concern the cluster.
fn fired(facts: &Facts) -> BTreeSet<String> {
    OLDEST.into_iter().flat_map(|direction| report(direction, facts).items).map(|item| item.note.check).collect()
}

#[test]
fn each_note_has_a_check_and_each_check_a_note() {
    let notes = page::parse(PAGE);
    assert_eq!(notes.len(), PAGE.lines().filter(|line| line.starts_with("####")).count(), "a note has no stage");

    let used: BTreeSet<&str> = notes.iter().map(|note| note.check.as_str()).collect();
    assert_eq!(used, CHECKS.iter().map(|(name, _)| *name).collect());
    assert_eq!(used.len(), CHECKS.len(), "two checks have one name");

    for note in &notes {
        let is_of_downgrade = matches!(note.section, page::Section::DowngradeTo(_));
        assert_eq!(is_of_downgrade, note.stage >= Stage::Obstacle, "{}", note.title);
        assert!(!note.text.is_empty(), "{}", note.title);
        assert!(note.text.iter().all(|text| !text.contains("](") && !text.starts_with('|')), "{}", note.title);
        assert!(note.links.iter().all(|link| link.contains(".md")), "{}: name the page in each link", note.title);
    }
}

#[test]
fn each_check_selects_its_objects_and_no_similar_ones() {
    let mut cases = vec![("always", true, Facts::default())];
    for line in include_str!("checks.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [check, sign, kind, fields] = Vec::from_iter(line.splitn(4, ' ')).try_into().expect(line);
        cases.push((check, sign == "+", facts_with([object(Kind::from_name(kind).expect(line), fields)])));
    }

    let wrong: Vec<_> = cases.iter().filter(|(check, fires, facts)| fired(facts).contains(*check) != *fires).collect();
    assert!(wrong.is_empty(), "{wrong:?}");

    let covered: BTreeSet<&str> = cases.iter().filter(|(_, fires, _)| *fires).map(|(check, ..)| *check).collect();
    assert_eq!(covered, CHECKS.iter().map(|(name, _)| *name).collect());
}

#[test]
fn an_empty_cluster_gets_only_the_general_notes() {
    assert_eq!(Vec::from_iter(fired(&Facts::default())), ["always"]);
}

#[test]
fn a_release_gets_its_own_notes_and_those_of_later_ones() {
    let facts = facts_with([object(Kind::Deployment, WRITER)]);
    for (release, expected) in
        [(Release::V013, vec!["always", "one-writer-deployments", "written-host-paths"]), (Release::Current, vec![])]
    {
        let items = report(Direction::UpgradeFrom(release), &facts).items;
        let checks: BTreeSet<&str> = items.iter().map(|item| item.note.check.as_str()).collect();
        assert_eq!(Vec::from_iter(checks), expected, "{release:?}");
        assert!(items.is_sorted_by_key(|item| item.note.stage));
    }
}

#[test]
fn only_obstacles_prevent_a_downgrade() {
    let downgrade = Direction::DowngradeTo(Release::V013);
    let outcome = |stage: &str, facts: &Facts| {
        let page =
            format!("# Page\n## Downgrade to 0.1.3\n### {stage}\n#### Title\n<!-- check: written-host-paths -->\n");
        Report::new(downgrade, page::parse(&page), facts).outcome()
    };

    let mut facts = facts_with([object(Kind::Deployment, WRITER)]);
    assert_eq!(outcome("Consequences", &facts), Outcome::Possible);
    assert_eq!(outcome("Obstacles", &facts), Outcome::Prevented);
    assert_eq!(outcome("Obstacles", &Facts::default()), Outcome::Possible);

    facts.objects.insert(Kind::Deployment, Err("denied".to_owned()));
    assert_eq!(outcome("Obstacles", &facts), Outcome::Unknown);
}

#[test]
fn an_unreadable_kind_shows_its_notes() {
    let mut facts = Facts::default();
    facts.objects.insert(Kind::CronJob, Err("list CronJobs: denied".to_owned()));
    let report = report(Direction::UpgradeFrom(Release::V013), &facts);

    let json = serde_json::to_value(&report).expect("JSON");
    let items = json["items"].as_array().expect("items");
    let unchecked: Vec<&Value> = items.iter().filter(|item| item["unchecked"] == true).collect();
    assert_eq!(Vec::from_iter(unchecked.iter().map(|item| &item["check"])), ["written-host-paths"]);
    assert_eq!(json["unread"], json!(["list CronJobs: denied"]));
    assert!(report.to_text().contains("are backed up\n    Concerns: unknown"));
}

#[test]
fn the_text_has_a_few_escaped_names() {
    let mut apps = vec![object(Kind::Deployment, WRITER); 6];
    apps[0].meta_mut().expect("metadata").name = "\x1b[2J".to_owned();
    let text = report(Direction::UpgradeFrom(Release::V013), &facts_with(apps)).to_text();

    assert!(text.contains(", deployment shop/one, and 2 more\n"), "{text}");
    assert!(!text.contains('\x1b'));
}

#[test]
fn versions_identify_their_releases() {
    for (version, expected) in [
        ("0.0.9", Release::Unsupported),
        ("0.1", Release::Unsupported),
        ("0.1.3+20270105090000.2791dba", Release::V013),
        ("v1.36.0+minipod.0.1.3", Release::V013),
        ("0.1.3~rc1", Release::V013),
        ("0.1.10", Release::V013),
        ("v1.36.0+minipod.0.2.0", Release::Current),
        (env!("CARGO_PKG_VERSION"), Release::Current),
        ("1.0.0+1234567", Release::Current),
        ("unknown", Release::Unsupported),
    ] {
        assert_eq!(Release::of_version(version), expected, "{version}");
    }
}

#[test]
fn the_oldest_daemon_decides() {
    let nodes = ["v1.36.0+minipod.0.2.0", "", "v1.36.0+minipod.0.1.3.2791dba"].map(|version| {
        let mut node = Node::default();
        let info = NodeSystemInfo { kubelet_version: version.to_owned(), ..NodeSystemInfo::default() };
        node.status_mut().node_info = Some(info);
        node
    });

    assert_eq!(oldest_with_nodes(Release::Current, &nodes), Release::V013);
    assert_eq!(oldest_with_nodes(Release::Current, &nodes[..2]), Release::Current);
    assert_eq!(oldest_with_nodes(Release::V013, &nodes[..2]), Release::V013);
}

#[test]
fn a_note_keeps_its_words_wherever_its_lines_break() {
    const WORDS: [(&str, &str); 5] =
        [("pod", "pod"), ("größe", "größe"), ("[a b](other#c)", "a b"), ("**bold**", "bold"), ("(x)", "(x)")];
    let mut random = fastrand::Rng::with_seed(80);

    for _ in 0..200 {
        let mut page = "# Page\n## From version 0.1.3\n### After\n#### Title\n<!-- check: pods -->\n".to_owned();
        let mut expected = Vec::new();
        for _ in 0..random.usize(1..20) {
            let (written, read) = WORDS[random.usize(..WORDS.len())];
            page.extend([written, [" ", "\n", "\n  "][random.usize(..3)]]);
            expected.push(read);
        }
        page += "\n```sh\nminictl  check\n```\n";

        let [note] = page::parse(&page).try_into().expect("one note");
        assert_eq!(note.text, [expected.join(" ")], "{page}");
        assert_eq!(note.commands, ["minictl  check"]);
        assert_eq!(note.links.len(), usize::from(expected.contains(&"a b")));

        // A page that is cut anywhere still parses, and so does any text as a version.
        let cut: String = page.chars().take(random.usize(..page.len())).collect();
        assert!(page::parse(&cut).len() <= 1);
        assert_eq!(Release::of_version(&cut), Release::Unsupported);
    }
}
