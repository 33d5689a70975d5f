//! After a CRD is removed, retries the CRDs whose names conflicted with it.

use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
};
use minipod_proto::{Kind, v1::Object};

/// Rewrites the status of the waiting CRDs in the API group of the CRD `removed`, so that the write chain (admission
/// and validation) checks their names again.
pub async fn retry(chain: &WriteChain, removed: &str) {
    let request = WriteRequest::by_server(Operation::Update, Kind::CustomResourceDefinition);
    let request = request.with_subresource(Subresource::Status);
    for name in chain.extensions.waiting_definitions(removed) {
        let written = async {
            chain.update(&request, &name, &|stored: &Object| Ok(stored.clone())).await?;
            // The next definition may wait for the same name.
            chain.registry.catch_up().await
        };
        if let Err(error) = written.await {
            tracing::warn!(name, %error, "a definition cannot get the names that are free now");
        }
    }
}
