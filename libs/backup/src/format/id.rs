//! restic's ids for blobs and files: the SHA-256 of their content.

use std::{fmt, io};

use ring::digest;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Id(#[serde(with = "hex")] pub [u8; 32]);

impl Id {
    pub(crate) fn of(content: &[u8]) -> Id {
        Id::of_parts(&[content])
    }

    pub(crate) fn of_parts(parts: &[impl AsRef<[u8]>]) -> Id {
        let mut hasher = Hasher::new();
        parts.iter().for_each(|part| hasher.update(part.as_ref()));
        hasher.finish()
    }

    /// Accepts only the format that `Display` produces.
    pub(crate) fn parse(text: &str) -> Option<Id> {
        hex::FromHex::from_hex(text).ok().filter(|_| !text.bytes().any(|byte| byte.is_ascii_uppercase())).map(Id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.pad(&hex::encode(self.0))
    }
}

pub(crate) struct Hasher(digest::Context);

impl Hasher {
    pub(crate) fn new() -> Hasher {
        Hasher(digest::Context::new(&digest::SHA256))
    }

    pub(crate) fn update(&mut self, part: &[u8]) {
        self.0.update(part);
    }

    pub(crate) fn finish(self) -> Id {
        let mut id = [0; 32];
        id.copy_from_slice(self.0.finish().as_ref());
        Id(id)
    }
}

impl io::Write for Hasher {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        self.update(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
