//! Tests of the traffic graphs, the disk gauges, the search, and the marks on problems.

use super::{PLAIN, overview, values, words};
use crate::ViewPart::Shown;
use crate::*;

fn with_traffic(minutes: Vec<SiteMinute>, missing_nodes: ViewPart<Vec<String>>) -> String {
    let site = SiteRow { object: "ingress/only".to_owned(), minutes, ..SiteRow::default() };
    overview(&ClusterView { sites: SiteList { rows: vec![site], missing_nodes }, ..PLAIN.healthy() })
}

fn search(view: &ClusterView, query: &str) -> String {
    cluster_view(&PLAIN.frame(), view, &PageRoute::Search(query.to_owned()))
}

#[test]
fn graphs_end_at_the_current_minute_and_have_a_text_alternative() {
    let busy = SiteMinute { requests: 1_000, errors: 1, total_latency_micros: 50_000_000, max_latency_micros: 90_000 };
    let slow =
        SiteMinute { requests: 500, errors: 0, total_latency_micros: 100_000_000, max_latency_micros: 2_000_000 };
    let html = with_traffic(vec![busy, SiteMinute::default(), slow], Shown(vec![]));

    assert_eq!(values(&html, "d"), ["M57 28v-28M59 28v-14", "M57 28v-2", "M57 28v-7M59 28v-28"]);
    assert!(words(&html).contains("Requests 1,500Errors &lt;1%Latency 100 ms"), "{html}");
    for label in [
        "Requests: 1500 in the last hour, at most 1000 in a minute",
        "Errors: 1 in the last hour, the latest 2 minutes ago",
        "Latency: 100 ms on average in the last hour, at most 2 s",
    ] {
        assert!(values(&html, "aria-label").contains(&label), "{label}");
    }
}

#[test]
fn graphs_are_bounded_for_any_history() {
    let huge =
        SiteMinute { requests: u64::MAX, errors: u64::MAX, total_latency_micros: u64::MAX, max_latency_micros: 0 };
    let html = with_traffic(vec![huge; 1_000], Shown(vec![]));
    assert_eq!(Vec::from_iter(values(&html, "d").iter().map(|path| path.matches('M').count())), [60; 3]);
}

#[test]
fn a_site_stays_listed_without_its_history() {
    for (missing_nodes, expected) in [
        (ViewPart::NotAllowed, "may not read the request history"),
        (ViewPart::Failed("too old".to_owned()), "could not read the request history: too old"),
        (Shown(vec!["a".to_owned(), "b".to_owned()]), "through node a and 1 other node could not be read"),
    ] {
        let html = with_traffic(Vec::new(), missing_nodes);
        assert!(html.contains("ingress/only") && html.contains(expected) && !html.contains("<path"), "{expected}");
    }
}

#[test]
fn disk_usage_is_shown_for_nodes_and_volumes_with_the_fullest_first() {
    let text = words(&overview(&PLAIN.healthy()));
    assert!(text.contains("Disk 62% of 120 GiB"), "{text}");
    let fullest = text.find("Used 46 GiB of 50 GiB").expect("the photos");
    assert!(fullest < text.find("Used 3 GiB of 10 GiB").expect("the database"));
}

#[test]
fn the_search_finds_what_the_overview_omits() {
    let view = PLAIN.large(20_000, 1_000);
    let all = overview(&view);
    for (query, expected) in [
        ("APP-399-19999", "name=app-399-19999"),
        (
            "team-19 deployment/app-399",
            "<th scope=\"row\"><a href=\"/app?namespace=team-19&amp;kind=deployment&amp;name=app-399",
        ),
        ("https://site-399.example.org/", "ingress/app-399"),
        ("node/node-998", "<li data-key=\"node-998\"><div"),
        ("crashing app-398", "why deployment/app-398"),
        ("pvc/data-399", ">data-399<"),
    ] {
        let html = search(&view, query);
        assert!(html.contains(expected) && !all.contains(expected), "{query}");
        assert!(!html.contains("app-0"), "{query}");
    }

    assert!(search(&view, "a").len() < 400_000);
    let nothing = search(&ClusterView { pods: ViewPart::NotAllowed, ..view }, "absent");
    assert!(
        nothing.contains("0 results") && nothing.contains("may not read the pods") && !nothing.contains("all-well")
    );
}

#[test]
fn pending_and_silenced_problems_are_marked_and_an_outage_comes_first() {
    let html = overview(&PLAIN.outage());
    let rows = Vec::from_iter(html.split("<li class=\"problem ").skip(1).map(words));
    assert!(rows[1].contains("BackupOverdue") && !rows[1].contains("Pending") && !rows[1].contains("Silenced"));
    assert!(rows[0].contains("Pending") && rows[0].contains("Fix: Set the Service"), "{}", rows[0]);
    assert!(rows[2].contains("Silenced for another 2h: new disk"), "{}", rows[2]);
    assert!(!html.contains("all-well"));
}

#[test]
fn the_title_counts_problems_unless_they_are_unknown() {
    for (lasting, pending, expected) in [(0, 0, ""), (2, 0, "(2)"), (0, 1, "(1 pending)"), (2, 1, "(2 + 1 pending)")] {
        let mut frame = PageFrame { problem_count: ProblemCount::Known { lasting, pending }, ..PLAIN.frame() };
        assert_eq!(values(&app_view(&frame, &PLAIN.app()), "data-count"), [expected]);

        frame.outage = Some(DataOutage::default());
        assert_eq!(values(&app_view(&frame, &PLAIN.app()), "data-count"), ["(?)"]);
    }
}

#[test]
fn open_ports_follow_the_filter_with_the_unprotected_ones_first() {
    let view = PLAIN.healthy();
    let all = words(&overview(&view));
    assert!(all.find("25565/TCP").expect("the Service") < all.find("443/TCP").expect("the gateway"), "{all}");

    for (route, want) in [
        (PageRoute::Namespace("play".to_owned()), [true, false]),
        (PageRoute::Node("cloud-1".to_owned()), [true, true]),
        (PageRoute::Node("other".to_owned()), [false, false]),
        (PageRoute::Search("port gateway".to_owned()), [false, true]),
    ] {
        let html = cluster_view(&PLAIN.frame(), &view, &route);
        assert_eq!(["25565/TCP", "443/TCP"].map(|port| html.contains(port)), want, "{route:?}");
    }
    assert!(!overview(&ClusterView { ports: ViewPart::NotAllowed, ..view }).contains("Open ports"));
}
