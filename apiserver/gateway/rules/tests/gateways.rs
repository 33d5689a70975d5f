//! Tests Gateways and their routes: conditions, precedence, and isolation between tenants (teams). A *shared* Gateway
//! serves on the nodes' ports 80 and 443 alongside the Ingresses. An *inner port* is the target port on the proxies
//! that is allocated for a Gateway port.

use std::{borrow::Cow, collections::BTreeMap, net::Ipv4Addr};

use minipod_api_types::{KindContent, Service, service_traffic};
use minipod_apiserver_gateway_rules::gateway_api::{
    ApiObject,
    inner_ports::InnerPorts,
    service::{Cluster, LoadBalancerProvider, NodeGateway, name_for},
    status::GatewayApiStatus,
};
use minipod_apiserver_gateway_rules::objects::BackendService;
use minipod_proto::{
    manifest,
    v1::{ObjectMeta, Time},
};
use minipod_routing::{
    conditions::Request,
    gateway_api::{ApiKind, Port, Source},
    matching::{Matcher, RouteMatch},
    route::Action,
    table::Row,
};
use serde_json::{Value as Json, json};

use crate::world::{Pairs, Table, World, map, spec};

const HTTP: &str = "{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}";
const PARENT: &str = "parentRefs: [{namespace: edge, name: main}]";

fn source(text: &str) -> Source {
    Source::parse(text).expect("a source")
}

impl World {
    /// The class, the Gateway `edge/main` with these listeners, and the Services `one` and `two` of two teams.
    pub fn with_gateway(listeners: &[&str]) -> World {
        let mut world = World::default();
        world.put("/GatewayClass/minipod", "controllerName: minipod.dev/gateway");
        world.put("edge/Gateway/main", &format!("gatewayClassName: minipod, listeners: [{}]", listeners.join(", ")));
        for key in ["a/one", "a/two", "b/one"] {
            world.stored.services.insert(key.to_owned(), json!({"spec": {"ports": [{"port": 80}]}}));
        }
        world
    }

    /// Adds the newest object.
    fn put(&mut self, text: &str, spec: &str) -> &mut World {
        let Source { kind, namespace, name } = source(text);
        let creation_timestamp = Some(Time::from_unix(self.api_objects.len() as i64, 0));
        let uid = text.replace('/', "-");
        let meta = ObjectMeta { namespace, name, uid, generation: 1, creation_timestamp, ..ObjectMeta::default() };
        let content = manifest::parse_value(&format!("{{spec: {{{spec}}}}}")).expect("YAML").to_string();
        self.api_objects.retain(|object| object.source != source(text));
        self.api_objects.push(ApiObject::read(kind, &meta, &content));
        self
    }

    pub fn route(&mut self, text: &str, more: &str, rules: &[&str]) -> &mut World {
        self.put(text, &format!("{PARENT}, rules: [{}], {more}", rules.join(", ")))
    }

    fn object(&self, text: &str) -> &ApiObject {
        self.api_objects.iter().find(|object| object.source == source(text)).expect("the object")
    }

    fn status(&mut self, text: &str) -> Json {
        let table = self.table();
        let object = self.object(text);
        json!(match table.outcome.gateways.get(&object.source) {
            Some(gateway) =>
                GatewayApiStatus::default().next_of_gateway(object, gateway, Ok(vec!["192.0.2.1".into()]), "now"),
            None => GatewayApiStatus::default().next(object, &table.outcome, "now"),
        })
    }

    /// The reasons of the conditions at a JSON pointer, separated by spaces.
    fn reasons(&mut self, text: &str, pointer: &str) -> String {
        let status = self.status(text);
        let conditions = status.pointer(&format!("{pointer}/conditions")).and_then(Json::as_array);
        conditions.into_iter().flatten().filter_map(|it| it["reason"].as_str()).collect::<Vec<_>>().join(" ")
    }
}

fn to(service: &str, matches: &str) -> String {
    format!("{{matches: [{matches}], backendRefs: [{{name: {service}, port: 80}}]}}")
}

impl Table {
    fn port(&self, name: &str) -> Option<&Port> {
        if let Row::Port(port) = self.rows.get(&format!("port/{name}"))? { Some(port) } else { None }
    }

    /// The backend or the status for `METHOD HOST/PATH?QUERY` at port 80 of `edge/main`.
    fn through_gateway(&self, line: &str, headers: Pairs<'_>) -> String {
        let (method, url) = line.split_once(' ').expect("a method");
        let (host, rest) = url.split_at(url.find('/').expect("a path"));
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let header = |name: &str| headers.iter().find(|(own, _)| *own == name).map(|(_, value)| Cow::from(*value));
        let request = Request { method, path, query, header: &header };
        let listener = self.port("edge/main:80").and_then(|port| port.listener(host));
        let mut sites = listener.into_iter().flat_map(|it| it.sites(host)).filter_map(|name| self.site(&name));
        let action = sites.find_map(|site| match Matcher::new(&site.routes).expect("patterns").choose_for(&request) {
            RouteMatch::Route(index) => Some(&site.routes[index].action),
            _ => None,
        });

        match action {
            Some(Action::Forward(forward)) => forward.backend.clone(),
            Some(Action::Fail { status, .. }) => status.to_string(),
            Some(other) => format!("{other:?}"),
            None => "404".to_owned(),
        }
    }
}

#[test]
fn the_precedence_is_host_path_method_headers_query_and_age() {
    let mut world = World::with_gateway(&[HTTP]);
    world.route(
        "b/HTTPRoute/old",
        "",
        &[&to("one", "{path: {value: /tie}}, {path: {type: Exact, value: /host/long}}")],
    );
    world.route("a/HTTPRoute/all", "", &[&to("one", "")]);

    let matches = [
        "{path: {value: /tie}}",
        "{method: PUT}",
        "{headers: [{name: Version, value: two}, {name: version, value: ignored}]}",
        "{queryParams: [{name: v, type: RegularExpression, value: '[0-9]+'}]}",
        "{path: {type: RegularExpression, value: '/Item/[a-z]+'}}",
    ];
    world.route("a/HTTPRoute/special", "", &[&to("two", &matches.join(", "))]);
    world.route("a/HTTPRoute/named", "hostnames: ['*.example']", &[&to("two", "{path: {value: /host}}")]);
    world.route("a/GRPCRoute/calls", "", &[&to("two", "{method: {method: Get}}")]);

    let table = world.table();
    let first = "a/one:80";
    let second = "a/two:80";
    let of_b = "b/one:80";
    for (line, headers, want) in [
        ("GET any/", &[][..], first),
        ("GET any/tie/x", &[], of_b),
        ("PUT any/", &[], second),
        ("PUT any/tie", &[], of_b),
        ("GET any/", &[("version", "two")], second),
        ("GET any/?v=12", &[], second),
        ("GET any/?v=12a", &[], first),
        ("GET any/Item/x", &[], second),
        ("GET any/item/x", &[], first),
        ("GET any/Item/x/y", &[], first),
        ("GET any/host/long", &[], of_b),
        ("GET x.y.example/host/long", &[], second),
        ("GET x.y.example/other", &[], first),
        ("POST any/shop.Cart/Get", &[("content-type", "application/grpc+proto")], second),
        ("POST any/shop.Cart/Get", &[], first),
    ] {
        assert_eq!(table.through_gateway(line, headers), want, "{line} {headers:?}");
    }
}

#[test]
fn a_listener_takes_only_the_routes_that_it_allows() {
    let selected = "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {name: a}}}}";
    let for_a = format!("{{name: a, port: 80, protocol: HTTP, hostname: '*.example', {selected}}}");
    let mut world = World::with_gateway(&[&for_a, "{name: own, port: 80, protocol: HTTP}"]);
    let rule = to("one", "");
    for (route, more, want) in [
        ("a/HTTPRoute/r", "hostnames: [x.example, other.test]", "Accepted"),
        ("b/HTTPRoute/r", "hostnames: [x.example]", "NotAllowedByListeners"),
        ("a/TLSRoute/r", "", "NotAllowedByListeners"),
        ("a/GRPCRoute/r", "hostnames: [example]", "NoMatchingListenerHostname"),
    ] {
        assert_eq!(world.route(route, more, &[&rule]).reasons(route, "/parents/0"), format!("{want} ResolvedRefs"));
    }

    world.put("a/HTTPRoute/lost", "parentRefs: [{namespace: edge, name: main, port: 81}, {name: foreign}]");
    assert_eq!(world.reasons("a/HTTPRoute/lost", "/parents/0"), "NoMatchingParent ResolvedRefs");
    assert_eq!(world.reasons("a/HTTPRoute/lost", "/parents/1"), "");

    let listeners = world.status("edge/Gateway/main")["listeners"].clone();
    assert_eq!([0, 1].map(|index| listeners[index]["attachedRoutes"].as_u64()), [Some(1), Some(0)]);
    let table = world.table();
    let responses =
        ["GET x.example/", "GET y.example/", "GET other.test/"].map(|line| table.through_gateway(line, &[]));
    assert_eq!(responses, ["a/one:80", "404", "404"]);
}

#[test]
fn a_service_or_a_secret_of_another_team_needs_its_grant() {
    let https = "{name: tls, port: 443, protocol: HTTPS, tls: {certificateRefs: [{namespace: b, name: key}]}}";
    let mut world = World::with_gateway(&[HTTP, https]);
    let made = rcgen::generate_simple_self_signed(["b.example".to_owned()]).expect("a certificate");
    let secret = map(&[("tls.crt", &made.cert.pem()), ("tls.key", &made.signing_key.serialize_pem())]);
    world.stored.secrets.insert("b/key".into(), secret);
    world.route("a/HTTPRoute/r", "", &["{backendRefs: [{namespace: b, name: one, port: 80}]}"]);
    let grant = |kind: &str, from: &str, to: &str| {
        format!("from: [{{group: gateway.networking.k8s.io, kind: {kind}, namespace: {from}}}], to: [{{{to}}}]")
    };
    world.put("a/ReferenceGrant/own", &grant("HTTPRoute", "a", "kind: Service"));
    world.put("b/ReferenceGrant/other-kind", &grant("GRPCRoute", "a", "kind: Service"));
    world.put("b/ReferenceGrant/other-name", &grant("HTTPRoute", "a", "kind: Service, name: two"));
    world.put("b/ReferenceGrant/other-team", &grant("Gateway", "a", "kind: Secret"));
    assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), "Accepted RefNotPermitted");
    assert_eq!(world.reasons("edge/Gateway/main", "/listeners/1"), "Accepted Invalid RefNotPermitted NoConflicts");
    let table = world.table();
    assert_eq!(table.through_gateway("GET any/", &[]), "500");
    assert!(table.decision.backends.is_empty() && !table.rows.contains_key("certificate/b/key"));

    world.put("b/ReferenceGrant/service", &grant("HTTPRoute", "a", "kind: Service, name: one"));
    world.put("b/ReferenceGrant/secret", &grant("Gateway", "edge", "kind: Secret"));
    let table = world.table();
    assert_eq!(table.through_gateway("GET any/", &[]), "b/one:80");
    assert_eq!(table.port("edge/main:443").expect("the port").listeners[0].certificates, ["b/key"]);
    world.put("b/BackendTLSPolicy/checked", "targetRefs: [{kind: Service, name: one}]");
    assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), "Accepted UnsupportedProtocol");
}

#[test]
fn requests_for_an_unsupported_rule_do_not_fall_through() {
    let header = |name: &str, value: &str| {
        format!(
            "{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{{name: {name}, value: \"{value}\"}}]}}}}"
        )
    };

    let partly = "Accepted ResolvedRefs UnsupportedValue";
    for (filter, want) in [
        ("{type: ExtensionRef}".to_owned(), "Accepted InvalidKind"),
        ("{type: ExternalAuth}".to_owned(), partly),
        (header("Content-Length", "1"), partly),
        (header("a", "b\\r\\nc: d"), partly),
    ] {
        let rule = format!(
            "{{matches: [{{path: {{value: /admin}}}}], filters: [{filter}], backendRefs: [{{name: two, port: 80}}]}}"
        );
        let mut world = World::with_gateway(&[HTTP]);
        world.route("a/HTTPRoute/r", "", &[&rule, &to("one", "")]);
        assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), want, "{filter}");
        let table = world.table();
        assert_eq!(["GET a/admin/x", "GET a/"].map(|line| table.through_gateway(line, &[])), ["500", "a/one:80"]);
    }

    let mut world = World::with_gateway(&[HTTP]);
    let rules = ["{filters: [{type: RequestMirror}]}", "{matches: [{path: {type: RegularExpression, value: '('}}]}"];
    let messages = world.route("a/HTTPRoute/r", "", &rules).status("a/HTTPRoute/r").to_string();
    assert!(messages.contains("spec.rules[0]: ") && messages.contains("spec.rules[1].matches: "), "{messages}");

    for pattern in ["a)|(b", "(?=a)", "(a{999}){999}"] {
        let mut world = World::with_gateway(&[HTTP]);
        world.route(
            "a/HTTPRoute/r",
            "",
            &[&to("two", &format!("{{path: {{type: RegularExpression, value: '{pattern}'}}}}"))],
        );
        world.route("b/HTTPRoute/r", "", &[&to("one", "")]);
        assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), "UnsupportedValue ResolvedRefs", "{pattern}");
        assert_eq!(world.table().through_gateway("GET a/b", &[]), "b/one:80");
    }
}

#[test]
fn a_listener_that_is_not_safe_gets_no_port() {
    let passthrough = "{name: tls, port: 80, protocol: TLS, tls: {mode: Passthrough}}";
    let other = "{name: other, port: 81, protocol: HTTP}";
    let mut world = World::with_gateway(&[HTTP, passthrough, other, "{name: udp, port: 53, protocol: UDP}"]);
    assert_eq!(world.reasons("edge/Gateway/main", ""), "ListenersNotValid Programmed");
    assert_eq!(
        world.reasons("edge/Gateway/main", "/listeners/0"),
        "ProtocolConflict Invalid ResolvedRefs ProtocolConflict"
    );
    let ports: Vec<String> = world.table().rows.into_keys().filter(|key| key.starts_with("port/")).collect();
    assert_eq!(ports, ["port/edge/main:81"]);

    let checked = "tls: {frontend: {default: {validation: {}}}}, listeners: [{name: a, port: 443, protocol: HTTPS}]";
    world.put("edge/Gateway/main", &format!("gatewayClassName: minipod, {checked}"));
    assert_eq!(world.reasons("edge/Gateway/main", ""), "ListenersNotValid Invalid");
    assert!(world.table().rows.is_empty(), "no node needs a gateway");
}

#[test]
fn a_shared_gateway_and_the_ingresses_do_not_take_each_others_hosts() {
    let https = "{name: tls, port: 443, protocol: HTTPS, allowedRoutes: {namespaces: {from: All}}}";
    let mut world = World::with_gateway(&[HTTP, https]);
    world.add("b/old", &[], &spec(&["old.example/ Prefix one"])).table();
    world.route("a/HTTPRoute/r", "hostnames: [old.example, new.example]", &[&to("one", "")]);
    assert!(world.table().site("new.example").is_none(), "the administrator has not named the Gateway");

    world.settings = map(&[("shared-gateways", "edge/main")]);
    world.table();
    let table = world.add("b/new", &[], &spec(&["new.example/ Prefix one"])).table();
    let gateways = ["old.example", "new.example"].map(|host| table.site(host).expect("a site").gateway.as_deref());
    assert_eq!(gateways, [None, Some("edge/main")]);
    assert_eq!([table.reasons("a/HTTPRoute/r"), table.reasons("b/new")], [["HostTaken!"], ["HostTaken!"]]);
    assert_eq!(table.decision.uncertified_hosts["new.example"], ["a/HTTPRoute/r".to_owned()].into());
    assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), "Accepted ResolvedRefs HostTaken");

    world.records.insert("_.edge.example".into(), "edge".into());
    world.add("edge/all", &[], &spec(&["*.edge.example/ Prefix one"]));
    let table = world.route("a/HTTPRoute/r", "hostnames: [admin.edge.example]", &[&to("one", "")]).table();
    assert_eq!(table.answer("admin.edge.example/"), "edge/one");

    let aliases = [("server-alias", "*.edge.example, second"), ("from-to-www-redirect", "true")];
    world.add("edge/all", &aliases, &spec(&["first/ Prefix one"]));
    let hosts = "hostnames: [admin.edge.example, second, www.first]";
    let table = world.route("a/HTTPRoute/r", hosts, &[&to("one", "")]).table();
    table.expect(&[("admin.edge.example/", "edge/one"), ("second/", "edge/one")]);
    assert_eq!(table.reasons("a/HTTPRoute/r"), ["HostTaken!"; 3]);
}

#[test]
fn routes_are_bounded_and_cannot_break_those_of_another_tenant() {
    let large = |count: usize| {
        let filter = format!(
            "{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{{name: a, value: {}}}]}}}}",
            "b".repeat(4_000)
        );
        let backends = vec!["{name: one, port: 80}"; 16].join(", ");
        format!("{{matches: [{}], filters: [{filter}], backendRefs: [{backends}]}}", vec!["{}"; count].join(", "))
    };
    let mut world = World::with_gateway(&[HTTP]);
    world.route("a/HTTPRoute/huge", "", &[&large(64)]);
    assert_eq!(world.reasons("a/HTTPRoute/huge", "/parents/0"), "UnsupportedValue ResolvedRefs");

    world.route("a/HTTPRoute/large", "hostnames: [full.example]", &[&large(25)]);
    world.route("b/HTTPRoute/r", "hostnames: [full.example, own.example]", &[&large(10)]);
    assert_eq!(world.reasons("b/HTTPRoute/r", "/parents/0"), "Accepted ResolvedRefs UnsupportedValue");
    let table = world.table();
    let routes = |host: &str| table.site(&format!("edge/main/http/{host}")).map(|site| site.routes.len());
    assert_eq!(["", "full.example", "own.example"].map(routes), [None, Some(25), Some(10)]);
}

#[test]
fn a_new_gateway_does_not_get_the_inner_port_of_a_deleted_one() {
    let mut world = World::with_gateway(&[HTTP]);
    let inner = |world: &mut World, name: &str| world.table().port(name).map(|port| port.inner);
    let first = inner(&mut world, "edge/main:80").expect("a port");
    let spec = format!("gatewayClassName: minipod, listeners: [{HTTP}]");
    world.put("a/Gateway/second", &spec);
    assert_eq!(inner(&mut world, "edge/main:80"), Some(first));

    world.api_objects.retain(|object| object.source.kind != ApiKind::Gateway);
    assert!(world.table().rows.is_empty());
    assert_eq!(inner(world.put("b/Gateway/third", &spec), "b/third:80"), Some(first + 2));

    world.inner_ports = InnerPorts::after([first + 2, 80].into_iter());
    assert_eq!(inner(&mut world, "b/third:80"), Some(first + 3), "the records are lost");
}

#[test]
fn the_service_of_a_gateway_is_repaired_and_no_other_is_taken() {
    let mut world = World::with_gateway(&[HTTP]);
    let table = world.table();
    let gateway = &table.outcome.gateways[&source("edge/Gateway/main")];
    let on = |node, is_ready| NodeGateway { node, address: Ipv4Addr::new(10, 0, 0, 2), is_ready };
    let gateways = [on("a", true), on("b", false)];
    let cluster = Cluster {
        inner_ports: &world.inner_ports,
        balancer: LoadBalancerProvider::Absent,
        gateways: &gateways,
        shared_addresses: &[],
    };
    let first = gateway.plan(&cluster, None, None);
    assert_eq!(first.addresses.map_err(|problem| problem.reason), Err("Pending"));
    let mut service = first.service.expect("a Service");
    let slice = first.slice.expect("a slice");
    let mut json = service.to_json();
    json["spec"]["clusterIP"] = "10.43.0.9".into();
    service.set_content(json.clone());
    let settled = gateway.plan(&cluster, Some(&service), Some(&slice));
    assert_eq!((settled.service, settled.slice, settled.addresses), (None, None, Ok(vec!["10.43.0.9".to_owned()])));
    assert_eq!(slice.to_json()["endpoints"].as_array().map(Vec::len), Some(1));
    let silent = gateway.plan(&Cluster { gateways: &[on("a", false)], ..cluster }, Some(&service), Some(&slice));
    assert_eq!((silent.slice, silent.addresses.is_ok()), (None, false), "the last gateway stays an endpoint");

    let mut changed = service.clone();
    json["spec"]["ports"][0]["targetPort"] = 10_001.into();
    json["spec"]["selector"] = json!({"app": "other"});
    changed.set_content(json);
    assert_eq!(gateway.plan(&cluster, Some(&changed), Some(&slice)).service, Some(service));
    changed.meta_mut().owner_references.clear();
    let refused = gateway.plan(&cluster, Some(&changed), None);
    assert_eq!((refused.service, refused.slice), (None, None));

    let names = ["a.b", "a-b", "1", &"a".repeat(253), &"a".repeat(252)].map(|name| (name_for(name), ()));
    assert!(names.iter().all(|(name, ())| name.len() <= 63 && !name.contains('.') && !name.starts_with('1')));
    assert_eq!(BTreeMap::from(names).len(), 5);
}

#[test]
fn an_internal_gateway_has_only_a_cluster_ip_even_if_it_is_listed_as_shared() {
    let gateways = [NodeGateway { node: "a", address: Ipv4Addr::new(10, 0, 0, 2), is_ready: true }];
    for (addresses, is_internal) in [("[]", false), ("[{type: minipod.dev/ClusterIP}]", true)] {
        let mut world = World::with_gateway(&[HTTP]);
        world.put(
            "edge/Gateway/main",
            &format!("gatewayClassName: minipod, listeners: [{HTTP}], addresses: {addresses}"),
        );
        let table = world.route("a/HTTPRoute/r", "hostnames: [a.example]", &[&to("one", "")]).table();
        assert_eq!(table.through_gateway("GET a.example/", &[]), "a/one:80");

        for balancer in [LoadBalancerProvider::Pool, LoadBalancerProvider::ThirdParty] {
            let cluster =
                Cluster { inner_ports: &world.inner_ports, balancer, gateways: &gateways, shared_addresses: &[] };
            let plan = table.outcome.gateways[&source("edge/Gateway/main")].plan(&cluster, None, None);
            let service = Service::of_document(&plan.service.expect("a Service"));
            assert_eq!(service.spec.may_have_external_addresses(), !is_internal, "{addresses} {balancer:?}");
        }

        world.settings = map(&[("shared-gateways", "edge/main")]);
        assert_eq!(world.table().site("a.example").is_some(), !is_internal, "{addresses}");
    }

    for wrong in ["{type: minipod.dev/ClusterIp}", "{type: minipod.dev/ClusterIP, value: 10.43.0.9}"] {
        let mut world = World::with_gateway(&[HTTP]);
        world
            .put("edge/Gateway/main", &format!("gatewayClassName: minipod, listeners: [{HTTP}], addresses: [{wrong}]"));
        assert!(world.reasons("edge/Gateway/main", "").starts_with("UnsupportedAddress"), "{wrong}");
    }
}

#[test]
fn a_shared_gateway_says_that_it_ignores_the_source_ranges_of_its_service() {
    let mut world = World::with_gateway(&[HTTP]);
    let ranges = json!({"spec": {"loadBalancerSourceRanges": ["192.0.2.0/24"]}});
    world.stored.services.insert("edge/main-minipod".to_owned(), ranges);
    assert_eq!(world.reasons("edge/Gateway/main", ""), "Accepted Programmed");
    world.settings = map(&[("shared-gateways", "edge/main")]);
    assert_eq!(world.reasons("edge/Gateway/main", ""), "Accepted Programmed SourceRangesIgnored");
    assert_eq!(world.table().reasons("edge/Gateway/main"), ["SourceRangesIgnored"]);
    world.stored.services.insert("edge/main-minipod".to_owned(), json!({}));
    assert_eq!(world.reasons("edge/Gateway/main", ""), "Accepted Programmed");

    let annotations = map(&[(service_traffic::SOURCE_RANGES, "192.0.2.0/24")]);
    let annotated = Service::default().to_document(ObjectMeta { annotations, ..ObjectMeta::default() });
    assert!(BackendService::of(&annotated.into()).has_source_ranges);
}

#[test]
fn a_status_keeps_the_entries_of_others_and_its_times() {
    let mut world = World::with_gateway(&[HTTP]);
    let table = world.route("a/HTTPRoute/r", "", &[&to("one", "")]).table();
    let entry = |name: &str, controller: &str| json!({"parentRef": {"name": name}, "controllerName": controller, "conditions": []});
    let foreign = entry("theirs", "other.example/controller");
    let content = json!({"status": {"parents": [entry("former", "minipod.dev/gateway"), foreign]}});
    let stored = ApiObject::read(ApiKind::HttpRoute, &ObjectMeta::default(), &content.to_string()).status;
    let route = world.object("a/HTTPRoute/r");
    let next = stored.next(route, &table.outcome, "first");
    let json = json!(next);
    assert_eq!((&json["parents"][0], &json["parents"][1]["parentRef"]["name"]), (&foreign, &json!("main")));
    assert_eq!(json["parents"].as_array().map(Vec::len), Some(2));
    assert_eq!(next.next(route, &table.outcome, "later"), next);
}

#[test]
fn a_missing_backend_is_fatal_only_if_it_has_a_weight() {
    for (weight, want) in [(0, "BackendNotFound"), (1, "BackendNotFound!")] {
        let mut world = World::with_gateway(&[HTTP]);
        let rule = format!("{{backendRefs: [{{name: one, port: 80}}, {{name: gone, port: 80, weight: {weight}}}]}}");
        world.route("a/HTTPRoute/r", "", &[&rule]);

        assert_eq!(world.reasons("a/HTTPRoute/r", "/parents/0"), "Accepted BackendNotFound");
        assert_eq!(world.table().reasons("a/HTTPRoute/r"), [want]);
    }
}
