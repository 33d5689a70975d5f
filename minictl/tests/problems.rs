//! Tests of `minictl problems`, which lists the failures that the cluster has diagnosed, against a fake API server.

use std::io::{BufRead, BufReader};

use minipod_proto::v1::{Problem, ProblemList, ProblemSilence, Time};
use tonic::Code;

use crate::support::*;

fn two_problems() -> ProblemList {
    let lost = Problem {
        kind: "NodeLost".into(),
        severity: "critical".into(),
        object_kind: "Node".into(),
        name: "m2".into(),
        since: Some(Time::from_unix(0, 0)),
        cause: "the node is unreachable".into(),
        command: "minictl why node/m2".into(),
        ..Problem::default()
    };

    let crashing = Problem {
        kind: "PodCrashing".into(),
        severity: "warning".into(),
        object_kind: "Deployment".into(),
        namespace: "shop".into(),
        name: "web".into(),
        since: Some(Time::from_unix(10_500, 0)),
        cause: format!("{}\u{1b}[2J\nCRITICAL", "it fails ".repeat(10)),
        command: "minictl logs web -n shop\u{7}".into(),
        ..Problem::default()
    };
    ProblemList { problems: vec![lost, crashing], now: Some(Time::from_unix(10_800, 0)), ..ProblemList::default() }
}

#[tokio::test]
async fn problems_are_listed_in_human_and_machine_readable_formats() {
    let fake = fake().await;
    fake.put_problems(ProblemList { left_out: 7, lacks_alarm_target: true, ..two_problems() });
    let listed = minictl(&fake, &["problems"]).await;
    let wanted = r"CRITICAL NodeLost: node m2, for 3h
  the node is unreachable
  $ minictl why node/m2

WARNING PodCrashing: deployment shop/web, for 5m
  it fails it fails it fails it fails it fails it fails it fails it fails it
  fails it fails \u{1b}[2J\nCRITICAL
  $ minictl logs web -n shop\u{7}

The list leaves out 7 more. With -n it shows one namespace.
";
    assert_eq!(ok(&listed), wanted);
    assert!(listed.stderr.contains("minictl alerts add"), "{}", listed.stderr);

    let narrow = minictl(&fake, &["problems", "-n", "shop", "-o", "json"]).await;
    let data: serde_json::Value = serde_json::from_str(ok(&narrow)).expect("JSON");
    assert_eq!(data["problems"].as_array().map(Vec::len), Some(1));
    assert_eq!((&data["problems"][0]["since"], &data["leftOut"]), (&"1970-01-01T02:55:00Z".into(), &7.into()));
    assert_eq!(narrow.stderr, "");
    assert!(ok(&minictl(&fake, &["problems", "-o", "yaml"]).await).contains("objectKind: Node\n"));
}

#[tokio::test]
async fn no_problems_is_said_only_when_that_is_known() {
    let fake = fake().await;
    let doubtful = ProblemList { doubts: vec!["the datastore is away".into()], ..ProblemList::default() };
    let partial = ProblemList { is_partial: true, ..ProblemList::default() };
    for (list, end, code) in [
        (ProblemList::default(), "No problems.\n", 0),
        (partial, "No problems, as far as you may see.\n", 0),
        (doubtful, "incomplete: the datastore is away.\n\nNo problem is known.\n", 1),
        (two_problems(), "shop\\u{7}\n", 1),
    ] {
        fake.put_problems(list);
        let plain = minictl(&fake, &["problems"]).await;
        let checked = minictl(&fake, &["problems", "--check"]).await;
        assert!(ok(&plain).ends_with(end), "{}", plain.stdout);
        let printed = if code == 0 { "" } else { &plain.stdout };
        assert_eq!((checked.code, &*checked.stdout, &*checked.stderr), (Some(code), printed, ""));
    }
}

#[tokio::test]
async fn pending_and_silenced_problems_are_shown_and_pass_the_check() {
    let fake = fake().await;
    let mut list = two_problems();
    list.pending = list.problems.split_off(1);
    list.pending[0].reason = "Crashed".into();
    list.pending[0].remedy = "raise the limit".into();
    list.problems[0].silence = Some(ProblemSilence { comment: "new disk".into(), ..ProblemSilence::default() });
    fake.put_problems(list);

    let listed = minictl(&fake, &["problems"]).await;
    for part in ["  silenced: new disk\n", "deployment shop/web, for 5m (pending)\n", "  fix: raise the limit\n"] {
        assert!(ok(&listed).contains(part), "{}", listed.stdout);
    }
    assert!(!ok(&minictl(&fake, &["problems", "-n", "shop"]).await).contains("No problem"));
    assert_eq!(ok(&minictl(&fake, &["problems", "--check"]).await), "");

    let printed = minictl(&fake, &["problems", "-o", "json"]).await;
    let data: serde_json::Value = serde_json::from_str(ok(&printed)).expect("JSON");
    assert_eq!(data["problems"].as_array().map(Vec::len), Some(1));
    assert_eq!(data["problems"][0]["silence"]["comment"], "new disk");
    assert_eq!(data["pending"][0]["reason"], "Crashed");
}

#[tokio::test]
async fn a_problem_watch_reports_an_outage_and_continues() {
    let fake = fake().await;
    fake.put_problems(ProblemList::default());
    let mut watch = Running(command(&fake.url(), &["problems", "-w"]).spawn().expect("minictl starts"));
    let output = BufReader::new(watch.0.stdout.take().expect("piped"));
    let follow = tokio::task::spawn_blocking(move || {
        let mut lines = output.lines().map_while(Result::ok);
        assert_eq!(lines.next().as_deref(), Some("No problems."));
        fake.fail_next(&[Code::Unavailable; 1_000]);
        assert!(lines.any(|line| line.ends_with("no API server responds.")));
        fake.put_problems(two_problems());
        fake.heal();
        assert!(lines.any(|line| line.starts_with("CRITICAL NodeLost")));
        fake.put_problems(ProblemList { pending: two_problems().problems, ..ProblemList::default() });
        assert!(lines.any(|line| line.ends_with("(pending)")));
    });
    tokio::time::timeout(WAIT_TIMEOUT, follow).await.expect("the changes come in time").expect("the lines are right");
}

/// The tests of the problem detection rules compare each problem's suggested command with these files.
#[test]
fn the_commands_that_problems_suggest_are_understood() {
    let stories = [
        include_str!("../../apiserver/problems/rules/testdata/nodes.txt"),
        include_str!("../../apiserver/problems/rules/testdata/pods.txt"),
        include_str!("../../apiserver/problems/rules/testdata/workloads.txt"),
        include_str!("../../apiserver/problems/rules/testdata/outcomes.txt"),
    ];
    let expected = stories.iter().flat_map(|text| text.lines()).flat_map(|line| line.split(" // "));
    let commands: Vec<&str> = expected.filter_map(|problem| Some(problem.split_once("> minictl ")?.1)).collect();
    assert!(commands.len() > 10, "{commands:?}");

    let mut parser = minictl::cli::command();
    for line in commands {
        let words = line.split(' ').map(|word| word.trim_matches('\''));
        let parsed = parser.try_get_matches_from_mut(["minictl"].into_iter().chain(words));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}
