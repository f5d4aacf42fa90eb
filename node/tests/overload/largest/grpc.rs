//! Calls any of etcd's methods by its name, and builds the largest requests from their descriptors.

use std::error::Error as _;
use std::sync::LazyLock;

use anyhow::{Context as _, Result, bail};
use bytes::{Buf, BufMut};
use futures::{StreamExt as _, stream};
use prost::encoding::{DecodeContext, WireType, encode_key, encode_varint, skip_field};
use prost::{DecodeError, Message};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor, MethodDescriptor};
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::Nodes;
use crate::TIMEOUT;

pub fn methods() -> impl Iterator<Item = MethodDescriptor> {
    static METHODS: LazyLock<Vec<MethodDescriptor>> = LazyLock::new(|| {
        let pool = DescriptorPool::decode(standby_etcd::pb::DESCRIPTORS);
        let mut methods = Vec::new();
        for service in pool.expect("the descriptors are valid").services() {
            methods.extend(service.methods());
        }
        methods
    });
    METHODS.iter().cloned()
}

#[derive(Clone)]
pub struct Client(Grpc<Channel>);

impl Client {
    pub async fn connect(nodes: &Nodes) -> Result<Self> {
        Self::connect_to(&nodes.address()).await
    }

    pub async fn connect_to(address: &str) -> Result<Self> {
        let endpoint = Channel::from_shared(format!("http://{address}"))?;
        let channel = endpoint.timeout(TIMEOUT).connect().await?;
        Ok(Self(
            Grpc::new(channel).max_decoding_message_size(usize::MAX),
        ))
    }

    pub fn with_gzip(&self) -> Self {
        let gzip = CompressionEncoding::Gzip;
        Self(self.0.clone().send_compressed(gzip).accept_compressed(gzip))
    }

    /// Starts a call with one request.
    pub async fn open<R: Message + Default + 'static>(
        &self,
        name: &str,
        request: impl Message + 'static,
    ) -> Result<Streaming<R>> {
        let method = methods().find(|method| method.name() == name);
        let method = method.with_context(|| format!("there is no method {name}"))?;
        let path = format!("/{}/{name}", method.parent_service().full_name());
        let mut grpc = self.0.clone();
        grpc.ready().await?;
        let call = grpc.server_streaming(Request::new(request), path.parse()?, ProstCodec::new());
        Ok(call.await?.into_inner())
    }

    /// Makes a call, and ends when the node ends it. A stream of requests stays open after the first.
    pub async fn keep_open(mut self, method: MethodDescriptor, request: Encoded) -> Result<()> {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let more = stream::pending().take(method.is_client_streaming().into());
        let requests = Request::new(stream::iter([request]).chain(more));
        self.0.ready().await?;
        let codec = ProstCodec::<_, ()>::new();
        let mut responses = self.0.streaming(requests, path.parse()?, codec).await?;
        while responses.get_mut().message().await?.is_some() {}
        Ok(())
    }

    /// Makes a call, and discards its responses. It leaves those that never end once they have begun.
    pub async fn call(&self, name: &str, request: impl Message + 'static) -> Result<()> {
        let call = async {
            let mut responses = self.open::<()>(name, request).await?;
            while name != "Observe" && responses.message().await?.is_some() && name != "Watch" {}
            anyhow::Ok(())
        };
        let answered = tokio::time::timeout(TIMEOUT, call).await;
        answered
            .with_context(|| name.to_owned())?
            .with_context(|| name.to_owned())
    }

    /// Makes a call that the node may refuse, and returns the reason if it does.
    pub async fn attempt(
        &self,
        name: &str,
        request: impl Message + 'static,
    ) -> Result<Option<String>> {
        let Err(error) = self.call(name, request).await else {
            return Ok(None);
        };
        match error.downcast_ref::<Status>() {
            // A status with a source comes from the transport.
            Some(status) if status.source().is_none() && !status.message().is_empty() => {
                Ok(Some(status.message().to_owned()))
            }
            _ => bail!(error),
        }
    }
}

/// A message that is sent as it is.
#[derive(Clone, Debug)]
pub struct Encoded(Vec<u8>);

impl Encoded {
    pub fn of(message: &impl Message) -> Self {
        Self(message.encode_to_vec())
    }
}

impl Message for Encoded {
    fn encode_raw(&self, out: &mut impl BufMut) {
        out.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, input, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

fn delimited(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut out);
    encode_varint(content.len() as u64, &mut out);
    out.extend_from_slice(content);
    out
}

/// A request in which one field takes nearly all the bytes.
pub struct Largest {
    pub field: String,
    /// Whether the field is a list of empty elements, and not one long string.
    pub is_list: bool,
    pub request: Encoded,
}

/// The requests of type `message` with about `bytes`, one for each string and list at any depth. The other
/// strings are short, and all differ from those of an earlier `serial`, so that no lock waits for another.
pub fn largest(message: &MessageDescriptor, bytes: usize, serial: &mut u32) -> Vec<Largest> {
    let mut found = Vec::new();
    for field in message.fields() {
        let number = field.number();
        let mut add = |name: String, is_list, encoded: Vec<u8>, serial: &mut u32| {
            *serial += 1;
            let strings = message.fields().filter(|other| {
                let is_plain = other.containing_oneof().is_none() && !other.is_list();
                is_plain
                    && other.number() != number
                    && matches!(other.kind(), Kind::Bytes | Kind::String)
            });
            let short = serial.to_string();
            let others = strings.flat_map(|other| delimited(other.number(), short.as_bytes()));
            let others: Vec<u8> = others.collect();
            found.push(Largest {
                field: name,
                is_list,
                request: Encoded([others, encoded].concat()),
            });
        };
        let name = field.name().to_owned();
        if field.is_packed() {
            add(
                name.clone(),
                true,
                delimited(number, &vec![0; bytes]),
                serial,
            );
        } else if field.is_list() {
            add(
                name.clone(),
                true,
                delimited(number, &[]).repeat(bytes / 2),
                serial,
            );
        }
        match field.kind() {
            Kind::Bytes | Kind::String => {
                let text = format!("{serial}{}", "x".repeat(bytes));
                add(name, false, delimited(number, text.as_bytes()), serial);
            }
            // Nested transactions have a row of their own.
            Kind::Message(inner) if inner.name() != "TxnRequest" => {
                for nested in largest(&inner, bytes, serial) {
                    let encoded = delimited(number, &nested.request.0);
                    add(
                        format!("{name}.{}", nested.field),
                        nested.is_list,
                        encoded,
                        serial,
                    );
                }
            }
            _ => {}
        }
    }
    found
}
