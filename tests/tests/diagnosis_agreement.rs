//! Plays each scenario in `apiserver/problems/rules/testdata`, and checks that `minictl why` and the dashboard name the same
//! causes as `minictl problems`. A fake API server serves the scenario's objects, and everything runs in process.

use std::collections::BTreeSet;

use minictl::reports::Reports;
use minipod_apiserver_problem_rules::{self as problems, scenario::Scenario};
use minipod_client::fake::Fake;
use minipod_proto::Kind;
use minipod_proto::v1::{Object, Problem, ProblemList, ProblemSubject};

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../apiserver/problems/rules/testdata");

/// The reasons that need no history, so that `why` must find them even if the API server lists no problems.
const EVIDENT_REASONS: [&str; 8] = [
    "Crashed",
    "ExitedEarly",
    "OutOfMemory",
    "StartFailed",
    "ImageMissing",
    "Misconfigured",
    "ConfigMapMissing",
    "SecretMissing",
];

/// How many comparisons were made.
#[derive(Debug, Default)]
struct Counts {
    with_list: usize,
    without_list: usize,
}

#[tokio::test]
async fn why_and_the_dashboard_name_the_cause_of_each_problem() {
    let mut counts = Counts::default();
    for file in std::fs::read_dir(SCENARIOS).expect("the scenarios") {
        let scripts = std::fs::read_to_string(file.expect("a file").path()).expect("text");
        for script in scripts.split("\n\n") {
            play(script, &mut counts).await;
        }
    }

    assert!(counts.with_list >= 100 && counts.without_list >= 15, "{counts:?}");
}

/// Compares the reports after each line that brings a new cause.
async fn play(script: &str, counts: &mut Counts) {
    println!("{}", script.lines().next().unwrap_or_default());
    let mut scenario = Scenario::new();
    let mut seen = BTreeSet::new();
    for line in script.lines().filter(|line| !line.starts_with('#')) {
        scenario.play(line);

        let list = ProblemList {
            problems: scenario.report.problems.iter().map(problems::Problem::to_message).collect(),
            pending: scenario.report.pending.iter().map(problems::Problem::to_message).collect(),
            ..ProblemList::default()
        };
        let all = list.problems.iter().chain(&list.pending);
        let new: Vec<&Problem> =
            all.filter(|problem| seen.insert((problem.id.clone(), problem.reason.clone()))).collect();
        if !new.is_empty() {
            compare(&scenario, &list, &new, counts).await;
        }
    }
}

async fn compare(scenario: &Scenario, list: &ProblemList, problems: &[&Problem], counts: &mut Counts) {
    let fake = Fake::start().await.expect("a port on the loopback interface");
    for object in scenario.objects.0.values() {
        fake.put(Object::clone(object));
    }
    let reports = Reports::connect(&fake.url()).expect("a connection");

    // The fake lists no problems yet, so the causes come from the objects alone.
    for problem in problems.iter().filter(|problem| is_evident(problem)) {
        let text = explanations(&fake, &reports, problem).await.concat();
        let mut causes =
            text.lines().filter_map(|line| line.strip_prefix("cause: ").or(line.strip_prefix("last crash: ")));
        assert!(causes.any(|cause| problem.cause.contains(cause)), "{problem:?}\n{text}");
        counts.without_list += 1;
    }

    fake.put_problems(list.clone());
    let dashboard = visible_text(&reports.dashboard().await.expect("the dashboard"));
    for problem in problems {
        let explanations = explanations(&fake, &reports, problem).await;
        for text in explanations.iter().chain([&dashboard]) {
            assert!(without_spaces(text).contains(&without_spaces(&problem.cause)), "{problem:?}\n{text}");
        }
        counts.with_list += explanations.len();
    }
}

/// Other kinds may describe pods that are gone. An injected sidecar can fail while its pod is ready.
fn is_evident(problem: &Problem) -> bool {
    problem.kind.starts_with("Pod")
        && EVIDENT_REASONS.contains(&problem.reason.as_str())
        && !problem.object_kind.ends_with("Sidecar")
}

/// The output of `why` for each stored object that the problem concerns.
async fn explanations(fake: &Fake, reports: &Reports, problem: &Problem) -> Vec<String> {
    let own = ProblemSubject {
        kind: problem.object_kind.clone(),
        namespace: problem.namespace.clone(),
        name: problem.name.clone(),
    };

    let mut texts = Vec::new();
    for ProblemSubject { kind, namespace, name } in problem.related.iter().chain([&own]) {
        let key = format!("{namespace}/{name}");
        if Kind::from_name(kind).is_some_and(|kind| fake.stored(kind, key.trim_start_matches('/')).is_some()) {
            let object = format!("{}/{name}", kind.to_lowercase());
            texts.push(reports.why(namespace, &object).await.unwrap_or_else(|error| panic!("why {object}: {error}")));
        }
    }

    texts
}

fn visible_text(html: &str) -> String {
    let text: String = html.split('<').filter_map(|part| part.split_once('>')).map(|(_, text)| text).collect();
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

/// Ignores line wrapping.
fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}
