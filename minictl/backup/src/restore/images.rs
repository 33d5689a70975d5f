//! Restores images that were loaded with `minictl image load` and have no replica left in the cluster.

use minictl_core::console::{print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::images::loaded;
use minictl_core::view::text;
use minipod_client::ClientError;

use super::RestoreRun;

impl RestoreRun<'_> {
    /// Returns an error for each image that could not be restored. Each image comes from the newest backup that has it.
    pub async fn images(&self) -> Vec<CliError> {
        let client = &self.connection.client;
        if loaded::visible(client).await.is_empty() {
            return Vec::new();
        }

        let mut errors = Vec::new();
        let restored = client.restore_images(self.destination, |image| match (image.name, image.error) {
            (name, error) if error.is_empty() => print_stderr!("image {} restored", text::line(&name)),
            (name, error) => errors.push(CliError::failed(
                format!("the image {name} is not restored: {error}"),
                format!("load it again with minictl image load FILE, or give it up: minictl image rm {name}"),
            )),
        });
        match restored.await {
            Ok(()) => {}
            Err(error @ ClientError::Denied { .. }) => print_warning!("{error}"),
            Err(error) => errors.push(error.into()),
        }

        errors
    }
}
