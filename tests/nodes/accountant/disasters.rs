//! Loses the accountant's node together with its latest payment, and brings it back from a backup or from an old disk.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use andante_api::v1;
use andante_backup::{
    self as backup, LaterSpend,
    recover::{Options, Recovery},
};
use andante_client::{Client, ClientConfig, Deadlines};
use andante_testkit::served::{Served, Setup, TIMEOUT};

use super::{Accountant, OWNERS, UNIT};
use crate::reports::Moved;

#[derive(Debug, Clone, Copy)]
pub(super) enum Disaster {
    Restore(LaterSpend),
    Recovery,
}

impl Disaster {
    pub(super) const ALL: [Self; 4] = [
        Self::Restore(LaterSpend::Ignored),
        Self::Restore(LaterSpend::HeldBack),
        Self::Restore(LaterSpend::Paused),
        Self::Recovery,
    ];
}

fn setup(clock: &Arc<Moved>, data_dir: PathBuf) -> Setup {
    Setup { clock: clock.clone(), data_dir: Some(data_dir), ..Setup::on_real_time() }
}

pub(super) async fn start(clock: &Arc<Moved>, data_dir: PathBuf) -> (Served, Client) {
    let served = Served::start_as(setup(clock, data_dir)).await;
    let config =
        ClientConfig { deadlines: Deadlines::each(2 * TIMEOUT), ..ClientConfig::new([served.grpc.to_string()]) };
    let client = Client::production(config).expect("a client");
    // The test's clock jumps by months, but a node saves its time only every ten real minutes. A restarted node therefore
    // believes that it was down for months, and waits for this confirmation.
    client.confirm_clock(served.node.now_ms()).await.expect("confirms");
    (served, client)
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("creates");
    for entry in fs::read_dir(from).expect("lists").map(|entry| entry.expect("an entry")) {
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("copies");
        }
    }
}

impl Accountant {
    pub(super) async fn suffer(mut self, disaster: Disaster) -> Self {
        let number = self.disasters.len();
        let [old, new, saved] = [number.to_string(), (number + 1).to_string(), format!("backup-{number}")]
            .map(|name| self.folder.path().join(name));
        if let Disaster::Restore(_) = disaster {
            backup::create(&self.client, &saved, &|_| {}).await.expect("backs up");
        } else {
            drop(self.client);
            self.served.stop().await;
            copy_folder(&old, &new);
            (self.served, self.client) = start(&self.clock, old.clone()).await;
        }
        let reference = format!("lost-{number}");
        let payment = v1::RecordPaymentRequest {
            owner: OWNERS[0].into(),
            amount_micros: UNIT.cast_unsigned(),
            reference: reference.clone(),
            corrects: false,
        };
        self.client.record_payment(payment.clone()).await.expect("pays");
        let paid_ms = self.served.node.now_ms();
        drop(self.client);
        self.served.stop().await;
        fs::remove_dir_all(old).expect("removes");

        if let Disaster::Recovery = disaster {
            let env = setup(&self.clock, new.clone()).env();
            let options =
                Options { data_dir: new.clone(), others: Vec::new(), lost_ms: Some(paid_ms), preferred: None };
            let recover = move || Recovery::inspect(&env, options, || ())?.force_single_node();
            tokio::task::spawn_blocking(recover).await.expect("does not panic").expect("recovers");
        }
        (self.served, self.client) = start(&self.clock, new).await;
        if let Disaster::Restore(later_spend) = disaster {
            backup::restore(&self.client, &saved, later_spend, false, |_| {}).await.expect("restores");
        }
        self.disasters.push(self.month());

        let request = v1::ListJournalRequest { owner: OWNERS[0].into(), ..Default::default() };
        let missing = self.client.list_journal(request).await.expect("lists").missing_times;
        let is_named = missing.iter().any(|time| (time.from_ms..=time.until_ms).contains(&paid_ms));
        assert!(is_named, "{disaster:?} in history {}: {paid_ms} is not in {missing:?}", self.seed);
        self.repeat_payments().await;
        assert!(!self.client.record_payment(payment).await.expect("pays").repeated);
        self.books[0].payments.insert(reference, [UNIT; 2]);
        self
    }
}
