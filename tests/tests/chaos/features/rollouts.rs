//! Rollouts of the injected proxy sidecar in the all-features chaos test. Checks invariant H of
//! `docs/development/chaos.md`: a good rollout completes, and a harmful one is rolled back.

use minipod_proto::Kind;
use minipod_proto::sidecars::{Handover, Phase, Sidecar, Status};
use minipod_tests::wait;
use serde_json::json;

use super::apps::NAMESPACE;
use super::user::User;
use crate::run::Run;

/// The version in `shop.yaml`.
pub const FIRST_VERSION: &str = "good-0";
const GOOD: &str = "good";
const NO_IMAGE: &str = "no-image";
/// The defects that a version can have. The proxy's script reads them from the version's prefix.
const HARMS: [&str; 5] = ["wrong-upstream", "wrong-upstream", "crash", "late-crash", NO_IMAGE];

pub struct Rollout {
    version: String,
}

impl Rollout {
    pub async fn begin(run: &mut Run, user: &User, round: u32) -> Rollout {
        let sort = if run.rng.bool() { GOOD } else { run.rng.choice(HARMS).expect("a harm") };
        // CI has time for only one round, and the background load already covers good rollouts.
        let sort = if round == 1 { HARMS[0] } else { sort };
        let handover = if run.rng.bool() { Handover::Restart } else { Handover::Overlap };
        let image = if sort == NO_IMAGE { "minipod.local/missing" } else { "minipod.local/nginx" };
        let version = format!("{sort}-{round}");
        let patch = json!({"spec": {"handover": handover, "container": {"image": image, "args": [version]}}});
        user.run(&format!("patch sidecar proxy -p {patch}")).await;
        run.journal.note(format_args!("the proxy {version} is released, with {handover:?}"));
        Rollout { version }
    }

    /// Returns the version that all pods must have now. `stable` is the one from before the rollout.
    pub async fn finish(self, run: &Run, user: &User, stable: String) -> String {
        let is_good = self.version.starts_with(GOOD);
        let mut status = end(run).await;
        if is_good && status.phase == Phase::RolledBack {
            // An injected fault can look like a bad version. Without faults, the same version must pass.
            user.run("rollout restart sidecar/proxy").await;
            status = end(run).await;
        }

        let wanted = if is_good { Phase::Complete } else { Phase::RolledBack };
        assert_eq!(status.phase, wanted, "H: the rollout of {}: {}", self.version, status.message);
        let shown = format!("{wanted:?}");
        wait::until("T: the release's end", async || user.reads("why sidecar/proxy", &[&shown]).await).await;
        if is_good { self.version } else { stable }
    }
}

/// Waits until the newest revision has proved healthy or has been rolled back.
pub async fn end(run: &Run) -> Status {
    let status = wait::until("H: the end of the proxy's release", || async {
        let object = run.client().get_object(Kind::Sidecar, NAMESPACE, "proxy").await.map_err(|it| it.to_string())?;
        let Sidecar { metadata, status, .. } = object.as_document().and_then(Sidecar::read).expect("a Sidecar");
        let is_proved = status.phase == Phase::Complete && status.stable_revision == status.revision;
        let has_ended =
            status.observed_generation == metadata.generation && (is_proved || status.phase == Phase::RolledBack);
        if has_ended && status.waiting_pods == 0 && status.ready_pods == status.pods {
            Ok(status)
        } else {
            Err(format!("{:?}", Status { revisions: Vec::new(), ..status }))
        }
    })
    .await;
    run.journal.note(format_args!("the proxy is {:?}: {}", status.phase, status.message));
    status
}
