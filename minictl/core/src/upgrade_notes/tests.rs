//! Tests the page, the checks and the report without a cluster.

use std::collections::BTreeSet;

use minipod_proto::v1::{Document, EncryptionStage, Node, NodeNetwork, NodeSystemInfo, Object};
use minipod_proto::{Kind, manifest};
use serde_json::{Value, json};

use super::checks::CHECKS;
use super::facts::{Facts, oldest_with_nodes};
use super::page::{self, PAGE, Stage};
use super::release::Release;
use super::report::{Direction, Outcome, Report};

/// These two directions cover all notes.
const OLDEST: [Direction; 2] = [Direction::UpgradeFrom(Release::V010), Direction::DowngradeTo(Release::V010)];
const DOWNGRADE: Direction = Direction::DowngradeTo(Release::V012);

fn object(kind: Kind, fields: &str) -> Object {
    let mut value = match fields.strip_prefix("DATA(").and_then(|rest| rest.strip_suffix(')')) {
        Some(record) => {
            let record = format!(r#"{{"uid": "u", {record}}}"#);
            json!({"metadata": {"uid": "u", "annotations": {"minipod.dev/data": record}}})
        }
        None => {
            manifest::parse_value(&fields.replace('@', "labels: {compose.minipod.dev/project: shop}")).expect(fields)
        }
    };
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

fn node_with(network: NodeNetwork) -> Facts {
    let mut node = Node::default();
    node.status_mut().network = Some(network.into());
    facts_with([node.into()])
}

fn report(direction: Direction, facts: &Facts) -> Report {
    Report::new(direction, direction.notes(), facts)
}

/// The checks of the notes that concern the cluster.
fn fired(facts: &Facts) -> BTreeSet<String> {
    OLDEST.into_iter().flat_map(|direction| report(direction, facts).items).map(|item| item.note.check).collect()
}

fn members(names: &[&str]) -> Facts {
    Facts { members: Ok(names.iter().map(|name| (*name).to_owned()).collect()), ..Facts::default() }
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
    let encrypted = || node_with(NodeNetwork { stage: EncryptionStage::On.into(), ..NodeNetwork::default() });
    let mut cases = vec![
        ("always", true, Facts::default()),
        ("duplicate-members", true, members(&["a", "b", "a"])),
        ("duplicate-members", false, members(&["a", "", ""])),
        // JSON omits a node's network.
        ("encrypted-nodes", true, encrypted()),
        ("unencrypted-nodes", false, encrypted()),
        ("ipv6-egress", true, node_with(NodeNetwork { has_ipv6_egress: true, ..NodeNetwork::default() })),
    ];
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
    let facts = facts_with([object(Kind::Pod, "{}"), object(Kind::CronJob, "{}"), object(Kind::BackupPlan, "{}")]);
    for (release, expected) in [
        (Release::V010, vec!["always", "backup-plans", "cron-jobs", "pods"]),
        (Release::V011, vec!["always", "backup-plans", "cron-jobs"]),
        (Release::Early012, vec!["always", "backup-plans", "cron-jobs"]),
        (Release::V012, vec!["always", "backup-plans"]),
        (Release::Current, vec![]),
    ] {
        let items = report(Direction::UpgradeFrom(release), &facts).items;
        let checks: BTreeSet<&str> = items.iter().map(|item| item.note.check.as_str()).collect();
        assert_eq!(Vec::from_iter(checks), expected, "{release:?}");
        assert!(items.is_sorted_by_key(|item| item.note.stage));
    }
}

#[test]
fn only_obstacles_prevent_a_downgrade() {
    let guarded = "{metadata: {annotations: {minipod.dev/release: Guarded, minipod.dev/release-enforced: 'true'}}}";
    let mut facts = facts_with([object(Kind::Deployment, guarded), object(Kind::Service, "{spec: {type: NodePort}}")]);
    assert_eq!(report(DOWNGRADE, &facts).outcome(), Outcome::Possible);
    assert_eq!(report(Direction::DowngradeTo(Release::Early012), &facts).outcome(), Outcome::Prevented);

    facts.objects.insert(Kind::Node, Err("denied".to_owned()));
    assert_eq!(report(DOWNGRADE, &facts).outcome(), Outcome::Unknown);

    facts.objects.insert(Kind::AlarmTarget, Ok(vec![object(Kind::AlarmTarget, "{spec: {format: Email}}")]));
    assert_eq!(report(DOWNGRADE, &facts).outcome(), Outcome::Prevented);
    assert_eq!(report(Direction::DowngradeTo(Release::Current), &facts).outcome(), Outcome::Possible);
}

#[test]
fn an_unreadable_kind_shows_its_notes() {
    let mut facts = Facts::default();
    facts.objects.insert(Kind::CronJob, Err("list CronJobs: denied".to_owned()));
    let report = report(Direction::UpgradeFrom(Release::V011), &facts);

    let json = serde_json::to_value(&report).expect("JSON");
    let items = json["items"].as_array().expect("items");
    let unchecked: Vec<&Value> = items.iter().filter(|item| item["unchecked"] == true).collect();
    assert_eq!(Vec::from_iter(unchecked.iter().map(|item| &item["check"])), ["written-host-paths", "cron-jobs"]);
    assert_eq!(json["unread"], json!(["list CronJobs: denied"]));
    assert!(report.to_text().contains("other times\n    Concerns: unknown"));
}

#[test]
fn the_text_has_a_few_escaped_names() {
    let mut jobs = vec![object(Kind::CronJob, "{metadata: {namespace: shop}}"); 6];
    jobs[0].meta_mut().expect("metadata").name = "\x1b[2J".to_owned();
    let text = report(Direction::UpgradeFrom(Release::V011), &facts_with(jobs)).to_text();

    assert!(text.contains(", cronjob shop/one, and 2 more\n"), "{text}");
    assert!(!text.contains('\x1b'));
}

#[test]
fn versions_identify_their_releases() {
    for (version, expected) in [
        ("v0.1.0", Release::V010),
        ("0.1.0+892139e", Release::V010),
        ("v0.1.0+43d6779", Release::V011),
        ("0.1.0+20261227000439.43d677940", Release::V011),
        ("0.1.1", Release::V011),
        ("0.1.2", Release::Early012),
        ("v1.36.0+minipod.0.1.2.bd4dcf0", Release::Early012),
        ("0.1.2+20261230104030.bd4dcf0b8", Release::Early012),
        ("v1.36.0+minipod.0.1.2.05f262c", Release::V012),
        ("0.1.2+20261230101010.05f262c", Release::V012),
        ("0.1.2+20270102090000.1234567", Release::V012),
        ("v1.36.0+minipod.0.1.3", Release::V013),
        ("0.1.3~rc1", Release::V013),
        ("0.1.10", Release::V013),
        ("v1.36.0+minipod.0.2.0", Release::Current),
        (env!("CARGO_PKG_VERSION"), Release::Current),
        ("1.0.0+05f262c", Release::Current),
        ("unknown", Release::V010),
    ] {
        assert_eq!(Release::reported(version), expected, "{version}");
    }

    assert_eq!(Release::named(&"0.1.2".parse().expect("a version")), Release::V012);
}

#[test]
fn the_oldest_daemon_decides() {
    let nodes = ["v1.36.0+minipod.0.1.3", "", "v1.36.0+minipod.0.1.2.05f262c"].map(|version| {
        let mut node = Node::default();
        let info = NodeSystemInfo { kubelet_version: version.to_owned(), ..NodeSystemInfo::default() };
        node.status_mut().node_info = Some(info);
        node
    });

    assert_eq!(oldest_with_nodes(Release::Current, &nodes), Release::V012);
    assert_eq!(oldest_with_nodes(Release::Current, &nodes[..2]), Release::V013);
    assert_eq!(oldest_with_nodes(Release::V011, &nodes), Release::V011);
}

#[test]
fn a_note_keeps_its_words_wherever_its_lines_break() {
    const WORDS: [(&str, &str); 5] =
        [("pod", "pod"), ("größe", "größe"), ("[a b](other#c)", "a b"), ("**bold**", "bold"), ("(x)", "(x)")];
    let mut random = fastrand::Rng::with_seed(80);

    for _ in 0..200 {
        let mut page = "# Page\n## From version 0.1.2\n### After\n#### Title\n<!-- check: pods -->\n".to_owned();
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
        assert_eq!(Release::reported(&cut), Release::V010);
    }
}
