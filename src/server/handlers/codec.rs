//! The codec of `Score` and `Claim`. It is faster than the generated one, which reads and writes tonic's buffers byte by
//! byte and starts with 8 KB in each direction.

use std::marker::PhantomData;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::{DecodeError, Message};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// The first size of a buffer. It grows once, to the length of the message.
const BUFFER_BYTES: usize = 256;

/// Decodes requests from one contiguous buffer with this function, and encodes replies into a vector.
pub(super) struct SliceCodec<Request, Reply> {
    decode: fn(Bytes) -> Result<Request, DecodeError>,
    reply: PhantomData<fn(Reply)>,
}

impl<Request, Reply> SliceCodec<Request, Reply> {
    pub(super) fn new(decode: fn(Bytes) -> Result<Request, DecodeError>) -> Self {
        Self { decode, reply: PhantomData }
    }
}

impl<Request: Send + 'static, Reply: Message + 'static> Codec for SliceCodec<Request, Reply> {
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

impl<Request, Reply: Message> Encoder for SliceCodec<Request, Reply> {
    type Item = Reply;
    type Error = Status;

    fn encode(&mut self, reply: Reply, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&reply.encode_to_vec());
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
