//! Message framing for Kubernetes' WebSocket subprotocols. Some use text, because old browsers did not support binary
//! messages.

use bytes::Bytes;
use minipod_proto::base64;
use tokio_tungstenite::tungstenite::protocol::Message;

/// Used when a client offers no subprotocol. Kubernetes treats it as the endpoint's oldest binary protocol.
pub const UNNAMED: &str = "";

/// Maximum output per message, as in Kubernetes. Some clients reject messages over 64 KiB.
pub const OUTPUT_BYTES: usize = 32 << 10;

/// Splits output into messages for a channel.
pub fn on_channel(channel: u8, output: &[u8]) -> Vec<Bytes> {
    output.chunks(OUTPUT_BYTES).map(|chunk| [&[channel], chunk].concat().into()).collect()
}

/// How bytes are encoded in a WebSocket message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Binary,
    /// The bytes are UTF-8.
    Text,
    Base64,
    /// The first byte is the channel number, encoded as a digit. The rest is base64-encoded.
    Base64Channels,
}

impl Framing {
    pub fn of(protocol: &str) -> Framing {
        match protocol {
            "base64.binary.k8s.io" => Framing::Base64,
            "base64.channel.k8s.io" | "v4.base64.channel.k8s.io" => Framing::Base64Channels,
            _ => Framing::Binary,
        }
    }

    pub fn encode(self, bytes: Bytes) -> Message {
        match (self, bytes.split_first()) {
            (Framing::Binary, _) => Message::Binary(bytes),
            (Framing::Text, _) => Message::text(String::from_utf8_lossy(&bytes).into_owned()),
            (Framing::Base64Channels, Some((channel, rest))) => {
                Message::text(format!("{}{}", char::from(b'0'.wrapping_add(*channel)), base64::encode(rest)))
            }
            _ => Message::text(base64::encode(&bytes)),
        }
    }

    /// The bytes of a client's message; `None` if the message is malformed.
    pub fn decode(self, data: Bytes) -> Option<Bytes> {
        if self != Framing::Base64Channels {
            return Some(data);
        }
        let (digit, rest) = data.split_first()?;
        let bytes = base64::decode(std::str::from_utf8(rest).ok()?)?;
        Some([&[digit.checked_sub(b'0')?], &bytes[..]].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_protocols_with_base64_send_text() {
        let bytes = Bytes::from_static(b"\x01hi");
        for (protocol, message) in [
            (UNNAMED, Message::Binary(bytes.clone())),
            ("v4.base64.channel.k8s.io", Message::text("1aGk=")),
            ("base64.binary.k8s.io", Message::text("AWhp")),
        ] {
            assert_eq!(Framing::of(protocol).encode(bytes.clone()), message, "{protocol}");
        }

        let decoded = ["1aGk=", "", "!aGk=", "1a"].map(|text| Framing::Base64Channels.decode(text.into()));
        assert_eq!(decoded, [Some(bytes), None, None, None]);
    }

    #[test]
    fn large_output_comes_in_messages_that_all_clients_take() {
        let output: Vec<u8> = (0..=250).cycle().take(200_000).collect();
        let mut received = Vec::new();
        for message in on_channel(2, &output) {
            assert_eq!(message[0], 2);
            received.extend_from_slice(&message[1..]);
            assert!(Framing::Base64Channels.encode(message).len() < 65_536);
        }
        assert_eq!(received, output);
    }
}
