//! Replaces the cluster's authority while the nodes keep running.
//!
//! ```text
//!         start              switch              finish
//! None ---------> Prepared ----------> Switched ----------> None, with the new authority
//!   ^                |                  |    ^
//!   |     cancel     |           cancel v    | switch
//!   +----------------+-------------- SwitchedBack
//! ```
//!
//! Two nodes can connect as long as each trusts the authority that signs for the other. An authority therefore signs
//! only after every node has confirmed that it trusts it. It is removed only after every node has confirmed that it
//! uses the other one. A node that is down holds up these steps, so it can always come back.

use prost::Message as _;

use super::{Authority, NodeCertificate, SecurityError};
use crate::{
    directory::{Directory, Setting},
    proto::{AuthorityRecord, ReplacementStage},
};

/// The authorities that the nodes trust.
#[derive(Debug)]
pub struct Authorities {
    signer: Authority,
    other: Option<Authority>,
    stage: ReplacementStage,
}

/// What an operator asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplacementStep {
    /// Create a new authority, and trust it beside the old one.
    Start,
    /// Let the new authority sign.
    Switch,
    /// Remove the old authority.
    Finish,
    /// Go back to the old authority, and remove the new one.
    Cancel,
}

/// The next thing to do for a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advance {
    /// Nothing, because the step has been taken.
    Reached,
    /// Wait until every node has confirmed the current stage.
    Wait,
    /// Store the authorities, which have changed.
    Store,
    /// Withdraw the join tokens that do not pin the signer, and then store the authorities.
    Retire,
}

impl Authorities {
    /// The newer one of the directory's setting and the copy in a node's certificate file. A node that has just started
    /// or joined has an old directory, whose authority the other nodes may no longer trust.
    pub fn newest<'a>(directory: &'a Directory, certificate: Option<&'a NodeCertificate>) -> Option<&'a Setting> {
        let saved = certificate.and_then(NodeCertificate::authorities);
        saved.into_iter().chain(directory.settings.get(Authority::SETTING)).max_by_key(|setting| setting.revision)
    }

    /// Reads the value of [`Authority::SETTING`].
    pub fn decode(value: &[u8]) -> Result<Self, SecurityError> {
        let record = AuthorityRecord::decode(value).map_err(|e| SecurityError::unusable("cluster authority", e))?;
        let signer = Authority::from_parts(&record.cluster_id, &record.certificate, &record.key)?;
        let stage = record.stage();
        let other = (stage != ReplacementStage::None)
            .then(|| Authority::from_parts(&record.cluster_id, &record.other_certificate, &record.other_key));
        Ok(Self { signer, other: other.transpose()?, stage })
    }

    /// Encodes them as the value of [`Authority::SETTING`]. It contains the keys, so never log it.
    pub fn encode(&self) -> Vec<u8> {
        let other = self.other.as_ref().map(Authority::record).unwrap_or_default();
        let other_certificate = other.certificate;
        let other_key = other.key;
        let stage = self.stage.into();
        AuthorityRecord { other_certificate, other_key, stage, ..self.signer.record() }.encode_to_vec()
    }

    /// The authority that signs certificates.
    pub fn signer(&self) -> &Authority {
        &self.signer
    }

    /// All trusted authorities, the signer first.
    pub fn trusted(&self) -> impl Iterator<Item = &Authority> {
        std::iter::once(&self.signer).chain(&self.other)
    }

    /// How far the replacement has come.
    pub fn stage(&self) -> ReplacementStage {
        self.stage
    }

    /// Makes the next change that a step needs. `is_confirmed` says whether every node has confirmed the current stage.
    /// `Refused`: the step does not follow this stage.
    pub fn advance(
        &mut self,
        step: ReplacementStep,
        is_confirmed: bool,
        now_ms: u64,
    ) -> Result<Advance, SecurityError> {
        use ReplacementStage as Stage;
        use ReplacementStep as Step;
        let refuse = |why: &str| Err(SecurityError::Refused(why.to_owned()));
        let (stage, advance) = match (step, self.stage) {
            (Step::Start, Stage::None) => {
                self.other = Some(self.signer.successor(now_ms)?);
                (Stage::Prepared, Advance::Store)
            }
            (Step::Start, _) | (Step::Switch, Stage::Switched) | (Step::Finish | Step::Cancel, Stage::None) => {
                return Ok(Advance::Reached);
            }
            (Step::Switch, Stage::None) => {
                return refuse("there is no new certificate authority. Run `andante access replace-ca start` first");
            }
            (Step::Finish, Stage::Prepared | Stage::SwitchedBack) => {
                return refuse(
                    "the old certificate authority still signs. Run `andante access replace-ca switch` first",
                );
            }
            // The new authority has never signed, so no node depends on it.
            (Step::Cancel, Stage::Prepared) => (Stage::None, Advance::Store),
            // Every node trusts both authorities, so the way back is open even while one is down.
            (Step::Cancel, Stage::Switched) => (Stage::SwitchedBack, Advance::Store),
            _ if !is_confirmed => return Ok(Advance::Wait),
            (Step::Switch, Stage::Prepared | Stage::SwitchedBack) => (Stage::Switched, Advance::Store),
            (Step::Finish, Stage::Switched) | (Step::Cancel, Stage::SwitchedBack) => (Stage::None, Advance::Retire),
        };
        match (stage, &mut self.other) {
            (Stage::None, other) => *other = None,
            (Stage::Switched | Stage::SwitchedBack, Some(other)) => std::mem::swap(&mut self.signer, other),
            _ => {}
        }
        self.stage = stage;
        Ok(advance)
    }
}
