//! Recovers details for the access log about requests that hyper and h2 reject before the request handler sees them.

/// The reason for a request whose head is above the limit.
pub const TOO_LARGE: &str = "the request has too many headers, or its head is too large";
/// The reason for all other such requests.
pub const MALFORMED: &str = "the request is malformed; in a URL, quotes, < and > need an escape";

/// Extracts the method, the `Host` header and the path from the start of an HTTP/1 request. Each may be empty.
pub fn outline(head: &str) -> [&str; 3] {
    let mut lines = head.trim_start().lines().take_while(|line| !line.is_empty());
    let first = lines.next().and_then(|line| line.split_once(' ')).filter(|(_, rest)| rest.starts_with('/'));
    let (method, rest) = first.unwrap_or_default();
    let host = lines.filter_map(|line| line.split_once(':')).find(|(name, _)| name.eq_ignore_ascii_case("host"));
    let host = host.and_then(|(_, value)| value.split_whitespace().next());
    [method, host.unwrap_or_default(), rest.split([' ', '?', '#']).next().unwrap_or_default()]
}

/// The size of an HTTP/2 frame header (RFC 9113, section 4.1).
const FRAME_HEAD: usize = 9;
const RST_STREAM: u8 = 3;
const PROTOCOL_ERROR: u8 = 1;

/// Scans outgoing frames, because h2 does not report when it resets the stream of a malformed request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RstStreamDetector {
    /// The current frame's header, and the error code if it is a reset.
    start: [u8; FRAME_HEAD + 4],
    start_bytes: usize,
    bytes_to_skip: usize,
}

impl RstStreamDetector {
    /// Returns the streams whose `RST_STREAM` frame with `PROTOCOL_ERROR` is completed by these bytes.
    pub fn streams(&mut self, mut bytes: &[u8]) -> Vec<u32> {
        let mut resets = Vec::new();
        loop {
            let skipped = self.bytes_to_skip.min(bytes.len());
            self.bytes_to_skip -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return resets };
            bytes = rest;
            self.start[self.start_bytes] = *byte;
            self.start_bytes += 1;

            let [high, middle, low, kind, _flags, stream @ .., _, _, _, code] = self.start;
            if self.start_bytes == self.start.len() {
                resets.extend((code == PROTOCOL_ERROR).then_some(u32::from_be_bytes(stream)));
                self.start_bytes = 0;
            } else if self.start_bytes == FRAME_HEAD && kind != RST_STREAM {
                self.bytes_to_skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.start_bytes = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_has_no_query_and_nothing_of_a_body() {
        assert_eq!(outline("\r\nGET /a?key=\"b\" HTTP/1.1\r\nHOST: c:80 d\r\n"), ["GET", "c:80", "/a"]);
        assert_eq!(outline("some secret\n\nHost: c"), ["", "", ""]);
    }

    #[test]
    fn resets_are_found_however_the_frames_are_cut() {
        let frame = |kind: u8, payload: &[u8]| [&[0, 0, payload.len() as u8, kind, 0, 0, 0, 0, 1], payload].concat();
        let reset = frame(RST_STREAM, &[0, 0, 0, PROTOCOL_ERROR]);
        let frames = [frame(0, &reset), frame(4, &[]), reset, frame(RST_STREAM, &[0; 4])].concat().repeat(3);
        let mut random = fastrand::Rng::with_seed(1);
        let mut scan = RstStreamDetector::default();

        for _ in 0..200 {
            assert_eq!(
                frames.chunks(random.usize(1..60)).flat_map(|part| scan.streams(part)).collect::<Vec<_>>(),
                [1; 3]
            );
        }
    }
}
