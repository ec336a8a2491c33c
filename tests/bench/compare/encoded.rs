//! Calls with messages that stay encoded. They cost the caller so little that it can keep a node busy with requests of
//! 500 candidates.

use andante_api::v1::Offer;
use prost::{
    Message as _,
    bytes::{Buf as _, BufMut as _, Bytes},
};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};

use super::scores::DEADLINE;

pub(crate) const BUILD_SLATE: &str = "/andante.v1.SlateService/BuildSlate";
pub(crate) const SCORE: &str = "/andante.v1.ScoreService/Score";
pub(crate) const CLAIM: &str = "/andante.v1.ScoreService/Claim";

/// Sends an encoded request and returns the encoded reply.
pub(crate) async fn call(channel: &Channel, method: &'static str, message: Bytes) -> anyhow::Result<Bytes> {
    let mut client = Grpc::new(channel.clone());
    let mut request = Request::new(message);
    request.set_timeout(DEADLINE);
    client.ready().await?;
    Ok(client.unary(request, PathAndQuery::from_static(method), Unchanged).await?.into_inner())
}

/// The offers of a `ScoreResponse`, which stay encoded.
#[derive(prost::Message)]
struct EncodedOffers {
    #[prost(bytes = "bytes", repeated, tag = "4")]
    offers: Vec<Bytes>,
}

/// At most `count` quotes of an encoded `ScoreResponse`. An offer that only protects a track has none.
pub(crate) fn quotes(scored: Bytes, count: usize) -> anyhow::Result<Vec<Vec<u8>>> {
    let offers = EncodedOffers::decode(scored)?.offers.into_iter();
    let quotes = offers.map(|offer| Offer::decode(offer).map(|offer| offer.quote));
    Ok(quotes.filter(|quote| !quote.as_ref().is_ok_and(Vec::is_empty)).take(count).collect::<Result<_, _>>()?)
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
