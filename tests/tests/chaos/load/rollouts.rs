//! Background load that keeps rolling out new versions of an injected sidecar to the long-lived test pods. It
//! alternates between the two handover strategies: `Restart` stops the old container first, and `Overlap` starts the
//! new one first.

use std::sync::Arc;

use fastrand::Rng;
use minipod_client::Client;
use minipod_proto::sidecars::{Handover, Phase, Sidecar};
use minipod_proto::{Kind, manifest};
use serde_json::json;

use super::Load;
use crate::pods::{INJECTED_SIDECAR, LONG_LIVED_LABEL};

/// Creates the Sidecar. The container's last argument is its version, so the process list shows which version runs.
pub(super) async fn create(client: &Client) {
    let sidecar = format!(
        "apiVersion: minipod.dev/v1
kind: Sidecar
metadata: {{name: {INJECTED_SIDECAR}, namespace: default}}
spec:
  selector: {{matchLabels: {{{LONG_LIVED_LABEL}: 'true'}}}}
  rollout: {{steps: [100%], pauseSeconds: 1}}
  container:
    name: {INJECTED_SIDECAR}
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, 'trap exit TERM; sleep infinity & wait']
    args: [version-1]
    resources: {{requests: {{memory: 4Mi}}}}
"
    );
    let object = manifest::parse(&sidecar).expect("a good manifest").remove(0);
    client.create_object(object, false).await.expect("the Sidecar is created");
}

pub async fn read(client: &Client) -> Result<Sidecar, String> {
    let object =
        client.get_object(Kind::Sidecar, "default", INJECTED_SIDECAR).await.map_err(|error| error.to_string())?;
    Ok(object.as_document().and_then(Sidecar::read).expect("a Sidecar"))
}

pub(super) async fn run(load: Arc<Load>, mut rng: Rng) {
    let mut handovers = [Handover::Restart, Handover::Overlap];
    rng.shuffle(&mut handovers);
    for (version, handover) in (2..).zip(handovers.into_iter().cycle()) {
        load.pause(4_000, &mut rng).await;
        let working = load.writers.read().await;
        let patch = json!({"spec": {"handover": handover, "container": {"args": [format!("version-{version}")]}}});
        if load.client.patch_object(Kind::Sidecar, "default", INJECTED_SIDECAR, &patch.to_string()).await.is_ok() {
            load.journal.note(format_args!("the rollout of version {version} begins, with {handover:?}"));
        }

        drop(working);
        // Without this wait, each rollout on a slow machine would replace the one before it, and none would complete.
        while read(&load.client).await.is_ok_and(|sidecar| sidecar.status.phase == Phase::Progressing) {
            load.pause(1_000, &mut rng).await;
        }
    }
}
