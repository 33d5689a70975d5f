//! `minictl gateway renew`: marks the Secret that holds an Ingress or route host's TLS certificate, so that the API
//! server renews it immediately.

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::v1::Secret;
use minipod_routing::NAMESPACE;
use minipod_routing::certificate_names::{self, HOST_ANNOTATION, NOTES_KEY, RENEW_ANNOTATION};

use crate::connection::Connection;
use crate::console::{print, print_note};
use crate::error::CliError;

/// Marks the host's own certificate and the matching wildcard certificate, if routes use them.
pub async fn run(connection: &Connection, host: &str) -> Result<(), CliError> {
    let query = Query::namespace(NAMESPACE).with_labels("app.kubernetes.io/managed-by=minipod-gateway");
    let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    let request = serde_json::json!({"metadata": {"annotations": {RENEW_ANNOTATION: "now"}}}).to_string();
    let mut is_found = false;
    for secret in connection.client.list::<Secret>(&query).await?.items {
        let annotation = |key: &str| secret.meta().annotations.get(key).map_or("", String::as_str);
        let name = annotation(HOST_ANNOTATION);
        let is_unused = secret.data.get(NOTES_KEY).is_some_and(|notes| certificate_names::is_unused(notes));
        if !is_unused && (name == host || Some(name) == wildcard.as_deref()) {
            connection.client.patch::<Secret>(NAMESPACE, secret.name(), &request).await?;
            print(&format!("certificate for {name} requested\n"))?;
            is_found = true;
        }
    }

    let why = format!("minictl why https://{}", host.replace('*', "NAME"));
    if !is_found {
        let hint = format!("no route has the host, or its certificate is a Secret that you renew yourself: {why}");
        return Err(CliError::failed(format!("the cluster keeps no certificate for {host}"), hint));
    }

    print_note!("this command shows the result: {why}");
    Ok(())
}
