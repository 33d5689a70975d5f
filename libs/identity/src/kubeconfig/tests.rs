//! Tests of reading, resolving, merging and writing kubeconfig files. A `Login` is a context's server address and
//! credentials.

use super::*;
use crate::authority::{CertificateAuthority, Subject, YEAR};

/// The certificate of a new CA, and a user's certificate and key.
fn certificates() -> (String, KeyAndCertificate) {
    let now = minipod_clock::now();
    let ca = CertificateAuthority::create(now).expect("a CA");
    let subject = Subject { name: "admin".into(), group: String::new(), hosts: Vec::new(), lifetime: YEAR };

    (ca.certificate().to_owned(), ca.issue(&subject, now).expect("a certificate"))
}

#[test]
fn an_error_about_a_damaged_key_or_certificate_names_the_file() {
    let path = Path::new("/x/admin.conf");
    let servers = ["https://10.0.0.1:6443".to_owned()];
    let (ca, own) = certificates();
    assert!(Kubeconfig::is_usable(Kubeconfig::new(&servers, &ca, "admin", &own).to_yaml().as_bytes()));

    let truncated_key = KeyAndCertificate { key: own.key[..100].to_owned(), ..own.clone() };
    let other_key = KeyAndCertificate { key: certificates().1.key, ..own.clone() };
    for (ca, own) in [(&ca[..100], &own), (&ca[..], &truncated_key), (&ca[..], &other_key)] {
        let file = Kubeconfig::new(&servers, ca, "admin", own);
        let error = file.login(None, path).expect_err("damaged").to_string();
        assert!(error.starts_with("/x/admin.conf: "), "{error}");
        assert!(!Kubeconfig::is_usable(file.to_yaml().as_bytes()));
    }
}

#[test]
fn credentials_round_trip_through_a_new_kubeconfig() {
    let path = Path::new("/x/admin.conf");
    let servers = ["https://10.0.0.1:6443", "https://10.0.0.2:6443"].map(str::to_owned);
    let (ca, own) = certificates();
    let made = Kubeconfig::new(&servers, &ca, "admin", &own);
    let read = Kubeconfig::parse(&made.to_yaml(), path).expect("it can be read");
    assert_eq!(read, made);

    let login = read.login(None, path).expect("a login");
    assert_eq!(login.server, "https://10.0.0.1:6443");
    assert!(login.trust == Trust::Authorities(ca) && login.certificate == Some(own));
    assert!(read.login(Some("admin@minipod"), path).is_ok_and(|again| again == login));
    assert!(read.login(Some("admin@minipod-2"), path).is_ok_and(|second| second.server == servers[1]));
    assert!(read.servers().eq(servers.iter().map(String::as_str)));
}

#[test]
fn a_kubectl_kubeconfig_may_refer_to_other_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ca, own) = certificates();
    for (name, text) in [("ca.crt", ca.as_str()), ("t", " secret\n"), ("c", &own.certificate), ("k", &own.key)] {
        std::fs::write(dir.path().join(name), text).expect("written");
    }

    let path = dir.path().join("config");
    let text = "
apiVersion: v1
kind: Config
preferences: {}
clusters:
- {name: a, cluster: {server: 'https://a:6443', certificate-authority: ca.crt, tls-server-name: kubernetes}}
- {name: b, cluster: {server: 'https://b', insecure-skip-tls-verify: true}}
- {name: c, cluster: {server: 'https://c'}}
users:
- {name: token, user: {tokenFile: t}}
- {name: files, user: {client-certificate: c, client-key: k, username: x}}
- {name: half, user: {client-certificate: c}}
- {name: program, user: {exec: {command: aws}}}
contexts:
- {name: one, context: {cluster: a, user: token, namespace: web}}
- {name: two, context: {cluster: b, user: files}}
- {name: three, context: {cluster: c}}
- {name: half, context: {cluster: c, user: half}}
- {name: program, context: {cluster: c, user: program}}
- {name: nowhere, context: {cluster: d, user: token}}
- {name: nobody, context: {cluster: c, user: eve}}
current-context: one
";
    let read = Kubeconfig::parse(text, &path).expect("it can be read");
    let login = |name| read.login(name, &path);
    let one = login(None).expect("a login");
    assert_eq!((one.token.as_deref(), one.namespace.as_str()), (Some("secret"), "web"));
    assert!(one.trust == Trust::Authorities(ca) && one.server_name.as_deref() == Some("kubernetes"));

    let two = login(Some("two")).expect("a login");
    assert!(two.trust == Trust::Everybody && two.certificate == Some(own) && two.token.is_none());
    assert!(login(Some("three")).expect("a login").trust == Trust::System);

    for (name, why) in [
        ("half", "has no client-key"),
        ("program", "another program"),
        ("nowhere", "no cluster \"d\""),
        ("nobody", "no user \"eve\""),
        ("four", "only: one, two"),
    ] {
        let said = login(Some(name)).expect_err(name).to_string();
        assert!(said.contains(why) && said.starts_with(&path.display().to_string()), "{said}");
    }
}

#[test]
fn other_files_are_refused_with_the_reason() {
    for (text, why) in [
        ("", "want apiVersion: v1"),
        ("kind: Pod\napiVersion: v1\n", "want apiVersion: v1 and kind: Config"),
        ("apiVersion: minipod.dev/v1\nkind: Config\n", "minipod.dev/v1 Config"),
        ("apiVersion: v1\nkind: Config\nclusters: 7\n", "invalid type"),
        ("{", "x"),
    ] {
        let said = Kubeconfig::parse(text, Path::new("x")).expect_err(text).to_string();
        assert!(said.contains(why), "{text:?}: {said}");
    }
}

fn resolved(cluster: &str, user: &str, token: Option<&str>) -> Result<ResolvedContext, String> {
    let text = format!(
        "{{clusters: [{{name: c, cluster: {{{cluster}}}}}], users: [{{name: u, user: {{{user}}}}}], current-context: x,
           contexts: [{{name: x, context: {{cluster: c, user: u}}}}]}}"
    );
    let path = Path::new("config");
    let found = Kubeconfig::parse(&text, path).and_then(|file| file.resolve(None, path, token));
    found.map_err(|error| error.to_string())
}

#[test]
fn each_field_of_a_user_is_honoured_or_refused() {
    for (user, token, expected) in [
        ("token: t", None, "t as nobody else"),
        ("token: t, as: null, as-groups: null, as-user-extra: {}, as-uid: ''", None, "t as nobody else"),
        ("token: t, as: viewer", None, "t as viewer []"),
        ("token: t, as: viewer, as-groups: [a, b]", None, r#"t as viewer ["a", "b"]"#),
        ("token: t, as: viewer", Some("flag"), "flag as viewer []"),
        ("token: t, as-groups: [a]", None, "as-groups without a user"),
        ("token: t, as: viewer, as-uid: '7'", None, "has as-uid"),
        ("token: t, as: viewer, as-user-extra: {scopes: [read]}", Some("flag"), "has as-user-extra"),
        ("token: t, as: [viewer]", None, "invalid type"),
        ("exec: {command: oidc-login}", Some("flag"), "flag as nobody else"),
        ("auth-provider: {name: oidc}", None, "give minictl its --token"),
        ("tokenFile: missing, client-key: missing", Some("flag"), "flag as nobody else"),
        ("username: a, password: b", None, "logs in with a password"),
    ] {
        let found = match resolved("server: 'https://a:1'", user, token) {
            Ok(context) => {
                let other = context.impersonation.map(|other| format!("{} {:?}", other.user, other.groups));
                format!("{} as {}", context.login.token.unwrap_or_default(), other.as_deref().unwrap_or("nobody else"))
            }
            Err(why) => why,
        };
        assert!(found.contains(expected), "{user}: {found}");
    }
}

#[test]
fn each_field_of_a_cluster_is_honoured_or_refused() {
    let listing = |server: &str, servers: &str| {
        format!("server: '{server}', extensions: [{{name: minipod.dev/servers, extension: {{servers: {servers}}}}}]")
    };
    for (cluster, expected) in [
        ("server: 'https://a/', disable-compression: true".to_owned(), "https://a/,https://a:443"),
        (
            "server: 'https://[::1]', extensions: [{name: other, extension: 7}]".to_owned(),
            "https://[::1],https://[::1]:443",
        ),
        (listing("https://b:1", "['https://a:1', 'https://b:1', 'https://a:1']"), "https://b:1,https://a:1"),
        (listing("https://edited:1", "['https://a:1', 'https://b:1']"), "https://edited:1"),
        (listing("https://a:1", "['https://a:1', 'http://b:1']"), "want https://HOST:PORT"),
        ("server: 'https://a:1', proxy-url: 'ftp://p'".to_owned(), "want http://HOST:PORT or socks5://HOST:PORT"),
    ] {
        match resolved(&cluster, "", None) {
            Ok(context) => assert_eq!(context.servers().join(","), expected, "{cluster}"),
            Err(why) => assert!(expected.starts_with("want") && why.ends_with(expected), "{cluster}: {why}"),
        }
    }
}

#[test]
fn a_copy_of_a_context_keeps_its_limits() {
    let cluster = "server: 'https://a:1', proxy-url: 'socks5://p:2'";
    let mut context = resolved(cluster, "token: t, as: viewer, as-groups: [g]", None).expect("a context");
    context.add_servers(["https://b:1".to_owned()]);
    let path = Path::new("copy");
    let copy = Kubeconfig::parse(&Kubeconfig::of_context(&context).to_yaml(), path).expect("it can be read");
    assert_eq!(copy.resolve(None, path, None).expect("a context"), context);
    let refusal = copy.login(None, path).expect_err("a bare login would have more rights").to_string();
    assert!(refusal.contains("the field as"), "{refusal}");
}

#[test]
fn a_daemon_starts_with_any_proxy_url() {
    let text = "{clusters: [{name: c, cluster: {server: 'https://a', proxy-url: 'https://p'}}],
        contexts: [{name: x, context: {cluster: c}}]}";
    let file = Kubeconfig::parse(text, Path::new("x")).expect("it can be read");
    assert_eq!(file.login(Some("x"), Path::new("x")).expect("a login").server, "https://a");
}

#[test]
fn a_name_that_is_defined_twice_is_refused() {
    let text = "{clusters: [{name: c}], users: [{name: u, user: {token: t}}, {name: u, user: {token: t, as: viewer}}],
        contexts: [{name: x, context: {cluster: c, user: u}}]}";
    let file = Kubeconfig::parse(text, Path::new("x")).expect("it can be read");
    let refusal = file.resolve(Some("x"), Path::new("x"), None).expect_err("ambiguous").to_string();
    assert!(refusal.contains("the user \"u\" is defined twice"), "{refusal}");
}

#[test]
fn several_files_are_merged_and_the_first_entry_wins() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("sub")).expect("a directory");
    let servers = ["https://a:1".to_owned()];
    let [anna, again] =
        ["one", "two"].map(|token| Kubeconfig::with_token(&servers, &certificates().0, "anna", token.to_owned(), ""));
    let texts = [
        ("empty", String::new()),
        ("first", "{users: null, contexts: [{name: x, context: {cluster: c, user: u, namespace: won}}]}".to_owned()),
        (
            "sub/second",
            "{current-context: x, contexts: [{name: x, context: {namespace: lost}}],
              clusters: [{name: c, cluster: {server: 'https://c:1'}}], users: [{name: u, user: {tokenFile: t}}]}"
                .to_owned(),
        ),
        ("anna", anna.to_yaml()),
        ("again", again.to_yaml()),
    ];

    let mut paths = vec![dir.path().join("missing")];
    for (name, text) in texts {
        std::fs::write(dir.path().join(name), text).expect("written");
        paths.push(dir.path().join(name));
    }

    std::fs::write(dir.path().join("sub/t"), "beside").expect("written");
    let merged = Kubeconfig::merge(&paths).expect("they can be read");
    let login = |name| merged.login(name, Path::new("KUBECONFIG")).expect("a login");
    assert_eq!((login(None).namespace.as_str(), login(None).token.as_deref()), ("won", Some("beside")));
    assert_eq!(login(anna.current_context()).token.as_deref(), Some("one"));
    assert_eq!(login(again.current_context()).token.as_deref(), Some("two"));
}
