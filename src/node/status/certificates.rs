//! Certificates that have expired or will soon, and a replacement of the authority that is not finished.

use andante_api::v1::Remark;
use andante_base::{
    finding::Kind,
    records::{CertificateLife, CertificateUse},
};
use andante_cluster::security::{Authorities, Authority, ReplacementStage};

use super::Seen;

const DAY_MS: u64 = 24 * 3_600_000;
/// A certificate is about to expire in the last fifth of its life. The cluster and the usual tools renew a certificate
/// when a third is left, so a renewal that works causes no warning.
const PARTS_OF_A_LIFE: u64 = 5;
/// The earliest warning about a node's certificate.
const WARNING_MS: u64 = 30 * DAY_MS;
/// The earliest warning about the authority, whose successor must first reach every client.
const AUTHORITY_WARNING_MS: u64 = 90 * DAY_MS;

/// When a certificate that needs attention expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// The certificate expires soon.
    Soon,
    /// It has expired.
    Past,
}

impl Expiry {
    /// `None` if the certificate has enough time left.
    pub fn of(life: &CertificateLife, now_ms: u64) -> Option<Self> {
        let Some(left_ms) = life.not_after_ms.checked_sub(now_ms) else { return Some(Self::Past) };
        let earliest_ms = if life.used_for() == CertificateUse::Authority { AUTHORITY_WARNING_MS } else { WARNING_MS };
        let last_part_ms = life.not_after_ms.saturating_sub(life.not_before_ms) / PARTS_OF_A_LIFE;
        (left_ms < last_part_ms.min(earliest_ms)).then_some(Self::Soon)
    }
}

/// Says when a certificate of a node expires, and what helps.
pub fn remark(life: &CertificateLife, expiry: Expiry, node: &str) -> Remark {
    const RENEWAL: &str = "The node should have renewed it, so check its clock and search its log for `renew`";
    let (subject, remedy, command) = match life.used_for() {
        CertificateUse::Authority => (
            "the cluster's certificate authority".to_owned(),
            "Most clients refuse an expired authority, so replace it",
            "andante access replace-ca --help",
        ),
        CertificateUse::File => (
            format!("a certificate in `tls_cert` of {node}"),
            "Renew the file, which the node loads within a minute",
            "",
        ),
        CertificateUse::Peers => (format!("the certificate that {node} shows to other nodes"), RENEWAL, ""),
        CertificateUse::Clients | CertificateUse::Unspecified => {
            (format!("the certificate that {node} shows to clients"), RENEWAL, "")
        }
    };
    let at = i64::try_from(life.not_after_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let verb = if expiry == Expiry::Past { "expired" } else { "expires" };
    let at = at.unwrap_or(jiff::Timestamp::MAX);
    let kind = if expiry == Expiry::Past { Kind::CertificateExpired } else { Kind::CertificateExpires };
    kind.remark(format!("{subject} {verb} at {at}. {remedy}"), command)
}

/// One remark for each certificate with this expiry. All nodes report the authority, but it is named once.
pub(super) fn remarks(seen: &Seen<'_>, expiry: Expiry) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for (node, condition) in seen.conditions {
        for life in condition.certificates.iter().filter(|life| Expiry::of(life, seen.now_ms) == Some(expiry)) {
            let remark = remark(life, expiry, &format!("node {node}"));
            if !remarks.contains(&remark) {
                remarks.push(remark);
            }
        }
    }
    remarks
}

/// A note while the nodes trust two authorities.
pub(super) fn replacement(seen: &Seen<'_>) -> Option<Remark> {
    let stage = Authorities::decode(&seen.directory.settings.get(Authority::SETTING)?.value).ok()?.stage();
    (stage != ReplacementStage::None).then(|| Remark {
        kind: Kind::AuthorityReplacement.name().into(),
        text: "the replacement of the certificate authority is not finished, so the nodes trust two authorities".into(),
        command: "andante access replace-ca status".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_expires_soon_in_the_last_fifth_of_its_life_but_not_months_ahead() {
        for (used_for, life_days, warning_days) in [
            (CertificateUse::Peers, 30, 6),
            (CertificateUse::File, 5, 1),
            (CertificateUse::File, 365, 30),
            (CertificateUse::Authority, 7_300, 90),
        ] {
            let not_after_ms = life_days * DAY_MS;
            let life = CertificateLife { used_for: used_for.into(), not_before_ms: 0, not_after_ms };
            let warned_ms = not_after_ms - warning_days * DAY_MS;
            let found = [warned_ms, warned_ms + 1, not_after_ms, not_after_ms + 1].map(|now| Expiry::of(&life, now));
            assert_eq!(found, [None, Some(Expiry::Soon), Some(Expiry::Soon), Some(Expiry::Past)], "{life:?}");
        }
    }
}
