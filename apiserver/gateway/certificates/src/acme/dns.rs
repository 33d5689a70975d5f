//! Adds and removes the TXT record for ACME's `dns-01` challenge.

use serde_json::json;

use super::{
    error::AcmeError,
    transport::unreachable,
    update::{self, Change},
};
use crate::{
    http::{self, REQUEST_TIMEOUT},
    settings::{AcmeSettings, Provider},
};

/// Adds or removes the TXT record with this value for a host or a wildcard, leaving other records with that name alone.
/// After a failure the order remains usable, because the CA has validated nothing yet. The error is visible to tenants.
pub(super) async fn change(acme: &AcmeSettings, host: &str, value: &str, change: Change) -> Result<(), AcmeError> {
    let dns = acme.dns.as_ref().ok_or_else(|| AcmeError::transient("the settings name no way to change the DNS"))?;
    let name = match &dns.alias {
        Some(alias) => format!("{alias}."),
        None => format!("_acme-challenge.{}.", host.trim_start_matches("*.")),
    };

    match &dns.provider {
        Provider::Nameserver(address, key) => {
            let sent = tokio::time::timeout(REQUEST_TIMEOUT, update::send(address, key, &name, value, change)).await;
            let failure = |cause| AcmeError::transient(format!("acme-dns-server has not changed {name}: {cause}"));
            sent.unwrap_or_else(|_| Err("it does not respond".into())).map_err(failure)
        }
        Provider::Webhook(url, basic_auth) => {
            let ca_bundle = http::machine_roots_with(acme.ca_bundle.as_deref().unwrap_or_default());
            let action = if change == Change::Add { "present" } else { "cleanup" };
            let mut target = url.clone();
            target.set_path(&format!("{}/{action}", url.path().trim_end_matches('/')));
            let mut request = http::client(url, ca_bundle).map_err(AcmeError::transient)?.post(target);
            if let Some(basic_auth) = basic_auth {
                request = request.basic_auth(&basic_auth.user, Some(&basic_auth.password));
            }

            let body = json!({"fqdn": name, "value": value}).to_string();
            let response = request.header("content-type", "application/json").body(body).send().await;

            // The response body could reveal a provider's token.
            match response.map_err(|error| unreachable("acme-dns-url", error))?.status() {
                status if status.is_success() => Ok(()),
                status => Err(AcmeError::transient(format!("acme-dns-url answers /{action} for {name} with {status}"))),
            }
        }
    }
}
