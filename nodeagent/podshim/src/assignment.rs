//! The message with which the node agent assigns a pod to a *spare*. A supervisor is the process that runs the
//! containers of one pod, and a spare is a supervisor that the agent has started in advance.
//!
//! The message contains the supervisor's command line for the pod, and three file descriptors: the pod's socket, the
//! pod's lock file and the file for error messages. The message needs no length field, because the socket keeps message
//! boundaries.

/// The first argument of a spare supervisor.
pub const SPARE: &str = "--spare";
/// A spare sends this byte when it is ready. If it has prepared a network namespace for the pod, the namespace's
/// descriptor comes with the byte.
pub const READY: u8 = b'r';
/// Mount options of the tmpfs at each pod's /dev/shm, with the usual 64 MiB. The kernel charges a page to the container
/// that uses it first. Spares prepare such a tmpfs.
pub const SHARED_MEMORY: &str = "mode=1777,size=65536k";
/// The maximum message size in bytes.
pub const MAX_BYTES: usize = 4096;

/// Encodes a command line. Returns `None` if it is too long.
#[must_use]
pub fn encode(words: &[String]) -> Option<Vec<u8>> {
    let bytes = words.join("\0").into_bytes();
    (bytes.len() <= MAX_BYTES).then_some(bytes)
}

/// Decodes a command line. Invalid UTF-8 becomes U+FFFD, which occurs in no valid path or name.
#[must_use]
pub fn decode(bytes: &[u8]) -> Vec<String> {
    bytes.split(|byte| *byte == 0).map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_round_trip() {
        let words = ["--dir".to_owned(), "/run/p with blank".to_owned(), "--uid".to_owned(), String::new()];
        assert_eq!(decode(&encode(&words).expect("short")), words);
        assert_eq!(encode(&["x".repeat(MAX_BYTES + 1)]), None);
        assert_eq!(decode(b"a\0\xff"), ["a", "\u{fffd}"]);
    }
}
