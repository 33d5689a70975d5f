//! For `minictl uninstall`: removes this machine's API server from the datastore membership, or detects that the
//! cluster would lose quorum without it.

use futures_util::future::join_all;
use minictl_core::error::CliError;
use minictl_core::members::{self, MemberDeparture};
use minipod_client::Client;
use minipod_proto::v1::StoreMember;
use minipod_store::members::parse_members;

use crate::services::Service;
use crate::services::clients::{self, client_at};
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;

const REMEDY: &str = "nothing was removed; start the other API servers, remove dead ones with `minictl node remove \
    NAME`, or go on all the same: minictl uninstall --force";

/// The datastore membership change that must precede stopping this machine's API server.
pub enum MemberRemoval {
    /// The machine has no member, or its member stays.
    Nothing,
    /// The machine has the only member.
    LastServer,
    /// One of `servers` must remove the member.
    Remove { member: Box<StoreMember>, servers: Vec<Client> },
}

/// The peer URLs of the datastore members, according to local files.
struct PeerUrls {
    own: String,
    others: Vec<String>,
}

impl PeerUrls {
    /// `None` if the server has always been the only member.
    fn read(options: &OptionsFile, dir: &StoreDir) -> Option<PeerUrls> {
        let Some(list) = options.get("MINIPOD_PEERS") else {
            let record = dir.member()?;
            return Some(PeerUrls { own: record.url, others: [dir.other_members(), record.join_at].concat() });
        };
        let mut listed = parse_members(&list).ok()?;
        let own = listed.remove(&options.get("MINIPOD_NAME")?)?.into_iter().next()?;
        Some(PeerUrls { own, others: listed.into_values().flatten().collect() })
    }
}

impl MemberRemoval {
    /// Queries the datastore members, and changes nothing. Fails if the cluster would lose quorum, or if that is
    /// unknown.
    pub async fn plan(absence: MemberDeparture) -> Result<MemberRemoval, CliError> {
        let options = OptionsFile::read(Service::ApiServer)?;
        let dir = StoreDir::of(&options);
        let kubeconfig_path = dir.admin_kubeconfig();
        if !options.has_embedded_store() || !kubeconfig_path.exists() {
            return Ok(MemberRemoval::Nothing);
        }

        let Some(urls) = PeerUrls::read(&options, &dir) else { return Ok(MemberRemoval::LastServer) };
        let own_server = clients::own_server(&kubeconfig_path)?;
        let clients = |addresses: Vec<String>| -> Result<Vec<Client>, CliError> {
            addresses.into_iter().map(|address| client_at(&kubeconfig_path, &[address])).collect()
        };
        let mut asked =
            clients(urls.others.iter().filter_map(|url| members::server_address(url, &own_server)).collect())?;

        // The local server comes last, because it does not learn of changes while it is cut off.
        asked.push(own_server.clone());
        let responses = join_all(asked.iter().map(Client::store_status)).await;
        let Some(all) = responses.into_iter().flatten().next().map(|status| status.members) else {
            if urls.others.is_empty() {
                return Ok(MemberRemoval::LastServer);
            }
            let message = "no API server responds, so it is not known whether the cluster can do without this one";
            return Err(CliError::usage(message, REMEDY));
        };

        let Some(own) = all.iter().find(|member| member.peer_urls.contains(&urls.own)) else {
            return Ok(MemberRemoval::Nothing);
        };
        if members::other_voters(&all, own).is_empty() {
            return Ok(MemberRemoval::LastServer);
        }

        members::check_quorum_without(&all, own, absence).map_err(|why| CliError::usage(why, REMEDY))?;
        if absence == MemberDeparture::Stays {
            return Ok(MemberRemoval::Nothing);
        }

        let servers = clients(members::staying_servers(&all, own, &own_server))?;
        Ok(MemberRemoval::Remove { member: Box::new(own.clone()), servers })
    }

    /// Removes the member, if that is the plan.
    pub async fn perform(&self) -> Result<(), CliError> {
        if let MemberRemoval::Remove { member, servers } = self {
            members::warn_if_two_voters(&members::remove(servers, member).await?);
        }
        Ok(())
    }
}
