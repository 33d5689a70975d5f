//! `minictl kubeconfig`: exports minictl's credentials as a kubeconfig for kubectl, Helm and other tools.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use minipod_client::Kubeconfig;

use crate::connection::Connection;
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use crate::{files, output_file};

/// The arguments of `minictl kubeconfig`.
#[derive(Debug, Args)]
pub struct KubeconfigArgs {
    /// File to write, such as ~/.kube/config. It is readable only by you [default: stdout].
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Overwrite the file if it exists.
    #[arg(long, requires = "file")]
    pub force: bool,
}

/// Prints or writes the kubeconfig.
pub async fn run(connection: &Connection, options: &KubeconfigArgs) -> Result<(), CliError> {
    let missing = || format!("minictl has no credentials for {}", connection.client.servers());
    let mut context = connection
        .context()
        .ok_or_else(|| CliError::usage(missing(), "name the administrator's admin.conf with --kubeconfig"))?;

    if connection.uses_plugin() {
        print_warning!("this copies the credential plugin's current credentials, which will not be renewed");
    }

    // The command also works while no server is reachable. The file then has the servers that minictl knows.
    context.add_servers(connection.client.cluster_servers().await.unwrap_or_default());
    let text = Kubeconfig::of_context(&context).to_yaml();
    let Some(path) = &options.file else { return print(&text) };
    if path.exists() && !options.force {
        return Err(CliError::usage(format!("{} exists already", path.display()), "name another file, or say --force"));
    }

    write(path, &text)?;
    print_stderr!("use it with: export KUBECONFIG={}", path.display());
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), CliError> {
    if output_file::is_special(path) {
        return fs::write(path, text).map_err(CliError::file("write", path));
    }

    // `~/.kube/config` is often a link, which must stay one.
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    target.parent().into_iter().try_for_each(fs::create_dir_all).map_err(CliError::file("write", path))?;
    Ok(files::write_private(&target, text.as_bytes())?)
}
