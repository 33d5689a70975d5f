//! Reads the messages of release bd4dcf0b, which has no typed data beside them.

use std::io;

/// Whether a manifest's `left_out` says that its author was not allowed to list some kinds.
pub fn lacks_kinds(left_out: &[String]) -> bool {
    left_out.iter().any(|message| message.contains(" may not list "))
}

/// Whether a node rejected a request for directories because its agent does not know that request.
pub fn lacks_directory_listing(error: &io::Error) -> bool {
    error.to_string().ends_with("is in no repository")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_messages_are_recognized() {
        assert!(lacks_kinds(&["the author may not list secrets".to_owned()]));
        assert!(!lacks_kinds(&["claim db has a CSI volume".to_owned()]));
        assert!(lacks_directory_listing(&io::Error::other("\"namespaces\" is in no repository")));
        assert!(!lacks_directory_listing(&io::Error::other("permission denied")));
    }
}
