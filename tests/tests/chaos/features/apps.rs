//! The apps and manifests of `shop`, the namespace of the all-features chaos test. An app's `Depth` is its sleep mode:
//! when idle, it is paused (`Freeze`) or scaled to zero (`Stop`).

use std::path::Path;

use minipod_proto::Kind;
use minipod_proto::sleep::Depth;

pub const NAMESPACE: &str = "shop";
/// The only PVC with a standby copy (a replica on a second node).
pub const STANDBY_CLAIM: &str = "tables";

pub const WEB: App = App { name: "web", kind: Kind::Deployment, depth: Depth::Freeze, replicas: 2, claims: &[] };
pub const WIKI: App = App { name: "wiki", depth: Depth::Stop, replicas: 1, claims: &["pages", "index"], ..WEB };
const BLOG: App = App { name: "blog", depth: Depth::Freeze, claims: &["posts"], ..WIKI };
const DB: App = App { name: "db", kind: Kind::StatefulSet, claims: &[STANDBY_CLAIM], ..WIKI };
pub const APPS: [App; 4] = [WEB, WIKI, BLOG, DB];
/// The NetworkPolicies allow only the gateway (the built-in reverse proxy) to reach these apps.
pub const WITH_DATA: [App; 3] = [WIKI, BLOG, DB];

#[derive(Clone, Copy)]
pub struct App {
    pub name: &'static str,
    pub kind: Kind,
    pub depth: Depth,
    pub replicas: usize,
    pub claims: &'static [&'static str],
}

impl App {
    /// Such as `deployment/web`.
    pub fn argument(&self) -> String {
        format!("{}/{}", self.kind.name().to_ascii_lowercase(), self.name)
    }

    pub fn manifest(&self) -> String {
        let mut claims = String::new();
        let mut volumes = String::new();
        let mut mounts = String::new();
        for &claim in self.claims {
            let class = if claim == STANDBY_CLAIM { "standby" } else { "local-path" };
            claims += &format!(
                "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {claim}}}, spec: {{storageClassName: \
                 {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 32Mi}}}}}}}}\n---\n"
            );
            volumes += &format!("{{name: {claim}, persistentVolumeClaim: {{claimName: {claim}}}}}, ");
            mounts += &format!("{{name: {claim}, mountPath: /data/{claim}}}, ");
        }

        (claims + &file("app.yaml"))
            .replace("<name>", self.name)
            .replace("<kind>", self.kind.name())
            .replace("<depth>", &format!("{:?}", self.depth))
            .replace("<replicas>", &self.replicas.to_string())
            .replace("<volumes>", &volumes)
            .replace("<mounts>", &mounts)
    }
}

/// The contents of a file in this directory.
pub fn file(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/chaos/features").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}
