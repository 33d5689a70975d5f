//! Tests sharing one external auth ("login") server between namespaces. `door` is the name of its Service.

use minipod_routing::route::HeaderEdit;
use serde_json::json;

use crate::world::{NO_NOTES, World, map, spec};

const URL: (&str, &str) = ("auth-url", "http://door.login.svc.cluster.local/door/check");

#[test]
fn an_auth_server_of_another_namespace_needs_a_grant() {
    let by_host = ("auth-url", "https://login.example/check");
    for (url, setting, annotation, is_served) in [
        (URL, "", "", false),
        (URL, "login/other", "b", false),
        (URL, "login/door", "", true),
        (URL, "", "b, a", true),
        (URL, "", "*", true),
        (by_host, "login/door", "", true),
        (by_host, "", "*", false),
    ] {
        let mut world = World::default();
        world.settings = map(&[("login-servers", setting)]);
        world.stored.services.insert("login/door".into(), json!({"loginServerFor": annotation}));
        world.add("login/door", &[], &spec(&["login.example/ Prefix door"]));
        let table = world.add("a/app", &[url], &spec(&["h/ Prefix web"])).table();
        table.expect(&[("h/", if is_served { "a/web" } else { "503" })]);
        let server = table.route("h/").guards.external.as_ref().map(|it| it.backend.as_str());
        assert_eq!(server, is_served.then_some("login/door:80"));
    }
}

#[test]
fn the_options_of_external_auth_reach_its_subrequest() {
    let mut world = World::default();
    world.stored.config_maps.insert("login/more".into(), map(&[("X-Team", "a")]));
    let annotations = [
        URL,
        ("auth-method", "GET"),
        ("auth-signin", "https://login.example?rm=$request_method"),
        ("auth-signin-redirect-param", "next"),
        ("auth-response-headers", "Set-Cookie,Remote-User"),
        ("auth-snippet", "proxy_set_header X-Forwarded-Host $http_host;\n"),
        ("auth-proxy-set-headers", "more"),
        ("configuration-snippet", "auth_request_set $m $upstream_http_x_auth_mail; proxy_set_header X-Mail $m;"),
        ("satisfy", "any"),
    ];
    let table = world.add("login/app", &annotations, &spec(&["h/ Prefix web"])).table();
    assert_eq!(table.reasons("login/app"), NO_NOTES);

    let guards = &table.route("h/").guards;
    let auth_request = guards.external.as_ref().expect("a login");
    let headers =
        [("x-team", "a"), ("x-forwarded-host", "$http_host")].map(|(a, b)| HeaderEdit::Set(a.into(), b.into()));
    assert_eq!(auth_request.request_headers, headers);
    assert_eq!(auth_request.response_headers, ["set-cookie", "remote-user", "x-mail=x-auth-mail"]);
    assert_eq!(
        (&auth_request.method, auth_request.sign_in_parameter.as_deref(), guards.is_any_enough),
        (&None, Some("next"), true)
    );
}

#[test]
fn an_auth_server_gets_only_its_own_path_at_the_host_of_an_app() {
    let mut world = World::default();
    let name = json!({"spec": {"type": "ExternalName", "externalName": "door.login.svc.cluster.local"}});
    world.stored.services.extend([("a/name".into(), name), ("b/door".into(), json!({"loginServerFor": "*"}))]);
    world.add("a/app", &[URL], &spec(&["h/ Prefix web"]));
    world.add("a/same", &[("auth-url", "https://$host/door/check")], &spec(&["same/ Prefix web"]));
    world.add("a/open", &[], &spec(&["open/ Prefix web", "open/name Prefix name"]));
    let doors = spec(&["h/door Prefix door", "same/door Prefix door", "open/door Prefix door"]);
    world.add("b/door", &[], &doors).add("login/door", &[], &doors).add("login/more", &[], &spec(&["h/x Prefix door"]));
    world.table().expect(&[("h/door", "503"), ("same/door", "503"), ("open/name", "a/name")]);

    world.settings = map(&[("login-servers", "login/door")]);
    let table = world.table();
    table.expect(&[("h/door/start", "login/door"), ("same/door", "login/door"), ("open/name", "login/door")]);
    table.expect(&[("h/x", "a/web"), ("same/", "a/web"), ("open/door", "a/web")]);
}
