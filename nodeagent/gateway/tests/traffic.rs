//! Tests of the request history and the failure streaks of the gateway (the node's ingress proxy).

use minipod_routing::{
    control::GatewayQuery,
    route::Forward,
    table::{self, Row, Wake},
    traffic::{FailureStreak, GatewayTraffic, RequestCounts},
};

use crate::support::{backend::*, client::*, *};

/// The rules that fail as a whole.
async fn failing(gateway: &Gateway) -> String {
    let streaks: Vec<FailureStreak> =
        serde_json::from_str(&gateway.control(&GatewayQuery::FailureStreaks).await).expect("streaks");
    let lines = streaks.iter().filter(|streak| streak.affects_whole_rule).map(|streak| {
        format!("{} {} {} {} x{}", streak.rule, streak.backend, streak.reason.name(), streak.status, streak.failures)
    });
    lines.collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn a_broken_rule_of_a_busy_ingress_shows_until_its_backend_changes() {
    let backend = Backend::start("a");
    let closed = bound();
    let routes = [route("/api", Forward { backend: "api".into(), ..web() }), route("/", web())];
    let mut rows = shop(routes, &[backend.address]);
    rows.push(endpoints("api", &[closed.local_addr().expect("a port")]));
    let gateway = Gateway::start(&rows).await;
    for path in ["/api/a", "/", "/api/a", "/"] {
        gateway.fetch(get(path)).await;
    }

    gateway.change(&rows, "").await;
    assert_eq!(failing(&gateway).await, "shop.test/api api ConnectionRefused 502 x2");

    let Row::Backend(api) = &mut rows[2] else { panic!("not a backend") };
    api.policy_digest = Some(7);
    gateway.change(&rows, "").await;
    assert_eq!(failing(&gateway).await, "", "a new NetworkPolicy may be the repair");

    gateway.fetch(get("/api")).await;
    assert_ne!(failing(&gateway).await, "");
    rows[2] = endpoints("api", &[]);
    gateway.change(&rows, "").await;
    assert_eq!(gateway.fetch(get("/api")).await.status, 503);
    assert_eq!(failing(&gateway).await, "", "only the API server knows whether the app is scaled to zero");
}

#[tokio::test]
async fn an_apps_errors_are_counted_and_a_success_ends_their_streak() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    for (path, status, want) in
        [("/missing", 404, ""), ("/odd", 500, ""), ("/", 500, "shop.test/ web ServerError 500 x2"), ("/", 200, "")]
    {
        gateway.fetch(get(path).header("status-from-a", status)).await;
        assert_eq!(failing(&gateway).await, want, "{path}");
    }

    for (prefix, want) in [("team/", [4, 1, 2]), ("other/", [0, 0, 0])] {
        let json = gateway.control(&GatewayQuery::Traffic { prefix: prefix.into() }).await;
        let traffic: GatewayTraffic = serde_json::from_str(&json).expect("a report");
        let mut total = RequestCounts::default();
        for (_, counts) in traffic.routes.iter().flat_map(|route| &route.minutes) {
            total.merge(counts);
        }
        assert_eq!([total.requests, total.client_errors, total.server_errors], want);
    }
}

#[tokio::test]
async fn a_streak_survives_scaling_to_zero_until_a_success_or_a_change_of_the_service() {
    let [service, backend] = ["service", "a"].map(Backend::start);
    let awake = shop([route("/", web())], &[backend.address]);
    let asleep = |service_digest| {
        let wake = Some(Wake { address: service.address, timeout_s: 1 });
        let row = table::Backend { name: web().backend, wake, service_digest, ..table::Backend::default() };
        [site(HOST, [route("/", web())]), Row::Backend(row)]
    };

    let gateway = Gateway::start(&awake).await;
    gateway.fetch(get("/").header("status-from-a", 500)).await;
    gateway.change(&asleep(None), "").await;
    assert_eq!(failing(&gateway).await, "shop.test/ web ServerError 500 x1");
    assert_eq!(count(&service.counts.connections), 0, "a report wakes nothing");

    assert_eq!(gateway.fetch(get("/")).await.status, 503);
    gateway.change(&awake, "").await;
    assert_eq!(failing(&gateway).await, "shop.test/ web WakeTimeout 503 x2");

    gateway.fetch(get("/")).await;
    gateway.change(&asleep(None), "").await;
    assert_eq!(failing(&gateway).await, "");

    gateway.fetch(get("/")).await;
    assert_eq!(failing(&gateway).await, "shop.test/ web WakeTimeout 503 x1");
    gateway.change(&asleep(Some(7)), "").await;
    assert_eq!(failing(&gateway).await, "", "another targetPort may be the repair");
}
