//! Reads the messages of earlier releases that have no typed data beside them.

/// Whether a backup's `left_out` names a PVC whose data is missing. Release bd4dcf0b has no `missing` list.
pub fn lacks_volume_data(left_out: &[String]) -> bool {
    left_out.iter().any(|message| message.contains(" is Lost, ") || message.contains(" waits for its restore, "))
}

/// Whether an API server up to release 05f262cb rejected a join token for a whole machine, which it does not know.
pub fn lacks_machine_tokens(message: &str) -> bool {
    message.contains("want node, scheduler or apiserver")
}

/// Whether an agent up to release 05f262cb refused to remove an image because it is in use.
pub fn is_image_in_use(message: &str) -> bool {
    message.contains("\" is in use")
}

/// Whether an event of release bd4dcf0b or 05f262cb is about a denial by an admission webhook or policy.
pub fn is_admission_denial(message: &str) -> bool {
    message.contains("denied request") || message.contains("denied the request")
}

/// Whether a scheduler rejects a node because it is not ready. This `reason` is fixed since release 892139e.
pub fn is_node_not_ready(reason: &str) -> bool {
    reason == "not ready"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_messages_are_recognized() {
        assert!(lacks_volume_data(&["claim db is Lost, so it is left out".to_owned()]));
        assert!(lacks_machine_tokens("found \"machine\": want node, scheduler or apiserver"));
        assert!(is_image_in_use("image \"web:1\" is in use"));
        assert!(is_admission_denial("admission webhook \"w\" denied the request"));
    }

    #[test]
    fn similar_messages_are_not() {
        assert!(!lacks_volume_data(&["claim db has a CSI volume".to_owned()]));
        assert!(!lacks_machine_tokens("want node, scheduler, apiserver or machine"));
        assert!(!is_image_in_use("image store /var/lib is in use by another process"));
        assert!(!is_admission_denial("exceeded quota"));
    }
}
