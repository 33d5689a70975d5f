//! `store member`: lists, adds and removes datastore members, through the API server.

use clap::{Args, Subcommand};
use minipod_proto::v1::StoreMember;
use serde::Serialize;

use crate::args::JsonArgs;
use crate::commands::machine::DATA_DIR;
use crate::connection::{self, ConnectionArgs};
use crate::console::{print, print_json_items, print_stderr};
use crate::error::CliError;
use crate::view::table::Table;
use crate::view::text;

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members and their peer addresses.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Re-add a removed member, or add a new etcd member. Then start it with an empty data directory.
    ///
    /// An API server that is listed in --peers and starts with an empty data directory adds itself once its old member
    /// is removed.
    Add(MemberArgs),
    /// Permanently remove a member, for example after losing its disk.
    ///
    /// Fails if the remaining members would have no quorum.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(MemberArgs),
}

#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Member name or ID, as shown by `list`. For a new etcd member, its peer URL (http://HOST:PORT).
    member: String,
}

/// Has the field names of `store status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberJson {
    /// Hexadecimal.
    id: String,
    name: String,
    is_learner: bool,
    peer_urls: Vec<String>,
}

impl From<StoreMember> for MemberJson {
    fn from(StoreMember { id, name, is_learner, peer_urls, .. }: StoreMember) -> Self {
        Self { id: format!("{id:x}"), name, is_learner, peer_urls }
    }
}

/// Runs a subcommand of `store member`.
pub async fn run(args: &ConnectionArgs, command: &MemberCommand) -> Result<(), CliError> {
    let client = connection::open(args)?.client;
    match command {
        MemberCommand::List(output) if output.is_json() => {
            let members = client.store_status().await?.members;
            print_json_items(members.into_iter().filter(|member| member.id != 0).map(MemberJson::from))
        }
        MemberCommand::List(_) => print(&table(&client.store_status().await?.members)),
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
                "its datastore is of no more use. On its machine, `minictl join TOKEN` makes it a member again. With a \
                 fixed list of members, empty the API server's --data-dir ({DATA_DIR}/store, not {DATA_DIR}), and \
                 start it"
            );
            Ok(())
        }
    }
}

fn table(members: &[StoreMember]) -> String {
    let mut table = Table::new(&["MEMBER", "NAME", "VOTES", "ADDRESS"]);
    // The table leaves out members without an id: only their address is known, so the user could not refer to them in a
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
