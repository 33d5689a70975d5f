//! The tokens with which machines join the cluster. The datastore has only a hash of each secret.

use minipod_identity::{join::BootstrapToken, token::is_from_future};
use prost::Message;
use sha2::{Digest, Sha256};

/// The error message for a token whose uses are exhausted.
pub const USED: &str = "the join token was used already; make one for each machine, or one for several: \
                        minictl token create --uses=N";

/// The daemon that a token is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    /// A node agent.
    Node,
    /// A scheduler.
    Scheduler,
    /// Another API server.
    ApiServer,
    /// Another API server, whose machine then becomes a node too. That server creates the token for its node.
    Machine,
}

impl Daemon {
    /// Parses the name of a daemon. An empty name means `Node`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Daemon> {
        match text {
            "" | "node" => Some(Daemon::Node),
            "scheduler" => Some(Daemon::Scheduler),
            "apiserver" => Some(Daemon::ApiServer),
            "machine" => Some(Daemon::Machine),
            _ => None,
        }
    }

    /// The name, as in `minictl token create --for=NAME`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Daemon::Node => "node",
            Daemon::Scheduler => "scheduler",
            Daemon::ApiServer => "apiserver",
            Daemon::Machine => "machine",
        }
    }

    /// Whether the token gives the cluster's keys to a new API server.
    #[must_use]
    pub fn is_api_server(self) -> bool {
        matches!(self, Daemon::ApiServer | Daemon::Machine)
    }
}

/// A token in the datastore.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenRecord {
    /// SHA-256 of the secret.
    #[prost(bytes = "vec", tag = "1")]
    pub secret_hash: Vec<u8>,
    /// The name of the daemon that the token is for.
    #[prost(string, tag = "2")]
    pub daemon: String,
    /// When the token expires, in Unix seconds.
    #[prost(int64, tag = "3")]
    pub expires_s: i64,
    /// The number of machines that may use the token.
    #[prost(int32, tag = "4")]
    pub uses: i32,
    /// The ids of the machines that have used it.
    #[prost(string, repeated, tag = "5")]
    pub machines: Vec<String>,
    /// When the token was created, in Unix seconds; 0 in tokens from earlier releases.
    #[prost(int64, tag = "6")]
    pub created_s: i64,
}

impl TokenRecord {
    /// The record of a new token.
    #[must_use]
    pub fn new(token: &BootstrapToken, daemon: Daemon, created_s: i64, expires_s: i64, uses: i32) -> TokenRecord {
        let daemon = daemon.name().to_owned();
        TokenRecord { secret_hash: hash(token), daemon, expires_s, uses, machines: Vec::new(), created_s }
    }

    /// Checks the token's secret and its expiry time. Returns the daemon that the token is for.
    ///
    /// # Errors
    /// The reason why the token is invalid.
    pub fn check(&self, token: &BootstrapToken, now_s: i64) -> Result<Daemon, &'static str> {
        const UNKNOWN: &str = "the join token is not known here; make a new one: minictl token create";
        // Compare in constant time, to prevent timing attacks.
        let differ = self.secret_hash.iter().zip(hash(token)).fold(0, |seen, (own, given)| seen | (own ^ given));
        if differ != 0 || self.secret_hash.len() != 32 {
            return Err(UNKNOWN);
        }
        if self.expires_s <= now_s {
            return Err("the join token has expired; make a new one: minictl token create");
        }
        if is_from_future(self.created_s, now_s) {
            return Err("the join token is not valid yet; correct the API server's clock, or make a new one: \
                        minictl token create");
        }

        Daemon::parse(&self.daemon).ok_or(UNKNOWN)
    }

    /// Checks that a machine may use the token now, and records the use. Returns the daemon that the token is for, and
    /// whether the record has changed. A repeated request from the same machine does not change it.
    ///
    /// # Errors
    /// The reason why the machine may not use it.
    pub fn take(&mut self, token: &BootstrapToken, machine: &str, now_s: i64) -> Result<(Daemon, bool), &'static str> {
        let daemon = self.check(token, now_s)?;
        if self.machines.iter().any(|known| known == machine) {
            return Ok((daemon, false));
        }
        if self.machines.len() >= usize::try_from(self.uses).unwrap_or(0) {
            return Err(USED);
        }
        self.machines.push(machine.to_owned());
        Ok((daemon, true))
    }
}

fn hash(token: &BootstrapToken) -> Vec<u8> {
    Sha256::digest(token.secret.as_bytes()).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_limited_in_machines_and_lifetime() {
        let token = BootstrapToken::generate().expect("randomness");
        let other = BootstrapToken { secret: "0".repeat(16), ..token.clone() };
        let mut record = TokenRecord::new(&token, Daemon::Scheduler, 0, 100, 2);
        for (given, machine, now_s, outcome) in [
            (&other, "a", 1, Err("not known")),
            (&token, "a", 100, Err("expired")),
            (&token, "a", 99, Ok(true)),
            (&token, "a", 99, Ok(false)),
            (&token, "a", -86_400, Ok(false)),
            (&token, "a", -400 * 86_400, Err("not valid yet")),
            (&token, "b", 99, Ok(true)),
            (&token, "c", 99, Err("used already")),
            (&token, "b", 99, Ok(false)),
            (&token, "b", 101, Err("expired")),
        ] {
            match (record.take(given, machine, now_s), outcome) {
                (Ok((Daemon::Scheduler, changed)), Ok(expected)) => assert_eq!(changed, expected, "{machine}"),
                (Err(said), Err(why)) => assert!(said.contains(why), "{said}"),
                (found, _) => panic!("{machine} at {now_s}: {found:?}"),
            }
        }

        let empty = TokenRecord::default().take(&token, "a", 0);
        assert!(empty.is_err(), "a record without a hash accepts nobody");
    }
}
