//! Tests of a whole gateway, with clients and backends of their own on the loopback interface.

mod bad_input;
mod changes;
mod endpoints;
mod gateways;
mod guards;
mod headers;
mod ignored;
mod options;
mod protocols;
mod reports;
mod support;
mod timeouts;
mod tls;
