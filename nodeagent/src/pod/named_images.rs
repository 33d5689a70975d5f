//! Keeps the garbage collection from the loaded images that a workload names. No registry could give them back.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use minipod_proto::v1::NamedImagesRequest;
use minipod_proto::v1::node_images_client::NodeImagesClient;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use super::images::Images;
use crate::image::gc::Candidate;
use crate::image::{Digest, ImageRecord};

/// Evictions wait for the answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A disk may stay nearly full for months. The agent then asks only once in so many rounds of the collection.
const ROUNDS_PER_QUESTION: u32 = 6;

/// The API server's last answer.
#[derive(Debug)]
pub struct NamedImages {
    session: watch::Receiver<Option<Channel>>,
    max_age: Duration,
    ids: HashSet<Digest>,
    answered_at: Instant,
}

impl NamedImages {
    /// `interval` is the time between two rounds of the collection.
    #[must_use]
    pub fn new(session: watch::Receiver<Option<Channel>>, interval: Duration) -> Self {
        let max_age = interval.saturating_mul(ROUNDS_PER_QUESTION);
        Self { session, max_age, ids: HashSet::new(), answered_at: Instant::now() }
    }

    /// Lets `plan` choose among the images that may go. A loaded image goes only after a new answer. Blocks.
    pub fn choose(
        &mut self,
        images: &Images,
        all: &[Candidate],
        plan: impl Fn(&[Candidate]) -> Vec<Digest>,
    ) -> Vec<Digest> {
        if self.answered_at.elapsed() > self.max_age {
            self.ids.clear();
        }
        let chosen = plan(&without(all, &self.ids));
        let loaded: Vec<ImageRecord> = images.store.list().into_iter().filter(ImageRecord::may_be_loaded).collect();
        if loaded.iter().all(|image| !chosen.contains(&image.id)) {
            return chosen;
        }
        match self.ask(images, &loaded) {
            Ok(ids) => {
                (self.ids, self.answered_at) = (ids, Instant::now());
                plan(&without(all, &self.ids))
            }
            Err(status) => {
                tracing::info!(reason = status.message(), "all loaded images stay, because a workload may name them");
                plan(&without(all, &loaded.into_iter().map(|image| image.id).collect()))
            }
        }
    }

    fn ask(&self, images: &Images, loaded: &[ImageRecord]) -> Result<HashSet<Digest>, Status> {
        let silent = || Status::unavailable("no API server of this node's cluster answers");
        let channel = self.session.borrow().clone().filter(|_| !images.node.is_connected_to_other_cluster());
        let mut client = NodeImagesClient::new(channel.ok_or_else(silent)?);
        let references = loaded.iter().flat_map(ImageRecord::names_and_digests).map(str::to_owned).collect();
        let call = client.named(NamedImagesRequest { node: images.node.name.clone(), references });
        let answer = tokio::runtime::Handle::current().block_on(tokio::time::timeout(CALL_TIMEOUT, call));
        let named: HashSet<String> = answer.map_err(|_| silent())??.into_inner().references.into_iter().collect();
        let kept = loaded.iter().filter(|image| image.names_and_digests().any(|name| named.contains(name)));
        Ok(kept.map(|image| image.id.clone()).collect())
    }
}

fn without(all: &[Candidate], kept: &HashSet<Digest>) -> Vec<Candidate> {
    all.iter().filter(|image| !kept.contains(&image.id)).cloned().collect()
}
