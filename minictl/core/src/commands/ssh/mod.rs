//! `minictl init --ssh` and `minictl join --ssh`: set up another machine from this computer. They install a release
//! there, and then run the ordinary `init` or `join`. Every step can be repeated, so a rerun completes a failed one.
//!
//! | module | purpose |
//! |---|---|
//! | `shell` | ssh destinations, and quoting for the remote shell |
//! | `session` | the ssh connection, and sudo |
//! | `release` | finds and packs the files to send |
//! | `credentials` | the new cluster's kubeconfig and context |

mod credentials;
mod release;
mod session;
mod shell;

use std::path::PathBuf;

use clap::Args;
use minipod_client::{Client, ClientError, KUBECONFIG_VARIABLE, SERVER_VARIABLE};
use minipod_proto::v1::{CreateJoinTokenRequest, MachineStatusRequest, machine_request};
use minipod_release::{KEYS_DIR, Version};

use self::credentials::{Contexts, NAMESPACE, SavedContext};
use self::release::{KEY_FILE, Release};
use self::session::Session;
pub(crate) use self::shell::Destination;
use super::token::Daemon;
use super::upgrade::keys::read_key;
use crate::connection::{self, Connection, ConnectionArgs};
use crate::console::{print_note, print_progress, print_stderr, print_warning};
use crate::error::{CliError, if_found};
use crate::view::text;

/// Lifetime of the join token, in seconds. It matters only if minictl is killed before it can delete the token.
const TOKEN_SECONDS: i64 = 900;

/// Unpacks the release on standard input and installs it. `$1`, if present, is the name of its key file. The directory
/// is in /var/tmp because /tmp may be a small RAM disk, and is removed even if the connection breaks.
const INSTALL: &str = r#"set -e;
    dir=$(mktemp -d "${TMPDIR:-/var/tmp}/minipod-install.XXXXXX");
    trap 'rm -rf "$dir"' EXIT;
    trap 'exit 1' HUP INT PIPE TERM;
    tar -xf - -C "$dir";
    MINIPOD_NO_HINT=1 sh "$dir/install.sh" --from "$dir" ${1:+--key "$dir/$1"} </dev/null"#;
/// Saves the key on standard input in the directory `$1`, with the id `$2`.
const SAVE_KEY: &str = r#"set -e; umask 022; mkdir -p "$1"; cat >"$1/$2.new"; mv "$1/$2.new" "$1/$2.pem""#;
const MINICTL: &str = r#"exec minictl "$@""#;

/// The options that make `init` and `join` act on another machine.
#[derive(Debug, Clone, Default, Args)]
pub struct SshArgs {
    /// Set up this machine over ssh instead of the local one. The user must be root or able to use sudo there.
    #[arg(long = "ssh", id = "ssh", value_name = "USER@HOST", value_parser = Destination::parse)]
    pub destination: Option<Destination>,
    /// Release to install with --ssh [default: the release beside minictl, or else what the machine has installed].
    #[arg(long, value_name = "FOLDER|URL", requires = "ssh")]
    from: Option<String>,
    /// Public key that must have signed the release. The machine then trusts it for upgrades.
    #[arg(long, value_name = "FILE", requires = "ssh")]
    key: Option<PathBuf>,
}

/// Creates a cluster on `destination`, and makes it the current context. `flags` are passed to its `minictl init`.
pub async fn init(
    args: &ConnectionArgs,
    destination: &Destination,
    options: &SshArgs,
    flags: Vec<String>,
) -> Result<(), CliError> {
    let contexts = Contexts::open(args.config.as_deref())?;
    let account = credentials::account_name();
    let kubeconfig = until_interrupted(async {
        let session = prepare(destination, options, None).await?;
        let arguments = [vec!["init".to_owned()], flags].concat();
        session.run("minictl init", MINICTL, &arguments, tokio::io::empty()).await?;
        credentials::issue(&session, &account).await
    })
    .await?;

    let saved = contexts.save(args.context.as_deref().unwrap_or(destination.host()), &kubeconfig)?;
    print_progress!("the current context is now {:?}, with the kubeconfig {}", saved.name, saved.kubeconfig.display());
    print_stderr!(
        "to revoke its credentials: minictl delete serviceaccount/{account} clusterrolebinding/{account} -n {NAMESPACE}"
    );
    for variable in [SERVER_VARIABLE, KUBECONFIG_VARIABLE] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            print_warning!("{variable} overrides the current context; unset it to use the new cluster");
        }
    }

    until_interrupted(try_context(&saved)).await
}

/// An unreachable API server is only a warning, because the cluster works and a rerun would not help.
async fn try_context(saved: &SavedContext) -> Result<(), CliError> {
    let args = ConnectionArgs { kubeconfig: Some(saved.kubeconfig.clone()), ..ConnectionArgs::default() };
    let client = connection::open(&args)?.client;

    match client.who_am_i().await {
        Ok(_) => print_stderr!("to add a machine from here: minictl join --ssh USER@HOST"),
        Err(error @ (ClientError::Unreachable { .. } | ClientError::Timeout { .. })) => {
            let address = client.current_server().trim_start_matches("https://");
            let port = address.rsplit(':').next().unwrap_or_default();
            print_warning!("the cluster runs, but this computer cannot reach its API server: {error}");
            print_stderr!(
                "open TCP port {port} in the machine's firewall. If {} is a private address, run the command again \
                 with --address PUBLIC_IP",
                text::line(address)
            );
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Adds `destination` to the cluster of `connection`, with a join token for `daemon`. `flags` are passed to its
/// `minictl join`.
pub async fn join(
    connection: &Connection,
    destination: &Destination,
    options: &SshArgs,
    daemon: Daemon,
    flags: Vec<String>,
) -> Result<(), CliError> {
    // An unreachable cluster or a lack of permission must show before the machine is changed.
    let client = &connection.client;
    client.join_tokens().await?;
    print_progress!("adding {destination} to the cluster at {}", client.current_server());
    let cluster_release = release_of_cluster(client).await;
    let session = until_interrupted(prepare(destination, options, cluster_release.as_ref())).await?;

    let request = CreateJoinTokenRequest { daemon: daemon.name().to_owned(), valid_seconds: TOKEN_SECONDS, uses: 1 };
    let token = client.create_join_token(&request).await?.token;

    // Every user of either computer can read a command line, so the token goes to standard input.
    let arguments = [vec!["join".to_owned(), "-".to_owned()], flags].concat();
    let line = format!("{token}\n");
    let joined = until_interrupted(session.run("minictl join", MINICTL, &arguments, line.as_bytes())).await;

    let id = token.split('.').next().unwrap_or_default();
    if let Err(error) = if_found(client.delete_join_token(id).await) {
        print_warning!("the join token remains valid for up to {} minutes: {error}", TOKEN_SECONDS / 60);
    }

    joined?;
    connection.remember_servers().await;
    Ok(())
}

/// The release of an API server that `minictl upgrade` manages. `None` if that is unknown.
async fn release_of_cluster(client: &Client) -> Option<Version> {
    let server = machine_request::Daemon::Server(client.upgrade_servers().await.ok()?.into_iter().next()?);
    let status = client.call_machine(&server, machine_request::Action::Status(MachineStatusRequest {})).await;
    status.ok()?.current.parse().ok()
}

/// No agent may be newer than its API servers. An older one works until the next upgrade.
fn compare_with_cluster(joining: &Version, cluster: &Version) -> Result<(), CliError> {
    if joining > cluster {
        return Err(CliError::usage(
            format!("the machine would run {joining}, which is newer than the cluster's {cluster}"),
            format!("run `minictl upgrade` first, or name release {cluster} with --from"),
        ));
    }

    if joining < cluster {
        print_warning!(
            "the machine gets {joining}, and the cluster runs {cluster}; `minictl upgrade` updates it later"
        );
    }
    Ok(())
}

/// Connects as root, and installs the release if there is one. `cluster_release` is that of the cluster to join.
async fn prepare(
    destination: &Destination,
    options: &SshArgs,
    cluster_release: Option<&Version>,
) -> Result<Session, CliError> {
    let mut release = Release::find(options.from.as_deref(), options.key.as_deref()).await?;
    let (mut session, facts) = Session::open(destination).await?;

    // A wrong destination must not upgrade a running machine. And after an upgrade, the release beside minictl is old.
    let is_outdated = options.from.is_none() && release.as_ref().map(Release::version) < facts.release.as_ref();
    if is_outdated || (facts.is_in_cluster && facts.release.is_some()) {
        release = None;
    }

    let joining = release.as_ref().map(Release::version).or(facts.release.as_ref());
    if let Some((joining, cluster)) = joining.zip(cluster_release) {
        compare_with_cluster(joining, cluster)?;
    }

    let Some(release) = release else {
        if !facts.has_minipod {
            let message = format!("minipod is not installed on {destination}, and there is no release beside minictl");
            return Err(CliError::usage(message, "name a release with --from FOLDER or --from URL"));
        }
        print_note!("using the minipod that is installed on {destination}");
        session.become_root(&facts).await?;
        if let Some(key) = options.key.as_deref().map(read_key).transpose()? {
            let arguments = [KEYS_DIR.to_owned(), key.id()];
            session.run("saving the release key", SAVE_KEY, &arguments, key.to_pem().as_bytes()).await?;
        }
        return Ok(session);
    };

    let files = release.pack(&facts.architecture).await?;
    session.become_root(&facts).await?;

    print_progress!("installing {} on {destination}", release.description());
    let arguments = if options.key.is_some() { vec![KEY_FILE.to_owned()] } else { Vec::new() };
    session.run("install.sh", INSTALL, &arguments, tokio::fs::File::from_std(files)).await?;
    Ok(session)
}

/// Turns Ctrl-C into an error, so that the connection, temporary files and the join token are cleaned up.
async fn until_interrupted<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(CliError::failed("interrupted", "run the command again to complete it"))
        }
        result = work => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_may_not_join_with_a_newer_release_than_the_clusters() {
        let version = |text: &str| text.parse::<Version>().expect(text);
        let is_accepted = |joining| compare_with_cluster(&version(joining), &version("0.2.0")).is_ok();

        assert_eq!(["0.1.3", "0.2.0", "0.2.1"].map(is_accepted), [true, true, false]);
    }
}
