//! Line buffering and prefixing for `minictl logs`.

use bytes::Bytes;

/// Maximum length in bytes of a line that is kept intact while following several logs. A longer line is printed in
/// parts, which may be interleaved with other logs.
const MAX_LINE_BYTES: usize = 64 << 10;

/// Adds the prefix to each line. Keeps lines whole when several logs are printed at the same time.
pub struct LineBuffer {
    prefix: Vec<u8>,
    /// Whether to return only whole lines, up to [`MAX_LINE_BYTES`].
    keeps_whole: bool,
    /// The beginning of a line whose end has not arrived yet.
    pending: Vec<u8>,
    /// Whether the last returned bytes end in the middle of a line.
    in_line: bool,
}

impl LineBuffer {
    /// Creates a buffer that returns all data as it arrives, even in the middle of a line.
    pub fn new(prefix: Vec<u8>) -> Self {
        Self { prefix, keeps_whole: false, pending: Vec::new(), in_line: false }
    }

    /// Creates a buffer that returns only whole lines. Use it to print several logs at the same time.
    pub fn whole(prefix: Vec<u8>) -> Self {
        Self { keeps_whole: true, ..Self::new(prefix) }
    }

    /// Appends a log chunk. Returns the bytes to print.
    pub fn push(&mut self, chunk: &[u8]) -> Bytes {
        if !self.keeps_whole && self.prefix.is_empty() {
            return Bytes::copy_from_slice(chunk);
        }

        self.pending.extend_from_slice(chunk);
        let lines_end = self.pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let ready = if !self.keeps_whole || self.pending.len() - lines_end > MAX_LINE_BYTES {
            self.pending.len()
        } else {
            lines_end
        };
        let rest = self.pending.split_off(ready);
        let ready = std::mem::replace(&mut self.pending, rest);
        self.with_prefixes(&ready)
    }

    /// Returns the remaining bytes to print, when the log has ended.
    pub fn finish(&mut self) -> Bytes {
        let mut rest = std::mem::take(&mut self.pending);
        if self.keeps_whole && !rest.is_empty() {
            // Without a line break, a line of another log would continue this one.
            rest.push(b'\n');
        }
        self.with_prefixes(&rest)
    }

    fn with_prefixes(&mut self, bytes: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(bytes.len() + self.prefix.len());
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.in_line {
                out.extend_from_slice(&self.prefix);
            }
            out.extend_from_slice(line);
            self.in_line = !line.ends_with(b"\n");
        }
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(mut lines: LineBuffer, chunks: &[&str]) -> Vec<String> {
        let mut out: Vec<Bytes> = chunks.iter().map(|chunk| lines.push(chunk.as_bytes())).collect();
        out.push(lines.finish());
        out.iter().map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
    }

    #[test]
    fn lines_get_their_prefix_once_and_stay_whole() {
        let chunks = ["a", "b\nc\nd", "e\n", "f"];
        assert_eq!(printed(LineBuffer::new(Vec::new()), &chunks), ["a", "b\nc\nd", "e\n", "f", ""]);
        assert_eq!(printed(LineBuffer::new(b"> ".to_vec()), &chunks), ["> a", "b\n> c\n> d", "e\n", "> f", ""]);
        assert_eq!(printed(LineBuffer::whole(b"> ".to_vec()), &chunks), ["", "> ab\n> c\n", "> de\n", "", "> f\n"]);
        let long = "x".repeat(MAX_LINE_BYTES + 1);
        assert_eq!(
            printed(LineBuffer::whole(b"> ".to_vec()), &[&long, "y\nz"]),
            [format!("> {long}"), "y\n".into(), "> z\n".into()]
        );
    }
}
