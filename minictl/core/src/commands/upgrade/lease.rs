//! The Lease `kube-system/minipod-upgrade`, which lets only one `minictl upgrade` change a cluster at a time. It
//! expires when it is seen unchanged for its duration, so the clocks of two workstations need not agree.

use std::time::Duration;

use minipod_client::{Client, ClientError, DeleteOptions};
use minipod_proto::Kind;
use minipod_proto::data_kinds::{Typed, new_object};
use minipod_proto::v1::{MicroTime, Object, ObjectMeta, Time};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::ScopeArgs;
use super::survey::is_outage;
use crate::console::print_progress;
use crate::error::{CliError, if_found};
use crate::volumes::operations::named;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "minipod-upgrade";
const DURATION: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LeaseSpec {
    holder_identity: String,
    lease_duration_seconds: u64,
    renew_time: Option<MicroTime>,
}

/// Letters and digits that identify a command or a switch.
pub(super) fn random_id() -> String {
    let mut bytes = minipod_component_base::clock::wall_ms().to_be_bytes();
    // Without randomness, the time is unique enough.
    let _ = SystemRandom::new().fill(&mut bytes);
    hex::encode(bytes)
}

/// Runs `work` while holding the Lease. A dry run needs none.
pub(super) async fn hold(
    client: &Client,
    scope: &ScopeArgs,
    work: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    // A lack of permission gets its own error, before anything is written.
    client.cluster_level().await?;
    if scope.dry_run {
        return work.await;
    }

    let holder = format!("minictl-{}", random_id());
    acquire(client, &holder).await?;

    let outcome = tokio::select! {
        outcome = work => outcome,
        () = keep_renewed(client, &holder) => return Err(another_command()),
    };

    // A Lease that stays expires by itself.
    if let Ok(Some(lease)) = read(client).await
        && holder_of(&lease) == holder
    {
        let only_this = DeleteOptions { uid: lease.meta().uid.clone(), ..DeleteOptions::default() };
        let _ = client.delete_object(Kind::Lease, NAMESPACE, NAME, &only_this).await;
    }
    outcome
}

fn another_command() -> CliError {
    CliError::failed("another `minictl upgrade` is running", "follow it with `minictl upgrade status`")
}

async fn acquire(client: &Client, holder: &str) -> Result<(), CliError> {
    let mut first_seen: Option<(String, Instant)> = None;
    loop {
        let written = match read(client).await {
            Ok(None) => client.create_object(renewed(&named(NAMESPACE, NAME), holder), false).await,
            Ok(Some(lease)) if holder_of(&lease) == holder => return Ok(()),
            Ok(Some(lease)) => {
                let version = &lease.meta().resource_version;
                let (seen_version, since) = first_seen.get_or_insert_with(|| {
                    print_progress!("waiting up to {} s for the lock of an earlier command", DURATION.as_secs());
                    (version.clone(), Instant::now())
                });

                if seen_version != version {
                    return Err(another_command());
                }
                if since.elapsed() < DURATION {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                client.update_object(renewed(lease.meta(), holder), false).await
            }
            Err(error) => Err(error),
        };

        match written {
            Ok(_) => return Ok(()),
            Err(ClientError::AlreadyExists { .. } | ClientError::Conflict { .. }) => {}
            // The earlier command may have left an API server restarting.
            Err(error)
                if is_outage(&error)
                    && first_seen.as_ref().is_some_and(|(_, since)| since.elapsed() < DURATION * 9) =>
            {
                sleep(POLL_INTERVAL).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns only when another command has the Lease. Errors are expected, because the API servers restart.
async fn keep_renewed(client: &Client, holder: &str) {
    loop {
        sleep(RENEW_INTERVAL).await;
        let _ = match read(client).await {
            Ok(Some(lease)) if holder_of(&lease) != holder => return,
            Ok(Some(lease)) => client.update_object(renewed(lease.meta(), holder), false).await,
            Ok(None) => client.create_object(renewed(&named(NAMESPACE, NAME), holder), false).await,
            Err(error) => Err(error),
        };
    }
}

async fn read(client: &Client) -> Result<Option<Object>, ClientError> {
    if_found(client.get_object(Kind::Lease, NAMESPACE, NAME).await)
}

fn holder_of(lease: &Object) -> String {
    Typed::<LeaseSpec, ()>::read(lease).map(|lease| lease.spec.holder_identity).unwrap_or_default()
}

fn renewed(meta: &ObjectMeta, holder: &str) -> Object {
    let spec = LeaseSpec {
        holder_identity: holder.to_owned(),
        lease_duration_seconds: DURATION.as_secs(),
        renew_time: Some(Time::from(minipod_clock::now()).into()),
    };
    new_object(Kind::Lease, meta, &spec)
}
