//! One code path for all unary calls. tonic compiles its framing, compression and streaming once for each pair of
//! message types. The generated clients and servers therefore pass it only bytes, through this module.

use prost::{
    Message,
    bytes::{Buf as _, BufMut as _, Bytes},
};
use tonic::{
    Request, Response, Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::BoxFuture,
    server::UnaryService,
};

/// The first size of a buffer. It grows once, to the length of the message.
const BUFFER_BYTES: usize = 256;

/// The codec for messages that are already encoded.
pub(crate) struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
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

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, usize::MAX)
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, usize::MAX)
    }
}

fn decode<M: Message + Default>(message: &[u8]) -> Result<M, Status> {
    // gRPC prescribes INTERNAL for a message that cannot be parsed.
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

pub(crate) fn encoded<M: Message>(request: Request<M>) -> Request<Vec<u8>> {
    request.map(|message| message.encode_to_vec())
}

pub(crate) fn decoded<M: Message + Default>(response: Response<Bytes>) -> Result<Response<M>, Status> {
    let message = decode(response.get_ref())?;
    Ok(response.map(|_| message))
}

type Answer = BoxFuture<Response<Vec<u8>>, Status>;

/// A server's method that decodes its own request and encodes its own reply.
pub(crate) struct Method(Box<dyn FnMut(Request<Bytes>) -> Result<Answer, Status> + Send>);

impl Method {
    pub(crate) fn new<M, S>(mut method: S) -> Self
    where
        M: Message + Default,
        S: UnaryService<M, Response: Message, Future: Send + 'static> + Send + 'static,
    {
        Self(Box::new(move |request| {
            let message = decode(request.get_ref())?;
            let answer = method.call(request.map(|_| message));
            Ok(Box::pin(async move { Ok(answer.await?.map(|reply| reply.encode_to_vec())) }))
        }))
    }
}

impl UnaryService<Bytes> for Method {
    type Response = Vec<u8>;
    type Future = Answer;

    fn call(&mut self, request: Request<Bytes>) -> Answer {
        self.0(request).unwrap_or_else(|status| Box::pin(std::future::ready(Err(status))))
    }
}
