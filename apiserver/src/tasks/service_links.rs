//! Annotates the namespaces of an upgraded cluster at the start, see [`mark_old_namespaces`].

use std::sync::Arc;

use minipod_apiserver_write::{mark_old_namespaces, registry::Registry};

use super::retry::retry;

/// Ends when the namespaces have their annotation.
pub async fn run(registry: Arc<Registry>) {
    registry.cache.passed(0).await;
    retry("the old namespaces are not annotated yet", || mark_old_namespaces(&registry)).await;
}
