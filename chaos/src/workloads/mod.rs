//! What clients do. One file each; a new one is a file and a line in [`run`].

mod backups;
mod balancing;
pub mod bookings;
mod call;
pub mod campaigns;
mod claims;
mod edits;
pub mod feed;
mod forger;
mod fresh;
mod listeners;
mod offline;
mod operations;
mod opt_ins;
mod orderly;
mod outcomes;
mod reads;
mod reports;
mod restores;
mod reversals;
mod scarce;
mod scores;

use std::sync::Arc;

pub use self::{balancing::BALANCE_AFTER_MS, edits::is_fully_observed};
use crate::world::client::Client;

/// A client's process: all workloads at once, for ever.
///
/// # Errors
/// None: a client reports its failures to the witness.
pub async fn run(client: Arc<Client>) -> turmoil::Result {
    // Campaigns are created only after the backup, if there is one, is restored.
    let creators = async {
        restores::restored(&client).await;
        tokio::join!(
            campaigns::create(client.clone()),
            bookings::book(client.clone()),
            opt_ins::select(client.clone()),
            edits::edit(client.clone()),
            reads::read(client.clone()),
            scarce::deliver(client.clone()),
            fresh::serve_all_shards(client.clone()),
        )
    };
    tokio::join!(
        creators,
        listeners::score(client.clone()),
        forger::forge(client.clone()),
        operations::operate(client.clone()),
        balancing::turn_on(client.clone()),
        orderly::operate(client.clone()),
        backups::back_up(client.clone()),
        feed::read(client.clone()),
        std::future::pending::<()>(),
    );
    Ok(())
}
