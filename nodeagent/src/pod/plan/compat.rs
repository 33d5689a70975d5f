//! Reads the pod records of agents up to release 05f262cb.

/// Whether the message of a terminal phase says that the node rejected the pod.
pub fn is_rejection(message: &str) -> bool {
    message.starts_with("Pod was rejected: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_is_told_from_an_eviction() {
        assert!(is_rejection("Pod was rejected: the node is short of memory"));
        assert!(!is_rejection("the node is short of memory"));
    }
}
