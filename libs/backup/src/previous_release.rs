//! What release 0.1.3 needs from this build while both run in one cluster. It goes with the next release.

/// Whether the body of a write into the reserve only asks if the peer supports that operation. Nothing is written then.
pub(crate) fn is_reserve_probe(body: &[bytes::Bytes]) -> bool {
    body.iter().all(bytes::Bytes::is_empty)
}
