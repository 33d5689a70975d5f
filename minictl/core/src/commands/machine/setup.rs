//! The arguments of `minictl init` and `minictl join`.

use std::io::{BufRead, Read};
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use minipod_identity::join::{JoinToken, TokenError};
use minipod_proto::Kind;
use minipod_proto::publishing::{POLICY_ALL, POLICY_REQUESTED};

use super::address::{self, Address};
use crate::commands::ssh::SshArgs;
use crate::commands::token::Daemon;
use crate::error::CliError;

/// Limit for a token on standard input. A token with a hundred servers has a few kilobytes.
const MAX_TOKEN_BYTES: u64 = 64 << 10;

/// The arguments of `minictl init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The options that describe this machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Start only the control plane (API server and scheduler), and run no pods on this machine.
    #[arg(long, conflicts_with_all = ["kubelet_port", "publish"])]
    pub no_node: bool,
    /// Don't encrypt traffic between the nodes of a new cluster. `minictl network encrypt` enables it later.
    #[arg(long, conflicts_with = "restore")]
    pub no_encryption: bool,
    /// Restore the datastore from a snapshot written by `store snapshot` or `backup fetch`. A snapshot contains the
    /// cluster's resources but no volume data; if that is lost too, use `backup recover`. Stop all other API servers
    /// first. An existing datastore on this machine is moved aside.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["ssh", "from", "key"])]
    pub restore: Option<PathBuf>,
    /// Skip the checks of `minictl preflight`, which otherwise run before anything changes.
    #[arg(long)]
    pub skip_preflight: bool,
    /// The options that set up another machine.
    #[command(flatten)]
    pub ssh: SshArgs,
}

impl InitArgs {
    /// The flags that `--ssh` passes on.
    pub fn remote_flags(&self) -> Vec<String> {
        let mut flags = self.machine.flags();
        flags.extend(self.no_node.then(|| "--no-node".to_owned()));
        flags.extend(self.no_encryption.then(|| "--no-encryption".to_owned()));
        flags.extend(self.skip_preflight.then(|| "--skip-preflight".to_owned()));
        flags
    }
}

/// The arguments of `minictl join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Join token from `minictl token create`, or - to read it from standard input. Not needed with --ssh.
    #[arg(value_parser = TokenArg::parse, required_unless_present = "ssh")]
    #[arg(conflicts_with_all = ["ssh", "from", "key", "daemon"])]
    token: Option<TokenArg>,
    /// The options that describe this machine.
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Only write the node's credentials to this node agent data directory, and start no service.
    #[arg(long, value_name = "DIR", conflicts_with = "ssh")]
    pub data_dir: Option<PathBuf>,
    /// Skip the checks of `minictl preflight`, which otherwise run before anything changes.
    #[arg(long)]
    pub skip_preflight: bool,
    /// The options that set up another machine.
    #[command(flatten)]
    pub ssh: SshArgs,
    /// Component that joins with --ssh; machine means API server, scheduler and node together [default: node].
    #[arg(long = "for", value_enum, value_name = "DAEMON", requires = "ssh")]
    pub daemon: Option<Daemon>,
}

impl JoinArgs {
    /// The flags that `--ssh` passes on.
    pub fn remote_flags(&self) -> Vec<String> {
        let mut flags = self.machine.flags();
        flags.extend(self.skip_preflight.then(|| "--skip-preflight".to_owned()));
        flags
    }

    /// The token from the command line or from standard input.
    ///
    /// # Errors
    /// When standard input has no valid token.
    pub fn token(&self) -> Result<JoinToken, CliError> {
        match &self.token {
            Some(TokenArg::Given(token)) => Ok(token.clone()),
            Some(TokenArg::StandardInput) | None => read_token(std::io::stdin().lock()),
        }
    }
}

#[derive(Debug, Clone)]
enum TokenArg {
    Given(JoinToken),
    StandardInput,
}

impl TokenArg {
    fn parse(text: &str) -> Result<TokenArg, TokenError> {
        if text == "-" { Ok(TokenArg::StandardInput) } else { text.parse().map(TokenArg::Given) }
    }
}

/// Reads only one line, so that a user can paste the token and then answer questions.
fn read_token(input: impl BufRead) -> Result<JoinToken, CliError> {
    let mut line = String::new();
    Read::take(input, MAX_TOKEN_BYTES).read_line(&mut line).map_err(CliError::file("read", "standard input"))?;

    line.parse().map_err(|error: TokenError| {
        CliError::usage(format!("standard input: {error}"), "put the token on the first line: minictl join - <FILE")
    })
}

/// The options that `join` and `init` have in common.
#[derive(Debug, Clone, Args)]
pub struct MachineArgs {
    /// Name of the node or datastore member [default: the hostname].
    #[arg(long, value_name = "NAME", value_parser = machine_name)]
    pub name: Option<String>,
    /// IPv4 or IPv6 address to advertise to other machines. Behind cloud NAT, use the public address. An API server
    /// whose address changes can have a DNS name instead. It is remembered for later runs [default: an address of this
    /// machine].
    #[arg(long, value_name = "IP|NAME", value_parser = address::parse)]
    pub address: Option<Address>,
    /// Serve kubelet metrics on port 10250, for monitoring systems that scrape nodes directly.
    #[arg(long)]
    pub kubelet_port: bool,
    /// Which Services this node publishes on its addresses. Later runs remember
    /// `requested` [default: all; on a terminal, `join` asks if the machine has a public address].
    #[arg(long, value_enum, value_name = "SERVICES")]
    pub publish: Option<PublishPolicy>,
    /// Replace this machine's credentials for another cluster, which then loses the machine. Its pods run until
    /// `minictl node accept` terminates them.
    #[arg(long)]
    pub leave_cluster: bool,
}

impl MachineArgs {
    /// The options as words of a command line.
    pub fn flags(&self) -> Vec<String> {
        let MachineArgs { name, address, kubelet_port, publish, leave_cluster } = self;
        let address = address.as_ref().map(|address| match address {
            Address::Ip(ip) => format!("--address={ip}"),
            Address::Name(name) => format!("--address={name}"),
        });

        let flags = [
            name.as_ref().map(|name| format!("--name={name}")),
            address,
            kubelet_port.then(|| "--kubelet-port".to_owned()),
            publish.map(|policy| format!("--publish={}", policy.name())),
            leave_cluster.then(|| "--leave-cluster".to_owned()),
        ];
        flags.into_iter().flatten().collect()
    }
}

/// Parses the name of a node.
pub fn machine_name(text: &str) -> Result<String, String> {
    Kind::Node.check_name(text).map(|()| text.to_owned()).map_err(|problem| problem.to_string())
}

/// Which Services a node publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PublishPolicy {
    /// Every LoadBalancer and node port that is not restricted to other nodes.
    All,
    /// Only the Services that ask for this node, with the annotation minipod.dev/publish-on or minipod.dev/publish-at.
    Requested,
}

impl PublishPolicy {
    /// The policy as a value of `--publish`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            PublishPolicy::All => POLICY_ALL,
            PublishPolicy::Requested => POLICY_REQUESTED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_the_first_line_of_standard_input() {
        let token = format!("abcdef.0123456789abcdef:{}@10.0.0.1:6443", "0".repeat(64));
        for input in [token.clone(), format!("{token}\r\nyes\n")] {
            assert_eq!(read_token(input.as_bytes()).expect("a token").to_string(), token);
        }

        for input in ["", "\n", "abcdef.0123456789abcdef\n"] {
            let said = read_token(input.as_bytes()).expect_err(input).to_string();
            assert!(said.starts_with("standard input: this is no join token") && !said.contains("0123"), "{said}");
        }
        assert!(read_token(std::io::BufReader::new(std::io::repeat(b'a'))).is_err());
    }
}
