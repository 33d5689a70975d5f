//! `store status`: collects the status of all members (replicas) of the datastore.

use clap::Args;
use futures_util::future::join_all;
use minipod_proto::v1::StoreMember;
use minipod_store::peer::tls::PeerTls;
use minipod_store::remote::{MemberClient, RemoteError};
use minipod_store::replica::run::with_causes;

use super::args::EndpointsArgs;
use super::report::StoreReport;
use crate::args::JsonFormat;
use crate::connection::{self, ConnectionArgs};
use crate::console::print;
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    at: EndpointsArgs,
    /// Output format [default: a table].
    #[arg(short, long, value_enum)]
    output: Option<JsonFormat>,
}

/// Prints the status of all members. Fails if none of them has responded.
pub async fn run(connection: &ConnectionArgs, options: &StatusArgs) -> Result<(), CliError> {
    let StatusArgs { at, output } = options;
    let report = if at.endpoints.is_empty() {
        from_api(connection).await?
    } else {
        from_members(&at.endpoints, at.tls.load()?.as_ref()).await
    };
    print(&if output.is_some() { report.json() } else { report.table() })?;
    report.result()
}

/// Requests the status of all members from the API server.
async fn from_api(args: &ConnectionArgs) -> Result<StoreReport, CliError> {
    let status = connection::open(args)?.client.store_status().await?;

    let mut report = StoreReport::new(&status.kind);
    status.members.into_iter().for_each(|member| report.add(member));
    Ok(report)
}

/// Queries datastore members directly.
async fn from_members(endpoints: &[String], tls: Option<&PeerTls>) -> StoreReport {
    let responses = join_all(endpoints.iter().map(async |endpoint| {
        let response = async {
            let remote = MemberClient::new(endpoint, tls).await?;
            Ok::<_, RemoteError>((remote.members().await?, remote.status().await?))
        };
        (endpoint, response.await)
    }));

    let mut report = StoreReport::default();
    for (endpoint, response) in responses.await {
        match response {
            Ok((members, status)) => {
                report.kind = if status.is_minipod_store() { "minipod-store" } else { "etcd" }.to_owned();
                for member in members {
                    // A member knows the list of all members, but only its own status.
                    let status = (member.id == status.member_id).then(|| status.clone().into());
                    report.add(StoreMember { status, ..member.into() });
                }
            }
            Err(error) => {
                let problem = with_causes(&error);
                report.add(StoreMember { name: endpoint.clone(), problem, ..StoreMember::default() });
            }
        }
    }

    report
}
