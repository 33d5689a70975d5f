//! Tests the search for failing routes and broken Services, and that `minictl why` uses the same words.

use std::cell::Cell;

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_gateway_rules::{
    endpoints::NO_ENDPOINTS,
    explain::{self, ExplanationInputs, RequestUrl},
    note::{Note, Stage},
};
use minipod_decisions::route_fault::{FaultEvidence, RouteFault};
use minipod_proto::{
    Kind, manifest,
    selector::LabelSelector,
    v1::{Document, FailingBackend, NodeWarnings, Time},
};
use minipod_routing::{
    gateway_api::{GROUP, Source},
    route::{Action, Canary, ExternalAuth, Forward, PathMatch, Route},
    table::{Backend, Row, Site, Wake},
    traffic::{FailureReason, FailureStreak, RequestCounts},
};

use crate::explain::{BACKEND, KEY, URL, World};

/// A healthy site whose Service selects its pod.
fn site() -> World {
    let mut world = World::healthy();
    put_service(&mut world, "a/web", "web", "8080");
    world
}

fn put_service(world: &mut World, key: &str, app: &str, target_port: &str) {
    let port = format!("{{port: 80, protocol: TCP, targetPort: {target_port}}}");
    world.put(Kind::Service, key, &format!("spec: {{selector: {{app: {app}}}, ports: [{port}]}}"));
}

fn put_deployment(world: &mut World, app: &str, replicas: u32) {
    let spec = format!("spec: {{replicas: {replicas}, template: {{metadata: {{labels: {{app: {app}}}}}}}}}");
    world.put(Kind::Deployment, &format!("a/{app}"), &spec);
}

/// Changes the site's Service so that it has no endpoints.
fn redirect_service(world: &mut World, app: &str, target_port: &str) {
    put_service(world, "a/web", app, target_port);
    world.endpoints(&[]);
    let note = Note::fatal(Stage::Endpoints, NO_ENDPOINTS, "no ready pod".to_owned());
    world.table.notes.insert(KEY.into(), vec![Note { backend: Some(BACKEND.into()), ..note }]);
}

fn faults(world: &World) -> Vec<RouteFault> {
    explain::faults(world, &world.table, Time::default())
}

/// The first cause, without the name of the site's rule.
fn first_cause(world: &World) -> String {
    faults(world)[0].cause.trim_start_matches("shop.example/cart: ").to_owned()
}

fn objects_of_url(world: &World, url: &str) -> Vec<String> {
    let facts = ExplanationInputs { view: world, table: &world.table, now: Time::default(), may_read: &|_, _| true };
    let trace = explain::url(&facts, &RequestUrl::parse(url).expect("a URL"));
    trace.objects.into_iter().map(|object| object.name).collect()
}

/// Lets the node report that the app of the site's rule responds with 500.
fn report_server_errors(world: &mut World) {
    let failing_backends = vec![FailingBackend {
        route: KEY.into(),
        rule: "shop.example/cart".into(),
        backend: BACKEND.into(),
        reason: FailureReason::ServerError.name().into(),
        http_status: 500,
        ..FailingBackend::default()
    }];
    let warnings = NodeWarnings { failing_backends, ..NodeWarnings::default() };
    world.node(|node| node.status_mut().warnings = Some(Box::new(warnings)));
}

fn reasons(world: &World) -> String {
    let lines = faults(world).into_iter().map(|fault| format!("{} {}", fault.object.kind, fault.reason));
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn a_broken_route_has_one_fault_in_the_words_of_its_first_wrong_step() {
    type Break = fn(&mut World);
    let cases: [(Break, &str); 5] = [
        (|world| world.reclass("ingressClassName: nginx"), "ClassMissing"),
        (|world| world.fatal(KEY, Stage::Service, Some(BACKEND), "no port 80"), "Test"),
        (|world| redirect_service(world, "web-v2", "8080"), "SelectorMatchesNothing"),
        (|world| redirect_service(world, "web", "https"), "TargetPortMissing"),
        (|world| world.policy("a/closed", "podSelector: {}"), "NetworkPolicyDenies"),
    ];

    for (damage, reason) in cases {
        let mut world = site();
        assert_eq!(reasons(&world), "");
        damage(&mut world);

        assert_eq!(reasons(&world), format!("Ingress {reason}"));
        let fault = faults(&world).remove(0);
        assert_eq!(fault.evidence, FaultEvidence::Configuration);
        for subject in [URL, KEY] {
            assert!(
                world.first_wrong(subject).contains(&first_cause(&world)),
                "{fault:?}: {}",
                world.first_wrong(subject)
            );
        }

        let facts =
            ExplanationInputs { view: &world, table: &world.table, now: Time::default(), may_read: &|_, _| true };
        assert_eq!(explain::url(&facts, &RequestUrl::parse(URL).expect("a URL")).objects, [fault.object]);
    }
}

#[test]
fn zero_replicas_an_open_policy_and_another_controller_are_no_faults() {
    let mut world = site();
    world.policy("a/open", "podSelector: {}, ingress: [{}]");
    assert_eq!(reasons(&world), "");

    put_deployment(&mut world, "spare", 0);
    redirect_service(&mut world, "spare", "8080");
    assert_eq!(reasons(&world), "");

    put_deployment(&mut world, "spare", 1);
    let fault = faults(&world).remove(0);
    assert_eq!((fault.evidence, fault.workloads[0].name.as_str()), (FaultEvidence::NoReadyPod, "spare"));

    world.put(Kind::IngressClass, "other", "spec: {controller: example.org/other}");
    world.reclass("ingressClassName: other");
    assert_eq!(reasons(&world), "");
}

#[test]
fn a_service_without_a_route_has_its_own_fault() {
    let mut world = site();
    put_deployment(&mut world, "spare", 0);
    for (app, target_port, want) in [
        ("web", "9999", ""),
        ("spare", "http", ""),
        ("typo", "8080", "Service SelectorMatchesNothing"),
        ("web", "metrics", "Service TargetPortMissing"),
    ] {
        put_service(&mut world, "a/internal", app, target_port);
        assert_eq!(reasons(&world), want, "{app}:{target_port}");
    }
}

#[test]
fn refused_connections_name_the_target_port_and_the_declared_ports() {
    let mut world = site();
    world.endpoints(&["10.0.0.5:3000"]);
    let streak = FailureStreak {
        source: KEY.into(),
        rule: "shop.example/cart".into(),
        backend: BACKEND.into(),
        reason: FailureReason::ConnectionRefused,
        status: 502,
        failures: 1,
        affects_whole_rule: true,
        ..FailureStreak::default()
    };
    let failing_backends = vec![FailingBackend {
        route: KEY.into(),
        rule: streak.rule.clone(),
        backend: BACKEND.into(),
        reason: streak.reason.name().into(),
        http_status: 502,
        ..FailingBackend::default()
    }];
    world.node(|node| {
        node.status_mut().warnings = Some(Box::new(NodeWarnings { failing_backends, ..Default::default() }))
    });

    assert_eq!(reasons(&world), "Ingress ConnectionRefused");
    let cause = faults(&world).remove(0).cause;
    assert!(cause.ends_with("refused the connection at targetPort 3000; they declare 8080 (http)"), "{cause}");

    let facts = ExplanationInputs { view: &world, table: &world.table, now: Time::default(), may_read: &|_, _| true };
    let minutes = [RequestCounts { requests: 1, server_errors: 1, ..RequestCounts::default() }];
    let steps = explain::responses(&facts, &minutes, vec![&streak]);
    assert!(explain::url(&facts, &RequestUrl::parse(URL).expect("a URL")).rules[0].covers(&streak));
    assert!(steps[0].is_wrong && steps[0].text.starts_with(&cause) && steps[1].text.contains("1 got 5xx"), "{steps:?}");

    let odd_path = FailureStreak { affects_whole_rule: false, ..streak };
    assert!(explain::responses(&facts, &minutes, vec![&odd_path]).iter().all(|step| !step.is_wrong));

    world.policy("a/closed", "podSelector: {}");
    assert_eq!(reasons(&world), "Ingress NetworkPolicyDenies", "an earlier step is the better cause");
}

#[test]
fn a_broken_rule_neither_hides_nor_explains_another_rule() {
    let mut world = site();
    let action = Action::Forward(Box::new(Forward { backend: "a/gone:80".into(), ..Forward::default() }));
    let route = Route { source: KEY.into(), path: PathMatch::Prefix("/legacy".into()), action, ..Route::default() };
    world.row(&Row::Site(Site { host: "old.example".into(), routes: vec![route], ..Site::default() }));
    world.fatal(KEY, Stage::Service, Some("a/gone:80"), "no Service");
    assert_eq!(objects_of_url(&world, "http://old.example/legacy"), ["shop"]);
    assert!(objects_of_url(&world, "http://shop.example/cart").is_empty());

    report_server_errors(&mut world);
    assert_eq!(objects_of_url(&world, "http://shop.example/cart"), ["shop"]);
    assert_eq!(
        Vec::from_iter(faults(&world).into_iter().map(|fault| fault.cause)),
        [
            "old.example/legacy: no Service",
            "requests for shop.example/cart get 500: the pods of the Service a/web send this error themselves"
        ]
    );
}

#[test]
fn the_fault_of_an_auth_server_names_the_annotation() {
    let mut world = site();
    let auth = ExternalAuth { backend: "a/gone:80".into(), ..ExternalAuth::default() };
    world.route(|route| route.guards.external = Some(auth));
    world.fatal(KEY, Stage::Service, Some("a/gone:80"), "no Service");

    assert_eq!(faults(&world)[0].cause, "the auth server (auth-url) of shop.example/cart: no Service");
}

#[test]
fn abandoned_requests_are_not_shown_as_successes() {
    let world = site();
    let facts = ExplanationInputs { view: &world, table: &world.table, now: Time::default(), may_read: &|_, _| true };
    for (abandoned, want) in [(0, "(0 got 4xx, 0 got 5xx)"), (6, "(0 got 4xx, 0 got 5xx, 6 got no response)")] {
        let minutes = [RequestCounts { requests: 6, abandoned, ..RequestCounts::default() }];
        let step = explain::responses(&facts, &minutes, Vec::new()).remove(0);
        assert!(step.text.contains(want) && step.is_warning == (abandoned > 0), "{step:?}");
    }
}

#[test]
fn an_address_shows_a_controller_that_needs_no_ingress_class() {
    let mut world = site();
    for (addresses, want) in [("", "Ingress ClassMissing"), ("{ip: 192.0.2.1}", "")] {
        let yaml = format!("spec: {{ingressClassName: gce}}\nstatus: {{loadBalancer: {{ingress: [{addresses}]}}}}");
        world.put(Kind::Ingress, "a/cloud", &yaml);
        assert_eq!(reasons(&world), want);
    }
}

#[test]
fn a_canary_has_a_fault_only_if_requests_can_reach_it() {
    for (weight, header, want) in [(0, None, ""), (10, None, "Ingress Test"), (0, Some("beta"), "Ingress Test")] {
        let mut world = site();
        world.fatal("a/canary", Stage::Service, Some("a/gone:80"), "no Service");
        world.route(|route| {
            let Action::Forward(forward) = &mut route.action else { panic!("not a forward") };
            forward.canary = Some(Canary {
                source: "a/canary".into(),
                backend: "a/gone:80".into(),
                header: header.map(str::to_owned),
                weight,
                total: 100,
                ..Canary::default()
            });
        });

        assert_eq!(reasons(&world), want);
        assert_eq!(world.first_wrong(URL).is_empty(), want.is_empty());
    }
}

const SLEEPING_WIKI: &str = "
metadata: {annotations: {minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: Stop}}
spec: {replicas: 1, template: {metadata: {labels: {app: wiki}}, spec: {containers: [{name: c}]}}}
status: {conditions: [{type: Sleeping, status: 'True', reason: Stopped, lastTransitionTime: '2027-01-01T00:00:00Z'}]}";

#[test]
fn an_app_that_scales_to_zero_has_a_fault_if_it_is_unready_fails_requests_or_may_not_be_woken() {
    let mut world = site();
    let wake = Wake { address: "10.43.0.9:80".parse().expect("an address"), timeout_s: 60 };
    world.row(&Row::Backend(Backend { name: BACKEND.into(), wake: Some(wake), ..Backend::default() }));
    let service =
        "spec: {clusterIP: 10.43.0.9, selector: {app: wiki}, ports: [{port: 80, protocol: TCP, targetPort: 80}]}";
    world.put(Kind::Service, "a/web", service);
    put_deployment(&mut world, "wiki", 1);
    report_server_errors(&mut world);
    assert_eq!(reasons(&world), "Ingress NoEndpoints");
    let fault = faults(&world).remove(0);
    assert_eq!((fault.evidence, fault.workloads[0].name.as_str()), (FaultEvidence::NoReadyPod, "wiki"));

    world.put(Kind::Deployment, "a/wiki", SLEEPING_WIKI);
    assert_eq!(reasons(&world), "Ingress ServerError", "sleep repairs nothing");
    world.node(|_| {});
    assert_eq!(reasons(&world), "");

    world.policy("a/closed", "podSelector: {}");
    assert_eq!(reasons(&world), "Ingress NetworkPolicyDenies");
    assert!(world.first_wrong(URL).contains(&first_cause(&world)));
}

/// Counts the Deployments that are listed.
struct CountingView<'a>(&'a World, Cell<usize>);

impl ClusterView for CountingView<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(kind, key)
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let objects = self.0.select(kind, namespace, labels);
        if kind == Kind::Deployment {
            self.1.set(self.1.get() + objects.len());
        }
        objects
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.0.dependents(uid)
    }
}

#[test]
fn the_workloads_of_many_sleeping_sites_are_listed_once() {
    let mut world = site();
    for number in 0..20 {
        let app = format!("wiki-{number}");
        let key = format!("a/{app}");
        let wake = Wake { address: "10.43.0.9:80".parse().expect("an address"), timeout_s: 60 };
        world.row(&Row::Backend(Backend { name: format!("{key}:80"), wake: Some(wake), ..Backend::default() }));
        world.put(Kind::Deployment, &key, &SLEEPING_WIKI.replace("wiki", &app));
        put_service(&mut world, &key, &app, "80");
    }

    let view = CountingView(&world, Cell::new(0));
    assert_eq!(explain::faults(&view, &world.table, Time::default()), []);
    assert_eq!(view.1.get(), 20);
}

const ROUTE: &str = "a/HTTPRoute/web";

/// Stores the Gateway API object `NAMESPACE/KIND/NAME`.
fn put_api_object(world: &mut World, source: &str, spec: &str) {
    let Source { kind, namespace, name } = Source::parse(source).expect("a source");
    let mut document =
        Document { kind: kind.name().into(), collection: format!("{GROUP}/{}/", kind.plural()), ..Document::default() };
    document.meta_mut().namespace = namespace;
    document.meta_mut().name = name;
    document.set_content(manifest::parse_value(&format!("spec: {{{spec}}}")).expect("YAML"));
    world.store(document.into());
}

#[test]
fn a_route_without_a_controller_has_a_fault_that_reveals_no_other_namespace() {
    let mut world = site();
    put_api_object(&mut world, "/GatewayClass/other", "controllerName: example.org/other");
    put_api_object(&mut world, "a/Gateway/foreign", "gatewayClassName: other");
    put_api_object(&mut world, "a/Gateway/classless", "gatewayClassName: typo");
    put_api_object(&mut world, "b/Gateway/classless", "gatewayClassName: typo");

    for (parents, want, cause) in [
        ("{name: gone}", "HTTPRoute GatewayMissing", "there is no Gateway a/gone"),
        ("{name: classless}", "HTTPRoute ClassMissing", "typo"),
        ("{namespace: b, name: classless}", "HTTPRoute GatewayMissing", "there is no Gateway b/classless"),
        ("{name: foreign}", "", ""),
        ("{name: gone}, {name: foreign}", "", ""),
        ("{group: '', kind: Service, name: web}", "", ""),
    ] {
        put_api_object(&mut world, ROUTE, &format!("parentRefs: [{parents}]"));

        assert_eq!(reasons(&world), want, "{parents}");
        assert!(faults(&world).iter().all(|fault| fault.cause.contains(cause)), "{:?}", faults(&world));
    }
}

#[test]
fn a_rejected_listener_or_rule_is_the_fault_of_its_own_object() {
    let mut world = site();
    world.fatal("/GatewayClass/minipod", Stage::Listener, None, "invalid parameters");
    world.fatal("a/Gateway/main", Stage::Listener, None, "unknown protocol");
    world.fatal(ROUTE, Stage::Service, Some(BACKEND), "no port 80");
    assert_eq!(reasons(&world), "Gateway Test, HTTPRoute Test");

    let fault = faults(&world).remove(1);
    assert_eq!([&fault.object.name, &fault.cause, &fault.workloads[0].name], ["web", "no port 80", "web-1"]);
}
