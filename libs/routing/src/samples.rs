//! A sample of the requests that a gateway (the node's ingress proxy) has sent to each endpoint. Guarded rollouts
//! compare those of new and old pods. Times are ages, so the clocks of the machines need not agree.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The sampled requests of one endpoint at one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSamples {
    /// The pod's IP. It may have belonged to several pods over time.
    pub address: IpAddr,
    /// The oldest first.
    pub samples: Vec<RequestSample>,
}

/// One attempt to get a response from an endpoint. The JSON names are short, because a report has thousands of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestSample {
    /// The time since the attempt began.
    #[serde(rename = "age")]
    pub age_ms: u64,
    /// How long the gateway has waited for the response headers, so far or in all.
    #[serde(rename = "ms")]
    pub latency_ms: u32,
    /// A hash of the client's address, which is the same at all gateways.
    #[serde(rename = "by")]
    pub client: u32,
    /// What became of it.
    #[serde(rename = "is")]
    pub result: SampleResult,
}

/// The result of a [`RequestSample`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SampleResult {
    /// The endpoint has responded without a server error.
    Served,
    /// The endpoint has sent a server error or an invalid response, has closed the connection, or has timed out.
    Failed,
    /// The gateway could not connect.
    Unreachable,
    /// The client or the gateway has stopped waiting.
    Abandoned,
    /// There is no response yet.
    #[serde(other)]
    Pending,
}
