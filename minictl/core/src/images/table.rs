//! The table that the `minictl image` commands print, with one row per image and node.

use std::collections::BTreeMap;

use minipod_proto::v1::{ImageInfo, ImageListSummary, ImageUsers, ImageUsersResponse};

use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::images::view::{USED_BY, short_digest, used_by};
use crate::view::table::Table;
use crate::view::text::{self, size};

/// The widest IMAGE cell that other rows line up with: enough for one name with a digest. Scripts read the names, so
/// longer cells are not shortened.
const MAX_ALIGNED_NAMES_CHARS: usize = 110;

/// A table of images. Node errors are printed immediately, and counted towards the command's result.
pub struct ImageTable {
    /// The rows that line up.
    table: Table,
    /// One entry for each row: its text if it is too wide to line up, or `None` if it is in `table`.
    rows: Vec<Option<String>>,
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
        ImageTable {
            table: Table::new(&header),
            rows: Vec::new(),
            errors: 0,
            users: users.map(|users| users.node_images.clone()),
        }
    }

    /// Adds a row for an image on a node.
    pub fn add(&mut self, node: &str, image: &ImageInfo) {
        let names = if image.names.is_empty() { "<none>".to_owned() } else { image.names.join(",") };
        let digest = short_digest(&image.digest);
        let bytes = u64::try_from(image.size_bytes).unwrap_or(0);
        let users = self.users.as_ref().map(|users| used_by(users.get(&image.digest)));

        let is_aligned = names.chars().count() <= MAX_ALIGNED_NAMES_CHARS;
        let cells = [node.to_owned(), names, digest, image.layers.to_string(), size(bytes)].into_iter().chain(users);
        if is_aligned {
            self.table.row(cells);
            self.rows.push(None);
        } else {
            self.rows.push(Some(text::line(&Vec::from_iter(cells).join("   ")).into_owned()));
        }
    }

    fn render(&self) -> String {
        let mut aligned = self.table.clone().take_rows().into_iter();
        let rows = self.rows.iter().filter_map(|wide| wide.clone().or_else(|| aligned.next()));
        std::iter::once(self.table.header()).chain(rows).map(|line| line + "\n").collect()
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
        if !self.rows.is_empty() {
            print(&self.render())?;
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

    if table.rows.is_empty() && table.errors == 0 {
        print_stderr!("{nothing}");
        return Ok(());
    }

    print(&table.render())?;
    table.result(summary.nodes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_with_many_names_keeps_them_and_widens_no_other_row() {
        let long = ["a", "b"].map(|name| format!("{name}@sha256:{}", "1".repeat(64)));
        let mut table = ImageTable::default();
        for names in [vec!["first:1".to_owned()], long.to_vec(), vec!["last:1".to_owned()]] {
            table.add("n", &ImageInfo { names, digest: "sha256:abc".into(), ..ImageInfo::default() });
        }

        let wide = format!("n   {}   abc   0   0B", long.join(","));
        let expected = [
            "NODE   IMAGE     DIGEST   LAYERS   SIZE",
            "n      first:1   abc      0        0B",
            &wide,
            "n      last:1    abc      0        0B",
        ];
        assert_eq!(Vec::from_iter(table.render().lines()), expected);
    }
}
