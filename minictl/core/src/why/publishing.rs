//! The part of `minictl why` that says where a Service is published.

use minipod_api_types::{Service, ServiceType};
use minipod_client::Query;
use minipod_proto::Kind;
use minipod_proto::v1::{Node, Object};

use crate::connection::Connection;
use crate::network::address::read_pool;
use crate::network::view::publication;

/// Empty for other kinds. A user who may not read nodes or the address pool gets what the Service's status says.
pub async fn lines(connection: &Connection, kind: Kind, object: &Object) -> Vec<String> {
    let exposed_types = [ServiceType::LoadBalancer, ServiceType::NodePort];
    if kind != Kind::Service || !exposed_types.contains(&Service::of(object).spec.r#type) {
        return Vec::new();
    }

    let all = Query::all();
    let (nodes, pool) = tokio::join!(connection.client.list::<Node>(&all), read_pool(&connection.client));
    let nodes = nodes.ok().map(|list| list.items);
    publication::service_lines(object, nodes.as_deref(), &pool.unwrap_or_default())
}
