//! Starts a real Kubernetes control plane as the reference for the differential tests (`cargo xtask judge`) and the
//! benchmarks.

use std::fs;
use std::path::{Path, PathBuf};

use minictl_machine::local::LocalPki;
use minipod_client::Kubeconfig;
use minipod_identity::{tls::Trust, user::MASTERS};

use super::ControlPlane;
use crate::{port::free_port, rest::RestClient, target::Target};

/// Admission plugins that need controllers or node agents, which this control plane lacks.
const WITHOUT_PLUGINS: &str = "ServiceAccount,TaintNodesByCondition,DefaultTolerationSeconds";

impl ControlPlane {
    /// A flag for kube-controller-manager, so that it does not treat nodes without agents as lost.
    pub const WITHOUT_NODE_CONTROLLER: &str = "--controllers=*,-node-lifecycle-controller";

    /// A bearer token that kube-apiserver accepts as the administrator's.
    pub const TOKEN: &str = "token-for-tests";

    /// The path of one of the Kubernetes binaries that `cargo xtask judge` installs.
    ///
    /// # Errors
    /// When `MINIPOD_JUDGES` does not point to their directory.
    pub fn kubernetes_binary(program: &str) -> Result<PathBuf, String> {
        let dir = std::env::var_os("MINIPOD_JUDGES").ok_or("MINIPOD_JUDGES is not set: use `cargo xtask judge`")?;
        Ok(Path::new(&dir).join(program))
    }

    /// Starts etcd, and kube-apiserver with these additional flags. Returns the control plane and the address of etcd.
    ///
    /// # Errors
    /// When a process cannot be started.
    pub async fn start_kubernetes(parent: &Path, flags: &[&str]) -> Result<(ControlPlane, String), String> {
        let without_plugins = format!("--disable-admission-plugins={WITHOUT_PLUGINS}");
        ControlPlane::start_kubernetes_with_all_plugins(parent, &[&[without_plugins.as_str()], flags].concat()).await
    }

    /// As [`ControlPlane::start_kubernetes`], with all default admission plugins. Pods then need the controller manager.
    ///
    /// # Errors
    /// When a process cannot be started.
    pub async fn start_kubernetes_with_all_plugins(
        parent: &Path,
        flags: &[&str],
    ) -> Result<(ControlPlane, String), String> {
        let mut plane = ControlPlane::empty(parent)?;
        let port = free_port();
        let etcd = plane.start_etcd()?;
        plane.write_kubeconfig(port).map_err(|error| format!("write the login: {error}"))?;
        let mut arguments = vec![
            format!("--etcd-servers=http://{etcd}"),
            format!("--secure-port={port}"),
            plane.flag("cert-dir", "serving"),
            plane.flag("client-ca-file", "certs/cluster/ca.pem"),
            plane.flag("token-auth-file", "tokens"),
            plane.flag("service-account-key-file", "certs/cluster/ca.pem"),
            plane.flag("service-account-signing-key-file", "certs/cluster/ca-key.pem"),
        ];

        // kube-apiserver refuses to advertise a loopback address, so it gets a dummy address. The endpoint reconciler
        // is off, so nobody uses that address.
        let fixed = "--bind-address=127.0.0.1 --advertise-address=192.0.2.1 --endpoint-reconciler-type=none \
            --authorization-mode=RBAC --service-account-issuer=https://kubernetes.default.svc \
            --service-cluster-ip-range=10.96.0.0/16 --enable-priority-and-fairness=false";
        arguments.extend(fixed.split(' ').chain(flags.iter().copied()).map(str::to_owned));
        plane.spawn("apiserver", &ControlPlane::kubernetes_binary("kube-apiserver")?, &arguments)?;
        plane.admin = Target::read(&plane.admin_kubeconfig())?;
        RestClient::to(&plane.admin)?.until_ready().await;
        Ok((plane, etcd))
    }

    /// Writes a kubeconfig that trusts any server, because kube-apiserver generates its own certificate. Also writes
    /// the file with the administrator's token.
    fn write_kubeconfig(&self, port: u16) -> Result<(), Box<dyn std::error::Error>> {
        let file = self.admin_kubeconfig();
        LocalPki::create(&self.dir.join("certs"), &Default::default(), vec![format!("https://127.0.0.1:{port}")])?
            .write(&file, "admin", MASTERS)?;
        let mut credentials = Kubeconfig::read(&file)?.login(None, &file)?;
        credentials.trust = Trust::Everybody;
        fs::write(&file, Kubeconfig::from_credentials(&credentials).to_yaml())?;
        Ok(fs::write(self.dir.join("tokens"), format!("{},admin,1,{MASTERS}\n", ControlPlane::TOKEN))?)
    }

    /// Starts kube-scheduler or kube-controller-manager. Its rate limit for API requests is so high that it has no
    /// effect.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn start_client(&mut self, program: &'static str, flags: &[&str]) -> Result<(), String> {
        let fixed = ["--leader-elect=false", "--secure-port=0", "--kube-api-qps=5000", "--kube-api-burst=5000"];
        let arguments: Vec<String> = fixed
            .iter()
            .chain(flags)
            .map(|flag| (*flag).to_owned())
            .chain([self.flag("kubeconfig", "admin.conf")])
            .collect();
        self.spawn(program, &ControlPlane::kubernetes_binary(program)?, &arguments)
    }

    /// Kills the process with this name, if it is running.
    pub fn end(&mut self, name: &str) {
        for (_, mut child) in self.processes.extract_if(.., |(own, _)| *own == name) {
            // This fails if the process has already exited.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
