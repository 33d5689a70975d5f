//! Tests the problem rules for the datastore (`store`), API servers, clocks, certificates, and cluster images (from
//! `minictl image load`). A `Site` is a host that the built-in ingress proxy serves.

use minipod_cluster_images::{AVAILABLE, ClusterImage, ImageVersion, REDUNDANT};
use minipod_proto::v1::{ClockOffset, Condition, NodeAddress};

use super::*;
use crate::data::{
    ApiServerFacts, CertificateFacts, CertificateRole, CertificateValidity, OngoingFailure, StoreFacts,
    StoreMemberFacts, UnfinishedUpgrade,
};

const DAY_S: i64 = 86_400;

pub fn failure(age_s: i64) -> Option<OngoingFailure> {
    Some(OngoingFailure { since: ago(age_s), reason: "REASON".into() })
}

pub fn server(address: &str) -> ApiServerFacts {
    ApiServerFacts { address: address.to_owned(), ..ApiServerFacts::default() }
}

#[test]
fn the_store_problem_reports_how_many_member_failures_are_tolerated() {
    // `+` is a healthy voter, `-` an unavailable voter, and `l` an unavailable learner.
    for (signs, age_s, is_reachable, want) in [
        ("+", 900, true, ""),
        ("++", 900, true, ""),
        ("++-", 179, true, ""),
        ("++-", -9_000, true, ""),
        (
            "++-",
            180,
            true,
            "StoreMemberDown*member 2 of*2 of 3 members are left, and the cluster stops if one more fails",
        ),
        ("++++-", 900, true, "4 of 5 members are left, and the cluster can lose 1 more: REASON"),
        ("+++--", 900, true, "members 3, 4 of*3 of 5*stops if one more fails"),
        ("+l", 900, true, "StoreMemberDown*without a vote"),
        ("+-", 900, false, "critical StoreDown*needs 2 of the 2 members and reaches 1"),
        ("+--", 900, true, "StoreDown*members 1, 2 of*at own cannot use*2 of the 3 members and reaches 1"),
        ("++-", 900, false, "StoreDown*the API server at own cannot use the datastore: REASON"),
        ("", 60, false, "StoreDown"),
        ("", 59, false, ""),
    ] {
        let members = signs.chars().enumerate().map(|(index, sign)| StoreMemberFacts {
            address: None,
            name: index.to_string(),
            is_voter: sign != 'l',
            absence: failure(age_s).filter(|_| sign != '+'),
        });

        let unreachable = failure(age_s).filter(|_| !is_reachable);
        let store = StoreFacts { members: members.collect(), unreachable, ..StoreFacts::default() };
        let mut fixture =
            Fixture::with_facts(DataFacts { store, servers: vec![server("own")], ..DataFacts::default() });
        fixture.lists(want).facts.store = StoreFacts::default();
        fixture.lists("");
    }
}

#[test]
fn a_member_whose_machine_has_a_new_address_is_reported_with_both() {
    for (present, has_moved) in [("10.0.0.7", true), ("10.0.0.2", false)] {
        let member = |name: &str, absence| StoreMemberFacts {
            address: Some([10, 0, 0, 2].into()),
            name: name.to_owned(),
            is_voter: true,
            absence,
        };
        let members = vec![member("a", None), member("b", failure(900)), member("c", None)];
        let store = StoreFacts { members, ..StoreFacts::default() };
        let mut fixture =
            Fixture::with_facts(DataFacts { store, servers: vec![server("own")], ..DataFacts::default() });

        let mut machine = node("b", NodeWarnings::default()).as_node().expect("a node").clone();
        machine.status_mut().addresses.push(NodeAddress { address: present.to_owned(), ..NodeAddress::default() });
        let problem = fixture.put(machine.into()).report().problems.remove(0);

        let says = "machine b now has the address 10.0.0.7, but the datastore knows it as 10.0.0.2";
        assert_eq!(problem.cause.contains(says), has_moved, "{}", problem.cause);
        assert_eq!(problem.remedy.contains("minictl join TOKEN on b"), has_moved, "{}", problem.remedy);
    }
}

#[test]
fn a_store_that_stops_all_work_is_the_only_problem() {
    let mut fixture = Fixture::new([object(Kind::VolumeMove, "shop", "spec: {}")]);
    fixture.facts.servers = vec![ApiServerFacts { snapshot_failure: failure(900), ..server("own") }];
    fixture.facts.store.unreachable = failure(900);
    fixture.lists("StoreDown").facts.store.unreachable = None;
    // The move and the snapshot get time to succeed.
    fixture.lists("").pass(180);
    assert_eq!(fixture.report().problems.len(), 2);
}

#[test]
fn a_nearly_full_store_is_reported() {
    let mut fixture = Fixture::new([]);
    for (used_percent, refusal, pause_s, want) in [
        (79, None, 900, ""),
        (80, None, 59, ""),
        (80, None, 1, "warning StoreNearlyFull*uses 80 % of its quota"),
        (96, Some("the datastore is full"), 0, "critical StoreNearlyFull*the datastore is full"),
        (70, None, 900, "warning"),
        (69, None, 0, ""),
    ] {
        fixture.facts.store.note_space(
            used_percent,
            refusal.map(str::to_owned),
            Time::from_unix_ms(fixture.timers.now_ms),
        );
        fixture.pass(pause_s).lists(want);
    }
}

#[test]
fn persistent_failures_of_any_api_server_are_reported() {
    for (snapshot_failure, renewal_failure, want) in [
        (failure(299), failure(899), ""),
        (failure(300), None, "SnapshotFailed/APIServer//other: REASON"),
        (None, failure(900), "CertificateNotIssued/APIServer//other: REASON"),
    ] {
        let servers = vec![server("own"), ApiServerFacts { snapshot_failure, renewal_failure, ..server("other") }];
        Fixture::with_facts(DataFacts { servers, ..DataFacts::default() }).lists(want);
    }
}

pub fn unfinished_for(age_s: i64) -> Fixture {
    let unfinished_upgrade = Some(UnfinishedUpgrade { cluster_level: 1, supported_level: 2, since: ago(age_s) });
    Fixture::with_facts(DataFacts { unfinished_upgrade, ..DataFacts::default() })
}

#[test]
fn an_upgrade_may_stay_unfinished_for_three_days() {
    let mut fixture = unfinished_for(3 * DAY_S - 1);
    fixture.lists("");
    assert!(fixture.report().pending.is_empty());

    fixture.pass(1).lists("warning UpgradeUnfinished*support level 2, but the cluster is still at level 1");
}

#[test]
fn all_clocks_that_differ_are_one_problem() {
    let off = |name: &str, ahead_seconds: i64, age_s: i64| {
        let clock = Some(ClockOffset { ahead_seconds, server: "https://own".into(), since: Some(ago(age_s)) });
        // A node agent whose clock is ahead also thinks that its client certificate (`login`) is expiring.
        node(name, NodeWarnings { clock, login_end: Some(ago(0)), ..NodeWarnings::default() })
    };

    for (nodes, want) in [
        (vec![off("a", 600, 299)], ""),
        (vec![off("a", 600, -9_000)], ""),
        (vec![off("a", 600, 300)], "ClockOff*the clock of node a is 10m ahead of that of the API server at own"),
        (vec![off("a", -600, 900), off("b", -600, 1)], "node a is 10m behind*node b"),
        (vec![off("lost", 600, 900)], ""),
    ] {
        let mut fixture = Fixture::new(nodes);
        fixture.lists(want).put(node("a", NodeWarnings::default())).put(node("b", NodeWarnings::default())).lists("");
    }

    let mut fixture = Fixture::new([off("a", 600, 900)]);
    fixture.facts.servers = vec![server("own"), ApiServerFacts { clock: Some((600, ago(900))), ..server("other") }];
    fixture.lists("the clock of the API server at other is 10m ahead*node a");
}

#[test]
fn a_certificate_counts_when_its_renewal_should_have_happened() {
    let site = |ingresses: &str| CertificateRole::OfSite {
        secret: "kube-system/tls".into(),
        host: "shop.example".into(),
        ingresses: ingresses.split_whitespace().map(str::to_owned).collect(),
    };

    let own = || CertificateRole::OfUser("shop/tls".into());
    // The total and the remaining lifetime are in days.
    for (role, validity, is_self_signed, failure, want) in [
        (own(), Some((365, 15)), false, None, ""),
        (own(), Some((365, 13)), true, None, "warning CertificateExpiring/Secret/shop/tls*expires at 2026-01-23"),
        (own(), Some((6, 2)), false, None, ""),
        (own(), Some((90, -1)), false, None, "critical*has expired at 2026-01-09"),
        (own(), Some((90, 400)), false, None, ""),
        (site("shop/web"), Some((90, 8)), false, None, ""),
        (site("shop/web"), Some((90, 7)), false, None, "Ingress/shop/web*has not renewed it*why ingress/web -n shop"),
        (site("shop/web"), Some((90, 29)), false, failure(9_000), ""),
        (site("shop/web"), Some((90, 22)), false, failure(1), "CertificateExpiring*its renewal fails: REASON"),
        (site("shop/web"), Some((365, 364)), true, None, ""),
        (site("shop/web"), Some((365, 364)), true, failure(899), ""),
        (site("shop/web"), Some((365, 364)), true, failure(900), "CertificateNotIssued*for shop.example: REASON"),
        (site("a/HTTPRoute/r"), None, false, failure(900), "NotIssued/HTTPRoute/a/r:*minictl why httproute/r -n a"),
        (site("bank/web shop/web"), None, false, failure(900), "CertificateNotIssued/Secret/kube-system/tls"),
        (CertificateRole::ClusterCa, Some((3_650, 91)), true, None, ""),
        (CertificateRole::ClusterCa, Some((3_650, 89)), true, None, "the cluster's CA expires"),
        (CertificateRole::StorePeer("/peer.crt".into()), Some((365, 13)), false, None, "in /peer.crt expires"),
    ] {
        let validity = validity.map(|(validity, rest)| CertificateValidity {
            start_s: NOW_S + (rest - validity) * DAY_S,
            end_s: NOW_S + rest * DAY_S,
            is_self_signed,
        });

        // Two hosts of an Ingress share their problem.
        let certificates = vec![CertificateFacts { role, validity, failure }; 2];
        let mut fixture = Fixture::with_facts(DataFacts { certificates, ..DataFacts::default() });
        fixture.lists(want).facts.certificates.clear();
        fixture.lists("");
    }

    for (name, want) in
        [("a", "CertificateExpiring/Node//a*has not renewed the node's client certificate"), ("lost", "")]
    {
        let warnings = NodeWarnings { login_end: Some(ago(-7 * DAY_S)), ..NodeWarnings::default() };
        Fixture::new([node(name, warnings)]).lists(want).put(node(name, NodeWarnings::default())).lists("");
    }
}

/// A cluster image with replicas on these nodes, whose condition `lack` has been false for `age_s`.
pub fn image(holders: &str, lack: &str, age_s: i64) -> ClusterImage {
    let mut image = ClusterImage::new("docker.io/library/web:1");
    let holders = holders.split_whitespace().map(str::to_owned).collect();
    image.status.versions.push(ImageVersion { id: "sha256:abc".into(), nodes: holders, ..ImageVersion::default() });
    let (r#type, status, message, last_transition_time) =
        (lack.into(), "False".into(), "REASON".into(), Some(ago(age_s)));
    image.status.conditions.push(Condition { r#type, status, message, last_transition_time, ..Condition::default() });
    image
}

#[test]
fn an_image_needs_two_copies_only_where_two_nodes_can_keep_them() {
    for (holders, lack, age_s, nodes, want) in [
        ("a b", "", 900, "a b", ""),
        ("a", REDUNDANT, 900, "a", ""),
        ("a", REDUNDANT, 900, "a agentless", ""),
        ("a", REDUNDANT, 900, "a cordoned", ""),
        ("a lost", REDUNDANT, 900, "a lost", ""),
        ("a", REDUNDANT, 899, "a b", ""),
        ("a", REDUNDANT, 900, "a b", "ImageLacksCopies*image docker.io/library/web:1 has too few copies: REASON"),
        ("", AVAILABLE, 900, "a", "critical ImageLost*not available: REASON*minictl image rm sha256:abc"),
        ("", AVAILABLE, -9_000, "a", ""),
        ("lost", AVAILABLE, 900, "a lost", ""),
    ] {
        let mut image = image(holders, lack, age_s);
        let mut fixture = Fixture::new([]);
        fixture.objects.0.clear();
        for name in nodes.split(' ') {
            fixture.put(node(name, NodeWarnings::default()));
        }
        fixture.put(image.to_object()).lists(want);
        image.status.conditions.clear();
        fixture.put(image.to_object()).lists("");
    }
}
