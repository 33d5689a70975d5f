//! Integration tests of the gateway (the node's ingress proxy), with clients and backends on the loopback interface.

mod bad_input;
mod balancers;
mod changes;
mod endpoints;
mod gaps;
mod gateways;
mod guards;
mod headers;
mod http2;
mod ignored;
mod options;
mod protocols;
mod reports;
mod samples;
mod sites;
mod support;
mod timeouts;
mod tls;
mod traffic;
