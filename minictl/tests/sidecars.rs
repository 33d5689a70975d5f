//! Tests of the `rollout` commands for a ClusterSidecar (which injects a container into pods across namespaces),
//! against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::Kind;
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::Document;
use serde_json::json;

use crate::support::*;

pub const NAME: &str = "clustersidecar/logs";

/// A JSON-encoded ClusterSidecar whose rollout ("release") is in `phase`. Its revision 2 has a file and an argument
/// that the stable revision 1 lacks.
pub fn release(phase: &str) -> Document {
    let stable = json!({"container": {"name": "c", "image": "tail:1"}, "required": false});
    let json = json!({
        "apiVersion": "minipod.dev/v1",
        "kind": "ClusterSidecar",
        "metadata": {"name": "logs", "generation": 2},
        "spec": {"selector": {}, "container": {"name": "c", "image": "tail:2", "args": ["-x"]}, "files": {"/a": "b"}},
        "status": {
            "observedGeneration": 2, "phase": phase, "revision": 2, "stableRevision": 1,
            "revisions": [{"number": 1, "released": true, "template": stable}, {"number": 2}],
            "message": format!("{phase}\u{1b}"),
        },
    });
    Document::from_json(json).expect("a document")
}

async fn after(fake: &Fake, subcommand: &str) -> Sidecar {
    ok(&minictl(fake, &["rollout", subcommand, NAME]).await);
    let object = fake.stored(Kind::ClusterSidecar, "logs").expect("it is there");
    object.as_document().and_then(Sidecar::read).expect("a ClusterSidecar")
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_replaces_the_whole_template_and_nothing_else() {
    let fake = fake().await;
    fake.put(release("RolledBack"));
    let missing = minictl(&fake, &["rollout", "undo", NAME, "--to-revision=7"]).await;
    assert!(missing.code != Some(0) && missing.stderr.contains("has no revision 7"), "{}", missing.stderr);
    assert_ne!(after(&fake, "restart").await.spec.template.restarted_at, "");
    assert!(after(&fake, "pause").await.spec.paused);

    let undone = after(&fake, "undo").await;
    assert_eq!(undone.spec.template, undone.status.revisions[0].template);
    assert!(undone.spec.paused && undone.spec.selector.is_some());
    assert!(!after(&fake, "resume").await.spec.paused);
}
