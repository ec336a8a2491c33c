//! The greeting on a new connection, before HTTP/2 starts. It detects nodes of other clusters, nodes that have taken
//! over an address, and copies of nodes, before any request is sent.

use std::io;

use bytes::Bytes;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    NodeId,
    env::Io,
    fatal::Superseded,
    proto::{Hello, HelloAnswer, NodeStart, SupersededBy},
};

/// Longest greeting.
const MAX_BYTES: usize = 1_024;

/// The usual cause when the other end does not understand.
const MAYBE_TLS: &str = "; does one of the two use TLS and the other not?";

/// The identity of a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// A node of this cluster; with TLS its certificate proves it. `None`: an anonymous caller, which may only join.
    pub node: Option<NodeId>,
}

/// Identifies this node, and requires `hello.to_node_id` to answer. Returns the start that answers; `None`: it is a
/// program that tells none.
pub(super) async fn greet(io: &mut Box<dyn Io>, hello: &Hello) -> io::Result<Option<NodeStart>> {
    write(io, &hello.encode_to_vec()).await?;
    let answer = read(io).await.map_err(|e| match e.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::new(e.kind(), format!("the other end closed the connection{MAYBE_TLS}"))
        }
        io::ErrorKind::InvalidData => io::Error::new(e.kind(), format!("{e}{MAYBE_TLS}")),
        _ => e,
    })?;
    let answer =
        HelloAnswer::decode(answer).map_err(|e| invalid(format!("the other end speaks another protocol: {e}")))?;
    if let Some(SupersededBy { boot_id, address, runs, is_ahead }) = answer.superseded {
        let by = Superseded { node_id: hello.node_id, boot_id, address, runs, is_ahead };
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, by));
    }
    match answer.refused {
        refused if refused.is_empty() => Ok(answer.start),
        refused => Err(io::Error::new(io::ErrorKind::PermissionDenied, refused)),
    }
}

/// The start that counts instead of this node's, if that is why a peer refuses it.
pub(super) fn superseded(error: &io::Error) -> Option<&Superseded> {
    error.get_ref()?.downcast_ref()
}

/// Reads a caller's greeting.
pub(super) async fn receive(io: &mut Box<dyn Io>) -> io::Result<Hello> {
    let hello = read(io).await.map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData => invalid(format!("{e}{MAYBE_TLS}")),
        _ => e,
    })?;
    Hello::decode(hello).map_err(|e| invalid(format!("not a node's greeting: {e}")))
}

/// Accepts a caller, and tells it this node's start.
pub(super) async fn accept(io: &mut Box<dyn Io>, start: NodeStart) -> io::Result<()> {
    write(io, &HelloAnswer { start: Some(start), ..HelloAnswer::default() }.encode_to_vec()).await
}

/// Refuses a caller; returns the reason as an error.
pub(super) async fn refuse(io: &mut Box<dyn Io>, why: String, superseded: Option<SupersededBy>) -> io::Error {
    let answer = HelloAnswer { refused: why.clone(), superseded, ..HelloAnswer::default() };
    match write(io, &answer.encode_to_vec()).await {
        Ok(()) => io::Error::new(io::ErrorKind::PermissionDenied, why),
        Err(e) => e,
    }
}

/// Identifies the caller, and refuses callers of other clusters. `certified`: the node that the connection's
/// certificate names; `secured`: nodes must have one.
pub(super) fn identify(
    hello: &Hello,
    (cluster_id, node_id): ([u8; 16], NodeId),
    secured: bool,
    certified: Option<NodeId>,
) -> Result<Caller, String> {
    if hello.to_node_id != 0 && hello.to_node_id != node_id {
        return Err(format!("this is node {node_id}, not node {}", hello.to_node_id));
    }
    if hello.node_id == 0 {
        return Ok(Caller { node: None });
    }
    if hello.cluster_id.as_ref() != cluster_id {
        return Err(format!("node {node_id} belongs to another cluster"));
    }
    if secured && certified != Some(hello.node_id) {
        let is = certified.map_or_else(|| "missing".to_owned(), |node| format!("node {node}'s"));
        return Err(format!("the certificate of node {} is {is}", hello.node_id));
    }
    Ok(Caller { node: Some(hello.node_id) })
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

async fn write(io: &mut Box<dyn Io>, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| invalid("the peer's greeting is too long".to_owned()))?;
    io.write_all(&[&length.to_be_bytes(), message].concat()).await?;
    io.flush().await
}

async fn read(io: &mut Box<dyn Io>) -> io::Result<Bytes> {
    let length = usize::from(io.read_u16().await?);
    if length > MAX_BYTES {
        return Err(invalid("the other end speaks another protocol".to_owned()));
    }
    let mut message = vec![0; length];
    io.read_exact(&mut message).await?;
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: [u8; 16] = [7; 16];

    fn hello(cluster_id: [u8; 16], node_id: NodeId, to_node_id: NodeId) -> Hello {
        Hello { cluster_id: Bytes::copy_from_slice(&cluster_id), node_id, to_node_id, ..Hello::default() }
    }

    #[test]
    fn only_a_node_of_this_cluster_that_calls_this_one_is_identified() {
        let known = |node| Ok(Caller { node });
        for (hello, secured, certified, expected) in [
            (hello(CLUSTER, 2, 1), false, None, known(Some(2))),
            (hello(CLUSTER, 2, 0), false, None, known(Some(2))),
            (hello(CLUSTER, 2, 1), true, Some(2), known(Some(2))),
            (Hello::default(), false, None, known(None)),
            (Hello::default(), true, None, known(None)),
            (hello(CLUSTER, 2, 1), true, Some(3), Err("the certificate of node 2 is node 3's")),
            (hello(CLUSTER, 2, 1), true, None, Err("the certificate of node 2 is missing")),
            (hello([8; 16], 2, 1), false, None, Err("node 1 belongs to another cluster")),
            (hello(CLUSTER, 2, 3), false, None, Err("this is node 1, not node 3")),
        ] {
            let identified = identify(&hello, (CLUSTER, 1), secured, certified);
            assert_eq!(identified, expected.map_err(str::to_owned), "{hello:?}");
        }
    }

    /// What a caller hears when it is refused.
    async fn refused(why: &str, superseded: Option<SupersededBy>) -> io::Error {
        let (here, there) = tokio::io::duplex(64);
        let mut here: Box<dyn Io> = Box::new(here);
        let mut there: Box<dyn Io> = Box::new(there);
        let hello = hello(CLUSTER, 2, 1);
        let refusing = async {
            assert_eq!(receive(&mut there).await.expect("received"), hello);
            refuse(&mut there, why.to_owned(), superseded).await
        };
        let (greeted, refused) = tokio::join!(greet(&mut here, &hello), refusing);
        assert_eq!((refused.kind(), refused.to_string()), (io::ErrorKind::PermissionDenied, why.to_owned()));
        greeted.expect_err("refused")
    }

    #[tokio::test]
    async fn a_refused_caller_gets_the_reason() {
        let received = refused("node 1 belongs to another cluster", None).await;
        assert_eq!(received.to_string(), "node 1 belongs to another cluster");
        assert_eq!(superseded(&received), None);
        let by = SupersededBy { boot_id: 7, address: "a:1".into(), runs: true, is_ahead: false };
        let received = refused("it runs at a:1", Some(by)).await;
        let expected = Superseded { node_id: 2, boot_id: 7, address: "a:1".into(), runs: true, is_ahead: false };
        assert_eq!(superseded(&received), Some(&expected));
    }

    #[tokio::test]
    async fn the_longest_greeting_and_answer_fit() {
        let address = "a".repeat(255);
        let mut start = NodeStart { boot_id: u64::MAX / 2, nonce: 1, address: address.clone(), ..NodeStart::default() };
        for _ in 0..20 {
            start.boot_id += 1;
            start = crate::peer::marked(start);
        }
        let (here, there) = tokio::io::duplex(64);
        let mut here: Box<dyn Io> = Box::new(here);
        let mut there: Box<dyn Io> = Box::new(there);
        let hello = Hello { start: Some(start.clone()), claimed_by: 1, ..hello(CLUSTER, u64::MAX, u64::MAX) };
        let answering = async {
            receive(&mut there).await.expect("received");
            accept(&mut there, start.clone()).await.expect("sent");
        };
        let (answered, ()) = tokio::join!(greet(&mut here, &hello), answering);
        assert_eq!(answered.expect("accepted"), Some(start));
    }

    #[tokio::test]
    async fn another_protocol_is_refused() {
        let (here, mut there) = tokio::io::duplex(64);
        let mut here: Box<dyn Io> = Box::new(here);
        there.write_all(b"PRI * HTTP/2.0").await.expect("sent");
        let received = receive(&mut here).await.expect_err("refused");
        assert_eq!(received.kind(), io::ErrorKind::InvalidData);
        assert!(received.to_string().contains("TLS"), "it names the usual cause: {received}");
    }
}
