//! Gathers the listeners of a report's rows. Listeners cannot be added up like counts, so their sketches are merged
//! until a row is complete. Only the estimates leave the cluster.

use std::collections::BTreeMap;

use andante_api::v1::{self, ReportRow};
use andante_base::work::checkpoint;
use andante_campaign::{
    audience::Figures,
    history::{Audience, OwnerPart},
};
use andante_router::peer::v1::RowAudience;
use prost::Message as _;

use super::{Heading, KeyText, has_listeners};

/// About as much memory as one row takes.
const ROW_BYTES: usize = 256;

/// The owner, the campaign and the artist of a row.
type RowKey = (KeyText, KeyText, KeyText);

/// The listeners of one row so far.
#[derive(Default)]
pub(super) struct Listeners {
    audience: Audience,
    /// Whether some plays were not counted.
    is_partial: bool,
    /// Whether some listeners cannot be told apart from those of another row.
    is_mixed: bool,
}

/// The listeners of all rows.
#[derive(Default)]
pub(super) struct Audiences {
    total: Listeners,
    /// The rows of the part that this node is reading.
    open: BTreeMap<RowKey, Listeners>,
    /// The rows of the parts that this node has merged. They stay encoded, which takes at most half the memory.
    merged: BTreeMap<RowKey, RowAudience>,
    merged_bytes: usize,
}

impl Listeners {
    pub(super) fn of(part: &OwnerPart<'_>) -> Self {
        Self { audience: part.audience.clone(), is_partial: has_listeners(&part.unrecorded), is_mixed: false }
    }

    /// Stands for plays whose listeners were not counted.
    pub(super) fn missed() -> Self {
        Self { is_partial: true, ..Self::default() }
    }

    /// Stands for listeners who were counted together with those of another row.
    pub(super) fn mixed() -> Self {
        Self { is_mixed: true, ..Self::default() }
    }

    /// The number of rows that take as much room in a part.
    pub(super) fn weight(&self) -> usize {
        1 + self.audience.encoded_bytes() / ROW_BYTES
    }

    fn merge(&mut self, other: &Self) {
        self.audience.merge(&other.audience);
        self.is_partial |= other.is_partial;
        self.is_mixed |= other.is_mixed;
    }

    fn estimate(&self) -> v1::Audience {
        let Figures { listeners, new_listeners, savers, save_share } = self.audience.figures();
        v1::Audience {
            estimated_listeners: listeners,
            estimated_new_listeners: new_listeners,
            estimated_savers: savers,
            estimated_save_share: save_share,
            is_partial: self.is_partial,
        }
    }

    fn to_wire(&self) -> RowAudience {
        let sketches = (!self.is_mixed).then(|| self.audience.to_proto());
        RowAudience { sketches, is_partial: self.is_partial, ..RowAudience::default() }
    }

    fn from_wire(wire: &RowAudience) -> Result<Self, String> {
        let audience = wire.sketches.as_ref().map(Audience::from_proto).transpose()?;
        Ok(Self { is_mixed: audience.is_none(), audience: audience.unwrap_or_default(), is_partial: wire.is_partial })
    }
}

impl Audiences {
    /// The number of rows that take as much memory.
    pub(super) fn weight(&self) -> usize {
        self.open.values().map(Listeners::weight).sum::<usize>() + self.merged_bytes / ROW_BYTES
    }

    pub(super) fn add_to_total(&mut self, listeners: &Listeners) {
        self.total.merge(listeners);
    }

    pub(super) fn add(&mut self, heading: &Heading, artist: String, listeners: &Listeners) {
        let key: RowKey = (heading.owner.clone().into(), heading.campaign.clone().into(), artist.into());
        self.open.entry(key).or_default().merge(listeners);
    }

    /// Removes the listeners of a complete row, and estimates them if they are known.
    pub(super) fn take(&mut self, row: &ReportRow) -> Option<v1::Audience> {
        let key: RowKey = (row.owner.clone().into(), row.campaign.clone().into(), row.key.clone().into());
        let listeners = match self.merged.remove(&key) {
            Some(merged) => Listeners::from_wire(&merged).ok()?,
            None => self.open.remove(&key).unwrap_or_default(),
        };
        (!listeners.is_mixed).then(|| listeners.estimate())
    }

    pub(super) fn total(&self) -> v1::Audience {
        self.total.estimate()
    }

    /// The total, and the rows that have not been taken.
    pub(super) async fn into_part(self) -> (RowAudience, Vec<RowAudience>) {
        let mut rows = Vec::with_capacity(self.open.len());
        for ((owner, campaign, key), listeners) in self.open {
            checkpoint().await;
            rows.push(RowAudience {
                owner: owner.into(),
                campaign: campaign.into(),
                key: key.into(),
                ..listeners.to_wire()
            });
        }
        (self.total.to_wire(), rows)
    }

    /// Adds a result of [`Audiences::into_part`].
    pub(super) async fn merge(&mut self, total: Option<RowAudience>, rows: Vec<RowAudience>) -> Result<(), String> {
        if let Some(total) = total {
            self.total.merge(&Listeners::from_wire(&total)?);
        }
        for RowAudience { owner, campaign, key, sketches, is_partial } in rows {
            checkpoint().await;
            let key: RowKey = (owner.into(), campaign.into(), key.into());
            let mut row = RowAudience { sketches, is_partial, ..RowAudience::default() };
            if let Some(earlier) = self.merged.get(&key) {
                let mut listeners = Listeners::from_wire(earlier)?;
                listeners.merge(&Listeners::from_wire(&row)?);
                self.merged_bytes -= earlier.encoded_len();
                row = listeners.to_wire();
            }
            self.merged_bytes += row.encoded_len();
            self.merged.insert(key, row);
        }
        Ok(())
    }
}
