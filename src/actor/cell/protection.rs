//! Whether a campaign keeps its tracks in a slate. [`andante_campaign::protection`] says how it earns that.

use andante_campaign::{goal::GoalKind, protection::HARMLESS_SHARE_COUNTED};

use super::{Cell, HolderState, ScoreQuery, View};

impl Cell {
    /// Whether the campaign may promote the track in this request, and has protection credit left. A spent budget does not end
    /// that, because the campaign would otherwise lose plays that it has paid for. An opt-in needs no credit, because only
    /// other opt-ins respect its protection.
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

    /// Counts that the campaign's protection has kept a track in its slate. Chance decides whether that costs an earned
    /// credit if it was not harmful to another campaign. It always costs a free credit.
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
            // The actor may have further credit for this node.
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

    fn has_earned_credit(&self, view: &View) -> bool {
        let spared = self.activity.get().map_or(0, |activity| activity.traffic.spared());
        (spared as f32) < view.weights.protection_credit
    }
}
