//! Tests the records of which namespace owns each hostname.

use minipod_apiserver_gateway_rules::hosts::{HostPlan, HostRecords, RETENTION_S};
use minipod_clock::Timers;
use serde_json::json;

use crate::world::{NO_NOTES, World, backend, map, spec};

#[test]
fn a_host_is_served_only_with_its_record_and_the_oldest_ingress_gets_it() {
    let mut world = World::default();
    world.add("z/old", &[], &spec(&["h/ Prefix web"])).add(
        "a/new",
        &[],
        &spec(&["h/cart Prefix web", "own/ Prefix web"]),
    );
    let table = world.decide(false);
    assert!(table.rows.is_empty() && table.decision.served.is_empty());
    assert_eq!(table.reasons("z/old"), ["HostPending!"]);

    let table = world.table();
    table.expect(&[("h/cart", "z/web"), ("own/", "a/web")]);
    assert_eq!(world.records, map(&[("h", "z used"), ("own", "a used")]));
    assert_eq!(table.reasons("a/new"), ["HostTaken!"]);
    assert!(!table.messages("a/new").contains('z'), "the note must not name the other team");
}

#[test]
fn a_record_stays_for_a_day_after_its_last_use() {
    let mut world = World::default();
    world.add("a/shop", &[], &spec(&["h/ Prefix web"])).table();
    world.remove("a/shop").add("b/shop", &[], &spec(&["h/ Prefix web"])).table().expect(&[("h/", "404")]);
    assert_eq!(world.records, map(&[("h", "a until 2030-01-02T00:00:00Z")]));

    world.elapsed_s = RETENTION_S - 1;
    world.add("a/shop", &[], &spec(&["h/ Prefix web"])).table().expect(&[("h/", "a/web")]);
    assert_eq!(world.records, map(&[("h", "a used")]));

    world.remove("a/shop").table();
    world.elapsed_s += RETENTION_S - 1;
    world.table().expect(&[("h/", "404")]);
    world.elapsed_s += 1;
    world.table().expect(&[("h/", "b/web")]);
}

#[test]
fn an_administrator_assigns_a_host_and_a_typo_leaves_it_unassigned() {
    let mut world = World::default();
    world.records = map(&[("h", " b\n"), ("slip", "b forever"), ("Upper", "b"), ("_.x", "b"), ("unused", "b")]);
    let given = HostRecords::read(&world.records).to_data();
    world.add("a/i", &[], &spec(&["h/ Prefix web", "slip/ Prefix web", "a/ Prefix web"]));
    world.elapsed_s = 9 * RETENTION_S;

    let table = world.add("b/i", &[], &spec(&["h/ Prefix web", "*.x/ Prefix web"])).table();
    table.expect(&[("h/", "b/web"), ("slip/", "404"), ("y.x/", "b/web"), ("a/", "a/web")]);
    assert_eq!(world.records.remove("a").as_deref(), Some("a used"));
    assert_eq!(world.records, given);
    assert_eq!(HostRecords::read(&world.records).problems().len(), 2);
}

#[test]
fn a_second_team_can_neither_break_nor_take_the_first_ones_wildcard() {
    let mut world = World::default();
    world.add("a/i", &[], &spec(&["*.a.example/ Prefix web", "/ Prefix rest"])).table();
    world.add("b/under", &[], &spec(&["shop.a.example/ Prefix web"]));
    world.add("b/broad", &[], &spec(&["*.b.example/ Prefix web", "/b Prefix web"]));
    let mut with_default = spec(&["b.example/b Prefix web"]);
    with_default["defaultBackend"] = backend("own");
    let table = world.add("b/own", &[], &with_default).table();
    table.expect(&[("shop.a.example/", "a/web"), ("x.b.example/", "a/rest"), ("other/b", "a/rest")]);
    table.expect(&[("b.example/b", "b/web"), ("b.example/", "b/own")]);
    assert_eq!(table.reasons("a/i"), NO_NOTES);
    assert_eq!(table.reasons("b/under"), ["HostTaken!"]);
    assert_eq!(table.reasons("b/broad"), ["HostTaken!", "HostNeedsGrant!"]);
    assert_eq!(table.reasons("b/own"), ["HostTaken"]);
    assert!(table.messages("b/broad").contains("give '*.b.example' b"), "{}", table.messages("b/broad"));

    world.records.extend(map(&[("shop.a.example", "b"), ("_.b.example", "b")]));
    world.table().expect(&[("shop.a.example/", "b/web"), ("x.b.example/", "b/web"), ("x.a.example/", "a/web")]);
}

#[test]
fn requests_for_a_reserved_host_do_not_reach_another_tenant() {
    let mut world = World::default();
    world.add("a/shop", &[], &spec(&["shop.example/ Prefix web"])).table();
    let table = world.add("b/all", &[], &json!({"defaultBackend": backend("all")})).table();
    assert_eq!(table.reasons("b/all"), ["HostNeedsGrant!"]);
    world.remove("a/shop").table().expect(&[("shop.example/", "404"), ("other.example/", "b/all")]);
    world.elapsed_s = RETENTION_S;
    world.table().expect(&[("shop.example/", "b/all")]);
}

#[test]
fn one_namespace_cannot_fill_the_records() {
    let hosts = |stem: &str| {
        let rules: Vec<String> =
            (0..700).map(|n| format!("{stem}{n}.{}example/ Prefix web", "x.".repeat(100))).collect();
        spec(&rules.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let bytes = |world: &World| world.records.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    let mut world = World::default();
    let table = world.add("a/many", &[], &hosts("one")).add("b/i", &[], &spec(&["b/ Prefix web"])).table();
    table.expect(&[("b/", "b/web")]);
    assert_eq!(table.reasons("a/many"), ["TooManyHosts!"; 100]);
    world.add("a/many", &[], &hosts("two")).table();
    assert!(bytes(&world) < 128 << 10 && world.records.keys().filter(|key| key.starts_with("two")).count() > 500);

    for team in 0..8 {
        world.add(&format!("t{team}/many"), &[], &hosts(&format!("t{team}-")));
    }
    assert!(world.table().messages("t7/many").contains("of the cluster") && bytes(&world) < 896 << 10);
}

#[test]
fn no_order_of_changes_gives_a_used_host_to_another_namespace() {
    let hosts = ["", "*.x", "a.x", "b.x", "*.y", "a.y"];
    let mut random = fastrand::Rng::with_seed(1);
    let mut served = 0;
    for _ in 0..30 {
        let mut world = World::default();
        for _ in 0..40 {
            let key = format!("{}/i{}", ["a", "b", "c"][random.usize(..3)], random.usize(..2));
            let before = world.table();
            match random.usize(..4) {
                0 => drop(world.remove(&key)),
                1 => world.elapsed_s += RETENTION_S / 2,
                _ => drop(world.add(&key, &[], &spec(&[&format!("{}/ Prefix web", hosts[random.usize(..6)])]))),
            }

            let after = world.table();
            // Only the rules without a host reserve no names.
            for url in ["a.x/", "b.x/", "c.x/", "a.y/", "b.y/"] {
                let Some((route, _)) = before.follow(url) else { continue };
                let is_hostless = before.site("").is_some_and(|site| site.routes.contains(route));
                if !is_hostless && route.source[..1] != key[..1] {
                    assert_eq!(after.answer(url), before.answer(url), "{url} after a change of {key}");
                    served += 1;
                }
            }
        }
    }

    assert!(served > 300, "{served}");
}

#[test]
fn a_jump_of_the_clock_neither_frees_an_unused_host_at_once_nor_keeps_it() {
    const HOUR_MS: i64 = 3_600_000;
    let before = Timers::steady(500_000 * HOUR_MS);
    let unused = HostPlan::new(&HostRecords::read(&map(&[("h", "a used")])), &[], &[], before).records;
    for (jump_hours, kept_hours) in [(0, 24), (24, 6), (20_000, 6), (-25, 24), (-20_000, 24)] {
        let jumped = before.after(0, before.now_ms + jump_hours * HOUR_MS);
        let unused = HostPlan::new(&unused, &[], &[], jumped).records;
        let later = |hours: i64| jumped.after(hours * HOUR_MS, jumped.now_ms + hours * HOUR_MS);
        let freed = (0..99).find(|hours| HostPlan::new(&unused, &[], &[], later(*hours)).records.owner("h").is_none());
        assert_eq!(freed, Some(kept_hours), "{jump_hours}");
        let restarted = Timers { steady_since_ms: later(24).now_ms, ..later(32) };
        assert_eq!(HostPlan::new(&unused, &[], &[], restarted).records.owner("h"), None, "{jump_hours}: off at night");
    }
}
