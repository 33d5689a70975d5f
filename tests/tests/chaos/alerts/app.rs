//! Small workloads for the alerting chaos tests.

use crate::run::Run;

/// A script that serves until SIGTERM.
const SERVES: &str = "trap exit TERM; httpd -f -p 8080 & wait";
/// A script that fails at once.
pub const FAILS: &str = "exit 3";

/// A workload with the container `app`. The strings are YAML in flow style, and each field in them ends with a comma.
#[derive(Clone, Copy)]
pub struct App<'a> {
    pub kind: &'a str,
    pub name: &'a str,
    pub annotations: &'a str,
    pub of_spec: &'a str,
    pub of_pod: &'a str,
    pub of_container: &'a str,
    pub image: &'a str,
    pub script: &'a str,
}

impl App<'_> {
    /// A healthy Deployment with one pod.
    pub const fn new(name: &str) -> App<'_> {
        let kind = "Deployment";
        let image = "minipod.local/busybox";
        let script = SERVES;
        App { kind, name, annotations: "", of_spec: "", of_pod: "", of_container: "", image, script }
    }

    pub fn manifest(&self) -> String {
        let App { kind, name, annotations, of_spec, of_pod, of_container, image, script } = self;
        let labels = format!("{{app: {name}}}");
        let (group, selector) = if *kind == "Job" {
            ("batch", String::new())
        } else {
            ("apps", format!("selector: {{matchLabels: {labels}}},"))
        };
        format!(
            "{{apiVersion: {group}/v1, kind: {kind}, metadata: {{name: {name}, annotations: {{{annotations}}}}}, \
             spec: {{{of_spec} {selector} template: {{metadata: {{labels: {labels}}}, spec: {{{of_pod} containers: [{{\
             {of_container} name: app, image: '{image}', imagePullPolicy: IfNotPresent, \
             command: [sh, -c, '{script}']}}]}}}}}}}}"
        )
    }

    /// The Service, through which a client can wake the app after it was paused or scaled to zero.
    pub fn service(&self) -> String {
        let name = self.name;
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, \
             spec: {{selector: {{app: {name}}}, ports: [{{port: 8080}}]}}}}"
        )
    }

    /// The argument that identifies the workload to minictl.
    pub fn argument(&self) -> String {
        format!("{}/{}", self.kind.to_lowercase(), self.name)
    }

    pub async fn until_rolled_out(&self, run: &Run) {
        run.minictl(&["rollout", "status", &self.argument(), "--timeout=1m"]).await;
    }

    pub async fn until_asleep(&self, run: &Run) {
        run.minictl(&["wait", &self.argument(), "--for=condition=Sleeping", "--timeout=1m"]).await;
    }

    pub async fn start(&self, run: &Run) {
        run.apply(&[self.manifest()]).await;
        self.until_rolled_out(run).await;
    }
}

/// A DaemonSet, which gives each node a pod that never moves.
pub const AGENT: App = App { kind: "DaemonSet", ..App::new("agent") };
pub const FAILING_JOB: App = App {
    kind: "Job",
    of_spec: "backoffLimit: 0,",
    of_pod: "restartPolicy: Never,",
    script: FAILS,
    ..App::new("import")
};
