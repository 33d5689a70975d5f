//! Gives each Service its cluster IP and its node ports.
//!
//! Each address has a key of its own in the store. The transaction that writes a Service also writes the keys of the
//! Service's new addresses, and fails if one of them exists. So no two Services get the same address, and no address is
//! leaked.

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range};

use minipod_apiserver_storage::{Guard, Outcome, Write, error::ApiError, keys};
use minipod_controllers::exposure::ADDED_AT;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde_json::{Value as Json, json};

use super::{ATTEMPTS, Registry, Stored, encode};
pub use crate::settings::ServiceRange;

/// The key of the Service through which pods reach the API. Only this Service gets the first cluster IP.
pub const API_SERVICE: &str = "default/kubernetes";
/// The ports that Services get on the nodes, as in Kubernetes.
pub(super) const NODE_PORTS: Range<u32> = 30_000..32_768;
/// Number of candidate addresses that are checked with one read of the store.
const TRIED_AT_ONCE: usize = 16;

fn spec_of(service: &Object) -> Json {
    service.to_json()["spec"].take()
}

/// The addresses that a Service has: its cluster IP, and the numbers of its node ports.
fn held(service: Option<&Object>) -> BTreeSet<String> {
    let spec = service.map(spec_of).unwrap_or_default();
    let ports = elements(&spec["ports"]).iter().filter_map(|port| Some(port["nodePort"].as_u64()?.to_string()));
    ports.chain(spec["clusterIP"].as_str().filter(|ip| *ip != "None").map(str::to_owned)).collect()
}

/// Adds guards and writes to the transaction (`to`) that changes the Service `key`. They reserve the addresses that the
/// Service gains, and free those that it gives up.
pub(super) fn reserve(key: &str, old: Option<&Object>, new: Option<&Object>, to: (&mut Vec<Guard>, &mut Vec<Write>)) {
    let ((guards, writes), old, new) = (to, held(old), held(new));
    for taken in new.difference(&old).map(|address| keys::service_address(address)) {
        guards.push(Guard::new(taken.clone(), 0));
        writes.push(Write::Put(taken, key.into()));
    }
    writes.extend(old.difference(&new).map(|freed| Write::Delete(keys::service_address(freed))));
}

/// Keeps the addresses of a stored Service that its new manifest leaves out, and drops those that the Service's new
/// type cannot have.
pub(super) fn carry_over(old: &Document, new: &mut Document) {
    if let Some(record) = old.meta().annotations.get(ADDED_AT) {
        new.meta_mut().annotations.insert(ADDED_AT.to_owned(), record.clone());
    }
    let (old, mut json) = (old.to_json()["spec"].take(), new.to_json());
    let Some(spec) = json["spec"].as_object_mut() else { return };
    let kind = spec.get("type").map(text).unwrap_or_default().to_owned();
    for field in ["clusterIP", "clusterIPs"].into_iter().filter(|field| !old[field].is_null()) {
        match kind.as_str() {
            "ExternalName" => drop(spec.swap_remove(field)),
            _ => drop(spec.entry(field).or_insert(old[field].clone())),
        }
    }
    let given = held(Some(&new.clone().into()));
    for port in spec.get_mut("ports").and_then(Json::as_array_mut).into_iter().flatten().filter(|port| port.is_object())
    {
        let former = elements(&old["ports"]).iter().find(|former| former["name"] == port["name"]);
        let former = former.map(|former| &former["nodePort"]).filter(|number| !given.contains(&number.to_string()));
        if !matches!(kind.as_str(), "NodePort" | "LoadBalancer") {
            port["nodePort"] = Json::Null;
        } else if port["nodePort"].is_null() {
            port["nodePort"] = json!(former);
        }
    }
    new.set_content(json);
    minipod_kube_schema::defaults::apply(new);
}

impl Registry {
    /// Writes a new Service.
    pub(super) async fn insert_service(&self, key: String, given: Object) -> Result<Stored, ApiError> {
        let kind = Kind::Service;
        for _ in 0..ATTEMPTS {
            // Check for an existing Service first. It may hold the requested address itself, and the error must then
            // say that the Service exists, not that the address is taken.
            if self.read(kind, &key).await?.is_some() {
                return Err(ApiError::Exists { kind, key });
            }
            let (mut service, namespace) = (given.clone(), self.namespace_guard(kind, &key).await?);
            self.assign_addresses(None, &mut service).await?;
            let transaction = self.transaction(kind, &key, None, Some(&service), namespace, None).await?;
            if let Outcome::Done { revision } = transaction.run(self).await? {
                let (uid, value) = (service.meta().uid.clone(), encode(kind, &key, &service)?);
                return Ok(Stored { kind, key, uid, value, revision });
            }
            self.catch_up().await?;
        }
        Err(ApiError::Stale { kind, key, detail: format!("others took its address {ATTEMPTS} times meanwhile") })
    }

    /// Checks the addresses that a Service asks for, and chooses the missing ones.
    pub(super) async fn assign_addresses(&self, old: Option<&Object>, service: &mut Object) -> Result<(), ApiError> {
        let (key, had, mut taken) = (service.key(), held(old), held(Some(service)));
        let mut json = service.to_json();
        let spec = &mut json["spec"];
        let services = self.settings.known().await?.services;
        let (ip, range) = (|number: u32| Ipv4Addr::from_bits(number).to_string(), services.others());
        let given = spec["clusterIP"].as_str().or(spec["clusterIPs"][0].as_str()).map(str::to_owned);
        let address = match given {
            _ if spec["type"] == "ExternalName" => None,
            Some(given) if given == "None" || had.contains(&given) => Some(given),
            _ if key == API_SERVICE => Some(services.api_address().to_string()),
            Some(given) => {
                let number = given.parse::<Ipv4Addr>().ok().map(Ipv4Addr::to_bits);
                Some(ip(self.check_free("spec.clusterIP", (&given, number), range, ip).await?))
            }
            None => Some(ip(self.choose("--service-cidr", range, ip, &taken).await?)),
        };
        (spec["clusterIPs"], spec["clusterIP"]) = (address.iter().cloned().collect(), address.into());
        let is_external = matches!(text(&spec["type"]), "NodePort" | "LoadBalancer");
        let needs_ports = is_external && spec["allocateLoadBalancerNodePorts"] != false;
        if needs_ports && elements(&spec["ports"]).iter().any(|port| port["nodePort"].is_null()) {
            taken.extend(self.exposed_numbers(service));
        }
        for (index, port) in spec["ports"].as_array_mut().into_iter().flatten().enumerate() {
            let (field, given) = (format!("spec.ports[{index}].nodePort"), port["nodePort"].to_string());
            if port["nodePort"].is_null() && needs_ports {
                let number = self.choose("the range of node ports", NODE_PORTS, |it| it.to_string(), &taken).await?;
                taken.insert(number.to_string());
                port["nodePort"] = number.into();
            } else if !port["nodePort"].is_null() && !is_external {
                return Err(ApiError::Invalid(format!("{field}: found {given}: want none, or the type NodePort")));
            } else if !port["nodePort"].is_null() && !had.contains(&given) {
                self.check_free(&field, (&given, given.parse().ok()), NODE_PORTS, |it| it.to_string()).await?;
            }
        }
        if let Some(document) = service.as_document_mut() {
            document.set_content(json);
            minipod_kube_schema::defaults::apply(document);
        }
        self.note_additions(old, service);
        Ok(())
    }

    async fn check_free(
        &self,
        field: &str,
        given: (&str, Option<u32>),
        range: Range<u32>,
        name: fn(u32) -> String,
    ) -> Result<u32, ApiError> {
        let wrong = |wanted: String| ApiError::Invalid(format!("{field}: found {:.64}: {wanted}", given.0));
        let number = given.1.filter(|number| range.contains(number));
        let number = number.ok_or_else(|| wrong(format!("want {} to {}", name(range.start), name(range.end - 1))))?;
        match self.storage.get(keys::service_address(&name(number))).await?.0 {
            Some(holder) => Err(wrong(format!(
                "service {} has it: want another one, or none",
                String::from_utf8_lossy(&holder.value)
            ))),
            None => Ok(number),
        }
    }

    /// Chooses a free address, starting at a random place in the range. The lowest addresses are tried last, so that
    /// they stay free for Services that ask for a specific address.
    async fn choose(
        &self,
        what: &str,
        range: Range<u32>,
        name: fn(u32) -> String,
        taken: &BTreeSet<String>,
    ) -> Result<u32, ApiError> {
        let low = range.start + ((range.end - range.start) / 32).min(256);
        let start = low + uuid::Uuid::new_v4().as_fields().0 % (range.end - low);
        let mut all = (start..range.end)
            .chain(low..start)
            .chain(range.start..low)
            .filter(|it| !taken.contains(&name(*it)))
            .peekable();
        while all.peek().is_some() {
            let some: Vec<u32> = all.by_ref().take(TRIED_AT_ONCE).collect();
            let holders =
                self.storage.get_many(some.iter().map(|it| keys::service_address(&name(*it))).collect()).await?;
            if let Some((free, _)) = some.iter().zip(holders).find(|(_, holder)| holder.is_none()) {
                return Ok(*free);
            }
        }
        Err(ApiError::Precondition(format!("{what} has nothing free: delete a Service")))
    }
}
