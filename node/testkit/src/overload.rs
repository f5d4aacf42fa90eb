//! Clients that load a server and use little CPU themselves. Each sends prepared bytes on a connection
//! of its own, and discards the responses at a given pace.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::encoding::{bytes, int64};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SLOW_READ_BYTES: usize = 16 << 10;
/// Limits a slow client to 64 KiB per second.
const SLOW_PAUSE_PER_KIB: Duration = Duration::from_micros(1_000_000 / 64);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HTTP2_WINDOW: u32 = 65_535;
const HTTP2_FRAME_BYTES: usize = 16 << 10;
// The types of HTTP/2 frames, followed by their flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// How fast a client reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// As fast as it can.
    Greedy,
    /// 64 KiB per second.
    Slow,
    /// Not at all.
    Stalled,
}

/// What a client sends. Once the responses have ended, it connects and sends it again.
#[derive(Clone, Debug)]
pub struct Script {
    bytes: Arc<[u8]>,
    end: End,
}

#[derive(Clone, Copy, Debug)]
enum End {
    /// The responses end once this many HTTP/2 streams have ended.
    Streams(usize),
    /// The responses end when the server closes the connection.
    Close,
    /// The client closes its side after sending, and reads until the server closes the connection.
    HalfClose,
}

/// Encodes the key range of `prefix`, whose last byte must not be 255.
fn prefix_request(prefix: &str) -> Vec<u8> {
    let key = prefix.as_bytes().to_vec();
    let mut end = Vec::from(prefix);
    let mut out = Vec::new();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    bytes::encode(1, &key, &mut out);
    bytes::encode(2, &end, &mut out);
    out
}

/// Appends an HTTP/2 frame, whose length field has three bytes.
fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend(&payload.len().to_be_bytes()[size_of::<usize>() - 3..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}

impl Script {
    /// Sends `bytes`. If `closes` is set, the client then closes its side of the connection.
    #[must_use]
    pub fn raw(bytes: &[u8], closes: bool) -> Self {
        Self {
            bytes: bytes.into(),
            end: if closes { End::HalfClose } else { End::Close },
        }
    }

    /// A request to etcd's JSON gateway.
    #[must_use]
    pub fn json(path: &str, body: &str) -> Self {
        let request = crate::http::request(&format!("POST {path}"), "", body);
        Self::raw(request.as_bytes(), false)
    }

    /// Makes `calls` concurrent range requests over `prefix`. A `limit` of 0 asks for all keys.
    #[must_use]
    pub fn range(prefix: &str, limit: i64, calls: usize) -> Self {
        let mut request = prefix_request(prefix);
        int64::encode(3, &limit, &mut request);
        Self::grpc("KV/Range", &[request], calls)
    }

    /// Opens a stream with `watchers` watchers of `prefix`. A `revision` of 0 watches from now on.
    #[must_use]
    pub fn watch(prefix: &str, revision: i64, watchers: usize) -> Self {
        Self::watch_streams(prefix, revision, watchers, 1)
    }

    /// Opens `streams` streams like that of [`Script::watch`].
    #[must_use]
    pub fn watch_streams(prefix: &str, revision: i64, watchers: usize, streams: usize) -> Self {
        let mut create = prefix_request(prefix);
        let mut request = Vec::new();
        int64::encode(3, &revision, &mut create);
        bytes::encode(1, &create, &mut request);
        Self::grpc("Watch/Watch", &vec![request; watchers], streams)
    }

    /// Opens `streams` keep-alive streams, each of which renews `lease` once.
    #[must_use]
    pub fn keep_alives(lease: i64, streams: usize) -> Self {
        let mut request = Vec::new();
        int64::encode(1, &lease, &mut request);
        Self::grpc("Lease/LeaseKeepAlive", &[request], streams)
    }

    /// Streams all keys of `prefix`.
    #[must_use]
    pub fn range_stream(prefix: &str) -> Self {
        Self::grpc("KV/RangeStream", &[prefix_request(prefix)], 1)
    }

    /// Makes `calls` concurrent puts.
    #[must_use]
    pub fn puts(key: &str, value_bytes: usize, calls: usize) -> Self {
        let mut request = Vec::new();
        bytes::encode(1, &key.as_bytes().to_vec(), &mut request);
        bytes::encode(2, &vec![7_u8; value_bytes], &mut request);
        Self::grpc("KV/Put", &[request], calls)
    }

    /// Adds an authentication token to each gRPC call.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        // HPACK continues a length of 127 or more as protobuf's varints do.
        let mut field = b"\0\x05token".to_vec();
        field.push(token.len().min(127).to_le_bytes()[0]);
        if let Some(rest) = token.len().checked_sub(127) {
            prost::encoding::encode_varint(rest as u64, &mut field);
        }
        field.extend(token.as_bytes());
        let mut out = HTTP2_PREFACE.to_vec();
        let mut rest = &self.bytes[out.len()..];
        while let Some((&[a, b, c, kind, flags, ref stream @ ..], after)) =
            rest.split_first_chunk::<9>()
        {
            let payload;
            (payload, rest) = after.split_at(u32::from_be_bytes([0, a, b, c]) as usize);
            let added = if kind == HEADERS { &field[..] } else { &[] };
            frame(
                &mut out,
                kind,
                flags,
                u32::from_be_bytes(*stream),
                &[payload, added].concat(),
            );
        }
        Self {
            bytes: out.into(),
            ..self
        }
    }

    /// Makes the gRPC calls once on a new connection, and reads their responses after `pause`. Returns
    /// the size of the smallest, which is 0 if a call was refused.
    pub async fn run_once(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        pause: Duration,
    ) -> anyhow::Result<u64> {
        let End::Streams(calls) = self.end else {
            anyhow::bail!("the script makes no gRPC calls");
        };
        stream.write_all(&self.bytes).await?;
        stream.flush().await?;
        sleep(pause).await;
        Ok(read_streams(stream, calls, Pace::Greedy, &AtomicU64::default()).await?)
    }

    /// Makes the gRPC calls on a new connection, and waits until `answers` of them have a message or
    /// have ended. The connection must not be read as HTTP/2 afterwards.
    pub async fn open(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        answers: usize,
    ) -> std::io::Result<()> {
        stream.write_all(&self.bytes).await?;
        stream.flush().await?;
        let mut reader = BufReader::new(stream);
        let mut answered = HashSet::new();
        while answered.len() < answers {
            let frame = skip_frame(&mut reader, Pace::Greedy, &AtomicU64::default()).await?;
            if frame.data_bytes > 0 || frame.ends_stream {
                answered.insert(frame.stream);
            }
        }
        Ok(())
    }

    /// Sends a put without its last `unsent` bytes. Unless that is 0, the request never completes.
    #[must_use]
    pub fn put(key: &str, value_bytes: usize, unsent: usize) -> Self {
        let Self { bytes, end } = Self::puts(key, value_bytes, 1);
        let bytes = bytes[..bytes.len() - unsent].into();
        Self { bytes, end }
    }

    /// Makes `calls` concurrent calls that each send `messages`. The flow control windows are as large
    /// as possible, so that only the socket slows the server down.
    fn grpc(method: &str, messages: &[Vec<u8>], calls: usize) -> Self {
        let mut out = HTTP2_PREFACE.to_vec();
        let window = u32::MAX >> 1;
        let initial_window = [&[0, 4][..], &window.to_be_bytes()].concat();
        frame(&mut out, SETTINGS, 0, 0, &initial_window);
        frame(&mut out, SETTINGS, ACK, 0, &[]);
        let increment = (window - HTTP2_WINDOW).to_be_bytes();
        frame(&mut out, WINDOW_UPDATE, 0, 0, &increment);
        let path = format!("/etcdserverpb.{method}");
        let mut headers = vec![];
        let mut body = vec![];
        for (name, value) in [
            (":method", "POST"),
            (":scheme", "http"),
            (":authority", "localhost"),
            (":path", &path),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ] {
            // This is a literal HPACK field. Lengths below 127 take one byte.
            headers.push(0);
            for text in [name, value] {
                headers.push(text.len().to_le_bytes()[0]);
                headers.extend(text.as_bytes());
            }
        }
        for message in messages {
            // gRPC's prefix is a zero byte for "not compressed" and a length of four bytes.
            body.extend(&message.len().to_be_bytes()[size_of::<usize>() - 5..]);
            body.extend(message);
        }
        for stream in (1..).step_by(2).take(calls) {
            frame(&mut out, HEADERS, END_HEADERS, stream, &headers);
            for chunk in body.chunks(HTTP2_FRAME_BYTES) {
                frame(&mut out, DATA, 0, stream, chunk);
            }
            if !matches!(method, "Watch/Watch" | "Lease/LeaseKeepAlive") {
                frame(&mut out, DATA, END_STREAM, stream, &[]);
            }
        }
        Self {
            bytes: out.into(),
            end: End::Streams(calls),
        }
    }
}

/// Running clients. Dropping this closes their connections.
#[derive(Debug, Default)]
pub struct Crowd {
    clients: JoinSet<()>,
    received: Arc<AtomicU64>,
    connect_timeout: Option<Duration>,
}

impl Crowd {
    /// A crowd whose clients dial again if the server has sent nothing within `limit`, as gRPC's do.
    #[must_use]
    pub fn with_connect_timeout(limit: Duration) -> Self {
        Self {
            connect_timeout: Some(limit),
            ..Self::default()
        }
    }

    /// Starts `count` clients of `address`.
    pub fn add(&mut self, address: &str, script: &Script, pace: Pace, count: usize) {
        for _ in 0..count {
            let address = address.to_owned();
            let script = script.clone();
            let received = Arc::clone(&self.received);
            let limit = self.connect_timeout;
            self.clients.spawn(async move {
                // Errors are expected, because an overloaded server refuses or disconnects clients.
                loop {
                    if session(&address, &script, pace, limit, &received)
                        .await
                        .is_err()
                    {
                        sleep(RECONNECT_PAUSE).await;
                    }
                }
            });
        }
    }

    /// The number of bytes that the clients have read.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }
}

async fn session(
    address: &str,
    script: &Script,
    pace: Pace,
    connect_timeout: Option<Duration>,
    received: &AtomicU64,
) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    // Thousands of closed connections would otherwise keep their ports.
    stream.set_zero_linger()?;
    let (mut reader, mut writer) = stream.split();
    let send = async {
        writer.write_all(&script.bytes).await?;
        if matches!(script.end, End::HalfClose) {
            writer.shutdown().await?;
        }
        std::future::pending().await
    };
    let receive = async {
        if let Some(limit) = connect_timeout {
            timeout(limit, reader.peek(&mut [0])).await??;
        }
        match (pace, script.end) {
            (Pace::Stalled, _) => std::future::pending().await,
            (_, End::Streams(open)) => read_streams(reader, open, pace, received).await.map(drop),
            (_, End::Close | End::HalfClose) => skip(&mut reader, u64::MAX, pace, received).await,
        }
    };
    tokio::select! {
        result = send => result,
        result = receive => result,
    }
}

/// Returns the size of the smallest response.
async fn read_streams(
    reader: impl AsyncRead + Unpin,
    mut open: usize,
    pace: Pace,
    received: &AtomicU64,
) -> std::io::Result<u64> {
    let mut sizes: HashMap<[u8; 4], u64> = HashMap::new();
    let mut smallest = u64::MAX;
    let mut reader = BufReader::with_capacity(4 * SLOW_READ_BYTES, reader);
    while open > 0 {
        let frame = skip_frame(&mut reader, pace, received).await?;
        let size = sizes.entry(frame.stream).or_default();
        *size += frame.data_bytes;
        if frame.ends_stream {
            smallest = smallest.min(*size);
            open -= 1;
        }
    }
    Ok(smallest)
}

struct SkippedFrame {
    stream: [u8; 4],
    data_bytes: u64,
    ends_stream: bool,
}

async fn skip_frame(
    reader: &mut (impl AsyncRead + Unpin),
    pace: Pace,
    received: &AtomicU64,
) -> std::io::Result<SkippedFrame> {
    let mut head = [0; 9];
    reader.read_exact(&mut head).await?;
    let [a, b, c, kind, flags, stream @ ..] = head;
    let length = u32::from_be_bytes([0, a, b, c]).into();
    skip(reader, length, pace, received).await?;
    Ok(SkippedFrame {
        stream,
        data_bytes: if kind == DATA { length } else { 0 },
        ends_stream: kind == RST_STREAM || (kind == HEADERS && flags & END_STREAM != 0),
    })
}

/// Discards `count` bytes, or all that are left.
async fn skip(
    reader: &mut (impl AsyncRead + Unpin),
    count: u64,
    pace: Pace,
    received: &AtomicU64,
) -> std::io::Result<()> {
    let mut reader = reader.take(count);
    let mut buffer = Vec::with_capacity(SLOW_READ_BYTES);
    while let read @ 1.. = reader.read_buf(&mut buffer).await? {
        buffer.clear();
        received.fetch_add(read as u64, Ordering::Relaxed);
        if pace == Pace::Slow {
            let read_kib = u32::try_from(read >> 10).unwrap_or(u32::MAX);
            sleep(SLOW_PAUSE_PER_KIB * read_kib).await;
        }
    }
    Ok(())
}
