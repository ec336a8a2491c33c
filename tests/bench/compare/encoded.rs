//! Calls with messages that stay encoded. They cost the caller so little that it can keep a node busy with requests of
//! 500 candidates.

use prost::bytes::{Buf as _, BufMut as _, Bytes};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};

use super::scores::DEADLINE;

pub(crate) const BUILD_SLATE: &str = "/andante.v1.SlateService/BuildSlate";

/// Sends an encoded request and returns the encoded reply.
pub(crate) async fn call(channel: &Channel, method: &'static str, message: Bytes) -> anyhow::Result<Bytes> {
    let mut client = Grpc::new(channel.clone());
    let mut request = Request::new(message);
    request.set_timeout(DEADLINE);
    client.ready().await?;
    Ok(client.unary(request, PathAndQuery::from_static(method), Unchanged).await?.into_inner())
}

pub(crate) struct Unchanged;

impl Codec for Unchanged {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
