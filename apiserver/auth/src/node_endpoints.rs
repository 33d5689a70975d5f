//! Decides who may use the HTTP endpoints on a node's own port (*pages* in `ReviewPageRequest`). The node agent
//! forwards its client's credentials to the API server for this check.

use std::sync::Arc;

use minipod_proto::{node_pages::Page, v1::ReviewPageRequest};
use rustls::pki_types::CertificateDer;
use tonic::{
    Status,
    codegen::http::{HeaderMap, HeaderValue, header::AUTHORIZATION},
};

use crate::{AccessControl, PeerCredentials, permissions::Permission, recheck::RecheckInputs};

impl AccessControl {
    /// Authenticates and authorizes a node's client.
    ///
    /// # Errors
    /// UNAUTHENTICATED or PERMISSION_DENIED if the client is refused. Other codes mean that there is no decision.
    pub async fn review_page(&self, request: &ReviewPageRequest) -> Result<(), Status> {
        let page = Page::at(&request.path).map_err(Status::invalid_argument)?;
        let mut headers = HeaderMap::new();
        headers.extend(HeaderValue::from_bytes(&request.authorization).map(|value| (AUTHORIZATION, value)));
        let user = self.authenticate(&self.credentials_of(request)?, &headers, &mut RecheckInputs::default()).await?;
        let mut first_refusal = None;

        for subresource in page.subresources() {
            let permission =
                Permission { subresource, name: request.node.clone(), ..Permission::new("get", "", "nodes") };
            match self.check(&user, &[permission]) {
                Ok(()) => return Ok(()),
                Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
            }
        }

        Err(first_refusal.unwrap_or_else(|| Status::permission_denied("no role allows this page")))
    }

    fn credentials_of(&self, request: &ReviewPageRequest) -> Result<PeerCredentials, Status> {
        if request.certificates.is_empty() {
            return Ok(PeerCredentials::None);
        }
        let pki = self.pki.get().ok_or_else(|| Status::unavailable("this API server lacks the cluster's CA"))?;
        let chain: Vec<CertificateDer> = request.certificates.iter().map(|der| der.as_ref().into()).collect();
        Ok(match pki.clients.check(&chain, minipod_clock::now()) {
            Ok(certificate) => PeerCredentials::Certificate(Arc::new(certificate)),
            Err(refusal) => PeerCredentials::Refused(refusal.to_string().into()),
        })
    }
}
