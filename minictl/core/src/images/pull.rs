//! `image pull`: tells nodes to pull an image from its registry.

use std::collections::BTreeMap;

use clap::Args;
use minipod_proto::v1::image_pull_news::News;
use minipod_proto::v1::{ImagePullNews, ImagePullProgress, ImagePullRequest, Secret};

use super::table::ImageTable;
use crate::connection::Connection;
use crate::console::ProgressLine;
use crate::error::CliError;
use crate::view::text;
use crate::view::text::size;

#[derive(Debug, Args)]
pub struct PullArgs {
    /// Image reference, as in a pod spec.
    pub image: String,
    /// Pull on this node. Can be repeated [default: all ready nodes].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Image pull Secret with the registry credentials [default: the nodes' own credentials].
    #[arg(long, value_name = "NAME")]
    pub secret: Option<String>,
}

/// Pulls the image, then prints the result for each node, sorted by node name.
pub async fn run(connection: &Connection, options: &PullArgs) -> Result<(), CliError> {
    let PullArgs { image, nodes, secret } = options;
    let mut request = ImagePullRequest { nodes: nodes.clone(), image: image.clone(), ..Default::default() };
    if let Some(name) = secret {
        request.secret = connection.client.get::<Secret>(&connection.namespace, name).await?.data;
    }

    let mut pull = connection.client.pull_image(request).await?;
    let mut under_way = BTreeMap::new();
    let mut pulled = BTreeMap::new();
    let mut table = ImageTable::default();
    let mut progress = ProgressLine::default();

    while let Some(ImagePullNews { node, news }) = pull.next().await? {
        match news {
            Some(News::Progress(fetched)) => {
                under_way.insert(node, fetched);
            }
            Some(News::Pulled(image)) => {
                under_way.remove(&node);
                pulled.insert(node, image);
            }
            Some(News::Error(error)) => {
                under_way.remove(&node);
                progress.clear();
                table.add_error(&node, &error);
            }
            None => {}
        }
        progress.show(&progress_text(&under_way));
    }

    progress.clear();
    let all = pulled.len() + table.errors();
    pulled.iter().for_each(|(node, image)| table.add(node, image));
    table.print(all)
}

/// One progress line for all nodes that are still pulling. It shows the node that has the most left to do.
fn progress_text(nodes: &BTreeMap<String, ImagePullProgress>) -> String {
    let missing = |fetched: &ImagePullProgress| fetched.of_bytes.saturating_sub(fetched.bytes);
    // A node that does not know the size yet counts as the one with the most left to do.
    let slowest = nodes.iter().max_by_key(|(_, fetched)| (fetched.of_bytes == 0, missing(fetched)));
    let Some((node, fetched)) = slowest else { return String::new() };
    let others = match nodes.len() - 1 {
        0 => String::new(),
        others => format!(", {others} more at it"),
    };

    let node = text::line(node);
    match fetched.of_bytes {
        0 => format!("{node} asks the registry{others}"),
        of_bytes if fetched.bytes >= of_bytes => format!("{node} unpacks {}{others}", size(of_bytes)),
        of_bytes => {
            let percent = u128::from(fetched.bytes) * 100 / u128::from(of_bytes);
            format!("{node} has {} of {} ({percent}%){others}", size(fetched.bytes), size(of_bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_progress_is_that_of_the_slowest_node() {
        let line = |nodes: &[(&str, u64, u64)]| {
            let progress = |(name, bytes, of_bytes): &(&str, u64, u64)| {
                ((*name).to_owned(), ImagePullProgress { bytes: *bytes, of_bytes: *of_bytes })
            };
            progress_text(&nodes.iter().map(progress).collect())
        };

        for (nodes, want) in [
            (&[][..], ""),
            (&[("a", 0, 0)], "a asks the registry"),
            (&[("a", 512, 2048), ("b", 2048, 2048)], "a has 512B of 2.0KiB (25%), 1 more at it"),
            (&[("a", 512, 2048), ("b", 0, 0)], "b asks the registry, 1 more at it"),
            (&[("a", 2048, 2048)], "a unpacks 2.0KiB"),
        ] {
            assert_eq!(line(nodes), want);
        }
    }
}
