//! Issues tokens, for this node's requests and for those of other nodes.

mod claim;
mod for_peers;
mod history;

mod mint;
mod quotes;

pub(crate) use self::{
    claim::{Claim, ClaimOptions},
    history::history_of,
    mint::Token,
};
