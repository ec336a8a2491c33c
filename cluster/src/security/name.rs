//! The contents of a node's certificate: cluster, node and validity.

use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::SecurityError;
use crate::NodeId;

/// The name of a node: `node-<id>.<cluster id in hex>.andante`.
pub(super) fn node_name(cluster_id: [u8; 16], node_id: NodeId) -> String {
    format!("node-{node_id}.{}.andante", hex(cluster_id))
}

/// Reads a node's name; accepts only the spelling of [`node_name`].
pub(super) fn parse_node_name(name: &str) -> Option<([u8; 16], NodeId)> {
    let (node, rest) = name.strip_prefix("node-")?.split_once('.')?;
    let cluster = rest.strip_suffix(".andante")?;
    let node_id = node.parse().ok()?;
    let cluster_id = u128::from_str_radix(cluster, 16).ok()?.to_be_bytes();
    (node_name(cluster_id, node_id) == name).then_some((cluster_id, node_id))
}

pub(super) fn hex(cluster_id: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(cluster_id))
}

/// The time in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its start, in UTC milliseconds.
    pub not_before_ms: u64,
    /// Its end, in UTC milliseconds.
    pub not_after_ms: u64,
}

impl Validity {
    /// Reads it from a certificate (DER).
    pub fn of(certificate: &[u8]) -> Result<Self, SecurityError> {
        let Contents { not_before_ms, not_after_ms, .. } = Contents::read(certificate)?;
        Ok(Self { not_before_ms, not_after_ms })
    }
}

/// The contents of a certificate, not verified.
pub(super) struct Contents {
    /// Its DNS names.
    pub(super) names: Vec<String>,
    /// Its public key (SubjectPublicKeyInfo, DER).
    pub(super) public_key: Vec<u8>,
    pub(super) not_before_ms: u64,
    pub(super) not_after_ms: u64,
}

impl Contents {
    pub(super) fn read(certificate: &[u8]) -> Result<Self, SecurityError> {
        let unusable = |why: &dyn ToString| SecurityError::unusable("certificate", why.to_string());
        let (rest, certificate) = parse_x509_certificate(certificate).map_err(|e| unusable(&e))?;
        if !rest.is_empty() {
            return Err(unusable(&"it has trailing bytes"));
        }
        let san = certificate.subject_alternative_name().map_err(|e| unusable(&e))?;
        let names = san.iter().flat_map(|san| &san.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        });
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000);
        Ok(Self {
            names: names.collect(),
            public_key: certificate.public_key().raw.to_vec(),
            not_before_ms: ms(certificate.validity().not_before.timestamp()),
            not_after_ms: ms(certificate.validity().not_after.timestamp()),
        })
    }

    /// Its cluster and node: a node's certificate has exactly this one name.
    pub(super) fn node(&self) -> Result<([u8; 16], NodeId), SecurityError> {
        let node = match self.names.as_slice() {
            [name] => parse_node_name(name),
            _ => None,
        };
        node.ok_or_else(|| SecurityError::unusable("certificate", format!("for {:?}, not for a node", self.names)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_name_has_one_spelling() {
        let cluster = [0x0a; 16];
        let name = node_name(cluster, 7);
        assert_eq!(name, "node-7.0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a.andante");
        assert_eq!(parse_node_name(&name), Some((cluster, 7)));
        let zeros = "0".repeat(32);
        let hex = hex(cluster);
        for other in [
            String::new(),
            format!("node-07.{hex}.andante"),
            format!("node-+7.{hex}.andante"),
            format!("node-7.{}.andante", hex.to_uppercase()),
            format!("node-7.{}.andante", &hex[1..]),
            format!("node-7.{hex}.andante."),
            format!("node-7.x.{hex}.andante"),
            format!("node-7.{hex}"),
            format!("node-18446744073709551616.{zeros}.andante"),
            format!("*.{hex}.andante"),
        ] {
            assert_eq!(parse_node_name(&other), None, "{other}");
        }
    }
}
