//! Compares the rule that the gateway (the built-in ingress proxy) chooses with the one that ingress-nginx would
//! choose. A `guard` is an access rule, such as a source range.

use std::{cmp::Reverse, collections::HashMap};

use minipod_routing::{
    matching::{Matcher, RouteMatch},
    route::Action,
};
use regex::Regex;
use serde_json::json;

use crate::world::{NO_NOTES, World, backend, spec};

const ALLOWLIST: &str = "allowlist-source-range";
const OFFICE: (&str, &str) = (ALLOWLIST, "192.0.2.0/24");
const PATHS: [&str; 12] = ["/", "/", "/a", "/a", "/a/", "/ab", "/a/b", "/b", "/a.b", "/(.*)", "/(a|b)", "/a.*"];
const REQUESTS: [&str; 14] =
    ["/", "/x", "/a", "/A", "/a/", "/ab", "/ax", "/a/b", "/a/B", "/a/bc", "/a/x", "/a.b", "/b", "/bx"];

/// A rule with the annotations of its Ingress.
#[derive(Debug, Clone, Copy)]
struct Rule {
    path: &'static str,
    path_type: &'static str,
    uses_regex: bool,
    rewrite: Option<&'static str>,
    guard: Option<&'static str>,
}

impl Rule {
    fn is_exact(&self) -> bool {
        self.path_type == "Exact"
    }

    fn is_pattern(&self) -> bool {
        self.uses_regex || self.rewrite.is_some_and(|target| target != self.path)
    }
}

/// The `location` blocks of one host: the path, whether it is exact, and the access rule.
struct Nginx {
    locations: Vec<(String, bool, Option<&'static str>)>,
    has_patterns: bool,
}

impl Nginx {
    /// `None` if nginx rejects the configuration because of a duplicate location. The oldest rule comes first.
    fn new(rules: &[Rule]) -> Option<Nginx> {
        let not_found = Rule { path: "/", path_type: "Prefix", guard: None, ..rules[0] };
        let mut kept = vec![rules.iter().copied().find(|it| it.path == "/" && !it.is_exact()).unwrap_or(not_found)];
        for rule in rules {
            if !kept.iter().any(|it| it.path == rule.path && it.is_exact() == rule.is_exact()) {
                kept.push(*rule);
            }
        }

        kept.sort_by_key(|it| Reverse((it.path.len(), it.path)));
        let mut locations = Vec::new();
        for rule in &kept {
            if rule.path == "/" || rule.is_exact() || rule.is_pattern() {
                locations.push((rule.path.to_owned(), rule.is_exact(), rule.guard));
                continue;
            }
            locations.push((format!("{}/", rule.path.trim_end_matches('/')), false, rule.guard));
            if !kept.iter().any(|it| it.is_exact() && it.path == rule.path) {
                locations.push((rule.path.to_owned(), true, rule.guard));
            }
        }

        let has_patterns = kept.iter().any(Rule::is_pattern);
        let is_valid = locations.iter().all(|a| locations.iter().filter(|b| (&a.0, a.1) == (&b.0, b.1)).count() == 1);
        (has_patterns || is_valid).then_some(Nginx { locations, has_patterns })
    }

    fn guard(&self, request: &str, compiled: &mut HashMap<String, Regex>) -> Option<&'static str> {
        let mut all = self.locations.iter();
        if self.has_patterns {
            let compile = |path: &String| Regex::new(&format!("(?i)^{path}")).expect("a pattern");
            return all.find(|it| compiled.entry(it.0.clone()).or_insert_with_key(compile).is_match(request))?.2;
        }
        if let Some(exact) = all.clone().find(|it| it.1 && it.0 == request) {
            return exact.2;
        }

        // nginx redirects `/a` to `/a/`, before any access rule.
        if all.clone().any(|it| it.0 == format!("{request}/")) {
            return None;
        }
        all.filter(|it| !it.1 && request.starts_with(&it.0)).max_by_key(|it| it.0.len())?.2
    }
}

fn random_host(random: &mut fastrand::Rng) -> (World, Vec<Rule>) {
    let mut world = World::default();
    let mut all = Vec::new();
    for number in 0..random.usize(2..5) {
        let uses_regex = random.usize(..6) == 0;
        let rewrite = ["/", "/a", "/$1"].get(random.usize(..15)).copied();
        let guard = ["192.0.2.1/32", "192.0.2.2/32"].get(random.usize(..4)).copied();
        let mut lines = Vec::new();
        for _ in 0..random.usize(1..3) {
            let path = PATHS[random.usize(..PATHS.len())];
            let path_type = ["Exact", "Prefix", "ImplementationSpecific"][random.usize(..3)];
            lines.push(format!("h{path} {path_type} web"));
            all.push(Rule { path, path_type, uses_regex, rewrite, guard });
        }

        let annotations =
            [("use-regex", uses_regex.then_some("true")), ("rewrite-target", rewrite), (ALLOWLIST, guard)];
        let annotations: Vec<_> = annotations.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        world.add(&format!("a/{number}"), &annotations, &spec(&lines.iter().map(String::as_str).collect::<Vec<_>>()));
    }

    (world, all)
}

#[test]
fn the_gateway_is_never_more_open_than_ingress_nginx() {
    let mut compiled = HashMap::new();
    let mut guarded = 0;
    let mut refused = 0;
    let mut open = 0;
    let mut closed = 0;

    for seed in 0..700 {
        let (mut world, rules) = random_host(&mut fastrand::Rng::with_seed(seed));
        let Some(nginx) = Nginx::new(&rules) else { continue };
        let table = world.table();
        let routes = &table.site("h").expect("a site").routes;
        let matcher = Matcher::new(routes).expect("valid patterns");

        for request in REQUESTS {
            let RouteMatch::Route(index) = matcher.choose(request) else { continue };
            let route = &routes[index];
            let own = route.guards.allowed.first().map(|range| range.0.to_string());
            match (nginx.guard(request, &mut compiled), route.action == Action::Refuse) {
                (Some(_), true) => refused += 1,
                (Some(guard), false) => {
                    assert_eq!(own.as_deref(), Some(guard), "seed {seed}, {request} at {:?}: {rules:?}", route.path);
                    guarded += 1;
                }
                (None, false) if own.is_none() => open += 1,
                (None, _) => closed += 1,
            }
        }
    }

    assert!(guarded > 10 * refused && open > 5 * closed, "too much is closed: {guarded} {refused} {open} {closed}");
}

#[test]
fn a_rewrite_to_the_own_path_changes_nothing() {
    let mut world = World::default();
    world.add("a/i", &[("rewrite-target", "/")], &spec(&["h/ Prefix web", "h/old Prefix web"]));
    world.add("a/query", &[("rewrite-target", "/find?q=$1")], &spec(&["h/s/(.*) Prefix web"]));
    let table = world.add("a/url", &[("rewrite-target", "https://b.example/")], &spec(&["h/b Prefix web"])).table();
    for (url, sent) in [("h/static/app.js", "/static/app.js"), ("h/old/x", "/"), ("h/s/tea", "/find?q=tea")] {
        assert_eq!(table.follow(url).expect("a route").1, sent);
    }
    table.expect(&[("h/b", "302 https://b.example/$is_args$args")]);
}

#[test]
fn one_rewrite_makes_patterns_of_the_other_paths_of_its_host() {
    let mut world = World::default();
    world.add("a/open", &[("rewrite-target", "/$1")], &spec(&["h/(.*) ImplementationSpecific web"]));
    world.add("a/docs", &[], &spec(&["h/(help|faq) Prefix docs", "h/docs Prefix docs"]));
    let table = world.add("a/admin", &[OFFICE], &spec(&["h/(admin|metrics) ImplementationSpecific admin"])).table();
    table.expect(&[("h/x", "a/web"), ("h/Admin", "a/admin"), ("h/faq", "a/docs"), ("h/docs", "a/docs")]);
    assert_eq!(table.route("h/metrics").guards.allowed.len(), 1);
    assert_eq!(table.reasons("a/admin"), NO_NOTES);
}

#[test]
fn an_unknown_access_rule_of_a_host_closes_its_other_ingresses() {
    for (annotation, want) in [
        (("auth-tls-secret", "a/ca"), "503"),
        (("server-snippet", "deny all;"), "503"),
        (("traefik.ingress.kubernetes.io/router.tls.options", "a-clients@kubernetescrd"), "503"),
        (("server-snippet", "location /api { deny all; }"), "403"),
        (("server-snippet", "server_tokens off;"), "a/api"),
        (("configuration-snippet", "deny all;"), "a/api"),
    ] {
        let mut world = World::default();
        world.add("a/api", &[], &spec(&["h/api Prefix api", "other/ Prefix api"]));
        let table = world.add("a/main", &[annotation], &spec(&["h/ Prefix web"])).table();
        table.expect(&[("h/api", want), ("other/", "a/api")]);
    }
}

#[test]
fn a_rewrite_skips_its_own_target_and_an_ingress_without_rules() {
    for (rules, target) in [
        (spec(&["h/status Prefix web"]), "/status"),
        (json!({"defaultBackend": backend("web")}), "/closed.html"),
        (spec(&["h/ Prefix web"]), "/"),
    ] {
        let table = World::default().add("a/i", &[("rewrite-target", target)], &rules).table();
        assert_eq!(table.follow("h/status/keys").expect("a route").1, "/status/keys");
    }
}
