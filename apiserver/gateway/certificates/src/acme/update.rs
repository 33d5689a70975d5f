//! Changes a TXT record with a TSIG-signed dynamic DNS update (RFC 2136 and RFC 8945), over TCP.
//!
//! The signature of the response is not checked. A forged response gains nothing, because the CA queries the DNS
//! itself.

use std::{error::Error, time::UNIX_EPOCH};

use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode, UpdateMessage},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{
            TSIG, TXT,
            tsig::{TsigError, make_tsig_record, message_tbs},
        },
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::credentials::TsigKey;

/// The record must have expired from resolver caches before the next attempt begins.
const TTL_S: u32 = 10;
/// The clock skew that the nameserver may accept. RFC 8945 recommends this value.
const FUDGE_S: u16 = 300;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Add,
    Remove,
}

/// Sends one update. `name` ends with a dot.
pub(super) async fn send(address: &str, key: &TsigKey, name: &str, value: &str, change: Change) -> Outcome<()> {
    let name = Name::from_ascii(name)?;
    let mut update = Message::query();
    update.metadata.op_code = OpCode::Update;
    update.add_zone(Query::query(zone_of(address, key, name.clone()).await?, RecordType::SOA));
    let mut record = Record::from_rdata(name, TTL_S, RData::TXT(TXT::try_from(value.to_owned())?));
    if change == Change::Remove {
        (record.dns_class, record.ttl) = (DNSClass::NONE, 0);
    }

    update.add_update(record);
    match exchange(address, key, update).await?.metadata.response_code {
        ResponseCode::NoError => Ok(()),
        code => Err(format!("it answers \"{code}\"; let tsig-key change the TXT records of this name").into()),
    }
}

/// The nearest name with an SOA record. The SOA in a negative answer would mislead below a wildcard with a CNAME.
async fn zone_of(address: &str, key: &TsigKey, mut name: Name) -> Outcome<Name> {
    while !name.is_root() {
        let mut query = Message::query();
        query.add_query(Query::query(name.clone(), RecordType::SOA));
        let records = exchange(address, key, query).await?.answers;
        if records.iter().any(|record| record.name == name && record.record_type() == RecordType::SOA) {
            return Ok(name);
        }
        name = name.base_name();
    }

    Err("it has no zone with this name".into())
}

/// Queries are signed too, because a nameserver with several views chooses one by the key.
async fn exchange(address: &str, key: &TsigKey, mut message: Message) -> Outcome<Message> {
    let now_s = minipod_clock::now().duration_since(UNIX_EPOCH)?.as_secs();
    let tsig = TSIG::new(key.algorithm.clone(), now_s, FUDGE_S, Vec::new(), message.metadata.id, None, Vec::new());
    let mac = ring::hmac::sign(&key.key, &message_tbs(&message, &tsig, &key.name)?);
    message.signature = Some(Box::new(make_tsig_record(key.name.clone(), tsig.set_mac(mac.as_ref().to_vec()))));
    let request = message.to_vec()?;

    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&[&u16::try_from(request.len())?.to_be_bytes()[..], &request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    let response = Message::from_vec(&response)?;
    let error = response.additionals.iter().find_map(|record| match &record.data {
        RData::TSIG(tsig) => tsig.error,
        _ => None,
    });
    match error {
        None => Ok(response),
        Some(TsigError::BadTime) => Err(format!("its clock and the API server's differ by over {FUDGE_S} s").into()),
        Some(_) => Err("it does not accept tsig-key for this name".into()),
    }
}
