//! Adds and removes the TXT record of the challenge `dns-01`.

use serde_json::json;

use super::{
    failure::Failure,
    transport::unreachable,
    update::{self, Change},
};
use crate::{
    http::{self, REQUEST_TIMEOUT},
    settings::{Acme, Provider},
};

/// Changes the record with this value for a host or a wildcard. Other records of its name stay.
/// A failure keeps the order, because the CA has checked nothing yet. Teams see its reason.
pub(super) async fn change(acme: &Acme, host: &str, value: &str, change: Change) -> Result<(), Failure> {
    let dns = acme.dns.as_ref().ok_or_else(|| Failure::passing("the settings name no way to change the DNS"))?;
    let name = match &dns.alias {
        Some(alias) => format!("{alias}."),
        None => format!("_acme-challenge.{}.", host.trim_start_matches("*.")),
    };

    match &dns.provider {
        Provider::Nameserver(address, key) => {
            let sent = tokio::time::timeout(REQUEST_TIMEOUT, update::send(address, key, &name, value, change)).await;
            let failure = |cause| Failure::passing(format!("acme-dns-server has not changed {name}: {cause}"));
            sent.unwrap_or_else(|_| Err("it does not answer".into())).map_err(failure)
        }
        Provider::Call(url, login) => {
            let authorities = http::machine_roots_with(acme.authorities.as_deref().unwrap_or_default());
            let action = if change == Change::Add { "present" } else { "cleanup" };
            let mut target = url.clone();
            target.set_path(&format!("{}/{action}", url.path().trim_end_matches('/')));
            let mut request = http::client(url, authorities).map_err(Failure::passing)?.post(target);
            if let Some(login) = login {
                request = request.basic_auth(&login.user, Some(&login.password));
            }

            let body = json!({"fqdn": name, "value": value}).to_string();
            let answer = request.header("content-type", "application/json").body(body).send().await;

            // The answer's body could show a provider's token.
            match answer.map_err(|error| unreachable("acme-dns-url", error))?.status() {
                status if status.is_success() => Ok(()),
                status => Err(Failure::passing(format!("acme-dns-url answers /{action} for {name} with {status}"))),
            }
        }
    }
}
