//! `store member`: lists, adds and removes members of the store, through the API server.

use clap::{Args, Subcommand};
use minipod_proto::v1::StoreMember;

use crate::connection::{self, ConnectionArgs};
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::services::DATA_DIR;
use crate::view::table::Table;
use crate::view::text;

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members, and the addresses at which the other members reach them.
    #[command(visible_alias = "ls")]
    List,
    /// Add a member that has been removed, or a new one of an etcd. Start it afterwards, with an empty data directory.
    ///
    /// An API server that is in --peers and starts with an empty data directory adds itself once its former member is
    /// removed.
    Add(MemberArgs),
    /// Remove a member for good, such as one whose disk is lost.
    ///
    /// Refused when the members that are left would have no quorum.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(MemberArgs),
}

#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Its name or its id as `list` shows them. A new member of an etcd: the address where the others will reach it,
    /// http://HOST:PORT.
    member: String,
}

/// Runs a subcommand of `store member`.
pub async fn run(args: &ConnectionArgs, command: &MemberCommand) -> Result<(), CliError> {
    let client = connection::open(args)?.client;
    match command {
        MemberCommand::List => print(&table(&client.store_status().await?.members)),
        MemberCommand::Add(MemberArgs { member }) => {
            let members = client.add_store_member(member).await?;
            print(&format!("member {} added\n{}", text::line(member), table(&members)))?;
            print_stderr!("start it now, with an empty data directory");
            Ok(())
        }
        MemberCommand::Remove(MemberArgs { member }) => {
            let members = client.remove_store_member(member).await?;
            print(&format!("member {} removed\n{}", text::line(member), table(&members)))?;
            print_stderr!(
                "its store is of no more use. On its machine, `minictl join TOKEN` makes it a member again. With a \
                 fixed list of members, empty the API server's --data-dir ({DATA_DIR}/store, not {DATA_DIR}), and \
                 start it"
            );
            Ok(())
        }
    }
}

fn table(members: &[StoreMember]) -> String {
    let mut table = Table::new(&["MEMBER", "NAME", "VOTES", "ADDRESS"]);
    // The table leaves out members without an id: only their address is known, so the user could not name them in a
    // command.
    for member in members.iter().filter(|member| member.id != 0) {
        let shown = |text: String| if text.is_empty() { "-".to_owned() } else { text };
        table.row([
            format!("{:x}", member.id),
            shown(member.name.clone()),
            if member.is_learner { "no" } else { "yes" }.to_owned(),
            shown(member.peer_urls.join(",")),
        ]);
    }

    table.render(true)
}
