//! What a cluster survives before and after a plan.

use andante_api::v1::GetClusterStatusResponse;
use andante_status::Safety;
use serde::{Deserialize, Serialize};

/// The safety on both sides of a plan.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Risk {
    before: Survived,
    after: Survived,
    /// Whether the cluster no longer survives something afterwards.
    pub is_lower: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Survived {
    failures: u32,
    zones: Vec<String>,
    text: String,
}

impl Survived {
    fn of(safety: &Safety) -> Self {
        let zones: Vec<String> = safety.safe_zones().into_iter().map(str::to_owned).collect();
        let of_zones = match (safety.zones.is_empty(), zones.is_empty()) {
            (true, _) => String::new(),
            (false, true) => ", and cannot lose a zone".to_owned(),
            (false, false) => format!(", and can lose zone {}", zones.join(" or ")),
        };
        Self { failures: safety.failures, zones, text: safety.in_words() + &of_zones }
    }
}

impl Risk {
    /// Compares two statuses.
    pub fn between(before: &GetClusterStatusResponse, after: &GetClusterStatusResponse) -> Self {
        let [before, after] = [before, after].map(Safety::of);
        Self { before: Survived::of(&before), after: Survived::of(&after), is_lower: after.is_below(&before) }
    }

    /// Sentences without the last full stop.
    pub fn describe(&self) -> String {
        let warning = if self.is_lower { "warning: this plan lowers safety. The" } else { "the" };
        format!("{warning} cluster now {}. Afterwards it {}", self.before.text, self.after.text)
    }
}
