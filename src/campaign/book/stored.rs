//! Keeps campaigns in memory in one of two forms. A campaign with allowances or recorded plays is kept whole. Any other
//! campaign is packed as its encoded records, which need a third of the memory. No reply, record or digest depends on
//! the form.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, OnceLock, PoisonError},
};

use prost::Message;

use crate::{
    book::{Book, CampaignState, records::DirtyCampaign, restore::campaign_state, unsaved::Part},
    proto::{self, Control, Spec, State},
};

const OWN_BYTES: &str = "the book reads what it has packed";

/// A campaign at one moment. Cloning it copies only a reference.
#[derive(Debug, Clone)]
pub struct StoredCampaign(Form);

#[derive(Debug, Clone)]
enum Form {
    Whole(Arc<CampaignState>),
    Packed(Packed),
}

impl StoredCampaign {
    /// Hash of its name.
    pub fn key(&self) -> u64 {
        match &self.0 {
            Form::Whole(state) => state.key,
            Form::Packed(packed) => packed.key(),
        }
    }

    pub(super) fn incarnation(&self) -> u32 {
        match &self.0 {
            Form::Whole(state) => state.incarnation,
            Form::Packed(packed) => packed.decode::<CampaignHead>(Part::Ledger).expect(OWN_BYTES).incarnation,
        }
    }

    pub(super) fn has_billed(&self) -> bool {
        match &self.0 {
            Form::Whole(state) => state.ledger.settled_micros() > 0,
            Form::Packed(packed) => packed.decode::<CampaignHead>(Part::Ledger).expect(OWN_BYTES).settled_micros > 0,
        }
    }

    /// Whether it has labels, a display name or a time zone.
    pub(super) fn has_description(&self) -> bool {
        let has = |spec: &Spec| !(spec.labels.is_empty() && spec.display_name.is_empty() && spec.time_zone.is_empty());
        match &self.0 {
            Form::Whole(state) => has(&state.spec),
            Form::Packed(packed) => has(&packed.decode(Part::Settings).expect(OWN_BYTES)),
        }
    }

    /// Whether it carries a part of an opt-in.
    pub fn is_opt_in_part(&self) -> bool {
        match &self.0 {
            Form::Whole(state) => state.spec.opt_in.is_some(),
            Form::Packed(packed) => packed.decode::<OptInPartHead>(Part::Settings).expect(OWN_BYTES).opt_in.is_some(),
        }
    }

    /// Whether it promotes this track.
    pub fn has_track(&self, track: &str) -> bool {
        let is_in = |tracks: &[String]| tracks.iter().any(|own| own == track);
        match &self.0 {
            Form::Whole(state) => is_in(&state.spec.tracks),
            Form::Packed(packed) => is_in(&packed.decode::<Spec>(Part::Settings).expect(OWN_BYTES).tracks),
        }
    }

    /// Returns the complete state. A packed campaign is decoded on each call.
    pub fn state(&self) -> Arc<CampaignState> {
        match &self.0 {
            Form::Whole(state) => state.clone(),
            Form::Packed(packed) => packed.unpack(),
        }
    }

    /// Number of its open allowances.
    pub fn open_allowances(&self) -> usize {
        self.whole().map_or(0, |state| state.open.len())
    }

    /// Whether its state, owner and labels pass a filter. Decodes nothing else.
    pub fn passes(&self, filter: impl FnOnce(State, &str, &BTreeMap<String, String>) -> bool) -> bool {
        match &self.0 {
            Form::Whole(state) => filter(state.state, &state.spec.owner, &state.spec.labels),
            Form::Packed(packed) => {
                let spec: SpecHead = packed.decode(Part::Settings).expect(OWN_BYTES);
                let campaign: CampaignHead = packed.decode(Part::Ledger).expect(OWN_BYTES);
                filter(campaign.state(), &spec.owner, &spec.labels)
            }
        }
    }

    /// Returns `None` for a packed campaign, which has neither allowances nor recorded plays.
    pub(super) fn whole(&self) -> Option<&Arc<CampaignState>> {
        match &self.0 {
            Form::Whole(state) => Some(state),
            Form::Packed(_) => None,
        }
    }

    /// The value of one of its records; `None` if it has no such record.
    pub(super) fn value(&self, part: Part) -> Option<Vec<u8>> {
        match &self.0 {
            Form::Whole(state) => encode(state, part),
            Form::Packed(packed) => packed.value(part).map(<[u8]>::to_vec),
        }
    }
}

/// The fields of [`Spec`] that lists are filtered by.
#[derive(Message)]
struct SpecHead {
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(btree_map = "string, string", tag = "3")]
    labels: BTreeMap<String, String>,
}

/// The field of [`Spec`] that marks an opt-in part, without its content.
#[derive(Message)]
struct OptInPartHead {
    #[prost(message, optional, tag = "25")]
    opt_in: Option<()>,
}

/// The fields of [`proto::Campaign`] that are read without the others.
#[derive(Message)]
struct CampaignHead {
    #[prost(uint32, tag = "3")]
    incarnation: u32,
    #[prost(enumeration = "State", tag = "5")]
    state: i32,
    #[prost(uint64, tag = "9")]
    settled_micros: u64,
}

fn encode(state: &CampaignState, part: Part) -> Option<Vec<u8>> {
    match part {
        Part::Settings => Some(state.spec.encode_to_vec()),
        Part::Ledger => Some(state.to_record().encode_to_vec()),
        Part::Control => state.control.as_deref().map(Control::encode_to_vec),
    }
}

/// A campaign's key, then the values of its records in the order of [`Part::ALL`], each after its length.
#[derive(Debug, Clone)]
struct Packed(Arc<[u8]>);

impl Packed {
    /// `bytes` is a scratch buffer.
    fn new(state: &CampaignState, bytes: &mut Vec<u8>) -> Self {
        bytes.clear();
        bytes.extend(state.key.to_le_bytes());
        for value in Part::ALL.into_iter().filter_map(|part| encode(state, part)) {
            prost::encode_length_delimiter(value.len(), bytes).expect("a vector grows");
            bytes.extend(value);
        }
        Self(bytes.as_slice().into())
    }

    fn key(&self) -> u64 {
        u64::from_le_bytes(*self.0.first_chunk().expect(OWN_BYTES))
    }

    fn value(&self, part: Part) -> Option<&[u8]> {
        let mut rest = &self.0[size_of::<u64>()..];
        let mut values = std::iter::from_fn(move || {
            let length = (!rest.is_empty()).then(|| prost::decode_length_delimiter(&mut rest).expect(OWN_BYTES))?;
            rest.split_off(..length)
        });
        values.nth(part as usize - Part::Settings as usize)
    }

    fn decode<M: Message + Default>(&self, part: Part) -> Option<M> {
        self.value(part).map(|value| M::decode(value).expect(OWN_BYTES))
    }

    fn unpack(&self) -> Arc<CampaignState> {
        let spec: Spec = self.decode(Part::Settings).expect(OWN_BYTES);
        let record: proto::Campaign = self.decode(Part::Ledger).expect(OWN_BYTES);
        let state = campaign_state(self.key(), spec, record).expect(OWN_BYTES);
        Arc::new(CampaignState { control: self.decode(Part::Control).map(Arc::new), ..state })
    }
}

/// A campaign and its bookkeeping. At least one of the two forms is present. If both are, they have the same content.
#[derive(Debug)]
pub(super) struct Slot {
    whole: OnceLock<Arc<CampaignState>>,
    packed: Option<Packed>,
    /// The position of its entry in `Effects::outcomes`, as of the latest command with outcomes for it.
    pub(super) delta: u32,
    /// The records that have changed and must be written.
    pub(super) dirty: Option<Box<DirtyCampaign>>,
}

impl Slot {
    pub(super) fn new(state: Arc<CampaignState>) -> Self {
        Self { whole: state.into(), packed: None, delta: 0, dirty: None }
    }

    /// The campaign, which the current command has already read.
    pub(super) fn unpacked(&self) -> &Arc<CampaignState> {
        self.whole.get().expect("a campaign stays unpacked until the command ends")
    }

    /// The campaign, unless reading it would have to decode it.
    pub(super) fn if_unpacked(&self) -> Option<&CampaignState> {
        self.whole.get().map(|state| &**state)
    }

    pub(super) fn stored(&self) -> StoredCampaign {
        StoredCampaign(match self.whole.get() {
            Some(state) => Form::Whole(state.clone()),
            None => Form::Packed(self.packed.clone().expect("a campaign has a form")),
        })
    }
}

impl Book {
    /// Packs the idle campaigns that were read or changed since the last call. Its only effect is to save memory.
    pub fn pack(&mut self) {
        let mut bytes = Vec::new();
        for at in mem::take(self.pack_candidates.get_mut().unwrap_or_else(PoisonError::into_inner)) {
            if let Some(slot) = &mut self.slots[at as usize]
                && let Some(state) = slot.whole.get().filter(|state| state.can_be_packed())
            {
                slot.packed.get_or_insert_with(|| Packed::new(state, &mut bytes));
                slot.whole.take();
            }
        }
    }

    /// Returns the unpacked campaigns in no particular order. They include all campaigns with allowances or recorded
    /// plays.
    pub fn unpacked(&self) -> impl Iterator<Item = &CampaignState> {
        self.slots.iter().flatten().filter_map(|slot| slot.whole.get()).map(|state| &**state)
    }

    /// Lets the next [`Book::pack`] check whether the campaign at this position can be packed.
    pub(super) fn queue_for_packing(&self, at: u32) {
        self.pack_candidates.lock().unwrap_or_else(PoisonError::into_inner).insert(at);
    }

    /// The campaign at this position.
    pub(super) fn state(&self, at: u32) -> &Arc<CampaignState> {
        let slot = self.slot(at);
        slot.whole.get_or_init(|| {
            self.queue_for_packing(at);
            slot.packed.as_ref().expect("a campaign has a form").unpack()
        })
    }

    /// Returns the campaign at this position for a change. It is copied first if a snapshot still refers to it.
    pub(super) fn state_mut(&mut self, at: u32) -> &mut CampaignState {
        self.state(at);
        let slot = self.slot_mut(at);
        slot.packed = None;
        Arc::make_mut(slot.whole.get_mut().expect("it was just unpacked"))
    }
}
