//! A node's own key and certificate, and the file that keeps them.

use std::{
    fmt,
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use prost::Message;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::parse_x509_certificate;

use super::{Authorities, Authority, SecurityError, Validity, name::Contents};
use crate::{NodeId, directory::Setting, proto::NodeCertificateRecord};

/// Folder of the data directory that keeps it.
const FOLDER: &str = "tls";
const FILE: &str = "node";
const TEMPORARY: &str = "node.new";
/// Readable by the owner only.
const FOLDER_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// A node's private key.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// A new key (ECDSA, P-256) from the operating system's generator.
    pub fn generate() -> Result<Self, SecurityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256);
        key.map(Self).map_err(|e| SecurityError::unusable("new key", e))
    }

    /// A request (DER) to sign a certificate for this key. It contains no name: the authority chooses it.
    pub fn signing_request(&self) -> Result<Vec<u8>, SecurityError> {
        let request = CertificateParams::default().serialize_request(&self.0);
        Ok(request.map_err(|e| SecurityError::unusable("signing request", e))?.der().to_vec())
    }

    /// For rustls.
    pub(super) fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.0.serialize_der()).into()
    }

    pub(super) fn pair(&self) -> &KeyPair {
        &self.0
    }
}

/// A node's key and certificate, with the certificate of the authority that signed it.
pub struct NodeCertificate {
    node_id: NodeId,
    cluster_id: [u8; 16],
    key: NodeKey,
    certificate: CertificateDer<'static>,
    authority: CertificateDer<'static>,
    /// The certificates of all authorities that the node trusts.
    trusted: Vec<CertificateDer<'static>>,
    /// The directory's setting from which it was issued.
    authorities: Option<Setting>,
    not_before_ms: u64,
    not_after_ms: u64,
}

impl NodeCertificate {
    /// Combines a key with its certificate and the authority's (both DER). `Unusable`: they do not match.
    pub fn new(key: NodeKey, certificate: Vec<u8>, authority: Vec<u8>) -> Result<Self, SecurityError> {
        let unusable = |why: &dyn ToString| SecurityError::unusable("node certificate", why.to_string());
        let contents = Contents::read(&certificate)?;
        let (cluster_id, node_id) = contents.node()?;
        if contents.public_key != key.0.subject_public_key_info() {
            return Err(unusable(&"it is for another key"));
        }
        let (_, root) = parse_x509_certificate(&authority).map_err(|e| unusable(&e))?;
        let (_, leaf) = parse_x509_certificate(&certificate).map_err(|e| unusable(&e))?;
        leaf.verify_signature(Some(root.public_key())).map_err(|_| unusable(&"another authority signed it"))?;
        let not_before_ms = contents.not_before_ms;
        let not_after_ms = contents.not_after_ms;
        let certificate = certificate.into();
        let authority = CertificateDer::from(authority);
        let trusted = vec![authority.clone()];
        let authorities = None;
        Ok(Self { node_id, cluster_id, key, certificate, authority, trusted, authorities, not_before_ms, not_after_ms })
    }

    /// Trusts all authorities of the setting from which it was issued. An empty setting, which an older program has
    /// left, changes nothing. `Unusable`: the setting has another signer.
    pub fn with_authorities(self, setting: Setting) -> Result<Self, SecurityError> {
        if setting.value.is_empty() {
            return Ok(self);
        }
        let authorities = Authorities::decode(&setting.value)?;
        if authorities.signer().certificate_der() != self.authority_der() {
            return Err(SecurityError::unusable("node certificate", "another authority signed it"));
        }
        let trusted = authorities.trusted().map(|authority| authority.certificate_der().to_vec().into()).collect();
        Ok(Self { trusted, authorities: Some(setting), ..self })
    }

    /// A new key and certificate, signed by a local authority.
    pub fn issue(authority: &Authority, node_id: NodeId, now_ms: u64) -> Result<Self, SecurityError> {
        let key = NodeKey::generate()?;
        let certificate = authority.sign(&key.signing_request()?, node_id, now_ms)?;
        Self::new(key, certificate, authority.certificate_der().to_vec())
    }

    /// Reads it from `<data_dir>/tls/`; `None`: there is none. Blocks. An unusable one can be replaced by a new one
    /// from the authority.
    pub fn load(data_dir: &Path) -> Result<Option<Self>, SecurityError> {
        let path = data_dir.join(FOLDER).join(FILE);
        let bytes = match read_private(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(SecurityError::Io { what: "certificate file", source }),
        };
        let damaged = |why: &dyn ToString| SecurityError::unusable("certificate file", why.to_string());
        let (crc, record) = bytes.split_first_chunk::<4>().ok_or_else(|| damaged(&"cut off"))?;
        if crc32fast::hash(record) != u32::from_le_bytes(*crc) {
            return Err(damaged(&"its checksum is wrong"));
        }
        let record = NodeCertificateRecord::decode(record).map_err(|e| damaged(&e))?;
        let key = NodeKey(KeyPair::try_from(record.key.as_ref()).map_err(|e| damaged(&e))?);
        let authorities = Setting { value: record.authorities, revision: record.authorities_revision };
        Self::new(key, record.certificate.to_vec(), record.authority.to_vec())?.with_authorities(authorities).map(Some)
    }

    /// Writes it to `<data_dir>/tls/`, durably and atomically, readable by the owner only. Blocks.
    pub fn save(&self, data_dir: &Path) -> Result<(), SecurityError> {
        let record = NodeCertificateRecord {
            key: self.key.0.serialize_der().into(),
            certificate: self.certificate.to_vec().into(),
            authority: self.authority.to_vec().into(),
            authorities: self.authorities.as_ref().map(|setting| setting.value.clone()).unwrap_or_default(),
            authorities_revision: self.authorities.as_ref().map_or(0, |setting| setting.revision),
        };
        let record = record.encode_to_vec();
        // As in the identity file: a CRC (4 bytes, little-endian), then the message.
        let bytes = [&crc32fast::hash(&record).to_le_bytes()[..], &record].concat();
        write_private(data_dir, &bytes).map_err(|source| SecurityError::Io { what: "certificate file", source })
    }

    /// The node it is for.
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// The cluster it is for.
    pub fn cluster_id(&self) -> [u8; 16] {
        self.cluster_id
    }

    /// The certificate (DER) of the authority that signed it.
    pub fn authority_der(&self) -> &[u8] {
        &self.authority
    }

    /// The certificates (DER) of all authorities that the node trusts.
    pub fn trusted(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }

    /// The directory's setting from which it was issued, unless an older program issued it.
    pub fn authorities(&self) -> Option<&Setting> {
        self.authorities.as_ref()
    }

    /// The time in which it is valid.
    pub fn validity(&self) -> Validity {
        Validity { not_before_ms: self.not_before_ms, not_after_ms: self.not_after_ms }
    }

    /// The end of its validity.
    pub fn not_after_ms(&self) -> u64 {
        self.not_after_ms
    }

    /// Whether it should be replaced: less than a third of its validity is left, or it is not valid yet.
    pub fn needs_renewal(&self, now_ms: u64) -> bool {
        now_ms < self.not_before_ms || now_ms > renew_at_ms(self.not_before_ms, self.not_after_ms)
    }

    /// The chain that a node presents: its certificate, and the authority's for clients that only know its fingerprint.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.certificate.clone(), self.authority.clone()]
    }

    pub(super) fn key(&self) -> &NodeKey {
        &self.key
    }
}

/// When a third of the validity is left.
pub(super) fn renew_at_ms(not_before_ms: u64, not_after_ms: u64) -> u64 {
    not_after_ms - not_after_ms.saturating_sub(not_before_ms) / 3
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(..)")
    }
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCertificate")
            .field("node_id", &self.node_id)
            .field("not_before_ms", &self.not_before_ms)
            .field("not_after_ms", &self.not_after_ms)
            .finish_non_exhaustive()
    }
}

/// Reads a file that only its owner may read; restores that mode if it was lost, for example by a backup.
fn read_private(path: &Path) -> io::Result<Vec<u8>> {
    if fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
        tracing::warn!(path = %path.display(), "other users could read the node's key: restricted the file to its owner");
        fs::set_permissions(path, Permissions::from_mode(FILE_MODE))?;
    }
    fs::read(path)
}

fn write_private(data_dir: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = data_dir.join(FOLDER);
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(&folder)?;
    fs::set_permissions(&folder, Permissions::from_mode(FOLDER_MODE))?;
    File::open(data_dir)?.sync_all()?;
    let temporary = folder.join(TEMPORARY);
    // A remainder of a crash could have any mode.
    match fs::remove_file(&temporary) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, folder.join(FILE))?;
    File::open(&folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

    fn issued() -> NodeCertificate {
        let authority = Authority::generate([5; 16], NOW_MS).expect("authority");
        NodeCertificate::issue(&authority, 3, NOW_MS).expect("certificate")
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("metadata").permissions().mode() & 0o777
    }

    #[test]
    fn a_saved_certificate_reads_back_and_only_its_owner_may_read_it() {
        let dir = tempfile::tempdir().expect("dir");
        assert!(NodeCertificate::load(dir.path()).expect("no file").is_none());
        let certificate = issued();
        let folder = dir.path().join(FOLDER);
        // Remains of a crash, readable by all users.
        fs::create_dir(&folder).expect("folder");
        fs::write(folder.join(TEMPORARY), "half").expect("file");
        certificate.save(dir.path()).expect("saved");
        assert_eq!((mode(&folder), mode(&folder.join(FILE))), (0o700, 0o600));
        assert!(!folder.join(TEMPORARY).exists());
        let loaded = NodeCertificate::load(dir.path()).expect("loads").expect("there");
        assert_eq!((loaded.node_id(), loaded.cluster_id()), (3, [5; 16]));
        assert_eq!(
            (loaded.chain(), loaded.key().private_key()),
            (certificate.chain(), certificate.key().private_key())
        );
        assert_eq!(loaded.authority_der(), certificate.authority_der());
        issued().save(dir.path()).expect("saved over it");
        assert_ne!(NodeCertificate::load(dir.path()).expect("loads").expect("there").chain(), loaded.chain());
    }

    #[test]
    fn a_file_that_others_could_read_is_restricted() {
        let dir = tempfile::tempdir().expect("dir");
        issued().save(dir.path()).expect("saved");
        let file = dir.path().join(FOLDER).join(FILE);
        fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("mode");
        assert!(NodeCertificate::load(dir.path()).expect("loads").is_some());
        assert_eq!(mode(&file), 0o600);
    }

    #[test]
    fn a_damaged_file_is_an_error() {
        let dir = tempfile::tempdir().expect("dir");
        issued().save(dir.path()).expect("saved");
        let file = dir.path().join(FOLDER).join(FILE);
        let good = fs::read(&file).expect("reads");
        let mut flipped = good.clone();
        flipped[good.len() / 2] ^= 1;
        for bytes in [&good[..3], &good[..good.len() - 1], &flipped] {
            fs::write(&file, bytes).expect("written");
            assert!(matches!(NodeCertificate::load(dir.path()), Err(SecurityError::Unusable { .. })));
        }
    }

    #[test]
    fn key_certificate_and_authority_must_belong_together() {
        let ours = Authority::generate([5; 16], NOW_MS);
        let theirs = Authority::generate([5; 16], NOW_MS);
        let ours = ours.expect("authority");
        let theirs = theirs.expect("authority");
        let request = |key: &NodeKey| key.signing_request().expect("request");
        let one = NodeKey::generate().expect("key");
        let other = NodeKey::generate().expect("key");
        let signed = ours.sign(&request(&one), 3, NOW_MS).expect("signed");
        assert!(NodeCertificate::new(other, signed.clone(), ours.certificate_der().to_vec()).is_err());
        assert!(NodeCertificate::new(one, signed, theirs.certificate_der().to_vec()).is_err());
        let key = NodeKey::generate().expect("key");
        assert!(NodeCertificate::new(key, vec![1, 2], ours.certificate_der().to_vec()).is_err());
    }

    #[test]
    fn renewal_is_due_in_the_last_third_of_a_life_and_before_it() {
        let certificate = issued();
        let life_ms = 31 * DAY_MS;
        assert!(!certificate.needs_renewal(NOW_MS));
        assert!(!certificate.needs_renewal(certificate.not_after_ms() - life_ms / 3));
        assert!(certificate.needs_renewal(certificate.not_after_ms() - life_ms / 3 + 1));
        assert!(certificate.needs_renewal(certificate.not_after_ms() + DAY_MS));
        assert!(certificate.needs_renewal(NOW_MS - DAY_MS - 1), "a clock that was set back");
    }
}
