//! Tests that render whole dashboard views. An app is a top-level workload, and a problem is a persistent failure that
//! the API server has diagnosed.

mod outcomes;
mod samples;
mod text;

use std::collections::BTreeSet;

use self::samples::Samples;
use crate::ViewPart::Shown;
use crate::*;

const PLAIN: Samples = Samples("");

/// The text between `<` and `>` of each tag. maud escapes these characters everywhere else.
fn tags(html: &str) -> impl Iterator<Item = &str> {
    html.split('<').skip(1).map(|rest| rest.split_once('>').expect("a tag ends").0)
}

/// The values of an attribute in an HTML fragment.
fn values<'a>(html: &'a str, attribute: &str) -> Vec<&'a str> {
    let start = format!(" {attribute}=\"");
    let value = |(at, _)| html[at + start.len()..].split('"').next().expect("a value");
    html.match_indices(&start).map(value).collect()
}

/// The text of an HTML fragment, without its tags.
fn words(html: &str) -> String {
    html.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text)).collect()
}

fn overview(view: &ClusterView) -> String {
    cluster_view(&PLAIN.frame(), view, &PageRoute::Cluster)
}

fn in_shop(view: &ClusterView) -> String {
    cluster_view(&PLAIN.frame(), view, &PageRoute::Namespace("shop".to_owned()))
}

/// The number before `text`, such as 1,200 in `1,200 pods`.
fn number_before(html: &str, text: &str) -> usize {
    let before = html.split_once(text).unwrap_or_else(|| panic!("no {text:?}")).0;
    before.rsplit([' ', '>']).next().and_then(|digits| digits.replace(',', "").parse().ok()).expect("a number")
}

/// Counts the pods with this CSS class in a view. A tile represents one pod, and a stack represents several.
fn pods_in_tiles(html: &str, class: &str) -> usize {
    let stacks = tags(html).filter(|tag| values(tag, "class") == [format!("tile stack {class}")]);
    html.matches(&format!("class=\"tile {class}\"")).count()
        + stacks.map(|tag| number_before(tag, " pod")).sum::<usize>()
}

#[test]
fn the_samples_have_unique_ids_and_keys_and_nothing_inline() {
    for (name, view) in PLAIN.all() {
        let page = shell().replace("<div id=\"view\">", &format!("<div id=\"view\">{view}"));
        if let Some(folder) = std::env::var_os("MINIPOD_PAGE_SAMPLES").map(std::path::PathBuf::from) {
            std::fs::create_dir_all(&folder).expect("the folder");
            std::fs::write(folder.join("style.css"), STYLE).expect("the style");
            std::fs::write(folder.join(format!("{name}.html")), page.replace("/style.css", "style.css"))
                .expect("a page");
        }

        let ids = values(&page, "id");
        assert_eq!(ids.len(), BTreeSet::from_iter(&ids).len(), "{name}: {ids:?}");
        let mut keys_by_depth = vec![BTreeSet::new()];
        for tag in tags(&view) {
            let mut names = tag.split('"').step_by(2);
            assert!(!names.any(|name| name.contains(" style=") || name.contains(" on")), "{name}: {tag}");
            if tag.starts_with('/') {
                keys_by_depth.pop();
            } else if !tag.starts_with("input ") {
                let siblings = keys_by_depth.last_mut().expect("a parent");
                assert!(values(tag, "data-key").into_iter().all(|key| siblings.insert(key)), "{name}: {tag}");
                keys_by_depth.push(BTreeSet::new());
            }
        }
    }
}

#[test]
fn hostile_text_is_escaped_in_every_field() {
    const HOSTILE: &str =
        "javascript:\"'></pre><script>&lt;$(id)`id`;\x1b]0;title\x07\r\0\u{9b}\u{202e}\u{2066}#?&name=";

    // The names of the elements and of their attributes.
    let structure = |html| tags(html).flat_map(|tag| tag.split('"').step_by(2)).collect::<String>();
    let hostile = Samples(HOSTILE).all();
    let harmless = Samples("x").all();
    for ((name, html), (_, harmless)) in hostile.iter().zip(&harmless) {
        assert_eq!(structure(html), structure(harmless), "{name}");
        assert!(html.contains(r"&lt;script&gt;&amp;lt;$(id)`id`;\u{1b}]0;title\u{7}\r\u{0}\u{9b}\u{202e}"), "{name}");
        assert!(!html.contains(['\x1b', '\x07', '\r', '\0', '\u{9b}', '\u{202e}', '\u{2066}']), "{name}");

        for href in values(html, "href") {
            let href = href.replace("&amp;", "&").replace("#log", "");
            let is_encoded = href.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/?&=%-._".contains(&byte));
            assert!(href.starts_with('/') && is_encoded && href.matches("name=").count() <= 1, "{name}: {href}");
        }

        // A problem's command comes verbatim from the API server. The views build all other commands from names.
        let own_commands = values(html, "data-copy").into_iter().filter(|command| command.starts_with("minictl"));
        assert_eq!(own_commands.filter(|command| command.contains(['$', '`', ';', '\''])).count(), 0, "{name}");
    }
}

#[test]
fn the_links_and_the_command_of_a_deleted_pod_have_its_uid() {
    assert!(app_view(&PLAIN.frame(), &PLAIN.app()).contains("name=web-6c8d7f5b9-h4n8r&amp;gone=5b1f"));
    let html = pod_view(&PLAIN.frame(), &PodView { deleted_uid: Some("5b1f".to_owned()), ..PLAIN.pod(0) });
    assert_eq!(values(&html, "data-copy"), ["minictl logs web-7d9c5b6f4-b7t4z -n shop --gone --uid 5b1f -c app"]);
    assert!(html.contains("&amp;gone=5b1f&amp;container=app&amp;previous=1#log"));
}

#[test]
fn a_project_has_one_line_above_its_services() {
    let html = overview(&PLAIN.healthy());
    let groups = Vec::from_iter(html.split("<tbody data-key=").skip(1).map(words));
    let group = |title: &str| groups.iter().find(|group| group.contains(title)).expect(title);

    let project = group("home project serving runs photos:1.4@52fd8e03b6c1 recoverable: yes, 3h old");
    assert!(project.contains("photos service") && !project.contains("git"), "{project}");
    assert!(group("home namespace").contains("git statefulset"));
    assert!(words(&html).contains("./photos of service photos in project home"));
}

#[test]
fn a_copied_command_is_one_line() {
    let problem = ProblemRow { command: "minictl why a\nreboot\r".to_owned(), ..ProblemRow::default() };
    let html = app_view(&PLAIN.frame(), &AppView { problems: vec![problem], ..PLAIN.app() });
    assert!(values(&html, "data-copy").contains(&r"minictl why a\nreboot\r"));
}

#[test]
fn a_large_cluster_is_summed_up_and_no_pod_is_lost() {
    for (pods, nodes) in [(500, 1), (5_000, 1), (5_000, 12), (5_000, 50), (100_000, 1_000)] {
        let html = overview(&PLAIN.large(pods, nodes));
        assert!(html.len() < 200_000, "{pods} pods on {nodes} nodes: {} bytes", html.len());
        let tab_stops = tags(&html).filter(|tag| tag.contains("class=\"tile") && !tag.contains("tabindex=\"-1\""));
        assert_eq!(tab_stops.count(), 0);

        let (picture, remaining) = html.split_once("<details class=\"card further\"").unwrap_or((&html, ""));
        let remaining_pods = remaining.split_once("<strong>with ").map(|(_, tally)| tally);
        for (class, word, expected) in [("failing", " failing<", pods / 100), ("good", " ready<", pods - pods / 100)] {
            assert_eq!(number_before(&html, word), expected, "the head");
            let folded = remaining_pods.map_or(0, |tally| number_before(tally, word));
            assert_eq!(pods_in_tiles(picture, class) + folded, expected, "{class} of {pods} pods on {nodes} nodes");
        }

        let boxes = picture.matches("class=\"card node ").count();
        assert_eq!(boxes + remaining_pods.map_or(0, |_| number_before(remaining, " more nodes")), nodes);
        let first_box = picture.split("class=\"card node ").nth(1).expect("a box");
        assert!(nodes <= 12 || first_box.starts_with(&format!("failing\" data-key=\"node-{}\"", nodes - 1)));
        assert_eq!(5 + number_before(&html, " more problem"), pods / 100 + 3);
    }
}

#[test]
fn the_only_failing_pod_of_thousands_has_its_name_in_the_first_box() {
    let mut view = PLAIN.large(5_000, 50);
    let (Shown(pods), Shown(nodes)) = (&mut view.pods, &mut view.nodes) else { panic!("a whole sample") };
    nodes.iter_mut().for_each(|node| node.state.health = Health::Good);
    pods.iter_mut().for_each(|pod| pod.state.health = Health::Good);
    pods.push(PLAIN.tile("z/deployment/last", "1", "node-40", 1, (Health::Failing, "Error")));
    let html = overview(&view);
    assert!(words(html.split("class=\"card node ").nth(1).expect("a box")).contains("last-1 Error, 14 restarts"));
}

#[test]
fn the_views_of_an_app_and_a_pod_are_bounded() {
    let mut app = PLAIN.app();
    app.pods = PLAIN.large(5_000, 5).pods;
    app.why = Shown("line\n".repeat(100_000));
    let html = app_view(&PLAIN.frame(), &app);
    assert!(html.len() < 50_000 && html.contains("and 4,950 more pods") && html.contains("4,950 ready"));

    let mut pod = PLAIN.pod(50_000);
    pod.containers[0].samples[777].cpu_millis = 4_000;
    pod.log.text = Shown(format!("first\n{}{}\r\nlast\r\n", "line\n".repeat(100_000), "ü".repeat(1 << 18)));
    let html = pod_view(&PLAIN.frame(), &pod);
    let log = words(html.split_once("<pre").expect("a log").1);
    assert!(html.len() < 50_000 && log.ends_with("ü…\nlast\n") && log.lines().count() == 200);
    assert!(values(&html, "points")[1].contains("1.6,9.1 "), "the short peak is at the top of the chart");
}

#[test]
fn the_dashboard_shows_healthy_only_when_that_is_known() {
    let with = |problems| overview(&ClusterView { problems, ..PLAIN.healthy() });
    let doubted = ProblemReport { caveats: vec!["no majority".to_owned()], ..ProblemReport::default() };
    let cut = ProblemReport { left_out: 1, ..ProblemReport::default() };
    let stale = PageFrame { outage: Some(DataOutage::default()), ..PLAIN.frame() };
    assert!(overview(&PLAIN.healthy()).contains("all-well"));

    for (html, says) in [
        (with(ViewPart::Loading), "data-loading"),
        (with(ViewPart::NotAllowed), "may not read the problems"),
        (with(ViewPart::Failed("too old".to_owned())), "could not read the problems: too old"),
        (with(Shown(doubted.clone())), "incomplete: no majority"),
        (in_shop(&ClusterView { problems: Shown(doubted), ..PLAIN.healthy() }), "incomplete: no majority"),
        (with(Shown(cut)), "not known"),
        (cluster_view(&stale, &PLAIN.healthy(), &PageRoute::Cluster), "cannot read the cluster"),
    ] {
        assert!(html.contains(says) && !html.contains("all-well"), "{says}");
    }

    let unread = overview(&ClusterView { apps: Shown(vec![]), pods: ViewPart::NotAllowed, ..PLAIN.healthy() });
    assert!(!unread.contains("Nothing runs") && !unread.contains("0 pods"));
}

#[test]
fn a_pending_problem_gets_a_line() {
    let node = |name: &str| ProblemRow { route: Some(PageRoute::Node(name.to_owned())), ..ProblemRow::default() };
    for (is_node_lost, is_pod_failing) in [(false, false), (true, false), (false, true)] {
        for (rows, is_listed) in [(vec![], false), (vec![node("other")], false), (vec![node("node-a")], true)] {
            let problems = Shown(ProblemReport { rows, ..ProblemReport::default() });
            let mut view = ClusterView { problems, ..PLAIN.healthy() };
            let (Shown(pods), Shown(nodes)) = (&mut view.pods, &mut view.nodes) else { panic!("a whole sample") };
            nodes[0].state.health = if is_node_lost { Health::Failing } else { Health::Good };
            pods.extend(is_pod_failing.then(|| PLAIN.tile("z/job/a", "1", "node-a", 1, (Health::Failing, "Error"))));
            assert_eq!(overview(&view).contains("only when it lasts"), (is_node_lost || is_pod_failing) && !is_listed);
        }
    }
}

#[test]
fn usage_bars_indicate_when_usage_outside_pods_is_missing() {
    for (count, command, legend) in
        [(0, "nodes", None), (1, "nodes", Some("bars of node-a")), (9, "pods", Some("A bar"))]
    {
        let mut view = PLAIN.healthy();
        let Shown(nodes) = &mut view.nodes else { panic!("a whole sample") };
        nodes.iter_mut().take(count).for_each(|node| node.is_use_of_pods = true);
        let text = words(&overview(&view));
        assert!(text.contains(&format!("minictl top {command}")), "{text}");
        assert!(legend.map_or(!text.contains("not of the machine"), |legend| text.contains(legend)), "{text}");
    }
}

#[test]
fn the_first_steps_of_a_namespace_stay_in_it() {
    let html = in_shop(&ClusterView { pods: Shown(vec![]), apps: Shown(vec![]), ..PLAIN.healthy() });
    let commands = values(&html, "data-copy");
    assert!(commands.len() > 3 && commands.iter().all(|command| command.ends_with(" -n shop")), "{commands:?}");
}

#[test]
fn namespace_and_node_views_are_filtered() {
    for (route, shown, hidden) in [
        (PageRoute::Namespace("home".to_owned()), ["4 pods", "NodeLost", "2 other problems"], ["worker", "node-b"]),
        (PageRoute::Node("node-a".to_owned()), ["6 pods", "OutOfMemory", "2 other problems"], ["NodeLost", "photos"]),
    ] {
        let text = words(&cluster_view(&PLAIN.frame(), &PLAIN.broken(), &route));
        assert!(shown.iter().all(|part| text.contains(part)), "{text}");
        assert!(!hidden.iter().any(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn the_bars_of_a_start_stay_on_the_axis_with_wrong_clocks() {
    let stage = |(began_ms, ended_ms)| StartStage {
        progress: StageProgress::Done,
        began_ms,
        ended_ms,
        ..StartStage::default()
    };

    let times =
        [(Some(-50.0), Some(25.0)), (Some(25.0), Some(100.0)), (Some(900.0), Some(50.0)), (None, Some(f64::NAN))];
    let start = Shown(StartTimeline { stages: times.map(stage).into(), note: String::new() });
    let html = pod_view(&PLAIN.frame(), &PodView { start, ..PLAIN.pod(0) });
    assert_eq!(values(&html, "x"), ["0.0%", "25.0%", "50.0%"]);
    assert_eq!(values(&html, "width"), ["25.0%", "75.0%", "0.0%"]);
}

/// The relative luminance of a stylesheet colour, as WCAG 2 defines it. The dark theme has the second value.
fn luminance(name: &str, theme: usize) -> f64 {
    let hex = STYLE.split(&format!("--{name}: #")).nth(theme + 1).unwrap_or_else(|| panic!("no colour {name}"));
    let mut sum = 0.0;
    for (at, weight) in [(0, 0.2126), (2, 0.7152), (4, 0.0722)] {
        let value = f64::from(u8::from_str_radix(&hex[at..at + 2], 16).expect("a colour")) / 255.0;
        sum += weight * if value <= 0.04045 { value / 12.92 } else { ((value + 0.055) / 1.055).powf(2.4) };
    }
    sum
}

#[test]
fn each_colour_of_text_has_the_contrast_of_wcag_aa() {
    for theme in [0, 1] {
        for ink in ["ink", "quiet", "link", "failing", "warning", "changing", "good", "asleep"] {
            let own_tint = format!("{ink}-tint");
            let tint = if STYLE.contains(&own_tint) { own_tint.as_str() } else { "failing-tint" };
            for ground in ["page", "card", "well", tint] {
                let one = luminance(ink, theme) + 0.05;
                let other = luminance(ground, theme) + 0.05;
                let contrast = (one / other).max(other / one);
                assert!(contrast >= 4.5, "{ink} on {ground} in theme {theme}: {contrast:.2}");
            }
        }
    }
}
