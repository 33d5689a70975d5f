//! Cluster image requests from the API server to a node agent, and the responses. Each request uses its own tunnel (a
//! gRPC stream that the agent opens to the API server). Cluster images come from `minictl image load` and are
//! replicated across nodes. Each agent receives a *table* of them, which says which nodes hold the replicas.

use bytes::Bytes;
use minipod_proto::image_declarations::InspectedImage;
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::{open_stream::Request, tunnel_frame::Frame};
use minipod_proto::volume_work::WantedImage;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tonic::Status;

use crate::object::{ImageBlob, ImageVersion};
use crate::query::{ImageFailure, ImageQuery};

/// Maximum size of a frame or message that carries blob data.
pub const BLOB_FRAME_BYTES: usize = 256 << 10;

/// A request from the API server to an agent. `Missing`, `Receive` and `Describe` reserve the blobs that they find or
/// store. The reservation lasts an hour, or until a new table makes the node their replica holder. The API server
/// records the copy in that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageWork {
    /// Asks which of these blobs the node lacks. The response is [`ImageWorkResponse::Missing`].
    Missing(Vec<ImageBlob>),
    /// The API server sends the bytes of these blobs as `data` frames, one blob after the other. A frame may span two
    /// blobs. The agent checks each digest, and closes the tunnel when all blobs are durable. If the tunnel breaks, it
    /// keeps the blobs that were complete. RESOURCE_EXHAUSTED: its disk is full.
    Receive(Vec<ImageBlob>),
    /// The agent sends the bytes of these blobs in the same way. NOT_FOUND, before any data: it lacks one. DATA_LOSS: a
    /// blob did not match its digest, and the agent has deleted it.
    Send(Vec<ImageBlob>),
    /// Reads an archive whose files the node has as blobs, and checks that the node can unpack its layers. It changes
    /// no image names on the node. The response is [`ImageWorkResponse::Described`]. The node then has every blob in
    /// the response.
    Describe {
        /// A single file with an empty path is the whole archive, perhaps compressed.
        files: Vec<ArchiveFile>,
        /// As in `ImageLoadStart`.
        name: String,
        /// As in `ImageLoadStart`.
        entrypoint: Vec<String>,
    },
    /// Fetches and unpacks a version, which the node's table may not have yet. The response is the frame `imageLoaded`.
    Provide {
        /// The normalised name. If the version is current, the name then resolves to it on this node, as after a load.
        image: String,
        /// The version.
        version: ImageVersion,
    },
    /// Resolves or pulls any image. The response is [`ImageWorkResponse::Queried`].
    Query(ImageQuery),
    /// Reads the config of the image that a pod with this pin would get, without downloading layers. It needs the node
    /// feature `ImageConfigs`. The response is [`ImageWorkResponse::Inspected`].
    Inspect(WantedImage, Option<ImagePin>),
}

/// A file of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFile {
    /// Its path in the tar file, without `./`.
    pub path: String,
    /// Its content. A link has the content of its target.
    pub blob: ImageBlob,
}

/// The response to a request, sent in the frame `imageAnswer`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageWorkResponse {
    /// See [`ImageWork::Missing`].
    Missing {
        /// The requested blobs that the node lacks.
        blobs: Vec<ImageBlob>,
        /// The bytes that the node can store before its disk is too full for pods.
        room_bytes: u64,
    },
    /// The images of an archive, for all architectures whose blobs it has.
    Described(Vec<DescribedImage>),
    /// The content of the image in an [`ImageWork::Query`].
    Queried(Result<ImagePin, ImageFailure>),
    /// See [`ImageWork::Inspect`].
    Inspected(Result<InspectedImage, ImageFailure>),
}

/// One image of an archive, for one architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedImage {
    /// At least one normalised name with a tag.
    pub names: Vec<String>,
    /// The API server fills in `load`, `current` and the nodes.
    pub version: ImageVersion,
    /// The size of its layers after unpacking.
    #[serde(default)]
    pub unpacked_bytes: u64,
}

impl ImageWork {
    /// Encodes this as a tunnel request.
    pub fn to_request(&self) -> Request {
        Request::ImageWork(encode(self))
    }

    /// Reads the content of `OpenStream.imageWork`.
    ///
    /// # Errors
    /// UNIMPLEMENTED for a request from a later release.
    pub fn decode(json: &[u8]) -> Result<ImageWork, Status> {
        decode(json)
    }
}

impl ImageWorkResponse {
    /// Encodes the response as a tunnel frame.
    pub fn to_frame(&self) -> Frame {
        Frame::ImageAnswer(encode(self))
    }

    /// The response in a frame, if it has one.
    pub fn in_frame(frame: Frame) -> Option<ImageWorkResponse> {
        if let Frame::ImageAnswer(json) = frame { decode(&json).ok() } else { None }
    }
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(json).map_err(|error| Status::unimplemented(format!("read a message about images: {error}")))
}
