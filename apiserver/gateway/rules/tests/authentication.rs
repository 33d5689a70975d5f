//! Tests basic and external authentication for Ingresses. A route's `guards` are its access rules.

use std::collections::BTreeMap;

use minipod_apiserver_gateway_rules::passwords::{Passwords, SecretType};
use minipod_routing::route::{ExternalAuth, Protocol};

use crate::world::{NO_NOTES, World, map, shop_with, spec};

/// Only the form of a hash matters here.
const HASH: &str = "$apr1$saltsalt$0123456789abcdefghijkl";

pub fn users() -> BTreeMap<String, String> {
    map(&[("auth", &format!("ann:{HASH}"))])
}

#[test]
fn password_files_are_parsed_in_common_text_formats() {
    let bcrypt = |cost: u32| format!("$2y${cost:02}${}", "a".repeat(53));
    let text = format!("\u{feff}ann:{HASH}\r\n# the team\r\n\r\n  bob:{}:Bob B.\rann:{}", bcrypt(5), bcrypt(6));
    let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let read = |file: &[u8]| Passwords::read(&[("auth".to_owned(), file)].into(), SecretType::File);
    for file in [text.as_bytes(), &utf_16] {
        assert_eq!(read(file), Passwords { users: map(&[("ann", HASH), ("bob", &bcrypt(5))]), problem: None });
    }

    for line in ["eve:secret", "secret", "eve:$6$secret", &format!("eve:{}", bcrypt(31)), "eve:$apr1$secret", "eve:"] {
        let found = read(format!("{line}\nann:{HASH}").as_bytes());
        assert_eq!(found.users, map(&[("ann", HASH)]), "{line}");
        assert!(!found.problem.expect("a problem").contains("secret"), "{line}");
    }

    let found = Passwords::read(&map(&[("ann", &format!("{HASH}\n"))]), SecretType::Map);
    assert_eq!(found, Passwords { users: map(&[("ann", HASH)]), problem: None });
}

#[test]
fn any_file_gives_users_or_a_problem() {
    let fragments: [&[u8]; 10] = [b"a", b"a:", b":", b"\n", b"\r", b"#", b"\xFF\xFE", b"\0", b"$2y$", HASH.as_bytes()];
    let mut random = fastrand::Rng::with_seed(1);
    let mut with_users = 0;
    for _ in 0..20_000 {
        let file: Vec<u8> =
            (0..random.usize(..8)).flat_map(|_| fragments[random.usize(..fragments.len())].to_vec()).collect();
        let found = Passwords::read(&[("auth".to_owned(), &file)].into(), SecretType::File);
        assert!(!found.users.is_empty() || found.problem.is_some(), "{file:?}");
        assert!(found.users.iter().all(|(user, hash)| !user.contains(char::is_control) && hash == HASH), "{file:?}");
        with_users += usize::from(!found.users.is_empty());
    }

    assert!(with_users > 100, "{with_users}");
}

#[test]
fn basic_authentication_needs_users_in_a_secret_of_the_own_namespace() {
    let mut world = World::default();
    world.stored.secrets.extend([
        ("a/users".into(), users()),
        ("b/theirs".into(), users()),
        ("a/empty".into(), map(&[])),
    ]);

    let mut with = |secret| {
        let annotations = [("auth-type", "basic"), ("auth-secret", secret), ("auth-realm", "Staff only")];
        world.add("a/i", &annotations, &spec(&["h/ Prefix web"])).table()
    };
    for secret in ["users", "a/users"] {
        let basic = with(secret).route("h/").guards.basic.clone().expect("a guard");
        assert_eq!((basic.realm.as_str(), basic.users), ("Staff only", map(&[("ann", HASH)])));
    }

    for (secret, reason) in
        [("theirs", "AuthSecretMissing!"), ("b/theirs", "InvalidGuard!"), ("empty", "InvalidAuthSecret!")]
    {
        let table = with(secret);
        assert_eq!((table.answer("h/").as_str(), table.reasons("a/i")), ("503", vec![reason.to_owned()]));
    }
}

#[test]
fn external_authentication_asks_a_service_of_the_own_namespace() {
    let table = shop_with(&[
        ("auth-url", "https://auth.a.svc.cluster.local:4180/check?for=$host"),
        ("auth-signin", "https://$host/start?rd=$escaped_request_uri"),
        ("auth-response-headers", "X-User, X-Email"),
    ]);
    let want = ExternalAuth {
        backend: "a/auth:4180".into(),
        protocol: Protocol::Https,
        host: "auth.a.svc.cluster.local:4180".into(),
        path: "/check?for=$host".into(),
        response_headers: vec!["x-user".into(), "x-email".into()],
        sign_in: Some("https://$host/start?rd=$escaped_request_uri".into()),
        ..ExternalAuth::default()
    };
    assert_eq!(table.route("shop.example/").guards.external, Some(want));
    assert_eq!(table.decision.backends["a/auth:4180"].sources, ["a/shop"]);

    for url in [
        "http://auth.b.svc.cluster.local/",
        "http://auth.a.svc.cluster.local.example/",
        "http://auth.a.svc@auth.b.svc/",
        "https://login.example/check",
        "http://192.0.2.1/",
        "ftp://auth.a.svc/",
        "",
    ] {
        let table = shop_with(&[("auth-url", url)]);
        assert_eq!((table.answer("shop.example/").as_str(), table.decision.backends.len()), ("503", 0), "{url}");
    }
    shop_with(&[("auth-url", "http://auth.a.svc"), ("auth-response-headers", "Content-Length")])
        .expect(&[("shop.example/", "503")]);
}

#[test]
fn external_authentication_follows_an_open_route_of_the_own_namespace() {
    let mut world = World::default();
    world.add("b/login", &[], &spec(&["theirs/ Prefix proxy"])).add("a/login", &[], &spec(&["login/ Prefix central"]));
    let mut with = |url| world.add("a/app", &[("auth-url", url)], &spec(&["h/ Prefix web"])).table();
    let server =
        |table: &crate::world::Table| table.route("h/").guards.external.clone().map(|it| (it.backend, it.protocol));
    assert_eq!(server(&with("https://login/auth")), Some(("a/central:80".into(), Protocol::Http)));
    with("https://theirs/auth").expect(&[("h/", "503")]);
    // The application itself would answer, and let everybody in.
    with("https://$host/oauth2/auth").expect(&[("h/", "503")]);

    let table = world.add("a/proxy", &[], &spec(&["h/oauth2 ImplementationSpecific proxy"])).table();
    assert_eq!(server(&table), Some(("a/proxy:80".into(), Protocol::Http)));
    assert_eq!(table.reasons("a/app"), NO_NOTES);
}
