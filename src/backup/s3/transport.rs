//! Sends HTTP requests through the environment's network, with one connection for each request.

use std::{io, sync::Arc};

use andante_cluster::env::{CallerEnv, Io};
use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use http::{
    HeaderMap, Method, Request, StatusCode, Uri,
    header::{CONTENT_LENGTH, HOST},
    uri::PathAndQuery,
};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

/// Sends requests to one server.
pub(super) struct Http {
    env: CallerEnv,
    /// `None` means plain HTTP.
    tls: Option<TlsConnector>,
}

/// A response whose body has not been read yet.
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    body: Incoming,
    /// Dropping these closes the connection.
    _connection: (SendRequest<Full<Bytes>>, AbortOnDropHandle<()>),
}

impl Http {
    /// With TLS, the server must have a certificate from an authority that this machine trusts.
    pub(super) fn new(env: CallerEnv, with_tls: bool) -> Result<Self, String> {
        let tls = if with_tls { Some(TlsConnector::from(Arc::new(tls_config()?))) } else { None };
        Ok(Self { env, tls })
    }

    /// Sends a request, without a timeout. Errors never contain the URL, because a signed URL is a credential.
    #[boxed]
    pub(super) async fn send(&self, method: Method, url: &str, body: Bytes) -> io::Result<Response> {
        let uri: Uri = url.parse().map_err(io::Error::other)?;
        let authority = uri.authority().ok_or_else(|| io::Error::other("the address has no host"))?;
        let port = authority.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
        let io = self.env.network.connect(&format!("{}:{port}", authority.host())).await?;
        let io: Box<dyn Io> = match &self.tls {
            None => io,
            Some(tls) => {
                let host = authority.host().trim_start_matches('[').trim_end_matches(']');
                let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
                Box::new(tls.connect(name, io).await?)
            }
        };
        let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await.map_err(io::Error::other)?;
        // The result is ignored, because the request also receives the errors of the connection.
        let connection = AbortOnDropHandle::new(tokio::spawn(async move { drop(connection.await) }));
        let request = Request::builder()
            .method(method)
            .uri(uri.path_and_query().map_or("/", PathAndQuery::as_str))
            .header(HOST, authority.as_str())
            .header(CONTENT_LENGTH, body.len())
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        Ok(Response { status: head.status, headers: head.headers, body, _connection: (sender, connection) })
    }
}

fn tls_config() -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let none = "no trusted TLS certificates were found on this machine. Install the package ca-certificates, or \
                    set SSL_CERT_FILE to a PEM file";
        return Err(none.to_owned());
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

impl Response {
    /// Returns the next bytes of the body, or `None` at its end.
    pub(super) async fn next(&mut self) -> io::Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            if let Ok(bytes) = frame.map_err(io::Error::other)?.into_data() {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// Returns the whole body. It fails if the body is longer than `bytes_max`.
    pub(super) async fn bytes(&mut self, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut whole = Vec::new();
        while let Some(bytes) = self.next().await? {
            if whole.len() + bytes.len() > bytes_max {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the response is too long"));
            }
            whole.extend_from_slice(&bytes);
        }
        Ok(whole)
    }
}
