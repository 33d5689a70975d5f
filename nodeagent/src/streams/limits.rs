//! Limits the number of streams on a node. A stream serves one request, such as `exec`, and holds a permit as long as
//! the request lasts.
//!
//! Each kind of stream has its own limits, so a load test through `port-forward`, for example, does not block `exec`.
//! Each *tenant* has a share of each kind: a user, the service accounts of a namespace together, a webhook, or the API
//! server. All tenants together get one and a half shares. Beyond that, each tenant still gets an eighth of a share, so
//! that nobody is locked out.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use minipod_component_base::lock;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::LogsRequest;
use minipod_proto::v1::open_stream::Request;
use tonic::Status;

/// Port-forward connections per tenant. A load test opens hundreds. Each connection costs two file descriptors and some
/// buffers. A connection needs up to a megabyte only if its user requests a lot of data and does not read it.
const MAX_CONNECTIONS: usize = 512;
/// Followed logs per tenant. These streams are nearly always idle, and each costs one file descriptor and a timer.
const MAX_FOLLOWED_LOGS: usize = 256;
/// Exec and attach streams per tenant. Each exec is a process in the container, and the pod's supervisor (shim) handles
/// its input and output. A supervisor accepts 128 connections, so the node's limit leaves some for probes.
const MAX_EXEC_STREAMS: usize = 64;
/// Short requests per tenant: logs that are not followed, files, images. Each can keep a thread and the disk busy, so
/// more requests at the same time would only slow each other down.
const MAX_SHORT_REQUESTS: usize = 64;
/// Measurements, inspections and volume operations. The API server reads their responses itself, so no user can keep
/// them open.
const MAX_REPORTS: usize = 256;
/// Operations on cluster images (loaded with `minictl image load`), mostly blob transfers to other nodes. Each holds a
/// thread and up to two megabytes.
const MAX_IMAGE_OPERATIONS: usize = 128;
/// Metrics responses (`Kind::Page`) per tenant. Each holds a few megabytes until its user has read it.
const MAX_PAGES: usize = 32;
/// A tenant's finished requests whose last messages are still queued for a slow user. Each holds up to a megabyte.
const MAX_CLOSING: usize = 128;

/// The kinds of streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Connection,
    FollowedLog,
    Exec,
    Short,
    Report,
    ImageWork,
    Page,
    Closing,
}

impl Kind {
    pub(super) fn of(request: Option<&Request>) -> Self {
        match request {
            Some(Request::Port(_)) => Self::Connection,
            Some(Request::Logs(LogsRequest { follow: true, .. })) => Self::FollowedLog,
            Some(Request::Page(_) | Request::GatewayQuestion(_)) => Self::Page,
            Some(Request::Exec(_) | Request::Attach(_)) => Self::Exec,
            Some(
                Request::Measure(_)
                | Request::Inspect(_)
                | Request::Scrub(_)
                | Request::Machine(_)
                | Request::Timeline(_)
                | Request::PodUse(_)
                | Request::ConfirmPods(_)
                | Request::Accept(_)
                | Request::ClaimRemove(_)
                | Request::VolumeWork(_)
                | Request::SurveyVolumes(_)
                | Request::RemoveVolumeDirectory(_)
                | Request::ClaimDirectories(_),
            ) => Self::Report,
            Some(Request::ImageWork(_)) => Self::ImageWork,
            _ => Self::Short,
        }
    }

    /// A tenant's share of this kind, and its description in the error message.
    const fn share(self) -> (usize, &'static str) {
        match self {
            Self::Connection => (MAX_CONNECTIONS, "to ports of pods"),
            Self::FollowedLog => (MAX_FOLLOWED_LOGS, "of logs that are followed"),
            Self::Exec => (MAX_EXEC_STREAMS, "of programs and attached users"),
            Self::Short => (MAX_SHORT_REQUESTS, "of logs, files and images"),
            Self::Report => (MAX_REPORTS, "of measurements, inspections and PVCs"),
            Self::ImageWork => (MAX_IMAGE_OPERATIONS, "of the cluster's images"),
            Self::Page => (MAX_PAGES, "of metrics and other pages"),
            Self::Closing => (MAX_CLOSING, "that wait for their readers"),
        }
    }

    /// Whether a tenant with `own` streams of this kind gets one more, while the node has `all`.
    fn admit(self, tenant: &str, own: usize, all: usize) -> Result<(), String> {
        let (share, what) = self.share();
        if own >= share {
            Err(format!("the node serves {own} streams already {what} for {tenant}: end some first"))
        } else if all >= share + share / 2 && own >= share / 8 {
            Err(format!("the node serves {all} streams already {what}, and {own} of them for {tenant}: end some first"))
        } else {
            Ok(())
        }
    }
}

/// The tenant of a request (`OpenStream.party`). The API server's own requests have an empty one.
pub(super) fn tenant_of(party: &str) -> &str {
    if party.is_empty() { "the API server" } else { party }
}

/// The number of open streams, by kind and tenant.
type Open = HashMap<Kind, HashMap<String, usize>>;

/// The open streams of the node.
#[derive(Debug, Default, Clone)]
pub struct StreamLimits(Arc<Mutex<Open>>);

/// The slot of one stream. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Permit {
    limits: StreamLimits,
    kind: Kind,
    tenant: String,
}

impl StreamLimits {
    /// Takes a permit for a stream.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` when the tenant may have no more streams of this kind.
    pub(super) fn take(&self, kind: Kind, tenant: &str) -> Result<Permit, Status> {
        let mut open = lock(&self.0);
        let tenants = open.entry(kind).or_default();
        let own = tenants.get(tenant).copied().unwrap_or(0);
        kind.admit(tenant, own, tenants.values().sum())
            .map_err(|message| ErrorReason::TooManyStreams.attach(Status::resource_exhausted(message)))?;
        tenants.insert(tenant.to_owned(), own + 1);
        Ok(Permit { limits: self.clone(), kind, tenant: tenant.to_owned() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = lock(&self.limits.0);
        let tenants = open.entry(self.kind).or_default();
        match tenants.get_mut(&self.tenant) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(tenants.remove(&self.tenant)),
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{
        AttachStart, CopyStart, ExecStart, ImageListRequest, InspectNodeRequest, MeasureRequest, PortStart,
    };

    use super::*;

    #[test]
    fn no_tenant_can_starve_the_others() {
        let kinds = [
            (Kind::Connection, [512, 256, 64, 64]),
            (Kind::FollowedLog, [256, 128, 32, 32]),
            (Kind::Exec, [64, 32, 8, 8]),
            (Kind::Short, [64, 32, 8, 8]),
        ];

        for (kind, slots) in kinds {
            let limits = StreamLimits::default();
            let all_it_gets = |tenant| std::iter::from_fn(|| limits.take(kind, tenant).ok()).collect::<Vec<_>>();
            let mut held = ["a", "b", "c", "d"].map(all_it_gets);
            assert_eq!(held.each_ref().map(Vec::len), slots, "{kind:?}");

            let refusal = |tenant| limits.take(kind, tenant).expect_err("there is none left").message().to_owned();
            assert!(refusal("a").contains(&format!("serves {} streams already", slots[0])), "{}", refusal("a"));
            assert!(refusal("c").contains(&format!("and {} of them for c", slots[2])), "{}", refusal("c"));

            for (other, _) in kinds.iter().filter(|(other, _)| *other != kind) {
                assert!(limits.take(*other, "a").is_ok(), "{other:?} beside {kind:?}");
            }

            held[3].pop();
            assert!(limits.take(kind, "d").is_ok(), "one was given back");
            drop(held);
            assert!(lock(&limits.0).values().all(HashMap::is_empty), "no party is remembered");
        }
    }

    #[test]
    fn requests_have_a_kind() {
        let logs = |follow| Request::Logs(LogsRequest { follow, ..LogsRequest::default() });
        for (request, kind) in [
            (Request::Port(PortStart::default()), Kind::Connection),
            (Request::Exec(ExecStart::default()), Kind::Exec),
            (Request::Attach(AttachStart::default()), Kind::Exec),
            (Request::Copy(CopyStart::default()), Kind::Short),
            (logs(true), Kind::FollowedLog),
            (logs(false), Kind::Short),
            (Request::ImageList(ImageListRequest::default()), Kind::Short),
            (Request::Measure(MeasureRequest::default()), Kind::Report),
            (Request::Inspect(InspectNodeRequest::default()), Kind::Report),
        ] {
            assert_eq!(Kind::of(Some(&request)), kind, "{request:?}");
        }

        assert_eq!(Kind::of(None), Kind::Short);
    }
}
