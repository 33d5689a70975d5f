//! Tests of `expose --host`, `gateway` (which manages the built-in ingress proxy) and Ingress diagnostics against a
//! fake API server.

use minipod_client::fake::Fake;
use minipod_proto::v1::{ConfigMap, Object};
use minipod_proto::{Kind, manifest};
use serde_json::{Value as Json, json};

use crate::support::*;

fn put(fake: &Fake, kind: Kind, key: &str, yaml: &str) {
    let mut json = manifest::parse_value(yaml).expect("YAML");
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    json["kind"] = kind.name().into();
    json["metadata"] = json!({"namespace": namespace, "name": name});
    fake.put(Object::from_json(kind, json).expect("an object"));
}

/// A fake with the Deployment `shop`, whose container has these ports.
async fn with_shop(ports: &str) -> Fake {
    let fake = fake().await;
    let pod = format!("{{metadata: {{labels: {{app: shop}}}}, spec: {{containers: [{{name: c, ports: [{ports}]}}]}}}}");
    let spec = format!("spec: {{selector: {{matchLabels: {{app: shop}}}}, template: {pod}}}");
    put(&fake, Kind::Deployment, "default/shop", &spec);
    fake
}

async fn run(fake: &Fake, line: &str) -> CommandOutput {
    minictl(fake, &line.split(' ').collect::<Vec<_>>()).await
}

async fn refused(fake: &Fake, line: &str, part: &str) {
    let before = fake.revision();
    let ran = run(fake, line).await;
    assert!(ran.code != Some(0) && ran.stderr.contains(part), "{line}: {}{}", ran.stdout, ran.stderr);
    assert_eq!(fake.revision(), before, "{line} has written something");
}

fn ingress_spec(fake: &Fake) -> Json {
    fake.stored(Kind::Ingress, "default/shop").expect("an Ingress").to_json()["spec"].take()
}

fn rule(host: &str, paths: &[&str], port: u16) -> Json {
    let backend = json!({"service": {"name": "shop", "port": {"number": port}}});
    let paths: Vec<Json> =
        paths.iter().map(|path| json!({"path": path, "pathType": "Prefix", "backend": backend})).collect();
    json!({"host": host, "http": {"paths": paths}})
}

#[tokio::test(flavor = "multi_thread")]
async fn expose_writes_a_service_and_an_ingress_and_adds_to_them() {
    let fake = with_shop("{name: admin, containerPort: 9000}, {name: http, containerPort: 8080}").await;
    let first = "expose deployment/shop --host shop.localhost";
    let before = fake.revision();
    let list: Json =
        serde_json::from_str(ok(&run(&fake, &format!("{first} --dry-run=client -o json")).await)).expect("JSON");
    assert_eq!([&list["items"][0]["kind"], &list["items"][1]["kind"]], ["Service", "Ingress"]);
    let dry = run(&fake, &format!("{first} --dry-run")).await;
    assert_eq!(ok(&dry), "service/shop exposed (dry run)\ningress/shop created (dry run)\n");
    assert_eq!(fake.revision(), before);

    assert_eq!(ok(&run(&fake, first).await), "service/shop exposed\ningress/shop created\nhttp://shop.localhost/\n");
    let want = json!({"ingressClassName": "minipod", "rules": [rule("shop.localhost", &["/"], 8080)]});
    assert_eq!(ingress_spec(&fake), want);
    assert_eq!(
        ok(&run(&fake, first).await),
        "service/shop unchanged\ningress/shop unchanged\nhttp://shop.localhost/\n"
    );

    let more = run(&fake, "expose service/shop --host shop.example --host shop.localhost --path /api").await;
    assert!(
        ok(&more).ends_with("configured\nhttps://shop.example/api\nhttp://shop.localhost/api\n"),
        "{}",
        more.stdout
    );
    let rules = [rule("shop.localhost", &["/", "/api"], 8080), rule("shop.example", &["/api"], 8080)];
    let want = json!({"ingressClassName": "minipod", "rules": rules, "tls": [{"hosts": ["shop.example"]}]});
    assert_eq!(ingress_spec(&fake), want);
    refused(&fake, &format!("{first} --port 9000"), "leads shop.localhost/ to another backend").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expose_keeps_the_other_fields_of_an_ingress() {
    let fake = with_shop("{containerPort: 80}").await;
    let fields = "tls: [{hosts: [a.example], secretName: own}], defaultBackend: {service: {name: x, port: {name: p}}}";
    put(&fake, Kind::Ingress, "default/shop", &format!("spec: {{ingressClassName: minipod, {fields}}}"));
    let mut want = ingress_spec(&fake);
    ok(&run(&fake, "expose deployment/shop --host a.example").await);
    want["rules"] = json!([rule("a.example", &["/"], 80)]);
    assert_eq!(ingress_spec(&fake), want);
}

#[tokio::test(flavor = "multi_thread")]
async fn expose_writes_nothing_for_invalid_arguments() {
    let fake = with_shop("{containerPort: 1}, {containerPort: 2}").await;
    put(&fake, Kind::Service, "default/other", "spec: {selector: {app: other}, ports: [{port: 80}]}");
    put(&fake, Kind::Service, "default/own", "spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 1}]}");
    put(&fake, Kind::Ingress, "default/own", "spec: {ingressClassName: traefik}");
    for (options, part) in [
        ("--host https://shop.example/", "a last dot: shop.example"),
        ("--host Shop.example", "lower case: shop.example"),
        ("--host a --path api", "must begin with a slash"),
        ("--host a --path /a/../b", "plain form: /b"),
        ("--path /a", "--host"),
        ("--host a", "choose one of [1, 2] with --port"),
        ("--host a --port 1 --protocol UDP", "only to a port of TCP"),
        ("--host a --name other", "does not select the pods of deployment/shop"),
        ("--host a --name own --port 81", "has no port 81"),
        ("--host a --name own --port 80 --target-port 2", "does not fit --target-port"),
        ("--host a --name own", "does not have the class minipod"),
    ] {
        refused(&fake, &format!("expose deployment/shop {options}"), part).await;
    }

    refused(&fake, "expose service/own", "add --host").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_options_get_clear_errors() {
    let fake = fake().await;
    refused(&fake, "why ftp://shop.localhost/", "is not a URL of HTTP").await;
    refused(&fake, "logs ingress/shop --previous", "--previous works only for the logs of pods").await;
    refused(&fake, "gateway ca", "no CA yet").await;
}

fn data(fake: &Fake, name: &str) -> Json {
    let stored = fake.stored(Kind::ConfigMap, &format!("kube-system/{name}")).expect("it exists");
    json!(ConfigMap::try_from(stored).expect("a ConfigMap").data)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_assigns_and_releases_hosts() {
    let fake = fake().await;
    put(&fake, Kind::Namespace, "team", "{}");
    let records = "data: {a.example: old used, b.example: old until 2030-01-01T00:00:00Z, c.example: old used}";
    put(&fake, Kind::ConfigMap, "kube-system/minipod-gateway-hosts", records);
    refused(&fake, "gateway give a.example taem", "taem").await;
    refused(&fake, "gateway release x.example", "no namespace has the host").await;
    assert!(run(&fake, "gateway give a.example team").await.stderr.contains("old loses"));

    for line in ["gateway give *.example team", "gateway give * team", "gateway release *"] {
        ok(&run(&fake, line).await);
    }

    assert_eq!(data(&fake, "minipod-gateway-hosts")["_.example"], "team");
    let want = "HOST        NAMESPACE   STATE\n*.example   team        given\na.example   team        given\n\
        b.example   old         unused, kept until 2030-01-01T00:00:00Z\nc.example   old         in use\n";
    assert_eq!(ok(&run(&fake, "gateway hosts").await), want);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_changes_settings() {
    let fake = fake().await;
    let dir = tempfile::tempdir().expect("a directory");
    let pem = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    let path = file(dir.path(), "ca.pem", pem);
    refused(&fake, "gateway set acme-email=a@example.org acme-challenge=dns", "want http-01, ").await;
    refused(&fake, "gateway set acme-ca=@/dev/zero", "too large").await;
    ok(&run(&fake, &format!("gateway set acme-ca=@{path} outside-backends=allow node-label-")).await);
    ok(&run(&fake, "gateway set outside-backends- acme-email=a@example.org").await);
    assert_eq!(data(&fake, "minipod-gateway"), json!({"acme-ca": pem, "acme-email": "a@example.org"}));

    let listed = run(&fake, "gateway settings").await;
    assert!(ok(&listed).contains("<3 lines>") && listed.stdout.contains("a@example.org"), "{}", listed.stdout);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_has_a_verdict_for_each_ingress_and_writes_nothing() {
    let fake = fake().await;
    put(&fake, Kind::Service, "default/shop", "spec: {ports: [{port: 80}]}");
    put(&fake, Kind::ConfigMap, "kube-system/minipod-gateway-hosts", "data: {taken: other}");
    let ingress = |(name, annotation, value): (&str, &str, &str)| {
        let metadata =
            json!({"name": name, "annotations": {format!("nginx.ingress.kubernetes.io/{annotation}"): value}});
        let spec = json!({"ingressClassName": "nginx", "rules": [rule(name, &["/"], 80)]});
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec})
    };

    let items = [
        ("closed", "configuration-snippet", "deny all;"),
        ("pages", "custom-http-errors", "404"),
        ("same", "configuration-snippet", "add_header A b;"),
        ("taken", "proxy-buffering", "off"),
    ];
    let list = format!("\u{feff}{:#}", json!({"apiVersion": "v1", "kind": "List", "items": items.map(ingress)}));
    let before = fake.revision();
    let later = "served as before, once its objects exist";

    for (flag, same, taken) in [("-R", "served as before", "NOT served as before"), ("--offline", later, later)] {
        let ran =
            minictl_with_input(&fake, &["gateway", "check", "-f", "-", flag], list.replace('\n', "\r\n").as_bytes())
                .await;
        let verdicts: Vec<&str> =
            ran.stdout.lines().filter_map(|it| it.strip_prefix("Ingress ")?.split(": ").nth(1)).collect();
        assert_eq!(verdicts, ["NOT served as before", "served, with differences", same, taken], "{}", ran.stderr);
        assert!(ran.code == Some(1) && ran.stdout.contains("write allowlist-source-range"), "{}", ran.stdout);
        assert!(ran.stderr.contains("needs an IngressClass"), "{}", ran.stderr);
    }

    assert_eq!(fake.revision(), before);
    let nameless = ingress(items[0]).to_string().replace(r#""name":"closed""#, r#""name":"""#);
    let ran = minictl_with_input(&fake, &["gateway", "check", "-f", "-"], nameless.as_bytes()).await;
    assert!(ran.stderr.contains("metadata.name"), "{}", ran.stderr);
    refused(&fake, "gateway check", "found no Ingress").await;
}
