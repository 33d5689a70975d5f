//! Tests of the computed routing table. They read the rows as a gateway (the built-in ingress proxy) does, and choose
//! routes with the gateway's own code.

// Helpers.
mod world;

// Tests.
mod annotations;
mod auth_server;
mod authentication;
mod certificates;
mod endpoints;
mod explain;
mod faults;
mod gateways;
mod hosts;
mod locations;
mod migrate;
mod own_service;
mod paths;
mod publishing;
mod rules;
mod settings;
mod sites;
mod snippets;
mod table;
