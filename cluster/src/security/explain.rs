//! Explains failed handshakes to operators.

use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};
use time::OffsetDateTime;

/// The other reason for an unknown authority.
const MISSED: &str = "This also happens to a removed node or an old copy after the authority has been replaced";

/// The other end has the wrong identity.
pub(super) fn refusal(why: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why.to_string())
}

/// As [`explain`], for the end that has connected: a peer that closes the connection may not use TLS at all.
pub(super) fn explain_connecting(error: io::Error, whose: &str) -> io::Error {
    match error.kind() {
        kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            io::Error::new(kind, format!("{whose} closed the connection during the TLS handshake; does it use TLS?"))
        }
        _ => explain(error, whose),
    }
}

/// Explains a failed handshake with the other end, which `whose` names.
pub(super) fn explain(error: io::Error, whose: &str) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else {
        return io::Error::new(error.kind(), format!("TLS handshake with {whose}: {error}"));
    };
    match cause {
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => refusal(format_args!(
            "the certificate of {whose} expired at {}; the time on this node is {}. Compare the clocks. If they are \
             right, restart that node, which renews its certificate",
            date(not_after),
            date(time)
        )),
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => refusal(format_args!(
            "the certificate of {whose} is not valid before {}; the time on this node is {}. Compare the clocks",
            date(not_before),
            date(time)
        )),
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => refusal(
            format_args!("{whose} belongs to another cluster: another authority signed its certificate. {MISSED}"),
        ),
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) => refusal(format_args!(
            "another node answers at the address of {whose}: the certificate there is for {}",
            presented.join(", ")
        )),
        Error::AlertReceived(AlertDescription::CertificateExpired) => refusal(format_args!(
            "{whose} considers this node's certificate expired or not yet valid. Compare the clocks"
        )),
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => refusal(format_args!(
            "{whose} belongs to another cluster: it does not trust this node's certificate authority. {MISSED}"
        )),
        Error::InvalidMessage(_) => io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "{whose} does not speak TLS. Check that this is its peer address, not its client address, and that \
                 all nodes of the cluster use TLS"
            ),
        ),
        other => io::Error::new(error.kind(), format!("TLS handshake with {whose}: {other}")),
    }
}

fn date(time: &UnixTime) -> String {
    let date = i64::try_from(time.as_secs()).ok().and_then(|secs| OffsetDateTime::from_unix_timestamp(secs).ok());
    date.map_or_else(|| format!("{} s after 1970", time.as_secs()), |date| date.to_string())
}
