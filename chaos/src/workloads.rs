//! What clients do. One file each; a new one is a file and a line in [`run`].

mod accountant;
mod advice;
mod backups;
mod balancing;
pub mod bookings;
mod call;
mod caller;
pub mod campaigns;
mod disaster;
mod edits;
pub mod feed;
mod forger;
mod fresh;
mod listeners;
mod offline;
mod operations;
mod operator;
mod opt_ins;
mod orderly;
mod outcomes;
pub mod play_log;
mod proposals;
mod reads;
mod reports;
mod restores;
pub mod returning;
mod reversals;
mod scarce;
mod scores;
mod sellers;
mod setup;
mod upkeep;

use std::sync::Arc;

pub use self::{balancing::BALANCE_AFTER_MS, edits::is_fully_observed};
use crate::world::client::Client;

/// A client's process: all workloads at once, for ever.
///
/// # Errors
/// None: a client reports its failures to the monitor.
pub async fn run(client: Arc<Client>) -> turmoil::Result {
    let ordinary = async {
        tokio::select! {
            biased;
            () = client.stage.until_disaster() => {}
            () = Box::pin(work(client.clone())) => {}
        }
    };
    tokio::join!(ordinary, disaster::work(client.clone()), std::future::pending::<()>());
    Ok(())
}

/// The workloads that end with their cluster.
async fn work(client: Arc<Client>) {
    let creators = async {
        setup::prepared(&client).await;
        tokio::join!(
            campaigns::create(client.clone()),
            bookings::book(client.clone()),
            opt_ins::select(client.clone()),
            sellers::sell(client.clone()),
            edits::edit(client.clone()),
            reads::read(client.clone()),
            scarce::deliver(client.clone()),
            Box::pin(returning::listen(client.clone())),
            fresh::serve_all_shards(client.clone()),
        )
    };
    tokio::join!(
        creators,
        listeners::score(client.clone()),
        forger::forge(client.clone()),
        operations::operate(client.clone()),
        balancing::turn_on(client.clone()),
        operator::obey(client.clone()),
        upkeep::work(client.clone()),
        Box::pin(accountant::work(client.clone())),
        backups::back_up(client.clone()),
        feed::read(client.clone()),
        play_log::report_after_recovery(client.clone()),
    );
}
