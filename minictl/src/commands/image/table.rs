//! The table that the `minictl image` commands print, with one row per image and node.

use std::collections::BTreeMap;

use minipod_proto::v1::{ImageInfo, ImageListSummary, ImageUsers, ImageUsersResponse};

use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::view::images::{USED_BY, short_digest, used_by};
use crate::view::table::Table;
use crate::view::text;
use crate::view::text::size;

/// A table of images. Node errors are printed immediately, and counted towards the command's result.
pub struct ImageTable {
    table: Table,
    errors: usize,
    /// The content of the last column by digest, if the table has that column.
    users: Option<BTreeMap<String, ImageUsers>>,
}

impl Default for ImageTable {
    fn default() -> ImageTable {
        ImageTable::new(None)
    }
}

impl ImageTable {
    fn new(users: Option<&ImageUsersResponse>) -> ImageTable {
        let mut header = vec!["NODE", "IMAGE", "DIGEST", "LAYERS", "SIZE"];
        header.extend(users.is_some().then_some(USED_BY));
        ImageTable { table: Table::new(&header), errors: 0, users: users.map(|users| users.node_images.clone()) }
    }

    /// Adds a row for an image on a node.
    pub fn add(&mut self, node: &str, image: &ImageInfo) {
        let names = if image.names.is_empty() { "<none>".to_owned() } else { image.names.join(",") };
        let digest = short_digest(&image.digest);
        let bytes = u64::try_from(image.size_bytes).unwrap_or(0);
        let users = self.users.as_ref().map(|users| used_by(users.get(&image.digest)));
        self.table
            .row([node.to_owned(), names, digest, image.layers.to_string(), size(bytes)].into_iter().chain(users));
    }

    /// Prints and counts a node's error.
    pub fn add_error(&mut self, node: &str, error: &str) {
        self.errors += 1;
        print_stderr!("error: node {}: {}", text::line(node), text::block(error));
    }

    /// Number of nodes with errors.
    pub fn errors(&self) -> usize {
        self.errors
    }

    /// Prints the table if it has rows. Fails if a node had an error. `all` is the total number of nodes, for the error
    /// message.
    pub fn print(&self, all: usize) -> Result<(), CliError> {
        if !self.table.is_empty() {
            print(&self.table.render(true))?;
        }
        self.result(all)
    }

    fn result(&self, all: usize) -> Result<(), CliError> {
        if self.errors > 0 { Err(CliError::PartlyFailed { failed: self.errors, all }) } else { Ok(()) }
    }
}

/// Prints a table with the images of each node. If there are no images, prints the message in `nothing` on standard
/// error. Fails if a node reports an error.
pub fn print_images(
    summary: &ImageListSummary,
    users: Option<&ImageUsersResponse>,
    nothing: &str,
) -> Result<(), CliError> {
    let mut table = ImageTable::new(users);
    for node in &summary.nodes {
        node.images.iter().for_each(|image| table.add(&node.node, image));
        if !node.error.is_empty() {
            table.add_error(&node.node, &node.error);
        }
    }

    if table.table.is_empty() && table.errors == 0 {
        print_stderr!("{nothing}");
        return Ok(());
    }

    print(&table.table.render(true))?;
    table.result(summary.nodes.len())
}
