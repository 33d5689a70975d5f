//! Detects a request head with both `Content-Length` and `Transfer-Encoding`, which hyper does not show to its service.
//!
//! hyper drops the length of such a request, reads the body as chunks, and closes the connection after the response.
//! RFC 9112 allows that, but this proxy rejects the request. The scan sees only a head that arrives while no other
//! request is open. So a pipelined request gets hyper's treatment.

const LENGTH: &[u8] = b"content-length:";
const ENCODING: &[u8] = b"transfer-encoding:";

/// The state of the scan of one request head.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FramingHeaderScanner {
    /// The start of the current line.
    line: [u8; ENCODING.len()],
    line_bytes: usize,
    has_begun: bool,
    has_ended: bool,
    has_length: bool,
    has_encoding: bool,
}

impl FramingHeaderScanner {
    /// Scans more bytes. Bytes after the head are ignored.
    pub fn after(mut self, mut bytes: &[u8]) -> FramingHeaderScanner {
        while !self.has_ended {
            let end = bytes.iter().position(|byte| *byte == b'\n');
            // A complete line need not be copied if its first letter rules out both header names.
            if let Some(end) = end.filter(|end| *end > 1 && self.line_bytes == 0)
                && !matches!(bytes[0].to_ascii_lowercase(), b'c' | b't')
            {
                self.has_begun = true;
                bytes = &bytes[end + 1..];
                continue;
            }

            let taken = end.unwrap_or(bytes.len()).min(self.line.len() - self.line_bytes);
            self.line[self.line_bytes..][..taken].copy_from_slice(&bytes[..taken]);
            self.line_bytes += taken;
            let Some(end) = end else { break };
            bytes = &bytes[end + 1..];

            let line = &self.line[..self.line_bytes];
            let begins_with = |name: &[u8]| line.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name));
            self.has_length |= begins_with(LENGTH);
            self.has_encoding |= begins_with(ENCODING);

            // Empty lines may come before a request.
            let is_empty = matches!(line, b"" | b"\r");
            self.has_ended = is_empty && self.has_begun;
            self.has_begun |= !is_empty;
            (self.line, self.line_bytes) = Default::default();
        }

        self
    }

    /// Whether the head has both headers.
    pub fn is_ambiguous(&self) -> bool {
        self.has_length && self.has_encoding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_framing_headers_are_found_with_any_chunking() {
        let mut random = fastrand::Rng::with_seed(1);
        for (head, want) in [
            ("POST / HTTP/1.1\r\nContent-Length: 4\r\nTRANSFER-ENCODING: chunked\r\n\r\n", true),
            ("\r\nPOST / HTTP/1.1\ntransfer-encoding:chunked\nA: b\ncontent-length:4\n\n", true),
            ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n12\r\nContent-Length: 44\r\n", false),
            ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nX-Content-Length: 4\r\n\r\n", false),
        ] {
            for _ in 0..200 {
                let scan = head
                    .as_bytes()
                    .chunks(random.usize(1..90))
                    .fold(FramingHeaderScanner::default(), FramingHeaderScanner::after);
                assert_eq!(scan.is_ambiguous(), want, "{head:?}");
            }
        }
    }
}
