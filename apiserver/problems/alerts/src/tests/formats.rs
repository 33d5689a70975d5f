//! Tests the request of each alert format. `tests/alertmanager.rs` compares the webhook format with a real
//! Alertmanager.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value as Json, json};

use super::*;

const NASTY: &str = "<!channel> @here *b* & <http://a|b>\r\nX-Click: y\u{1b}[2J\u{202e} \"ü🔥\" img@sha256";

/// The first message about these problems, with this log for each that wants one.
fn first_message(format: AlertFormat, cluster: &str, problems: &[Problem], log: &[u8]) -> AlertMessage {
    let mut world = World::with(1, target(format));
    (world.target.spec.cluster_name, world.target.spec.with_logs) = (cluster.to_owned(), true);
    world.have(problems, 12);
    let mut message = world.received.remove(0).1;
    for (id, _) in message.wanted_logs.clone() {
        message.add_log(&id, log);
    }
    message
}

fn crash(name: &str, cause: &str) -> Problem {
    Problem { pod: "p".into(), container: "c".into(), cause: cause.into(), ..problem("PodCrashing", name) }
}

fn json_of(message: &AlertMessage) -> Json {
    serde_json::from_str(&message.request().body.expect("a body")).expect("JSON")
}

fn header(message: &AlertMessage, name: &str) -> String {
    message.request().headers.into_iter().find(|header| header.0 == name).expect("the header").1
}

#[test]
fn a_message_includes_the_cluster_the_cause_and_the_command() {
    let mut world = World::new(1);
    world.have(&[problem("NodeLost", "a")], 600);
    world.have(&[problem("NodeLost", "a"), crash("web", "it exits with 1")], 20);
    world.refusal = refusal(0);
    world.have(&[problem("NodeLost", "b")], 100);
    world.have(&[], 100);
    world.refusal = None;
    world.run(400);

    let shown = world.received.iter().map(|(_, message)| {
        let [title, priority] = ["x-title", "x-priority"].map(|name| header(message, name));
        format!("{title} [{priority}]\n{}\n", message.request().body.expect("a body"))
    });

    let wanted = "\
home: NodeLost node/a [high]
CRITICAL NodeLost node/a, since 2027-01-15T08:00:00Z
the cause of a
$ minictl why a
--
home: PodCrashing deployment/web in shop [default]
WARNING PodCrashing deployment/web in shop, since 2027-01-15T08:00:00Z
it exits with 1
$ minictl why web

Other open problems: 1
$ minictl problems
--
home: ended: NodeLost node/a, PodCrashing deployment/web in shop and 1 more [low]
ENDED NodeLost node/a, after 10m

ENDED PodCrashing deployment/web in shop, after 10m

BEGAN AND ENDED NodeLost node/b, from 2027-01-15T08:00:00Z for 12m
the cause of b
";
    assert_eq!(shown.collect::<Vec<_>>().join("--\n"), wanted);
}

#[test]
fn user_text_is_escaped_in_messages() {
    let log = [b"old\n1\n2\n\n3\n\xff\tx\n", NASTY.replace("\r\n", " ").as_bytes()].concat();
    let message = |format| first_message(format, "Büro <1>", &[crash("web", NASTY)], &log);

    let slack = json_of(&message(AlertFormat::Slack));
    let text = slack["text"].as_str().expect("a text");
    assert!(
        text.starts_with("Büro &lt;1&gt;: ") && text.contains("&lt;!channel&gt; @\u{2060}here *b* &amp;"),
        "{text}"
    );
    assert!(!text.contains(['<', '>', '\r', '\u{1b}', '\u{202e}']) && text.contains("img@sha256"), "{text}");
    assert!(slack["mrkdwn"] == false && slack["link_names"] == false && slack["unfurl_links"] == false);

    let ntfy = message(AlertFormat::Ntfy);
    let title = header(&ntfy, "x-title");
    let encoded = title.strip_prefix("=?UTF-8?B?").and_then(|rest| rest.strip_suffix("?=")).expect("RFC 2047");
    assert_eq!(
        BASE64_STANDARD.decode(encoded).expect("base64"),
        "Büro <1>: PodCrashing deployment/web in shop".as_bytes()
    );
    let body = ntfy.request().body.expect("a body");
    assert!(!body.contains("\nX-Click") && body.contains("web\n| 1\n| 2\n| 3\n| \u{fffd}  x\n| <!channel>"), "{body}");
    let disguised = first_message(AlertFormat::Ntfy, "=?UTF-8?Q?a=0Ab?=", &[crash("web", "")], b"");
    assert!(header(&disguised, "x-title").starts_with("=?UTF-8?B?"));

    let annotations = &json_of(&message(AlertFormat::Alertmanager))["alerts"][0]["annotations"];
    assert!(
        annotations["description"] == NASTY && annotations["log"].as_str().is_some_and(|log| log.starts_with("1\n"))
    );
}

#[test]
fn no_text_exceeds_the_limit_of_its_receiver() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..60 {
        let letter = random.choice(["&", "🔥", "\u{1}", "a", " @", "`"]).expect("a letter");
        let name = |number| format!("{number}{}", "n".repeat(number * 97 % 250));
        let count = random.usize(1..80);
        let mut problems: Vec<_> = (0..count).map(|n| crash(&name(n), &letter.repeat(random.usize(..700)))).collect();
        problems.push(problem("NodeLost", "lost"));

        let cluster = letter.repeat(63);
        let log = (letter.repeat(random.usize(1..900)) + "\n").repeat(20);
        let message = |format| first_message(format, &cluster, &problems, log.as_bytes());
        let slack = json_of(&message(AlertFormat::Slack))["text"].as_str().expect("a text").to_owned();
        let ntfy = message(AlertFormat::Ntfy).request();
        assert!(ntfy.headers.iter().all(|(_, value)| value.is_ascii() && !value.contains(char::is_control)));

        let discord = json_of(&message(AlertFormat::Discord))["content"].as_str().expect("a text").to_owned();
        let telegram = json_of(&message(AlertFormat::Telegram))["text"].as_str().expect("a text").to_owned();
        assert_eq!(discord.matches("```").count(), 2, "{discord}");

        for (text, limit) in [(slack, 2_000), (discord, 2_000), (telegram, 4_096), (ntfy.body.expect("a body"), 4_095)]
        {
            assert!(text.len() <= limit && text.contains("the cause of lost"), "{} bytes: {text}", text.len());
        }
    }
}

#[test]
fn a_webhook_is_resolved_only_when_no_alert_of_its_group_is_open() {
    let mut world = World::with(1, target(AlertFormat::Alertmanager));
    let a = problem("NodeLost", "a");
    let b = problem("PodCrashing", "b");
    world.have(&[a.clone(), b], 20);
    world.have(&[a], 100);
    world.servers[0].is_cut_off = true;
    world.run(100);
    world.servers[0].is_cut_off = false;
    world.run(100);
    world.clock_shift = -86_400;
    world.have(&[], 200);

    let bodies: Vec<Json> = world.received.iter().map(|(_, message)| json_of(message)).collect();
    let brief = bodies.iter().map(|body| {
        let alerts = body["alerts"].as_array().expect("alerts").iter().map(|alert| &alert["status"]);
        json!([body["groupKey"] == r#"{}:{cluster="home"}"#, body["status"], Vec::from_iter(alerts)])
    });

    let wanted = json!([
        [true, "firing", ["firing", "firing"]],
        [true, "firing", ["firing", "resolved"]],
        [false, "firing", ["firing"]],
        [false, "resolved", ["resolved"]],
        [true, "resolved", ["resolved"]],
    ]);
    assert_eq!(Json::from_iter(brief), wanted);

    let first = &bodies[0]["alerts"][0];
    let last = &bodies[4]["alerts"][0];
    assert!(first["fingerprint"] == last["fingerprint"] && last["endsAt"] == first["startsAt"], "{last}");
    assert_eq!(bodies[2]["groupKey"], bodies[3]["groupKey"]);
}

#[test]
fn a_container_without_output_leaves_its_place_to_the_next_one() {
    let crashes = ["1", "2", "3", "4", "5", "6", "7"].map(|name| crash(name, ""));
    let mut message = first_message(AlertFormat::Ntfy, "home", &crashes, b"\n");
    for (index, (id, _)) in message.wanted_logs.clone().iter().enumerate() {
        message.add_log(id, if index < 3 { String::new() } else { format!("line {index}") }.as_bytes());
    }
    let text = message.request().body.expect("a body");
    assert_eq!(Vec::from_iter(text.lines().filter(|line| line.starts_with('|'))), ["| line 3", "| line 4", "| line 5"]);
}

#[test]
fn a_message_counts_the_resolved_alerts_that_it_omits() {
    for (count, wanted) in [(13, "Other ended problems: 3"), (40, "Other ended problems: at least 21")] {
        let mut world = World::new(1);
        world.have(&Vec::from_iter((0..count).map(|number| crash(&number.to_string(), ""))), 20);
        world.have(&[], 100);
        let text = world.received[1].1.request().body.expect("a body");
        assert!(text.ends_with(wanted), "{text}");
    }
}

#[test]
fn chat_and_push_messages_have_the_remedy_and_no_markup() {
    let problems = [Problem { remedy: "raise the limit".into(), ..crash("web", "@all 🔥") }];
    let body = |format| json_of(&first_message(format, "home", &problems, b"\x1b[31m# db://a:b@c\n\x1b[0m\n"));
    let title = "home: PodCrashing deployment/web in shop";
    let details = "WARNING PodCrashing deployment/web in shop, since 2027-01-15T08:00:00Z\n@all 🔥\n\
        Fix: raise the limit\n$ minictl why web\n| # db://a:***@c";
    let text = format!("{title}\n\n{details}");

    let discord = json!({"content": format!("```\n{text}\n```"), "allowed_mentions": {"parse": []}});
    assert_eq!(body(AlertFormat::Discord), discord);

    let telegram = body(AlertFormat::Telegram);
    assert!(telegram["text"] == text && telegram["parse_mode"].is_null(), "{telegram}");
    assert_eq!(telegram["entities"][0]["length"], text.chars().count() + 1, "the emoji has two UTF-16 units");

    let gotify = body(AlertFormat::Gotify);
    assert!(gotify["title"] == title && gotify["message"] == details && gotify["priority"] == 5, "{gotify}");

    let slack = body(AlertFormat::Slack);
    assert!(slack["text"].as_str().expect("a text").ends_with("web\n```\n| # db://a:***@\u{2060}c\n```"), "{slack}");
    assert_eq!(body(AlertFormat::Alertmanager)["alerts"][0]["annotations"]["remedy"], "raise the limit");
}
