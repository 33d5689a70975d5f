//! Streaming encoder and decoder for restic tree blobs, which list the entries (nodes) of a directory. A million nodes
//! are 300 MB of JSON.

use std::{
    io::{self, Cursor, Read, Write},
    num::NonZeroU32,
};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    blob::{BlobContent, LEVEL, MAX_BLOB_BYTES},
    id::{Hasher, Id},
};
use crate::error::{Context, Error};

const START: &[u8] = br#"{"nodes":["#;
const END: &[u8] = b"]}\n";
/// How Go encodes a nil slice.
const NO_LIST: &[u8] = br#"{"nodes":null}"#;
/// How much JSON is buffered in memory.
const BUFFER_BYTES: usize = 1 << 20;
/// Large enough for the node of a 5 TB file.
const MAX_NODE_BYTES: usize = 256 << 20;

pub(crate) struct Encoder {
    json: Vec<u8>,
    may_compress: bool,
    /// The length, hash and compressed form of the JSON already flushed from `json`.
    earlier_bytes: usize,
    hasher: Hasher,
    compressed: Option<zstd::Encoder<'static, Vec<u8>>>,
}

impl Encoder {
    pub(crate) fn new(may_compress: bool) -> Encoder {
        Encoder { json: START.to_vec(), may_compress, earlier_bytes: 0, hasher: Hasher::new(), compressed: None }
    }

    /// Nodes must be pushed in name order.
    pub(crate) fn push(&mut self, node: &impl Serialize) -> io::Result<()> {
        if self.earlier_bytes + self.json.len() > START.len() {
            self.json.push(b',');
        }

        serde_json::to_writer(&mut self.json, node)?;
        if self.json.len() >= MAX_NODE_BYTES || self.earlier_bytes + self.json.len() + END.len() > MAX_BLOB_BYTES {
            return Err(io::Error::other("it has more than about three million entries, or a file of more than 5 TB"));
        }

        if self.may_compress && self.json.len() >= BUFFER_BYTES {
            let encoder = self.compressed.take().map_or_else(|| zstd::Encoder::new(Vec::new(), LEVEL), Ok)?;
            self.compressed.insert(encoder).write_all(&self.json)?;
            self.hasher.update(&self.json);
            self.earlier_bytes += self.json.len();
            self.json.clear();
        }

        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<(Id, BlobContent)> {
        self.json.extend_from_slice(END);
        self.hasher.update(&self.json);
        let content = match self.compressed.zip(NonZeroU32::new((self.earlier_bytes + self.json.len()) as u32)) {
            None => BlobContent::Plain(self.json),
            Some((mut encoder, length)) => {
                encoder.write_all(&self.json)?;
                BlobContent::Compressed(encoder.finish()?, length)
            }
        };
        Ok((self.hasher.finish(), content))
    }
}

pub(crate) struct Nodes {
    json: Vec<u8>,
    position: usize,
    /// Decompresses the input that follows `json`.
    rest: Option<zstd::Decoder<'static, Cursor<Vec<u8>>>>,
}

fn malformed() -> Error {
    Error::damage("a directory of the snapshot is not in restic's format")
}

impl Nodes {
    pub(crate) fn new(content: BlobContent) -> Result<Nodes, Error> {
        let mut nodes = Nodes { json: Vec::new(), position: 0, rest: None };
        match content {
            BlobContent::Plain(json) if json.starts_with(NO_LIST) => nodes.json = [START, END].concat(),
            BlobContent::Plain(json) => nodes.json = json,
            BlobContent::Compressed(bytes, _) => {
                nodes.rest = Some(zstd::Decoder::with_buffer(Cursor::new(bytes)).context("start zstd")?);
                nodes.read_more()?;
            }
        }

        nodes.position = START.len();
        if nodes.json.starts_with(START) { Ok(nodes) } else { Err(malformed()) }
    }

    pub(crate) fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        loop {
            let start = match self.json.get(self.position) {
                Some(b']') => return Ok(None),
                Some(b',') => self.position + 1,
                _ => self.position,
            };
            let mut values = serde_json::Deserializer::from_slice(&self.json[start..]).into_iter();
            if let Some(Ok(node)) = values.next() {
                self.position = start + values.byte_offset();
                return Ok(Some(node));
            }

            // The buffer may end within the node.
            self.read_more()?;
        }
    }

    fn read_more(&mut self) -> Result<(), Error> {
        let rest = self.rest.as_mut().ok_or_else(malformed)?;
        self.json.drain(..std::mem::take(&mut self.position));
        let wanted = self.json.len().max(BUFFER_BYTES).min(MAX_NODE_BYTES - self.json.len());
        match rest.take(wanted as u64).read_to_end(&mut self.json) {
            Ok(1..) => Ok(()),
            _ => Err(malformed()),
        }
    }
}
