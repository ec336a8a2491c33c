//! The seeded bugs, if this program was built with them (`chaos/build-mutants`). The simulation does not know which one
//! is active.

use serde::{Deserialize, Serialize};

/// A seeded bug.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mutant {
    /// Its name.
    pub id: String,
    /// What is wrong.
    pub what: String,
}

/// All of them; empty in a program that was built without them.
pub fn all() -> Vec<Mutant> {
    #[cfg(andante_mutants)]
    let all = andante_cluster::mutants::Mutant::ALL.iter();
    #[cfg(andante_mutants)]
    return all.map(|mutant| Mutant { id: mutant.id().to_owned(), what: mutant.what().to_owned() }).collect();
    #[cfg(not(andante_mutants))]
    Vec::new()
}

/// Activates one, for the rest of the process.
///
/// # Errors
/// There is none of this name.
pub fn choose(id: &str) -> anyhow::Result<()> {
    #[cfg(andante_mutants)]
    return Ok(andante_cluster::mutants::choose(id)?);
    #[cfg(not(andante_mutants))]
    anyhow::bail!("there is no mutant {id}: this program was built without them (build it with chaos/build-mutants)")
}

/// The only fault with which a seeded bug shows. `None` means that it shows under ordinary faults.
pub fn fault_of(id: &str) -> Option<&'static str> {
    match id {
        "CloneAdmitted" => Some("cloned-node"),
        "OldCopyAdmitted" => Some("old-copy"),
        "StandbyVotes" => Some("second-node-off"),
        "LostNumbersReused" => Some("majority-lost"),
        "RestoreForgetsLateWindows" | "ArchiveSkipsEntry" | "ResumeSkipsRecount" => Some(crate::plan::DISASTER),
        "JoinSettingIgnored" => Some("new-addresses"),
        "NoRelay" => Some("link-cut"),
        "PurgeTrustsClock" => Some("clock-wrong-at-start"),
        _ => None,
    }
}

/// How often the line of the active one ran.
pub fn hits() -> u64 {
    #[cfg(andante_mutants)]
    return andante_cluster::mutants::hits();
    #[cfg(not(andante_mutants))]
    0
}
