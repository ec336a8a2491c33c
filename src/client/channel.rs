//! One node's connection: opened at the first call, and again after it is lost.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use andante_env::{Io, Network};
use hyper_util::rt::TokioIo;
use rustls::{CertificateError, Error, pki_types::ServerName};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::{
    Request, Status,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint, Uri},
};

use super::{
    config::Address,
    credentials::{Token, Trust},
    home::{CLUSTER, Home},
};

/// A node that does not accept a connection within this time counts as unreachable.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 window of one stream.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The window of a connection. A stream that its caller has stopped reading, such as the feed's, fills its own window.
/// The connection's window is larger, so that other calls still get their answers.
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// An idle connection is pinged after the interval; without an answer within the timeout its calls fail.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// An authenticated connection. Clones share it.
pub(crate) type Service = InterceptedService<Channel, Head>;

/// Adds to each call the access token, and the cluster that it is meant for.
#[derive(Clone)]
pub(crate) struct Head {
    pub(super) token: Arc<Token>,
    pub(super) home: Arc<Home>,
}

impl Interceptor for Head {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(authorization) = self.token.header() {
            request.metadata_mut().insert("authorization", authorization);
        }
        if let Some(cluster) = self.home.header() {
            request.metadata_mut().insert(CLUSTER, cluster);
        }
        Ok(request)
    }
}

/// A channel to `address` over `network`, or to only one of the IP addresses of its name. It connects at the first call.
pub(super) fn open(
    network: &Arc<dyn Network>,
    address: &Address,
    only: Option<SocketAddr>,
    tls: Option<&Arc<Trust>>,
) -> Result<Channel, &'static str> {
    let uri = |text: String| text.parse::<Uri>().map_err(|_| "the host or port is invalid");
    // The connector below adds TLS, so the endpoint is plain; the origin is what the server sees.
    let endpoint = Endpoint::from_shared(format!("http://{}", address.authority()))
        .map_err(|_| "the host or port is invalid")?
        .origin(uri(address.url())?)
        .user_agent(format!("{}/{}", andante_api::CLIENT_AGENT, env!("CARGO_PKG_VERSION")))
        .map_err(|_| "the user agent is invalid")?
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // Answers to calls that were given up count as errors of the server; after 1,024 the connection would break.
        .http2_max_local_error_reset_streams(None::<usize>);
    let tls = match (address.tls, tls) {
        (true, Some(trust)) => {
            let name = ServerName::try_from(address.host.clone())
                .map_err(|_| "the host is not a valid name in a certificate")?;
            Some((Arc::clone(trust), name))
        }
        _ => None,
    };
    let network = Arc::clone(network);
    let authority = only.map_or_else(|| address.authority(), |ip| ip.to_string());
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let network = Arc::clone(&network);
        let authority = authority.clone();
        let tls = tls.clone();
        let connected = async move {
            let io = network.connect(&authority).await?;
            let io: Box<dyn Io> = match tls {
                None => io,
                // Checks the certificate's chain and host name.
                Some((trust, name)) => {
                    Box::new(TlsConnector::from(trust.current()).connect(name, io).await.map_err(explain)?)
                }
            };
            io::Result::Ok(TokioIo::new(io))
        };
        // With the endpoint's own timeout, the call could not be told from one that was sent.
        async move { timeout(CONNECT_TIMEOUT, connected).await.unwrap_or_else(|_| Err(no_connection())) }
    })))
}

fn no_connection() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {CONNECT_TIMEOUT:?}"))
}

/// What a failed handshake means for whoever configures the client.
pub(super) fn explain(error: io::Error) -> io::Error {
    let text = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(_)) => "the node does not use TLS: write http:// before its address",
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "another authority signed the node's certificate. `andante access ca` fetches the right authority's \
             certificate"
        }
        None if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            "the node closed the connection during the TLS handshake; does it use TLS?"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}
