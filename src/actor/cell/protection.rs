//! Whether a campaign keeps its tracks in a slate. [`andante_campaign::protection`] says how it earns that.

use andante_campaign::{goal::GoalKind, protection::HARMLESS_SHARE_COUNTED};

use super::{Cell, HolderState, ScoreQuery, View};

impl Cell {
    /// Whether the campaign keeps this track from being displaced in this request. The campaign must be able to promote the
    /// track there, and must have protection credit left.
    ///
    /// Protection continues after the budget is spent, because the campaign would otherwise lose plays that it has paid
    /// for. An opt-in needs no protection credit, because only other opt-ins respect its protection.
    pub fn protects(&self, query: &ScoreQuery, track: u64) -> bool {
        let view = self.view.load();
        let settings = &*view.settings;
        let has_credit =
            || self.has_earned_credit(&view) || self.shard.memory.has_free_credit(&settings.owner, query.now_ms);
        settings.delivers(query.now_ms)
            && settings.off_target(query.market, query.surface).is_none()
            && settings.tracks.binary_search(&track).is_ok()
            && self.state() != HolderState::Quarantined
            && !view.qualities.get(track).is_held_back(query.skip_margin)
            && (settings.goal == GoalKind::OptIn || has_credit())
    }

    /// Charges protection credit for keeping a track in its slate. A campaign that has no earned protection credit uses its
    /// owner's free one. Earned protection credit is always charged if the protection `is_harmful` to another campaign, and
    /// otherwise only with the probability [`HARMLESS_SHARE_COUNTED`]. An opt-in is never charged.
    pub fn spare(&self, query: &ScoreQuery, track: u64, is_harmful: bool) {
        let view = self.view.load();
        if view.settings.goal == GoalKind::OptIn {
            return;
        }
        if !self.has_earned_credit(&view) {
            return self.shard.memory.use_free_credit(&view.settings.owner, query.now_ms);
        }
        if !is_harmful && query.random(self.key, track) >= HARMLESS_SHARE_COUNTED {
            return;
        }
        self.traffic().count_spared();
        if self.has_earned_credit(&view) {
            self.schedule().wake();
        } else {
            // The cell's part of the protection credit is used up, so ask the actor for more.
            self.schedule().request_step();
        }
    }

    /// Counts that a paid campaign has displaced this track, if it is opted in for this request.
    pub fn count_displaced(&self, query: &ScoreQuery, track: u64) {
        if self.view.load().settings.goal == GoalKind::OptIn && self.protects(query, track) {
            self.traffic().count_displaced();
            self.schedule().wake();
        }
    }

    /// Whether the cell has spared fewer tracks than the protection credit in its current weights allows.
    fn has_earned_credit(&self, view: &View) -> bool {
        let spared = self.activity.get().map_or(0, |activity| activity.traffic.spared());
        (spared as f32) < view.weights.protection_credit
    }
}
