//! Resolves a query for the node's DNS server: from the cluster zone, from the host's upstream nameservers, or from
//! both when a CNAME points outside the cluster.

use std::{
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
    sync::Mutex,
};

use hickory_proto::{
    op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
    serialize::binary::{BinEncodable, BinEncoder},
};

use crate::{
    clients::{Client, ClientDirectory},
    forward::{DATAGRAM_BYTES, Forwarder},
    lock,
    source::ZoneSource,
    zone::{self, ShortLookup, TTL_S},
};

/// The maximum length of a CNAME chain. ExternalName Services can point to each other in a cycle.
const MAX_ALIASES: usize = 8;
/// [`DATAGRAM_BYTES`] as the advertised EDNS payload size.
const PAYLOAD_BYTES: u16 = DATAGRAM_BYTES as u16;

/// Returns the machine's nameservers.
pub type Nameservers = Box<dyn Fn() -> Vec<SocketAddr> + Send + Sync>;

/// Answers queries.
pub(crate) struct Resolver {
    source: Mutex<ZoneSource>,
    clients: ClientDirectory,
    forwarder: Forwarder,
    /// `None` if only the cluster's names exist.
    nameservers: Option<Nameservers>,
}

/// The result of looking up a name in the cluster zone.
enum ZoneLookup {
    /// The name exists, and has these records of all types.
    Records(Vec<RData>),
    /// The name does not exist, and no upstream nameserver is responsible for it.
    Missing,
    /// The name is in the cluster's domain, and the Services are not loaded yet.
    NotLoaded,
    /// The name is outside the cluster and must be resolved upstream.
    External,
}

impl Resolver {
    /// Loads the Services, so that the first query does not wait for that.
    pub fn new(mut source: ZoneSource, clients: ClientDirectory, nameservers: Option<Nameservers>) -> Self {
        source.zone();
        Self { source: Mutex::new(source), clients, forwarder: Forwarder::new(), nameservers }
    }

    /// The response to a message; `None` if the message is not a query, or if the response cannot be encoded.
    pub async fn answer(&self, bytes: &[u8], sender: IpAddr, is_tcp: bool) -> Option<Vec<u8>> {
        let request = Message::from_vec(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
        let limit_bytes = if is_tcp { u16::MAX } else { request.max_payload().min(PAYLOAD_BYTES) };
        let client = self.clients.find(sender);
        let mut answer = empty_response(&request);
        answer.metadata.response_code = match &request.queries[..] {
            _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
            _ if request.version() > 0 => ResponseCode::BADVERS,
            [query] => match self.find(&query.name, client.as_ref()) {
                ZoneLookup::External if client.as_ref().is_some_and(Client::is_isolated) => ResponseCode::NXDomain,
                ZoneLookup::External => match self.forward(bytes, is_tcp).await {
                    Some(whole) if whole.len() <= limit_bytes.into() => return Some(whole),
                    Some(whole) => return encode(&Message::from_vec(&whole).ok()?, limit_bytes),
                    None => ResponseCode::ServFail,
                },
                found => self.resolve(query, client.as_ref(), found, &mut answer).await,
            },
            _ => ResponseCode::FormErr,
        };
        if answer.metadata.response_code == ResponseCode::ServFail {
            // A client must not mistake a partial response for a complete one.
            answer.answers.clear();
        }

        encode(&answer, limit_bytes)
    }

    async fn forward(&self, question: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        self.forwarder.forward(question, is_tcp, self.nameservers.as_ref()?).await
    }

    fn find(&self, name: &Name, client: Option<&Client>) -> ZoneLookup {
        let name = normalized_name(name);
        let mut source = lock(&self.source);
        let zone = source.zone();
        match zone.zip(client).map(|(zone, client)| zone.find_short(client, &name)) {
            Some(ShortLookup::Records(records)) => return ZoneLookup::Records(records),
            Some(ShortLookup::Missing) => return ZoneLookup::Missing,
            Some(ShortLookup::Unknown) | None => {}
        }

        match zone.map(|zone| zone.find(&name)) {
            Some(Some(records)) => ZoneLookup::Records(records),
            _ if !zone::is_cluster_name(&name) && self.nameservers.is_some() => ZoneLookup::External,
            // After `ServFail`, musl would wait for its whole timeout.
            _ if !zone::is_cluster_name(&name) => ZoneLookup::Missing,
            Some(None) => ZoneLookup::Missing,
            None => ZoneLookup::NotLoaded,
        }
    }

    /// Adds the records for a cluster name to `answer`. Follows each CNAME (an ExternalName Service), because clients
    /// do not. The response code refers to the last name in the chain (RFC 6604).
    async fn resolve(
        &self,
        query: &Query,
        client: Option<&Client>,
        mut found: ZoneLookup,
        answer: &mut Message,
    ) -> ResponseCode {
        let mut name = query.name.clone();
        answer.metadata.authoritative = true;
        for _ in 0..=MAX_ALIASES {
            let mut records = match found {
                ZoneLookup::Records(records) => records,
                ZoneLookup::Missing => {
                    answer.authorities.extend(authority(&name));
                    return ResponseCode::NXDomain;
                }
                // With `NXDomain`, a client would cache that the name does not exist.
                ZoneLookup::NotLoaded => return ResponseCode::ServFail,
                ZoneLookup::External if client.is_some_and(Client::is_isolated) => return ResponseCode::NXDomain,
                ZoneLookup::External => {
                    let code = self.resolve_upstream(Query::query(name, query.query_type), answer).await;
                    return code.unwrap_or(ResponseCode::ServFail);
                }
            };

            let is_asked = |data: &RData| [data.record_type(), RecordType::ANY].contains(&query.query_type);
            if let [alias @ RData::CNAME(target)] = &records[..]
                && !is_asked(alias)
            {
                answer.answers.push(Record::from_rdata(name, TTL_S, alias.clone()));
                name = target.0.clone();
                found = self.find(&name, client);
                continue;
            }

            records.retain(is_asked);
            if records.is_empty() {
                answer.authorities.extend(authority(&name));
            }

            answer.answers.extend(shuffled(records).map(|data| Record::from_rdata(name.clone(), TTL_S, data)));
            return ResponseCode::NoError;
        }

        ResponseCode::ServFail
    }

    /// Adds the upstream records for the target of a CNAME, and returns the upstream response code.
    async fn resolve_upstream(&self, query: Query, answer: &mut Message) -> Option<ResponseCode> {
        let mut question = Message::query();
        question.metadata.recursion_desired = true;
        question.edns.clone_from(&answer.edns);
        question.add_query(query);
        let bytes = self.forward(&question.to_vec().ok()?, false).await?;
        let outside = Message::from_vec(&bytes).ok()?;
        answer.metadata.truncation = outside.metadata.truncation;
        answer.answers.extend(outside.answers);
        answer.authorities.extend(outside.authorities.into_iter().filter(|it| it.record_type() == RecordType::SOA));
        Some(outside.metadata.response_code)
    }
}

/// The response to `request` without records. It has an OPT record if the request has one (RFC 6891).
fn empty_response(request: &Message) -> Message {
    let mut answer = Message::response(request.metadata.id, request.metadata.op_code);
    answer.metadata = Metadata::response_from_request(&request.metadata);
    answer.metadata.recursion_available = true;
    answer.queries.extend(request.queries.first().cloned());
    if let Some(requested) = &request.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(PAYLOAD_BYTES).set_dnssec_ok(requested.flags().dnssec_ok);
        answer.set_edns(edns);
    }

    answer
}

/// The SOA record that goes with a negative answer about this name. A short name is in no zone.
fn authority(name: &Name) -> Option<Record> {
    let (zone, data) = zone::authority(&normalized_name(name))?;
    zone.zone_of(name).then(|| Record::from_rdata(zone, TTL_S, data))
}

/// Shuffles the records for each response, because many clients use the first record and truncation drops the last
/// ones.
fn shuffled(records: Vec<RData>) -> impl Iterator<Item = RData> {
    let random = RandomState::new();
    let mut numbered: Vec<(usize, RData)> = records.into_iter().enumerate().collect();
    numbered.sort_by_cached_key(|(number, _)| random.hash_one(number));
    numbered.into_iter().map(|(_, record)| record)
}

/// Encodes the records that fit, and sets the truncation flag if some do not. musl before 1.2.4 and busybox never retry
/// over TCP, and use the records that they got.
fn encode(message: &Message, limit_bytes: u16) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(limit_bytes);
    message.emit(&mut encoder).ok()?;
    Some(bytes)
}

fn normalized_name(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}
