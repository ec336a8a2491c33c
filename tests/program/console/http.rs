//! A small HTTP client that sends exactly the headers that a test gives it.

use std::{
    fmt::Write as _,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

use andante_testkit::until::WAIT_MAX;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, pem::PemObject as _},
};

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

impl Reply {
    /// The value of a header. It is empty if there is none.
    pub(super) fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }
}

#[derive(Clone)]
pub(super) struct Visitor {
    address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    headers: Vec<(&'static str, String)>,
}

impl Visitor {
    pub(super) fn plain(address: SocketAddr) -> Self {
        Self { address, tls: None, headers: vec![("host", address.to_string())] }
    }

    /// Uses TLS, and trusts only this certificate authority.
    pub(super) fn trusting(address: SocketAddr, authority_pem: &str) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority_pem.as_bytes()).expect("PEM")).expect("an authority");
        let builder = ClientConfig::builder_with_provider(andante_cluster::security::provider());
        let builder = builder.with_safe_default_protocol_versions().expect("versions");
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        Self { tls: Some(Arc::new(config)), ..Self::plain(address) }
    }

    /// The same visitor with another value for a header.
    pub(super) fn with(&self, name: &'static str, value: &str) -> Self {
        let others = self.headers.iter().filter(|(other, _)| *other != name).cloned();
        Self { headers: others.chain([(name, value.to_owned())]).collect(), ..self.clone() }
    }

    pub(super) fn get(&self, target: &str) -> Reply {
        self.send("GET", target, "")
    }

    pub(super) fn post(&self, target: &str, form: &str) -> Reply {
        self.with("content-type", "application/x-www-form-urlencoded").send("POST", target, form)
    }

    /// Sends a form with a file in the field `file`.
    pub(super) fn upload(&self, target: &str, sheet: &str) -> Reply {
        let part = "content-disposition: form-data; name=\"file\"; filename=\"plan.csv\"";
        let body = format!("--edge\r\n{part}\r\n\r\n{sheet}\r\n--edge--\r\n");
        self.with("content-type", "multipart/form-data; boundary=edge").send("POST", target, &body)
    }

    /// The request uses HTTP/1.0, so that the reply has no chunks and ends with the connection.
    pub(super) fn send(&self, method: &str, target: &str, body: &str) -> Reply {
        let mut request = format!("{method} {target} HTTP/1.0\r\ncontent-length: {}\r\n", body.len());
        self.headers.iter().for_each(|(name, value)| write!(request, "{name}: {value}\r\n").expect("a string grows"));
        let request = request + "\r\n" + body;
        let stream = TcpStream::connect(self.address).expect("the node listens");
        stream.set_read_timeout(Some(WAIT_MAX)).and(stream.set_write_timeout(Some(WAIT_MAX))).expect("timeouts");
        let reply = match &self.tls {
            Some(config) => {
                let connection = ClientConnection::new(config.clone(), self.address.ip().into()).expect("TLS begins");
                exchange(StreamOwned::new(connection, stream), &request)
            }
            None => exchange(stream, &request),
        };
        let (head, body) = reply.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_default();
        Reply { status, head: head.to_owned(), body: body.to_owned() }
    }
}

/// A node that refuses a request may close the connection before it has read all of it. Errors are therefore ignored,
/// and a test sees the status 0 if no reply has arrived.
fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    let mut reply = Vec::new();
    let _ = stream.write_all(request.as_bytes()).and_then(|()| stream.flush());
    let _ = stream.read_to_end(&mut reply);
    String::from_utf8_lossy(&reply).into_owned()
}
