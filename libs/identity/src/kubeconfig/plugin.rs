//! Credential plugins: the `exec` field of a kubeconfig user, and the `ExecCredential` messages that the plugin
//! receives and prints (API group `client.authentication.k8s.io`). Nothing here runs a plugin. Only minictl does.

use std::path::{Path, PathBuf};

use minipod_proto::{base64, v1::Time};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{Login, format::ClusterFields};
use crate::{
    authority::KeyAndCertificate,
    tls::{OwnCertificate, Trust},
};

const V1: &str = "client.authentication.k8s.io/v1";
const V1_BETA1: &str = "client.authentication.k8s.io/v1beta1";
const KIND: &str = "ExecCredential";
/// The cluster extension with settings for the plugin.
const CLUSTER_EXTENSION: &str = "client.authentication.k8s.io/exec";

/// A command that prints a user's credentials.
#[derive(Clone)]
pub struct CredentialPlugin {
    /// A path, or a name to look up in `PATH`.
    pub command: PathBuf,
    /// The command's arguments.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<PluginVariable>,
    /// What to tell the user if the command does not exist.
    pub install_hint: String,
    /// Whether the plugin reads standard input.
    pub interactive_mode: InteractiveMode,
    api_version: String,
    cluster: Option<ClusterInfo>,
}

/// An environment variable of a plugin.
#[derive(Clone, Deserialize)]
pub struct PluginVariable {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// Whether a plugin needs the user's terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum InteractiveMode {
    /// It never reads standard input.
    Never,
    /// It uses a terminal if there is one.
    IfAvailable,
    /// It cannot run without a terminal.
    Always,
}

/// The credentials that a plugin has printed: a token, a certificate, or both.
#[derive(Clone, PartialEq, Eq)]
pub struct PluginCredentials {
    /// The bearer token.
    pub token: Option<String>,
    /// The client certificate and its key.
    pub certificate: Option<KeyAndCertificate>,
    /// When the plugin must run again. `None` means never.
    pub expires: Option<Time>,
}

/// A plugin's output is unusable. The message never quotes credentials.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PluginOutputError(String);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ExecFields {
    api_version: String,
    command: String,
    args: Vec<String>,
    env: Vec<PluginVariable>,
    install_hint: String,
    provide_cluster_info: bool,
    interactive_mode: Option<InteractiveMode>,
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterInfo {
    server: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_server_name: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    insecure_skip_tls_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_authority_data: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    proxy_url: String,
    config: Option<Json>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    api_version: &'a str,
    kind: &'a str,
    spec: RequestSpec<'a>,
}

#[derive(Serialize)]
struct RequestSpec<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a ClusterInfo>,
    interactive: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: String,
    status: Option<ResponseStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ResponseStatus {
    token: String,
    client_certificate_data: String,
    client_key_data: String,
    expiration_timestamp: Option<Time>,
}

impl CredentialPlugin {
    /// Parses the `exec` field of a user in the kubeconfig `file`. `login` has the settings of `cluster`.
    pub(super) fn parse(exec: &Json, cluster: &ClusterFields, login: &Login, file: &Path) -> Result<Self, String> {
        let fields = ExecFields::deserialize(exec).map_err(|error| error.to_string())?;
        if fields.command.is_empty() {
            return Err("command is empty: want the name or path of a program".to_owned());
        }

        let interactive_mode = match (fields.api_version.as_str(), fields.interactive_mode) {
            (V1 | V1_BETA1, Some(mode)) => mode,
            (V1_BETA1, None) => InteractiveMode::IfAvailable,
            (V1, None) => return Err("interactiveMode is missing: want Never, IfAvailable or Always".to_owned()),
            (other, _) => return Err(format!("found apiVersion {other:.80?}: want {V1} or {V1_BETA1}")),
        };

        Ok(CredentialPlugin {
            command: command_path(&fields.command, file),
            args: fields.args,
            env: fields.env,
            install_hint: fields.install_hint,
            interactive_mode,
            api_version: fields.api_version,
            cluster: fields.provide_cluster_info.then(|| ClusterInfo::new(cluster, login)),
        })
    }

    /// The value of the environment variable `KUBERNETES_EXEC_INFO`. `interactive`: the plugin gets the terminal.
    #[must_use]
    pub fn exec_info(&self, interactive: bool) -> String {
        let spec = RequestSpec { cluster: self.cluster.as_ref(), interactive };
        serde_json::to_string(&Request { api_version: &self.api_version, kind: KIND, spec }).unwrap_or_default()
    }

    /// Parses the plugin's standard output.
    ///
    /// # Errors
    /// When it is not an `ExecCredential` of the plugin's API version, or has no usable credentials.
    pub fn parse_output(&self, output: &[u8]) -> Result<PluginCredentials, PluginOutputError> {
        // serde's own message may quote a token.
        let response: Response = serde_json::from_slice(output).map_err(|error| {
            let place = format!("line {}, column {}", error.line(), error.column());
            PluginOutputError(format!("its output is invalid at {place}: want an {KIND} in JSON"))
        })?;
        if response.api_version != self.api_version || response.kind != KIND {
            let found = format!("{} {}", response.api_version, response.kind);
            return Err(PluginOutputError(format!("it printed {found:.80?}: want {} {KIND}", self.api_version)));
        }

        let status = response.status.unwrap_or_default();
        let invalid = |why: &str| Err(PluginOutputError(format!("its status {why}")));
        if status.token.contains(char::is_control) {
            return invalid("has a token with control characters");
        }

        let certificate = match (status.client_certificate_data.is_empty(), status.client_key_data.is_empty()) {
            (true, true) if status.token.is_empty() => return invalid("has neither token nor clientCertificateData"),
            (true, true) => None,
            (true, false) => return invalid("has clientKeyData without clientCertificateData"),
            (false, true) => return invalid("has clientCertificateData without clientKeyData"),
            (false, false) => {
                Some(KeyAndCertificate { certificate: status.client_certificate_data, key: status.client_key_data })
            }
        };
        if certificate.as_ref().is_some_and(|own| OwnCertificate::of_user(own).is_err()) {
            return invalid("has an unusable clientCertificateData or clientKeyData: want a matching pair in PEM");
        }

        let token = Some(status.token).filter(|token| !token.is_empty());
        Ok(PluginCredentials { token, certificate, expires: status.expiration_timestamp })
    }
}

impl ClusterInfo {
    fn new(cluster: &ClusterFields, login: &Login) -> ClusterInfo {
        let extension = cluster.extensions.iter().find(|extension| extension.name == CLUSTER_EXTENSION);
        ClusterInfo {
            server: cluster.server.clone(),
            tls_server_name: login.server_name.clone(),
            insecure_skip_tls_verify: cluster.insecure_skip_tls_verify,
            certificate_authority_data: match &login.trust {
                Trust::Authorities(pem) => Some(base64::encode(pem.as_bytes())),
                _ => None,
            },
            proxy_url: cluster.proxy_url.clone(),
            config: extension.map(|extension| extension.extension.clone()),
        }
    }
}

// Arguments and environment variables may contain secrets, which must not get into logs.
impl std::fmt::Debug for CredentialPlugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CredentialPlugin({})", self.command.display())
    }
}

impl std::fmt::Debug for PluginVariable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PluginVariable({})", self.name)
    }
}

impl std::fmt::Debug for PluginCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PluginCredentials")
    }
}

/// A command with a slash is relative to the kubeconfig `file`. Any other is looked up in `PATH`.
fn command_path(command: &str, file: &Path) -> PathBuf {
    if command.contains('/') { file.with_file_name("").join(command) } else { command.into() }
}

/// Resolves the command of an `exec` field against `file`, before the user is merged with those of other files.
pub(super) fn anchor_command(exec: &mut Json, file: &Path) {
    if let Some(Json::String(command)) = exec.get_mut("command") {
        *command = command_path(command, file).display().to_string();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubeconfig::Kubeconfig;

    fn plugin_of(user: &str, token: Option<&str>) -> Result<Option<CredentialPlugin>, String> {
        let text = format!(
            "{{clusters: [{{name: c, cluster: {{server: 'https://a:1', tls-server-name: b,
                extensions: [{{name: {CLUSTER_EXTENSION}, extension: {{audience: home}}}}]}}}}],
               users: [{{name: u, user: {{{user}}}}}], current-context: x,
               contexts: [{{name: x, context: {{cluster: c, user: u}}}}]}}"
        );
        let path = Path::new("/home/anna/config");
        let found = Kubeconfig::parse(&text, path).and_then(|file| file.resolve_with_plugin(None, path, token));
        found.map(|(_, plugin)| plugin).map_err(|error| error.to_string())
    }

    fn plugin(fields: &str) -> CredentialPlugin {
        plugin_of(&format!("exec: {{apiVersion: {V1_BETA1}, {fields}}}"), None).expect(fields).expect("a plugin")
    }

    #[test]
    fn a_command_with_a_slash_is_relative_to_the_kubeconfig() {
        for (command, path) in [("login", "login"), ("bin/login", "/home/anna/bin/login"), ("/bin/login", "/bin/login")]
        {
            assert_eq!(plugin(&format!("command: {command}")).command, Path::new(path));
        }
    }

    #[test]
    fn other_credentials_take_precedence_over_a_plugin() {
        assert!(plugin_of("token: t, exec: {command: 7}", None).expect("a token").is_none());
        assert!(plugin_of("exec: {command: 7}", Some("flag")).expect("a token").is_none());
    }

    #[test]
    fn an_invalid_exec_field_is_reported() {
        for (exec, why) in [
            (format!("apiVersion: {V1}"), "command is empty"),
            (format!("apiVersion: {V1}, command: a"), "interactiveMode is missing"),
            (format!("apiVersion: {V1}, command: a, interactiveMode: Often"), "IfAvailable"),
            (format!("apiVersion: {V1_BETA1}, command: a, args: b"), "invalid type"),
            ("apiVersion: v1alpha1, command: a".to_owned(), "found apiVersion \"v1alpha1\""),
        ] {
            let said = plugin_of(&format!("exec: {{{exec}}}"), None).expect_err(&exec);
            assert!(said.starts_with("/home/anna/config: user \"u\": exec: ") && said.contains(why), "{said}");
        }
    }

    #[test]
    fn a_plugin_learns_about_the_cluster_only_on_request() {
        let spec = |fields| serde_json::from_str::<Json>(&plugin(fields).exec_info(true)).expect("JSON")["spec"].take();
        assert_eq!(spec("command: a"), json!({"interactive": true}));

        let cluster = json!({"server": "https://a:1", "tls-server-name": "b", "config": {"audience": "home"}});
        assert_eq!(spec("command: a, provideClusterInfo: true"), json!({"interactive": true, "cluster": cluster}));
    }

    fn output(status: &Json) -> Vec<u8> {
        json!({"apiVersion": V1_BETA1, "kind": KIND, "status": status}).to_string().into_bytes()
    }

    #[test]
    fn unusable_output_is_reported_without_its_secrets() {
        let other_version = json!({"apiVersion": V1, "kind": KIND, "status": {"token": "hunter2"}});
        for (printed, why) in [
            (b"\"hunter2\"".to_vec(), "want an ExecCredential in JSON"),
            (other_version.to_string().into_bytes(), "want client.authentication.k8s.io/v1beta1"),
            (output(&Json::Null), "neither token nor"),
            (output(&json!({"token": "hunter2\n"})), "control characters"),
            (output(&json!({"token": "t", "expirationTimestamp": "hunter2"})), "invalid at line 1"),
            (output(&json!({"clientKeyData": "hunter2"})), "without clientCertificateData"),
            (output(&json!({"clientCertificateData": "c"})), "without clientKeyData"),
            (output(&json!({"clientCertificateData": "c", "clientKeyData": "hunter2"})), "matching pair"),
        ] {
            let said = plugin("command: a").parse_output(&printed).expect_err(why).to_string();
            assert!(said.contains(why) && !said.contains("hunter2"), "{said}");
        }
    }

    #[test]
    fn damaged_output_is_refused_or_has_a_usable_token() {
        let plugin = plugin("command: a");
        let valid = output(&json!({"token": "abcdef", "expirationTimestamp": "1970-01-01T00:01:00Z"}));
        let parsed = plugin.parse_output(&valid).expect("valid");
        assert_eq!((parsed.token.as_deref(), parsed.expires), (Some("abcdef"), Some(Time::from_unix(60, 0))));

        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let mut damaged = valid.clone();
            damaged[random.usize(..valid.len())] = random.u8(..);
            if let Ok(credentials) = plugin.parse_output(&damaged) {
                assert!(credentials.token.is_some_and(|token| !token.is_empty() && !token.contains(char::is_control)));
            }
        }
    }
}
