//! The control plane of the *gateway*, minipod's built-in reverse proxy on the nodes. This crate translates Ingresses
//! and Gateway API objects into the gateway's routing table. It does no I/O: `minipod_apiserver_gateway` supplies
//! the objects and writes the results.
//!
//! The table consists of *rows*. A *site* is the row with the routes of one hostname (a virtual host). A route's access
//! rules, such as authentication and source ranges, are its `guards`. A *note* is a diagnostic for an object's owner.
//!
//! | module | purpose |
//! |---|---|
//! | [`objects`] | reads the Services, EndpointSlices, Secrets and ConfigMaps that routes refer to |
//! | [`settings`] | reads the administrator's settings |
//! | [`annotations`] | parses ingress-nginx annotations |
//! | [`paths`] | turns a rule's path into a matcher, and ranks it |
//! | [`ingress`] | validates one Ingress, without reading other objects |
//! | [`key_pair`], [`passwords`] | validate TLS and basic auth Secrets |
//! | [`hosts`] | decides which namespace owns each hostname |
//! | [`sites`] | merges the Ingresses into table rows |
//! | [`table`] | maintains the table, recomputing only the hosts that a change affects |
//! | [`explain`] | traces a request from the nodes to the pods, for `minictl why` and problem detection |
//! | [`preview`] | computes the notes for Ingresses before they are stored |
//! | [`endpoints`] | decides which addresses receive a Service's requests |
//! | [`own_service`] | the Service in front of the gateways |
//! | [`ports`] | decides whether the gateway gets the nodes' ports, and what an Ingress's status lists |
//! | [`publishing`] | reads on which nodes a route asks to be published |
//! | [`gateway_api`] | translates Gateways and their routes |
//! | [`note`] | a diagnostic about an Ingress, a Gateway or a route |
//! | [`migrate`] | the Ingress step of the datastore's migration |
//! | [`previous_release`] | what the previous release needs during an upgrade |
//! | `text` | validates user input that ends up in headers and row keys |
#![forbid(unsafe_code)]

pub mod annotations;
pub mod endpoints;
pub mod explain;
pub mod gateway_api;
pub mod hosts;
pub mod ingress;
pub mod key_pair;
pub mod migrate;
pub mod note;
pub mod objects;
pub mod own_service;
pub mod passwords;
pub mod paths;
pub mod ports;
pub mod preview;
pub mod previous_release;
pub mod publishing;
pub mod settings;
pub mod sites;
pub mod table;
mod text;
