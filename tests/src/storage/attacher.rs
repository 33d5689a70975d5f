//! Acts as the CSI external-attacher for the test driver, and records protocol violations.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_client::{Client, Query};
use minipod_proto::Kind;
use minipod_proto::v1::Object;

pub(super) async fn run(client: Client, state: PathBuf) {
    loop {
        let listed = client.list_objects(Kind::VolumeAttachment, &Query::all()).await;
        for attachment in listed.map(|listed| listed.items).unwrap_or_default() {
            // The next iteration retries a failed step.
            let _ = handle(&client, &state, &attachment).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn handle(client: &Client, state: &Path, attachment: &Object) -> Result<(), Box<dyn Error + Send + Sync>> {
    let json = attachment.to_json();
    let node = json["spec"]["nodeName"].as_str().ok_or("no node")?;
    let handle = json["spec"]["source"]["persistentVolumeName"].as_str().ok_or("no volume")?;
    let attached = state.join(format!("attached-{handle}"));
    let holder = fs::read_to_string(&attached).ok();
    let violate = |what: &str| fs::write(state.join("violations"), format!("{handle} on {node}: {what}\n"));
    let name = &attachment.meta().name;
    let set_finalizers = async |list: &str| {
        let version = &json["metadata"]["resourceVersion"];
        let patch = format!(r#"{{"metadata": {{"resourceVersion": {version}, "finalizers": [{list}]}}}}"#);
        client.patch_object(Kind::VolumeAttachment, "", name, &patch).await
    };

    if attachment.meta().deletion_timestamp.is_some() {
        if fs::read_to_string(state.join(format!("staged-{handle}"))).is_ok_and(|staged| staged == node) {
            violate("detached while it is staged")?;
        }
        if holder.as_deref() == Some(node) {
            fs::remove_file(&attached)?;
        }
        set_finalizers("").await?;
    } else if json["status"]["attached"] != true && !state.join(format!("fault-before-attach-{handle}")).exists() {
        set_finalizers(r#""test.minipod.dev/attacher""#).await?;
        match holder {
            None => fs::write(&attached, node)?,
            Some(holder) if holder != node => violate("attached to a second node")?,
            Some(_) => {}
        }
        let status = r#"{"status": {"attached": true, "attachmentMetadata": {"lun": "7"}}}"#;
        client.patch_status(Kind::VolumeAttachment, "", name, status).await?;
    } else if json["status"]["attached"] != true {
        fs::write(state.join(format!("reached-before-attach-{handle}")), "")?;
    }

    Ok(())
}
