//! The scheduler's archive of the logs, and restores from it.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, time::Duration};

use andante_api::v1::{self, OutcomeStatus};
use andante_backup::{self as backup, BackupError, Manifest, Restored, Schedule, Scheduler, Verified};
use andante_client::Client;
use andante_file_store::Target;
use andante_testkit::served::{self, Served};
use andante_virtual_time::wait_a_moment;
use tempfile::TempDir;

use crate::{client, file_threads::with_file_threads, report};

/// A target on the local disk.
struct Backups(TempDir);

impl Backups {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn target(&self) -> Target {
        Target::Directory(self.0.path().to_owned())
    }

    /// Runs a scheduler until `work` is done, and then drops it as a crash would.
    fn while_archiving<T>(&self, node: &Served, work: impl Future<Output = T>) -> impl Future<Output = T> {
        let schedule = Schedule { every: Duration::from_secs(3_600), keep: 9 };
        let scheduler = Scheduler::new(client([node.grpc]), self.target(), None, schedule).expect("locks");
        Box::pin(with_file_threads(async move {
            tokio::select! {
                failed = scheduler.run(&|_| {}) => panic!("{failed:?}"),
                done = work => done,
            }
        }))
    }

    async fn newest(&self, restored_id: &str) -> PathBuf {
        backup::locate(&self.target(), None, restored_id).await.expect("finds a backup").dir
    }

    async fn verified(&self) -> Result<Verified, BackupError> {
        backup::verify(&self.newest("").await, |_| {})
    }

    /// Waits until a restore would have everything that the node has acknowledged.
    async fn until_complete(&self, node: &Served) {
        let now_ms = node.node.agreed_ms();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
        while !self.verified().await.is_ok_and(|verified| verified.complete_ms > now_ms && verified.archive_files > 0) {
            assert!(tokio::time::Instant::now() < deadline, "the archive does not advance");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// The files of the newest backup's archive, in order.
    async fn files(&self) -> Vec<PathBuf> {
        let link = Manifest::read(&self.newest("").await).expect("reads").archive.expect("has an archive");
        let entries = fs::read_dir(self.0.path().join(link.folder)).expect("lists");
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
        files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        files.sort();
        files
    }

    async fn restore_into(&self, to: &Client) -> Restored {
        let dir = self.newest(&to.describe_cluster().await.expect("answers").cluster_id).await;
        with_file_threads(backup::restore(to, &dir, false, |_| {})).await.expect("restores")
    }

    async fn count(&self) -> usize {
        backup::list(&self.target()).await.expect("lists").len()
    }
}

async fn block(client: &Client, track: &str) {
    let request = v1::BlockTrackRequest { track_id: track.into(), reason: "test".into(), ..Default::default() };
    client.block_track(request).await.expect("blocks");
}

#[tokio::test(start_paused = true)]
async fn a_restore_has_what_happened_after_the_backup_and_names_the_plays_of_lost_reservations() {
    let old = Served::start().await;
    let from = client([old.grpc]);
    let backups = Backups::new();
    for name in ["running", "ended", "idle"] {
        old.create(served::spec(name)).await;
    }
    block(&from, "freed").await;
    let (billed, unreported) = backups
        .while_archiving(&old, async {
            backups.until_complete(&old).await;
            old.create(served::spec("new")).await;
            let billed = old.place("track-running").await.token;
            assert_eq!(report(&old, &billed).await, OutcomeStatus::Billed);
            from.end_campaign(v1::EndCampaignRequest { name: "ended".into(), ..Default::default() })
                .await
                .expect("ends");
            block(&from, "blocked").await;
            let freed = v1::UnblockTrackRequest { track_id: "freed".into(), ..Default::default() };
            from.unblock_track(freed).await.expect("unblocks");
            let unreported = old.place("track-running").await.token;
            backups.until_complete(&old).await;
            (billed, unreported)
        })
        .await;
    let lost = old.place("track-idle").await.token;
    for token in [&unreported, &lost] {
        assert_eq!(report(&old, token).await, OutcomeStatus::Billed);
    }
    old.stop().await;
    for file in backups.files().await {
        assert_eq!(fs::metadata(&file).expect("is there").permissions().mode() & 0o077, 0, "it holds keys");
    }

    let new = Served::start().await;
    let to = client([new.grpc]);
    assert_eq!(backups.restore_into(&to).await.backup.campaigns, 4);
    assert_eq!(to.get_campaign("ended").await.expect("is there").state(), v1::CampaignState::Ended);
    let blocked = to.list_blocked_tracks(Default::default()).await.expect("lists").tracks;
    assert_eq!(Vec::from_iter(blocked.iter().map(|block| &*block.track_id)), ["blocked"]);
    assert_eq!(report(&new, &billed).await, OutcomeStatus::Duplicate);
    assert_eq!(report(&new, &unreported).await, OutcomeStatus::Billed);
    let answer = new.outcome().report(andante_testkit::trio::streamed(&lost)).await.expect("answers").into_inner();
    assert_eq!((answer.results[0].status(), answer.results[0].lost), (OutcomeStatus::RefusedClosed, true));
    new.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_torn_last_file_is_left_out_and_written_again_but_any_other_damage_is_refused() {
    let node = Served::start().await;
    let backups = Backups::new();
    backups
        .while_archiving(&node, async {
            backups.until_complete(&node).await;
            backups.until_complete(&node).await;
            node.create(served::spec("last")).await;
            backups.until_complete(&node).await;
        })
        .await;
    let whole = backups.verified().await.expect("is whole");
    let files = backups.files().await;
    let [.., before_last, last] = &files[..] else { panic!("{files:?}") };
    let cut = |path: &PathBuf| {
        let bytes = fs::read(path).expect("reads");
        fs::write(path, &bytes[..bytes.len() / 2]).expect("writes");
        bytes
    };

    let bytes = cut(before_last);
    assert!(matches!(backups.verified().await, Err(BackupError::Damaged(_))));
    fs::remove_file(before_last).expect("removes");
    assert!(backups.verified().await.expect_err("has a gap").to_string().contains("the file is missing"));
    fs::write(before_last, bytes).expect("writes");

    cut(last);
    let torn = backups.verified().await.expect("is usable");
    assert!(torn.torn_file.is_some() && torn.complete_ms < whole.complete_ms, "{torn:?}");
    backups.while_archiving(&node, backups.until_complete(&node)).await;
    let mended = backups.verified().await.expect("is whole");
    assert_eq!((mended.torn_file, mended.campaigns, backups.count().await), (None, 1, 1), "it needs no new backup");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn entries_that_the_nodes_have_purged_lead_to_a_new_backup_and_the_ended_archive_stays() {
    let mut setup = served::Setup::default();
    setup.settings.snapshot_every_entries = 10;
    let node = Served::start_as(setup).await;
    let backups = Backups::new();
    backups
        .while_archiving(&node, async {
            backups.until_complete(&node).await;
            node.create(served::spec("archived")).await;
            backups.until_complete(&node).await;
        })
        .await;
    let first = backups.newest("").await;
    for i in 0..200 {
        node.create(served::spec(&format!("c{i}"))).await;
        wait_a_moment().await;
    }
    backups.while_archiving(&node, backups.until_complete(&node)).await;
    assert_eq!((backups.count().await, backups.verified().await.expect("is whole").campaigns), (2, 201));
    let older = backup::verify(&first, |_| {}).expect("is whole");
    assert_eq!((older.manifest.campaigns, older.campaigns), (0, 1));

    // The archive goes with its backup.
    fs::remove_dir_all(&first).expect("removes");
    let schedule = Schedule { every: Duration::from_secs(3_600), keep: 9 };
    let scheduler = Scheduler::new(client([node.grpc]), backups.target(), None, schedule).expect("locks");
    let left = backups.files().await;
    let folder = backups.0.path().join(older.manifest.archive.expect("has an archive").folder);
    assert!(folder.exists());
    let made = with_file_threads(async {
        loop {
            // The dropped scheduler keeps its turn for two minutes.
            if let Some(made) = scheduler.once(&|_| {}).await.expect("answers") {
                break made;
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    });
    assert!(made.await.complete && !folder.exists() && left.iter().all(|file| file.exists()));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_target_serves_two_disasters_in_a_row_and_the_first_clusters_tokens_still_bill() {
    let backups = Backups::new();
    let first = Served::start().await;
    first.create(served::spec("a")).await;
    let token = first.place("track-a").await.token;
    backups.while_archiving(&first, backups.until_complete(&first)).await;
    first.stop().await;

    // The backup service comes back before the restore, and backs up the empty cluster.
    let second = Served::start().await;
    let to = client([second.grpc]);
    backups
        .while_archiving(&second, async {
            while backups.count().await < 2 {
                wait_a_moment().await;
            }
            assert!(backup::locate(&backups.target(), None, "").await.is_err(), "the two clusters are not related");
            assert_eq!(backups.restore_into(&to).await.backup.campaigns, 1);
            second.create(served::spec("b")).await;
            while backups.count().await < 3 {
                wait_a_moment().await;
            }
            backups.until_complete(&second).await;
        })
        .await;
    second.stop().await;

    let third = Served::start().await;
    assert_eq!(backups.restore_into(&client([third.grpc])).await.backup.campaigns, 2);
    assert_eq!(report(&third, &token).await, OutcomeStatus::Billed);
    third.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_booked_more_than_its_credit_stays_paused_until_it_has_paid() {
    let old = Served::start().await;
    let from = client([old.grpc]);
    let budget_micros = served::spec("a").budget_micros;
    let pay = async |client: &Client, owner: &str, amount_micros, corrects| {
        let reference = format!("{owner}-1");
        let request = v1::RecordPaymentRequest { owner: owner.into(), amount_micros, reference, corrects };
        client.record_payment(request).await.expect("pays");
    };
    for owner in ["covered", "short"] {
        let terms = Some(v1::OwnerTerms { credit_limit_micros: Some(0), ..Default::default() });
        from.add_owner(v1::AddOwnerRequest { owner: owner.into(), terms, ..Default::default() }).await.expect("sets");
        pay(&from, owner, budget_micros, false).await;
        old.create(v1::CampaignSpec { owner: owner.into(), ..served::spec(owner) }).await;
    }
    // To the restored books, this looks like a payment that was lost.
    pay(&from, "short", 0, true).await;
    let backups = Backups::new();
    backups.while_archiving(&old, backups.until_complete(&old)).await;
    old.stop().await;

    let new = Served::start().await;
    let to = client([new.grpc]);
    backups.restore_into(&to).await;
    for _ in 0..2 {
        assert_eq!(to.resume_cluster().await.expect("resumes").uncovered_owners, ["short"]);
    }
    new.place("track-covered").await;
    for _ in 0..50 {
        let slate = new.slates().build_slate(served::score_request("track-short")).await.expect("builds").into_inner();
        assert_eq!(slate.placements().count(), 0);
        wait_a_moment().await;
    }
    assert!(to.get_campaign("short").await.expect("is there").explanation.contains("more than its credit"));
    let notes = to.cluster_status().await.expect("answers").notes;
    assert!(notes.iter().any(|note| note.kind == "cluster_paused" && note.text.contains("\"short\"")), "{notes:?}");

    pay(&to, "short", budget_micros, true).await;
    let resumed = to.resume_cluster().await.expect("resumes");
    assert!(resumed.was_paused && resumed.uncovered_owners.is_empty());
    new.place("track-short").await;
    new.stop().await;
}
