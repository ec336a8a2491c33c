//! Watches the certificates on which this node depends, for the status, the metrics and the log.

use std::collections::BTreeMap;

use andante_base::{
    access::Access,
    metrics::Metrics,
    records::{CertificateLife, CertificateUse},
};
use andante_cluster::{
    host::Host,
    security::{Authorities, Authority, Validity},
};
use andante_status::certificates::{self, Expiry};

/// The log repeats its warning about a certificate after this time.
const REMIND_AFTER_MS: u64 = 3_600_000;

/// What the node remembers between two looks at its certificates.
#[derive(Default)]
pub(super) struct CertificateWatch {
    /// The revision of the authorities, and the validity of the one that signs.
    authority: (u64, Option<Validity>),
    /// The latest warning about each certificate, with its time.
    warned: BTreeMap<CertificateUse, (Expiry, u64)>,
}

impl CertificateWatch {
    /// Sets the metrics and logs warnings. Returns the revision of the authorities that the node has saved and uses on
    /// all its ports, and the certificates.
    pub(super) fn sample(
        &mut self,
        host: &Host,
        access: &Access,
        metrics: &Metrics,
        now_ms: u64,
    ) -> (u64, Vec<CertificateLife>) {
        let directory = host.directory().borrow().clone();
        let mutual = host.mutual_tls();
        let own = mutual.as_ref().and_then(|mutual| mutual.certificate());
        if let Some(setting) = Authorities::newest(&directory, own.as_deref())
            && setting.revision != self.authority.0
        {
            let signer = Authority::decode(&setting.value);
            self.authority = (setting.revision, signer.and_then(|signer| Validity::of(signer.certificate_der())).ok());
        }
        let shown = access.shown_certificate();
        let issued_by = shown.and_then(|shown| shown.authority_revision);
        let for_clients = if issued_by.is_some() { CertificateUse::Clients } else { CertificateUse::File };
        let watched = [
            (CertificateUse::Authority, self.authority.1, &metrics.authority_expiry),
            (CertificateUse::Peers, own.map(|own| own.validity()), &metrics.peer_certificate_expiry),
            (for_clients, shown.and_then(|shown| shown.validity), &metrics.certificate_expiry),
        ];
        let mut lives = Vec::new();
        for (used_for, validity, gauge) in watched {
            let Some(Validity { not_before_ms, not_after_ms }) = validity else { continue };
            gauge.set((not_after_ms / 1_000).cast_signed());
            let life = CertificateLife { used_for: used_for.into(), not_before_ms, not_after_ms };
            self.warn(&life, now_ms);
            lives.push(life);
        }
        let saved = mutual.map_or(self.authority.0, |mutual| mutual.saved_revision());
        (issued_by.map_or(saved, |issued_by| issued_by.min(saved)), lives)
    }

    fn warn(&mut self, life: &CertificateLife, now_ms: u64) {
        let Some(expiry) = Expiry::of(life, now_ms) else {
            self.warned.remove(&life.used_for());
            return;
        };
        let is_recent = |(said, at_ms): &(Expiry, u64)| *said == expiry && now_ms.abs_diff(*at_ms) < REMIND_AFTER_MS;
        if self.warned.get(&life.used_for()).is_some_and(is_recent) {
            return;
        }
        self.warned.insert(life.used_for(), (expiry, now_ms));
        let remark = certificates::remark(life, expiry, "this node");
        match expiry {
            Expiry::Soon => tracing::warn!(command = remark.command, "{}", remark.text),
            Expiry::Past => tracing::error!(command = remark.command, "{}", remark.text),
        }
    }
}
