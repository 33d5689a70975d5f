//! `minictl image ls`: lists the images on the nodes, and the replicas of cluster images (those from `image load`).

use clap::Args;
use minipod_client::Query;
use minipod_cluster_images::ClusterImage;
use minipod_proto::Kind;

use super::table::print_images;
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_json_items, print_stderr, print_warning};
use crate::error::CliError;
use crate::images::loaded;
use crate::images::view::{self, list_json};

const NO_IMAGES: &str = "there are no images; load one: minictl image load FILE";

#[derive(Debug, Args)]
pub struct ListArgs {
    /// Limit to this node. Can be repeated [default: all ready nodes].
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Print only the replicas of images loaded into the cluster, on stdout.
    #[arg(long)]
    copies: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// Scripts parse the per-node table on stdout, so the replica table goes to stderr.
pub async fn run(connection: &Connection, options: &ListArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let nodes = &options.nodes;
    let unready_nodes = loaded::unready_nodes(client).await;
    if options.copies {
        let listed = client.list_objects(Kind::ClusterImage, &Query::all()).await?.items;
        let kept = Vec::from_iter(listed.iter().filter_map(ClusterImage::read));
        let users = loaded::users(client, Vec::new()).await;
        if options.output.is_json() {
            print_json_items(list_json::versions(&kept, nodes, &unready_nodes, users.as_ref()))?;
        } else {
            print(&view::copies(&kept, nodes, &unready_nodes, users.as_ref()).render(true))?;
        }
        warn_of_unavailable(&kept);
        return Ok(());
    }

    let (unpacked, kept) = tokio::join!(client.list_images(nodes.clone()), loaded::visible(client));
    let unpacked = unpacked?;
    let users = loaded::users(client, unpacked.nodes.iter().flat_map(|node| node.images.clone()).collect()).await;
    if options.output.is_json() {
        let report = list_json::report(
            &unpacked,
            users.as_ref(),
            list_json::versions(&kept, nodes, &unready_nodes, users.as_ref()),
        );
        print_json(&report)?;
        warn_of_unavailable(&kept);
        return match report.node_errors.len() {
            0 => Ok(()),
            failed => Err(CliError::PartlyFailed { failed, all: unpacked.nodes.len() }),
        };
    }

    let copies = view::copies(&kept, nodes, &unready_nodes, users.as_ref());
    let printed = print_images(
        &unpacked,
        users.as_ref(),
        if copies.is_empty() { NO_IMAGES } else { "no node has unpacked an image" },
    );
    if !copies.is_empty() {
        print_stderr!("\nthe cluster keeps:\n{}", copies.render(true).trim_end());
    }

    warn_of_unavailable(&kept);
    printed
}

fn warn_of_unavailable(kept: &[ClusterImage]) {
    for sentence in kept.iter().filter_map(view::unavailable) {
        print_warning!("{sentence}");
    }
}
