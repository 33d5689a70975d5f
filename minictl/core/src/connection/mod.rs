//! Connects commands to the API servers. [`open`] determines the servers and credentials (the "login") from a command's
//! flags, the environment and the contexts in the configuration file ([`config_file`]). The final fallback is
//! `KUBECONFIG` ([`kubectl`]). A kubeconfig may get its credentials from a [`plugin`], and more servers from
//! [`known_servers`].

pub mod config_file;
pub mod known_servers;
mod kubectl;
mod plugin;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use minipod_client::{
    Client, ClientError, Credentials, DEFAULT_SERVER, Impersonation, KUBECONFIG_VARIABLE, Kubeconfig, LOCAL_ADMIN,
    Options, ResolvedContext, SERVER_VARIABLE, find_context, local_servers,
};
use minipod_component_base::trace;
use minipod_identity::Certificate;
use minipod_identity::credentials::Secret;
use minipod_identity::kubeconfig::CredentialPlugin;
use minipod_identity::user::MASTERS;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use minipod_scrub::protected::ProtectedFile;

use crate::console::print_stderr;
use crate::error::CliError;
use config_file::ConfigFile;
use known_servers::{KnownServers, ServerCache};
use plugin::Renewal;

/// Timeout for checking whether the server in `KUBECONFIG` is minipod. It allows for two dead API servers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// Options of all commands.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// API server address, such as https://10.0.0.1:6443, or a comma-separated list [env: MINIPOD_SERVER].
    #[arg(long, global = true, value_name = "URL")]
    pub server: Option<String>,
    /// Namespace [default: the context's namespace, or default].
    #[arg(short, long, global = true, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Context to use from the configuration file. Its server takes precedence over MINIPOD_SERVER.
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Kubeconfig file with the server and your credentials. --context then selects a context in this file.
    #[arg(long, global = true, value_name = "FILE", env = KUBECONFIG_VARIABLE, hide_env_values = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Configuration file [default: ~/.config/minipod/config.yaml].
    #[arg(long, global = true, value_name = "FILE", env = "MINIPOD_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Authenticate with this bearer token instead of the kubeconfig's credentials.
    #[arg(long = "token", global = true, value_name = "TOKEN")]
    pub bearer_token: Option<String>,
    /// User to impersonate. For a ServiceAccount, use system:serviceaccount:NAMESPACE:NAME.
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate, together with --as. Can be repeated.
    #[arg(long = "as-group", global = true, value_name = "GROUP")]
    pub as_groups: Vec<String>,
    /// Enables the cache of API servers. Only the user's own command line has it, because commands that administer
    /// this machine rely on the order of the servers in its kubeconfig files.
    #[arg(skip)]
    pub known_servers: Option<KnownServers>,
}

/// The API servers and the namespace that a command uses.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The API client.
    pub client: Client,
    /// The default namespace for objects that do not specify one.
    pub namespace: String,
    /// Whether the namespace comes from `--namespace`.
    pub(crate) has_namespace_flag: bool,
    options: Options,
    /// The kubeconfig context selected by a flag, an environment variable or minictl's own context.
    chosen: Option<ResolvedContext>,
    /// Set if the servers come from that context, and include the remembered ones.
    server_cache: Option<ServerCache>,
}

/// A kubeconfig's context, and the plugin that has yet to supply its credentials.
type ContextAndPlugin = (ResolvedContext, Option<CredentialPlugin>);

/// Whether a connection is worth a credential plugin, which may prompt or open a browser, and a background request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Command,
    /// Shell completion, or a command that sends nothing.
    Lookup,
}

/// Prepares the connection for a command. The network connection is opened only by the first call to an API server.
/// This function blocks while a credential plugin runs, and while it checks whether the server in `KUBECONFIG` is
/// minipod.
///
/// # Errors
/// When the configuration file, the kubeconfig, the authentication options or the address of a server is invalid, or
/// the context does not exist.
pub fn open(args: &ConnectionArgs) -> Result<Connection, CliError> {
    open_or(args, Purpose::Command, || kubectl::context(args.bearer_token.as_deref(), PROBE_TIMEOUT))
}

/// Like [`open`], for shell completion. It runs no credential plugin, and has a custom timeout for probing the server
/// in `KUBECONFIG`.
pub fn open_within(args: &ConnectionArgs, timeout: Duration) -> Result<Connection, CliError> {
    open_or(args, Purpose::Lookup, || kubectl::context(args.bearer_token.as_deref(), timeout))
}

/// Like [`open`], for a command that sends nothing and needs only the namespace. It works regardless of what
/// `KUBECONFIG` points to.
pub fn open_for_namespace(args: &ConnectionArgs) -> Result<Connection, CliError> {
    open_or(args, Purpose::Lookup, || {
        Ok(kubectl::context(args.bearer_token.as_deref(), PROBE_TIMEOUT).unwrap_or_default())
    })
}

/// `last_source` is called only if nothing else specifies a server.
fn open_or(
    args: &ConnectionArgs,
    purpose: Purpose,
    last_source: impl FnOnce() -> Result<Option<ContextAndPlugin>, CliError>,
) -> Result<Connection, CliError> {
    let config = ConfigFile::load_for_connection(args.config.as_deref())?;
    let found = settings(args, std::env::var(SERVER_VARIABLE).ok(), &config)?;
    let mut selected = found.kubeconfig.map(|context| context.read(args.bearer_token.as_deref())).transpose()?;
    let mut local = Vec::new();
    if found.servers.is_none() && selected.is_none() {
        local = local_servers();
        if local.is_empty() {
            selected = last_source()?;
        }
    }

    let (mut chosen, plugin) = selected.unzip();
    let mut from_plugin = None;
    if let (Some(context), Some(plugin), Purpose::Command) = (&mut chosen, plugin.flatten(), purpose) {
        let credentials = plugin::run_first(&plugin)?;
        context.login.token.clone_from(&credentials.token);
        context.login.certificate.clone_from(&credentials.certificate);
        from_plugin = Some((plugin, credentials));
    }

    let is_cache_used = found.servers.is_none() && args.known_servers.is_some();
    let server_cache = if is_cache_used { chosen.as_ref().and_then(ServerCache::of) } else { None };
    let servers = match (found.servers, &chosen, &server_cache) {
        (Some(servers), Some(context), _) if has_limited_permissions(context) => with_tls(&servers),
        (Some(servers), ..) => servers,
        (None, Some(context), Some(cache)) => cache.servers(context).join(","),
        (None, Some(context), None) => context.servers().join(","),
        (None, None, _) if local.is_empty() => DEFAULT_SERVER.to_owned(),
        (None, None, _) => local.join(","),
    };

    let mut options = options(args, &servers, chosen.as_ref())?;
    if let Some((plugin, first)) = from_plugin {
        options.token_source = Some(Arc::new(Renewal::new(plugin, first, options.credentials.as_ref())));
    }

    let client = Client::new(&options)?;
    if let (Some(known_servers), Some(cache), Purpose::Command) = (&args.known_servers, &server_cache, purpose) {
        known_servers.start_refresh(cache, &client);
    }

    let of_context = chosen.as_ref().map(|context| context.login.namespace.clone()).filter(|name| !name.is_empty());
    Ok(Connection {
        client,
        namespace: found.namespace.or(of_context).unwrap_or_else(|| "default".to_owned()),
        has_namespace_flag: namespace_flag(args).is_some(),
        options,
        chosen,
        server_cache,
    })
}

/// Whether the context authenticates as a user other than an administrator.
fn has_limited_permissions(context: &ResolvedContext) -> bool {
    match &context.login.certificate {
        Some(own) => !Certificate::from_pem(&own.certificate).is_ok_and(|own| own.user.is_in(MASTERS)),
        None => context.login.token.is_some(),
    }
}

/// The addresses with `https://`. The plaintext port ignores credentials, and treats every caller as an administrator.
fn with_tls(servers: &str) -> String {
    // An invalid address is left for the client to report.
    let Ok(servers) = servers.parse::<minipod_client::Servers>() else { return servers.to_owned() };
    servers.to_string().replace("http://", "https://")
}

/// Client options with the credentials from the command line.
fn options(args: &ConnectionArgs, servers: &str, context: Option<&ResolvedContext>) -> Result<Options, CliError> {
    let groups = args.as_groups.clone();
    let impersonation = match (&args.as_user, context.and_then(|context| context.impersonation.clone())) {
        (Some(user), _) => Some(Impersonation { user: user.clone(), groups }),
        (None, of_file) if groups.is_empty() => of_file,
        (None, Some(of_file)) => Some(Impersonation { groups, ..of_file }),
        (None, None) => return Err(CliError::usage("--as-group needs a user", "add --as USER")),
    };

    // The client sends a token only with TLS. Without TLS, the command would run with an administrator's permissions
    // instead of the token's.
    if args.bearer_token.is_some() && servers.split(',').any(|server| !server.trim().starts_with("https://")) {
        let message = format!("--token needs the secure port, not {servers}");
        return Err(CliError::usage(message, "name it with --kubeconfig FILE or --server https://HOST:6443"));
    }

    Ok(Options {
        credentials: context.map(|context| Credentials::of(&context.login)).transpose().map_err(unusable)?,
        config: args.config.clone(),
        token: args.bearer_token.clone().map(Secret),
        impersonation,
        proxy: context.and_then(|context| context.proxy.clone()),
        traceparent: traceparent(),
        on_warning: |warning| {
            if WITHOUT_WARNINGS.try_with(|()| ()).is_err() {
                print_stderr!("warning: {warning}");
            }
        },
        ..Options::servers(servers)
    })
}

tokio::task_local! {
    /// In its scope, the API server's warnings are not printed.
    pub static WITHOUT_WARNINGS: ();
}

/// The trace context of the calling process, from the environment variable `TRACEPARENT`. An invalid value causes only
/// a warning, because W3C Trace Context says to ignore it.
fn traceparent() -> Option<String> {
    let value = std::env::var("TRACEPARENT").ok().filter(|value| !value.trim().is_empty())?;
    let parsed = trace::parse(&value);
    if parsed.is_none() {
        print_stderr!("warning: TRACEPARENT {value:?} is ignored: want 00-<32 hex digits>-<16 hex digits>-01");
    }
    parsed
}

impl Connection {
    /// The servers and credentials of this connection. For the unauthenticated local port, returns this machine's admin
    /// kubeconfig.
    pub fn context(&self) -> Option<ResolvedContext> {
        let servers = self.client.servers();
        let server = servers.split(',').next()?;
        let token = self.options.token.as_ref().map(|token| token.0.as_str());
        let admin = Path::new(LOCAL_ADMIN);
        let local = || Kubeconfig::read(admin).ok()?.resolve(None, admin, token).ok();
        let mut context = match &self.chosen {
            Some(chosen) => chosen.clone(),
            None => match find_context(server, self.options.config.as_deref(), token).ok()? {
                None if server == DEFAULT_SERVER => local()?,
                found => found?,
            },
        };
        if server.starts_with("https://") {
            server.clone_into(&mut context.login.server);
            context.other_servers.clear();
            context.add_servers(servers.split(',').filter(|url| url.starts_with("https://")).map(str::to_owned));
        }

        context.impersonation = self.options.impersonation.clone().or(context.impersonation);
        context.login.namespace.clone_from(&self.namespace);
        Some(context)
    }

    /// Whether the credentials come from a credential plugin.
    pub(crate) fn uses_plugin(&self) -> bool {
        self.options.token_source.is_some()
    }

    /// Updates the remembered API servers now, after the command has changed them.
    pub(crate) async fn remember_servers(&self) {
        if let Some(cache) = &self.server_cache {
            cache.refresh(&self.client).await;
        }
    }

    /// A client for a command that expects a response from every server. It has the kubeconfig's servers if one of them
    /// responds, because the others may be unreachable behind that tunnel or load balancer. Otherwise it has the
    /// cluster's current servers.
    ///
    /// # Errors
    /// When the cluster reports an invalid address.
    pub(crate) async fn client_of_expected_servers(&self) -> Result<Client, ClientError> {
        let named = self.chosen.as_ref().map(ResolvedContext::servers).unwrap_or_default();
        if self.server_cache.is_none() || named == self.options.servers {
            return Ok(self.client.clone());
        }

        let current = self.client.cluster_servers().await.unwrap_or_default();
        let of_kubeconfig = Client::new(&Options { servers: named, ..self.options.clone() })?;
        if current.is_empty() || of_kubeconfig.each().any(|server| server.servers() == self.client.current_server()) {
            return Ok(of_kubeconfig);
        }
        Client::new(&Options { servers: current, ..self.options.clone() })
    }

    /// The namespace to list. Empty means all namespaces.
    pub fn scope(&self, all_namespaces: bool) -> &str {
        if all_namespaces { "" } else { &self.namespace }
    }

    /// The same connection for another namespace.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Connection {
        Connection { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Reads an object in the command's namespace, or a cluster-scoped one.
    pub async fn get(&self, kind: Kind, name: &str) -> Result<Object, ClientError> {
        self.client.get_object(kind, self.scope(!kind.namespaced()), name).await
    }

    /// A connection to the same servers whose writes have this name in `managedFields`.
    ///
    /// # Errors
    /// When the name has control characters.
    pub(crate) fn with_field_manager(&self, name: &str) -> Result<Connection, ClientError> {
        let options = Options { field_manager: Some(name.to_owned()), ..self.options.clone() };
        Ok(Connection { client: Client::new(&options)?, options, ..self.clone() })
    }

    /// A client for another API server in the same cluster, at `HOST:PORT`. It uses the same scheme (http or https) and
    /// the same credentials.
    ///
    /// # Errors
    /// When the address is invalid.
    pub(crate) fn client_of_server(&self, address: &str) -> Result<Client, ClientError> {
        let servers = self.client.servers();
        let scheme = servers.split("://").next().unwrap_or("http");
        Client::new(&Options { servers: vec![format!("{scheme}://{address}")], ..self.options.clone() })
    }
}

impl KubeconfigContext {
    /// `token` overrides the credentials in the file.
    fn read(&self, token: Option<&str>) -> Result<ContextAndPlugin, CliError> {
        Kubeconfig::read(&self.path)
            .and_then(|file| file.resolve_with_plugin(self.context.as_deref(), &self.path, token))
            .map_err(|error| match self.repair_hint() {
                Some(hint) => CliError::usage(error.to_string(), hint),
                None => unusable(error),
            })
    }

    /// How to repair the file, if it differs from an intact second copy.
    fn repair_hint(&self) -> Option<String> {
        let copy = ProtectedFile::new(&self.path).read_copy()?;
        let is_damaged = std::fs::read(&self.path).is_ok_and(|content| content != copy);
        is_damaged.then(|| format!("restore it from its second copy: tail -n +2 {0}.copy > {0}", self.path.display()))
    }
}

fn unusable(error: impl std::fmt::Display) -> CliError {
    let hint = "name another file with --kubeconfig, or another of its contexts with --context";
    CliError::usage(error.to_string(), hint)
}

/// The servers and the namespace of a command.
#[derive(Debug, PartialEq, Eq)]
struct Settings {
    /// The URLs of the API servers, separated by commas. `None` means the kubeconfig's server, or else the local
    /// server.
    servers: Option<String>,
    kubeconfig: Option<KubeconfigContext>,
    /// `None` means the kubeconfig's namespace, or else `default`.
    namespace: Option<String>,
}

/// A context of a kubeconfig file.
#[derive(Debug, PartialEq, Eq)]
struct KubeconfigContext {
    path: PathBuf,
    /// The name of the context. `None` means the file's current context.
    context: Option<String>,
}

/// Resolves a command's settings. `variable` is the value of `MINIPOD_SERVER`.
///
/// The first of these sources that is set determines the servers: `--server`; `--kubeconfig` or the context selected by
/// `--context`; `MINIPOD_SERVER`; the current context. The namespace comes from `--namespace`, else from the context.
fn settings(args: &ConnectionArgs, variable: Option<String>, config: &ConfigFile) -> Result<Settings, CliError> {
    let is_set = |servers: &String| !servers.trim().is_empty();
    let flag = args.server.clone().filter(is_set);
    let namespace = namespace_flag(args).cloned();
    if let Some(path) = &args.kubeconfig {
        let kubeconfig = Some(KubeconfigContext { path: path.clone(), context: args.context.clone() });
        return Ok(Settings { servers: flag, kubeconfig, namespace });
    }

    let context = match &args.context {
        Some(name) => Some(config.context(name)?),
        None if config.current.is_empty() => None,
        None => Some(config.context(&config.current)?),
    };

    let variable = variable.filter(is_set);
    // `--server` or `MINIPOD_SERVER` may point to a different cluster than the current context. So with either of them,
    // a context's credentials are used only if `--context` is given.
    let is_context_used = args.context.is_some() || (flag.is_none() && variable.is_none());
    let of_context = context.map(|context| context.server.clone()).filter(is_set);
    let kubeconfig = context.filter(|context| is_context_used && !context.kubeconfig.is_empty());
    let kubeconfig =
        kubeconfig.map(|context| KubeconfigContext { path: PathBuf::from(&context.kubeconfig), context: None });
    let servers = if args.context.is_some() && kubeconfig.is_some() {
        flag.or(of_context)
    } else if args.context.is_some() {
        flag.or(of_context).or(variable)
    } else {
        flag.or(variable).or(of_context)
    };
    let of_context = context.map(|context| context.namespace.clone()).filter(|namespace| !namespace.is_empty());
    Ok(Settings { servers, kubeconfig, namespace: namespace.or(of_context) })
}

/// The value of `--namespace`. An empty value is ignored, because it would mean all namespaces. It is probably an unset
/// shell variable, as in `-n "$NAMESPACE"`.
fn namespace_flag(args: &ConnectionArgs) -> Option<&String> {
    args.namespace.as_ref().filter(|namespace| !namespace.is_empty())
}

#[cfg(test)]
mod tests {
    use super::config_file::Context;
    use super::*;

    #[test]
    fn server_address_precedence() {
        let context = |name: &str, server: &str, namespace: &str| Context {
            name: name.into(),
            server: server.into(),
            namespace: namespace.into(),
            ..Context::default()
        };
        let config = ConfigFile {
            current: "one".into(),
            contexts: vec![context("one", "http://one", "n1"), context("two", "http://two", "")],
            ..ConfigFile::default()
        };
        let args = |server: Option<&str>, context: Option<&str>, namespace: Option<&str>| ConnectionArgs {
            server: server.map(str::to_owned),
            namespace: namespace.map(str::to_owned),
            context: context.map(str::to_owned),
            ..ConnectionArgs::default()
        };
        for (given, variable, servers, namespace) in [
            (args(None, None, None), "", "http://one", "n1"),
            (args(None, None, None), "http://v", "http://v", "n1"),
            (args(Some("http://x"), None, None), "http://v", "http://x", "n1"),
            (args(Some("http://x"), Some("two"), None), "http://v", "http://x", "default"),
            (args(None, Some("two"), Some("n")), "http://v", "http://two", "n"),
            (args(Some(" "), None, None), " ", "http://one", "n1"),
            (args(None, None, Some("")), "", "http://one", "n1"),
            (args(None, Some("two"), Some("")), "", "http://two", "default"),
        ] {
            let found = settings(&given, Some(variable.to_owned()), &config).unwrap();
            let found = (found.servers, found.namespace.unwrap_or_else(|| "default".to_owned()), found.kubeconfig);
            let expected = (Some(servers.to_owned()), namespace.to_owned(), None);
            assert_eq!(found, expected, "{given:?}, {variable}");
        }
        let without_file = settings(&args(None, None, None), None, &ConfigFile::default()).unwrap();
        assert_eq!(without_file.servers, None);

        let kubeconfig = |path: &str, context: Option<&str>| {
            Some(KubeconfigContext { path: path.into(), context: context.map(str::to_owned) })
        };
        let secure = Context { name: "s".into(), kubeconfig: "/f".into(), ..Context::default() };
        let config = ConfigFile { current: "s".into(), contexts: vec![secure], ..ConfigFile::default() };
        let of_file = |context| ConnectionArgs { kubeconfig: Some("/g".into()), ..args(None, context, None) };
        for (given, variable, servers, expected) in [
            (args(None, None, None), None, None, kubeconfig("/f", None)),
            (args(None, Some("s"), None), Some("http://v"), None, kubeconfig("/f", None)),
            (args(None, None, None), Some("http://v"), Some("http://v"), None),
            (args(Some("http://x"), None, None), None, Some("http://x"), None),
            (args(Some("https://x"), Some("s"), None), None, Some("https://x"), kubeconfig("/f", None)),
            (of_file(None), Some("http://v"), None, kubeconfig("/g", None)),
            (of_file(Some("c")), None, None, kubeconfig("/g", Some("c"))),
        ] {
            let found = settings(&given, variable.map(str::to_owned), &config).unwrap();
            assert_eq!((found.servers.as_deref(), found.kubeconfig), (servers, expected), "{given:?}, {variable:?}");
        }
        let error = settings(&args(None, Some("three"), None), None, &config).unwrap_err();
        assert!(error.to_string().contains("three"), "{error}");
    }
}
