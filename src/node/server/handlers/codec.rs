//! The codec of `SlateService` and `FeedService`. It is faster than the generated one, which reads and writes tonic's
//! buffers byte by byte and starts with 8 KB in each direction. It can also send a reply that is already encoded.

use std::marker::PhantomData;

use andante_api::MESSAGE_BYTES_MAX;
use bytes::{Buf as _, BufMut as _, Bytes};
use prost::{DecodeError, Message};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, CompressionEncoding::Gzip, DecodeBuf, Decoder, EncodeBuf, Encoder},
    server::Grpc,
};

/// The first size of a buffer. It grows once, to the length of the message.
const BUFFER_BYTES: usize = 256;

/// Answers one call, with the same limit and compression as the generated services.
pub(super) fn grpc<Request: Send + 'static, Reply: IntoBytes + Send + 'static>(
    decode: fn(Bytes) -> Result<Request, DecodeError>,
) -> Grpc<SliceCodec<Request, Reply>> {
    let grpc = Grpc::new(SliceCodec::new(decode));
    grpc.max_decoding_message_size(MESSAGE_BYTES_MAX).accept_compressed(Gzip).send_compressed(Gzip)
}

/// Decodes an ordinary request.
pub(super) fn decode<Request: Message + Default>(message: Bytes) -> Result<Request, DecodeError> {
    Request::decode(&*message)
}

/// A reply that is already encoded.
pub(super) struct Encoded(pub(super) Vec<u8>);

/// A reply that the codec can send.
pub(super) trait IntoBytes {
    fn into_bytes(self) -> Vec<u8>;
}

impl<Reply: Message> IntoBytes for Reply {
    fn into_bytes(self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

impl IntoBytes for Encoded {
    fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Decodes requests from one contiguous buffer with this function, and encodes replies into a vector.
pub(super) struct SliceCodec<Request, Reply> {
    decode: fn(Bytes) -> Result<Request, DecodeError>,
    reply: PhantomData<fn(Reply)>,
}

impl<Request, Reply> SliceCodec<Request, Reply> {
    fn new(decode: fn(Bytes) -> Result<Request, DecodeError>) -> Self {
        Self { decode, reply: PhantomData }
    }
}

impl<Request: Send + 'static, Reply: IntoBytes + Send + 'static> Codec for SliceCodec<Request, Reply> {
    type Encode = Reply;
    type Decode = Request;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::new(self.decode)
    }

    fn decoder(&mut self) -> Self {
        Self::new(self.decode)
    }
}

impl<Request, Reply: IntoBytes> Encoder for SliceCodec<Request, Reply> {
    type Item = Reply;
    type Error = Status;

    fn encode(&mut self, reply: Reply, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&reply.into_bytes());
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, usize::MAX)
    }
}

impl<Request, Reply> Decoder for SliceCodec<Request, Reply> {
    type Item = Request;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Request>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        // gRPC prescribes INTERNAL for a message that cannot be parsed.
        (self.decode)(bytes).map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, usize::MAX)
    }
}
