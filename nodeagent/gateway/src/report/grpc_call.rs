//! Delays the record of a gRPC call until the call ends, because its status is in the trailers.

use std::{net::IpAddr, sync::Arc, time::Duration};

use http::HeaderMap;

use super::{
    log_buffer::LogDetails,
    samples::OpenSample,
    stats::{RequestOutcome, RequestRecord, Stats},
};
use crate::{message::grpc, worker::Shared};

/// A call whose response has begun. It is counted and logged on drop.
pub struct OpenGrpcCall {
    shared: Arc<Shared>,
    stats: Arc<Stats>,
    client: IpAddr,
    texts: [String; 3],
    id: String,
    outcome: RequestOutcome,
    duration: Duration,
    /// Set if there is an access log file.
    pub details: Option<Box<LogDetails>>,
    /// Set if the call is sampled.
    pub sample: Option<Box<OpenSample>>,
}

impl OpenGrpcCall {
    /// Takes over a request's record.
    pub fn new(shared: &Arc<Shared>, stats: &Arc<Stats>, record: &RequestRecord<'_>) -> OpenGrpcCall {
        OpenGrpcCall {
            shared: Arc::clone(shared),
            stats: Arc::clone(stats),
            client: record.client,
            texts: record.short_texts().map(str::to_owned),
            id: record.id.to_owned(),
            outcome: record.outcome,
            duration: record.duration,
            details: None,
            sample: None,
        }
    }

    /// Reads the call's status.
    pub fn note_trailers(&mut self, trailers: &HeaderMap) {
        self.outcome.grpc_status = grpc::status_of(trailers);
        if let Some(sample) = &self.sample
            && self.outcome.grpc_status.is_some_and(grpc::is_server_error)
        {
            sample.fail_late();
        }
    }
}

impl Drop for OpenGrpcCall {
    fn drop(&mut self) {
        let texts = self.texts.each_ref().map(String::as_str);
        let record = RequestRecord {
            id: &self.id,
            duration: self.duration,
            ..RequestRecord::brief(self.client, texts, self.outcome)
        };
        self.shared.record(&self.shared.table.get(), &self.stats, &record, self.details.as_deref());
    }
}
