//! The ways to break a site, and the sites that only look suspicious.

const HEALTHY: &str = include_str!("../../testdata/broken_links/site.yaml");

/// Replacements in the manifest of the healthy site.
type Edits = &'static [(&'static str, &'static str)];

/// A mistake after which every request fails.
#[derive(Debug)]
pub struct Breakage {
    pub edits: Edits,
    /// An object to delete.
    pub deleted: Option<&'static str>,
    /// Words that the true cause contains.
    pub cause_words: &'static [&'static str],
}

const fn edit(edits: Edits, cause_words: &'static [&'static str]) -> Breakage {
    Breakage { edits, deleted: None, cause_words }
}

/// The variants for each link between a visitor and an app.
pub const LINKS: [&[Breakage]; 8] = [CLASS, RULE, SERVICE, SELECTOR, PORT, POLICY, PROBE, PROCESS];

const ROUTE_ANNOTATION: &str = "example.org/route: plain";
const BASIC_AUTH: &str =
    "nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: lost-users";

const CLASS: &[Breakage] = &[
    edit(&[("ingressClassName: minipod", "ingressClassName: minpod")], &["IngressClass", "minpod"]),
    edit(&[("ingressClassName: minipod", "ingressClassName: traefik")], &["IngressClass", "traefik"]),
];

const RULE: &[Breakage] = &[
    edit(&[("{number: 80}", "{number: 7001}")], &["no TCP port 7001"]),
    edit(&[("{number: 80}", "{name: public}")], &["no TCP port", "public"]),
    edit(&[(ROUTE_ANNOTATION, BASIC_AUTH)], &["Secret", "lost-users"]),
];

const SERVICE: &[Breakage] = &[
    edit(&[("service: {name: web", "service: {name: wbe")], &["Service", "wbe does not exist"]),
    Breakage { edits: &[], deleted: Some("service/web"), cause_words: &["Service", "web does not exist"] },
];

const SELECTOR: &[Breakage] = &[
    edit(&[("selector: {app: web,", "selector: {app: wbe,")], &["app=wbe"]),
    edit(&[("selector: {app: web,", "selector: {app: web, track: stable,")], &["track=stable"]),
    edit(&[("labels: {app: web, tier: front}", "labels: {app: web, tier: back}")], &["tier=front"]),
];

const PORT: &[Breakage] = &[
    edit(&[("targetPort: 8080", "targetPort: 7002")], &["refuse", "7002"]),
    edit(&[("targetPort: 8080", "targetPort: htpp")], &["targetPort htpp"]),
    edit(&[("listen 8080", "listen 127.0.0.1:8080")], &["refuse", "8080"]),
];

const POLICY: &[Breakage] = &[
    edit(&[("ingress: [{}]", "ingress: []")], &["NetworkPolicy", "fence"]),
    edit(&[("ingress: [{}]", "ingress: [{from: [{podSelector: {}}]}]")], &["NetworkPolicy", "fence"]),
    edit(&[("ingress: [{}]", "ingress: [{ports: [{port: 80}]}]")], &["NetworkPolicy", "fence"]),
];

const PROBE: &[Breakage] = &[
    edit(&[("path: /healthz", "path: /readyz")], &["readiness probe", "/readyz", "404"]),
    edit(&[("port: 8081", "port: 7003")], &["readiness probe", "7003", "refused"]),
    edit(
        &[("readinessProbe: {httpGet: {path: /healthz", "startupProbe: {httpGet: {path: /up")],
        &["startup probe", "/up"],
    ),
];

const PROCESS: &[Breakage] = &[
    edit(&[("exec nginx", "exit 42")], &["code 42"]),
    edit(&[("command: [sh,", "command: [no-such-shell,")], &["no-such-shell"]),
    edit(&[("minipod.local/nginx", "minipod.local/absent")], &["image", "minipod.local/absent"]),
    edit(&[("return 200 \"hello\"", "return 500")], &["500", "send this error"]),
];

/// A site that must never have a lasting problem.
pub struct Control {
    pub namespace: &'static str,
    pub edits: Edits,
    /// The path that visitors request, and the status that they get. `None` for a site without visitors.
    pub request: Option<(&'static str, u16)>,
}

pub const ASLEEP: &str = "asleep";
pub const ROLLING: &str = "rolling";

pub const CONTROLS: &[Control] = &[
    Control { namespace: "not-found", edits: &[], request: Some(("/missing", 404)) },
    Control { namespace: "odd-path", edits: &[], request: Some(("/odd", 500)) },
    Control { namespace: "no-replicas", edits: &[("replicas: 1", "replicas: 0")], request: Some(("/", 503)) },
    Control { namespace: ROLLING, edits: &[("type: Recreate", "type: RollingUpdate")], request: Some(("/", 200)) },
    Control {
        namespace: ASLEEP,
        edits: &[("example.org/workload: plain", "minipod.dev/sleep-after: 3s")],
        request: None,
    },
];

/// The objects of a site.
pub fn manifest(namespace: &str, edits: Edits) -> String {
    let mut manifest = HEALTHY.replace("SITE", namespace);
    for (old, new) in edits {
        assert_eq!(manifest.matches(old).count(), 1, "{old:?} must occur once in the manifest");
        manifest = manifest.replace(old, new);
    }
    manifest
}

pub fn host(namespace: &str) -> String {
    format!("{namespace}.example")
}
