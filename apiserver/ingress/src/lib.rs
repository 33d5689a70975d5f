//! Decides what the gateway serves for the Ingresses and Gateways of a cluster. The crate does no I/O.
//! The API server's task `gateway` gives it the objects, and writes the results.
//!
//! | module | what it does |
//! |---|---|
//! | [`objects`] | reads the Services, EndpointSlices, Secrets and ConfigMaps that routes refer to |
//! | [`settings`] | reads the administrator's settings |
//! | [`annotations`] | reads the annotations of ingress-nginx |
//! | [`paths`] | turns the path of a rule into a test, and ranks it |
//! | [`ingress`] | checks one Ingress, without looking at other objects |
//! | [`key_pair`], [`passwords`] | check the Secrets that Ingresses name |
//! | [`hosts`] | decides which namespace has which host name |
//! | [`sites`] | joins the Ingresses into the rows of the table |
//! | [`table`] | keeps the table, and decides again only the hosts that a change concerns |
//! | [`explain`] | follows a request from the nodes to the pods, for `minictl why` |
//! | [`preview`] | says what the gateway would note about Ingresses, before they are stored |
//! | [`endpoints`] | decides which addresses get the requests for a Service |
//! | [`own_service`] | the Service that leads to the gateways |
//! | [`ports`] | decides whether the gateway gets the nodes' ports, and what an Ingress's status lists |
//! | [`gateway_api`] | decides about Gateways and their routes |
//! | [`note`] | a finding about an Ingress, a Gateway or a route |
//! | `text` | checks of the users' text that ends in headers and in the keys of rows |
#![forbid(unsafe_code)]

pub mod annotations;
pub mod endpoints;
pub mod explain;
pub mod gateway_api;
pub mod hosts;
pub mod ingress;
pub mod key_pair;
pub mod note;
pub mod objects;
pub mod own_service;
pub mod passwords;
pub mod paths;
pub mod ports;
pub mod preview;
pub mod settings;
pub mod sites;
pub mod table;
mod text;
