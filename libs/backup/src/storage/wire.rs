//! The protocol for accessing a remote backup storage over a byte stream, with its client and server.
//!
//! A request is a one-byte operation and two fields: a name and a body. A response is a one-byte status and one field.
//! A field is a 32-bit length followed by that many bytes. Numbers are big-endian.
//!
//! Two requests can be in flight, so that one is transferred while the other executes. Responses are sent in request
//! order.

use std::{
    io::{self, BufReader, BufWriter, ErrorKind, Read, Write},
    ops::Range,
    sync::{Arc, Mutex, OnceLock, PoisonError, mpsc},
    thread::{self, ScopedJoinHandle},
};

use bytes::{Buf, BufMut, Bytes};

use super::{SharedStorage, Storage, names};
use crate::previous_release::is_reserve_probe;

/// Four times the largest pack (restic data file), and enough for a list of 800,000 packs.
const MAX_BODY_BYTES: usize = 64 << 20;
/// The longest name in a repository is 74 bytes long.
const MAX_NAME_BYTES: usize = 255;
const BUFFER_BYTES: usize = 64 << 10;

const LIST: u8 = 1;
/// The body is empty, or the start and the end of a range.
const READ: u8 = 2;
const WRITE: u8 = 3;
const REMOVE: u8 = 4;
/// The response is a list whose sizes are 0.
const DIRECTORIES: u8 = 5;
const WRITE_WITH_RESERVE: u8 = 6;

const SUCCESS: u8 = 0;
/// An error's status byte is its index here plus one. The last kind covers all others.
const ERROR_KINDS: [ErrorKind; 5] = [
    ErrorKind::NotFound,
    ErrorKind::PermissionDenied,
    ErrorKind::InvalidInput,
    ErrorKind::StorageFull,
    ErrorKind::Other,
];

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

fn check_length(length: usize, limit: usize) -> io::Result<()> {
    if length > limit {
        Err(invalid(format!("a message has {length} bytes, and the limit is {limit}")))
    } else {
        Ok(())
    }
}

fn write_field(output: &mut impl Write, parts: &[Bytes]) -> io::Result<()> {
    output.write_all(&(parts.iter().map(Bytes::len).sum::<usize>() as u32).to_be_bytes())?;
    parts.iter().try_for_each(|part| output.write_all(part))
}

fn read_field(input: &mut impl Read, limit: usize) -> io::Result<Bytes> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    check_length(length, limit)?;
    let mut field = vec![0; length];
    input.read_exact(&mut field)?;
    Ok(field.into())
}

fn encode_list(files: &[(String, u64)]) -> Bytes {
    let mut body = Vec::new();
    for (name, size) in files {
        body.put_u64(*size);
        body.put_u32(name.len() as u32);
        body.put_slice(name.as_bytes());
    }
    body.into()
}

fn decode_list(mut body: &[u8]) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    while !body.is_empty() {
        let size = body.try_get_u64()?;
        // S3 permits names of this length.
        let name = read_field(&mut body, 1024)?;
        files.push((String::from_utf8_lossy(&name).into_owned(), size));
    }
    Ok(files)
}

fn decode_range(mut body: &[u8]) -> io::Result<Option<Range<u64>>> {
    if body.is_empty() {
        return Ok(None);
    }
    let range = body.try_get_u64()?..body.try_get_u64()?;
    let length = range.end.checked_sub(range.start).ok_or_else(|| invalid("a range ends before its start"))?;
    check_length(usize::try_from(length).unwrap_or(usize::MAX), MAX_BODY_BYTES)?;
    Ok(Some(range))
}

/// Serves the files of one repository to a [`remote`] client until the input is closed.
///
/// The peer is untrusted: it can access only files in restic's layout, and messages are limited to 64 MiB.
pub fn serve(storage: &dyn Storage, input: impl Read, output: impl Write + Send) -> io::Result<()> {
    serve_names(storage, check_in_repository, input, output)
}

/// Like [`serve`], but for a whole backup destination, which contains several repositories.
pub fn serve_destination(storage: &dyn Storage, input: impl Read, output: impl Write + Send) -> io::Result<()> {
    serve_names(storage, check_in_destination, input, output)
}

fn check_in_repository(operation: u8, name: &str) -> io::Result<()> {
    if matches!(operation, LIST | DIRECTORIES) {
        names::check_repository_dir(name)
    } else {
        names::check_repository_file(name)
    }
}

fn check_in_destination(operation: u8, name: &str) -> io::Result<()> {
    match within_repository(name) {
        Some(rest) => check_in_repository(operation, rest),
        None if operation == DIRECTORIES && name == names::NAMESPACES => Ok(()),
        None => Err(invalid(format!("{name:?} is in no repository"))),
    }
}

/// Strips the repository directory from a path within a destination.
fn within_repository(name: &str) -> Option<&str> {
    match name.split_once('/')? {
        ("cluster", rest) => Some(rest),
        (names::NAMESPACES, rest) => Some(rest.split_once('/')?.1),
        _ => None,
    }
}

/// `check` rejects names that are not allowed for an operation.
fn serve_names(
    storage: &dyn Storage,
    check: fn(u8, &str) -> io::Result<()>,
    input: impl Read,
    output: impl Write + Send,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    thread::scope(|scope| {
        // The channel is unbuffered, so a third request is not read until the first has its response.
        let (queue, running) = mpsc::sync_channel(0);
        let responder = thread::Builder::new().spawn_scoped(scope, move || write_responses(running, output))?;
        while let Some(operation) = input.by_ref().bytes().next().transpose()? {
            let name = String::from_utf8_lossy(&read_field(&mut input, MAX_NAME_BYTES)?).into_owned();
            let limit = if matches!(operation, WRITE | WRITE_WITH_RESERVE) { MAX_BODY_BYTES } else { 16 };
            let body = read_field(&mut input, limit)?;
            let work = move || check(operation, &name).and_then(|()| perform(storage, operation, &name, body));
            if queue.send(thread::Builder::new().spawn_scoped(scope, work)?).is_err() {
                break;
            }
        }

        drop(queue);
        result_of(responder)
    })
}

fn result_of<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn write_responses(
    running: mpsc::Receiver<ScopedJoinHandle<'_, io::Result<Bytes>>>,
    output: impl Write,
) -> io::Result<()> {
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
    for request in running {
        let (status, response) = match result_of(request) {
            Ok(response) => (SUCCESS, response),
            Err(error) => {
                let position = ERROR_KINDS.iter().position(|kind| *kind == error.kind());
                (position.map_or(ERROR_KINDS.len(), |position| position + 1) as u8, error.to_string().into())
            }
        };

        output.write_all(&[status])?;
        write_field(&mut output, &[response])?;
        output.flush()?;
    }

    Ok(())
}

fn perform(storage: &dyn Storage, operation: u8, name: &str, body: Bytes) -> io::Result<Bytes> {
    let response = match operation {
        LIST => encode_list(&storage.list(name)?),
        DIRECTORIES => encode_list(&Vec::from_iter(storage.directories(name)?.into_iter().map(|name| (name, 0)))),
        READ => storage.read(name, decode_range(&body)?)?,
        WRITE => storage.write(name, vec![body]).map(|()| Bytes::new())?,
        WRITE_WITH_RESERVE if is_reserve_probe(std::slice::from_ref(&body)) => body,
        WRITE_WITH_RESERVE => storage.write_with_reserve(name, vec![body]).map(|()| Bytes::new())?,
        REMOVE => storage.remove(name).map(|()| Bytes::new())?,
        _ => return Err(invalid(format!("the operation {operation} is unknown"))),
    };
    check_length(response.len(), MAX_BODY_BYTES)?;
    Ok(response)
}

/// The storage that [`serve`] offers at the other end of a byte stream.
pub fn remote(input: impl Read + Send + 'static, output: impl Write + Send + 'static) -> SharedStorage {
    let input = BufReader::with_capacity(BUFFER_BYTES, Box::new(input) as Box<dyn Read + Send>);
    let output = BufWriter::with_capacity(BUFFER_BYTES, Box::new(output) as Box<dyn Write + Send>);
    Arc::new(Remote { input: Mutex::new(Some(input)), output: Mutex::new(Some(output)), failure: OnceLock::new() })
}

struct Remote {
    input: Mutex<Option<BufReader<Box<dyn Read + Send>>>>,
    output: Mutex<Option<BufWriter<Box<dyn Write + Send>>>>,
    /// After a stream error every call fails, because the next byte may be in the middle of a message.
    failure: OnceLock<String>,
}

impl Remote {
    /// Uses one direction of the stream, and closes it after an error.
    fn with<S, T>(&self, stream: &mut Option<S>, step: impl FnOnce(&mut S) -> io::Result<T>) -> io::Result<T> {
        let usable = stream.as_mut().filter(|_| self.failure.get().is_none());
        usable.ok_or_else(|| ErrorKind::NotConnected.into()).and_then(step).map_err(|error| {
            *stream = None;
            let text = self.failure.get_or_init(|| format!("the connection to the storage failed: {error}"));
            io::Error::other(text.clone())
        })
    }

    fn call(&self, operation: u8, name: &str, body: &[Bytes]) -> io::Result<Bytes> {
        check_length(name.len(), MAX_NAME_BYTES)?;
        check_length(body.iter().map(Bytes::len).sum(), MAX_BODY_BYTES)?;
        let mut output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        self.with(&mut *output, |output| {
            output.write_all(&[operation])?;
            write_field(output, &[Bytes::copy_from_slice(name.as_bytes())])?;
            write_field(output, body)?;
            output.flush()
        })?;

        // Lock the input before unlocking the output, so that the next response belongs to this call.
        let mut input = self.input.lock().unwrap_or_else(PoisonError::into_inner);
        drop(output);
        let (status, response) = self.with(&mut *input, |input| {
            let mut status = [0];
            input.read_exact(&mut status)?;
            Ok((status[0], read_field(input, MAX_BODY_BYTES)?))
        })?;
        if status == SUCCESS {
            return Ok(response);
        }

        let kind = ERROR_KINDS.get(usize::from(status) - 1).copied().unwrap_or(ErrorKind::Other);
        Err(io::Error::new(kind, String::from_utf8_lossy(&response)))
    }
}

impl Storage for Remote {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        decode_list(&self.call(LIST, dir, &[])?)
    }

    fn directories(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(decode_list(&self.call(DIRECTORIES, dir, &[])?)?.into_iter().map(|(name, _)| name).collect())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let body = range.map(|range| [range.start.to_be_bytes(), range.end.to_be_bytes()].concat().into());
        self.call(READ, name, body.as_slice())
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.call(WRITE, name, &content).map(drop)
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let operation = if is_reserve_probe(&content) { WRITE } else { WRITE_WITH_RESERVE };
        self.call(operation, name, &content).map(drop)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.call(REMOVE, name, &[]).map(drop)
    }
}
