//! Backs up in-process clusters, verifies the backups and restores them. The tests with real processes are in the
//! repository's `tests/program`.

mod archive;
mod file_threads;
mod releases;

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use andante_api::{
    reason,
    v1::{self, OutcomeStatus, slate_service_client::SlateServiceClient},
};
use andante_backup::{self as backup, BackupError, MANIFEST, Manifest, Schedule, Scheduler, TargetError};
use andante_base::{
    owners::{self, RecordError},
    records::OwnerRecord,
    settings::ClusterSettings,
};
use andante_campaign::{proto::State, version::Version};
use andante_client::{CallError, Client, ClientConfig};
use andante_file_store::Target;
use andante_testkit::{
    campaign::spec,
    served::{self, Served},
    trio::{NODES, Trio, slate_request, streamed},
};
use andante_virtual_time::{caller_env, wait_a_moment};
use prost::Message as _;
use tonic_types::StatusExt as _;

use crate::file_threads::with_file_threads;

const SHARDS: u32 = 5;
/// Campaigns that do not change during the backup.
const QUIET: usize = 12;

fn client(addresses: impl IntoIterator<Item = std::net::SocketAddr>) -> Client {
    Client::connect(caller_env(), ClientConfig::new(addresses.into_iter().map(|addr| addr.to_string())))
        .expect("a client")
}

fn quiet(i: usize) -> String {
    format!("quiet-{i}")
}

async fn report(node: &Served, token: &[u8]) -> OutcomeStatus {
    let answer = node.outcome().report(streamed(token)).await.expect("answers").into_inner();
    answer.results[0].status()
}

/// The reason of a refusal.
fn reason_of(error: BackupError) -> String {
    match error {
        BackupError::Call(CallError::Refused(status)) => status.get_details_error_info().expect("has details").reason,
        other => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_under_load_goes_into_a_cluster_of_another_size_where_old_tokens_bill_once() {
    let trio = Trio::start(SHARDS).await;
    for i in 0..QUIET {
        let name = quiet(i);
        trio.node(i % NODES).campaigns().create(&name, spec(&name), trio.deadline()).await.expect("creates");
    }
    // Each campaign has one billed stream and one unused token.
    let mut out = Vec::new();
    for i in 0..QUIET {
        let billed = trio.place(i % NODES, &quiet(i)).await;
        let results = trio.node(i % NODES).router().report(&streamed(&billed.token), trio.deadline()).await;
        assert_eq!(results[0].status(), OutcomeStatus::Billed);
        out.push((billed.token, trio.place(i % NODES, &quiet(i)).await.token));
    }

    let dir = tempfile::tempdir().expect("a folder");
    let apis = [trio.serve(0).await, trio.serve(1).await];
    let old = client(apis.iter().map(|api| api.addr));
    let done = AtomicBool::new(false);
    let busy = AtomicU64::new(0);
    let load = async {
        while !done.load(Ordering::Relaxed) {
            let name = format!("busy-{}", busy.fetch_add(1, Ordering::Relaxed));
            trio.node(2).campaigns().create(&name, spec(&name), trio.deadline()).await.expect("creates");
            let placement = trio.place(2, &name).await;
            trio.node(1).router().report(&streamed(&placement.token), trio.deadline()).await;
        }
    };
    let backed_up = async {
        // The backup starts under load.
        trio.until("campaigns are created", |_| busy.load(Ordering::Relaxed) > 2).await;
        let created = with_file_threads(backup::create(&old, dir.path(), &|_| {})).await;
        done.store(true, Ordering::Relaxed);
        created.expect("backs up")
    };
    let ((), manifest) = tokio::join!(load, backed_up);
    assert_eq!((manifest.shards.len(), manifest.incarnation), (SHARDS as usize, 1));
    assert!(manifest.campaigns >= QUIET as u64 + 2, "{manifest:?}");
    assert_eq!(backup::verify(dir.path(), |_| {}).expect("is whole").manifest, manifest);
    assert_eq!(
        reason_of(with_file_threads(backup::restore(&old, dir.path(), true, |_| {})).await.unwrap_err()),
        reason::NOT_RESTORABLE
    );

    let new = Served::start().await;
    let to = client([new.grpc]);
    assert!(!with_file_threads(backup::restore(&to, dir.path(), true, |_| {})).await.expect("fits").repeated);
    assert_eq!(new.node.incarnation(), 1, "a dry run changes nothing");
    assert_eq!(report(&new, &out[0].1).await, OutcomeStatus::InvalidToken);
    let token_keys = old.read_cluster_records(&Default::default(), served::TIMEOUT).await.expect("reads");
    begin_and_abandon_restore(&to, &new, &manifest, token_keys.records.expect("has records").token_keys).await;
    assert_eq!(report(&new, &out[0].1).await, OutcomeStatus::Unavailable, "a report waits for the restore");
    let restored = with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("restores");
    assert_eq!((restored.incarnation, restored.shards, restored.repeated), (2, 2, false));
    assert!(with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("is done").repeated);

    for (i, (billed, token)) in out.iter().enumerate() {
        let campaign = to.get_campaign(&quiet(i)).await.expect("is there");
        let ledger = campaign.ledger.expect("a ledger");
        let budget = campaign.spec.expect("settings").budget_micros;
        assert_eq!((ledger.billed, ledger.settled_micros), (1, 1_000));
        assert!(ledger.open_micros >= 1_000 && ledger.settled_micros + ledger.open_micros <= budget);
        assert_eq!(report(&new, billed).await, OutcomeStatus::Duplicate);
        assert_eq!(report(&new, token).await, OutcomeStatus::Billed);
        assert_eq!(report(&new, token).await, OutcomeStatus::Duplicate);
        let results = trio.node(0).router().report(&streamed(token), trio.deadline()).await;
        assert_eq!(results[0].status(), OutcomeStatus::Billed, "a token bills in its own cluster");
    }
    to.resume_cluster().await.expect("resumes");
    let fresh = new.place(&format!("track-{}", quiet(0))).await.token;
    let results = trio.node(0).router().report(&streamed(&fresh), trio.deadline()).await;
    assert_ne!(results[0].status(), OutcomeStatus::Billed, "a token of the new cluster does not bill in the old one");
    assert_eq!(report(&new, &fresh).await, OutcomeStatus::Billed);

    // A second restore is refused: the cluster already has campaigns.
    let later = tempfile::tempdir().expect("a folder");
    with_file_threads(backup::create(&old, later.path(), &|_| {})).await.expect("backs up");
    assert_eq!(
        reason_of(with_file_threads(backup::restore(&to, later.path(), false, |_| {})).await.unwrap_err()),
        reason::NOT_RESTORABLE
    );
    new.stop().await;
}

/// Abandons a restore after its first step, and checks that nothing delivers in the cluster.
async fn begin_and_abandon_restore(client: &Client, node: &Served, manifest: &Manifest, token_keys: Vec<u8>) {
    let begin = v1::BeginRestoreRequest {
        backup_ms: 0,
        backup_id: manifest.id().to_vec(),
        incarnation: manifest.incarnation,
        feature_level: manifest.feature_level,
        settings: client.describe_cluster().await.expect("answers").settings,
        next_incarnation: 100,
        campaigns: manifest.campaigns,
        dry_run: false,
        blocked_tracks: Vec::new(),
        token_keys,
    };
    client.begin_restore(&begin).await.expect("begins");
    let create = v1::CreateCampaignRequest { request_id: "early".into(), spec: Some(served::spec("early")) };
    let (code, why) = served::why(node.campaign().create_campaign(create).await);
    assert_eq!((code, &*why), (tonic::Code::Unavailable, reason::UNAVAILABLE));
    let finish = v1::FinishRestoreRequest {
        backup_id: manifest.id().to_vec(),
        campaigns: manifest.campaigns,
        digest: vec![0; 16],
    };
    let refused = client.finish_restore(&finish).await.unwrap_err().to_string();
    assert!(refused.contains("0 campaigns with the digest"), "{refused}");
    let asked = v1::GetScoresRequest { slate: Some(slate_request(&quiet(0))), explain: false };
    let answer = node.slates().get_scores(asked).await.expect("answers").into_inner();
    assert!(answer.scores.iter().all(|score| *score == 0.0), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restore_keeps_final_ledgers_and_promotes_nothing_until_the_cluster_is_resumed() {
    let old = Served::start().await;
    let from = client([old.grpc]);
    old.create(served::spec("running")).await;
    old.create(served::spec("deleted")).await;
    from.delete_campaign(v1::DeleteCampaignRequest { name: "deleted".into(), ..Default::default() })
        .await
        .expect("deletes");
    old.create(v1::CampaignSpec { budget_micros: 1_000, ..served::spec("paused") }).await;
    let deadline = tokio::time::Instant::now() + served::TIMEOUT;
    old.node.campaigns().set_state("pause", "paused", State::Paused, Version::ANY, deadline).await.expect("pauses");
    let final_ledger = from.get_deleted_campaign("deleted").await.expect("is kept");
    let dir = tempfile::tempdir().expect("a folder");
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).expect("the folder is ours");
    with_file_threads(backup::create(&from, dir.path(), &|_| {})).await.expect("backs up");
    assert_eq!(backup::verify(dir.path(), |_| {}).expect("is whole").final_ledgers, 1);
    old.stop().await;
    let files = fs::read_dir(dir.path()).expect("lists").map(|entry| entry.expect("an entry").path());
    for path in files.chain([dir.path().to_owned()]) {
        assert_eq!(fs::metadata(&path).expect("is there").permissions().mode() & 0o077, 0, "{}", path.display());
    }

    let new = Served::start().await;
    let to = client([new.grpc]);
    with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("restores");
    let deleted = to.get_deleted_campaign("deleted").await.expect("is restored");
    assert_eq!((&deleted.spec, &deleted.ledger), (&final_ledger.spec, &final_ledger.ledger));
    let explanation = to.get_campaign("running").await.expect("is there").explanation;
    assert_eq!(explanation, "the whole cluster is paused after a restore or a recovery");
    let track = served::spec("running").track_ids.remove(0);
    let slate = v1::BuildSlateRequest {
        listener_id: "anna".into(),
        surface: "radio".into(),
        market: "SE".into(),
        track_ids: vec!["other".into(), track.clone()],
        relevances: vec![1.0, 0.99],
        slate_length: 1,
        ..Default::default()
    };
    let mut slates = SlateServiceClient::new(new.channel.clone());
    for _ in 0..100 {
        assert_eq!(slates.build_slate(slate.clone()).await.expect("builds").into_inner().placements().count(), 0);
        wait_a_moment().await;
    }

    assert!(to.resume_cluster().await.expect("resumes").was_paused);
    while slates.build_slate(slate.clone()).await.expect("builds").into_inner().placements().count() == 0 {
        assert!(tokio::time::Instant::now() < deadline + served::TIMEOUT, "nothing is promoted");
        wait_a_moment().await;
    }
    assert_eq!(to.get_campaign("paused").await.expect("is there").state(), v1::CampaignState::Paused);
    with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("is done");
    assert!(!to.resume_cluster().await.expect("answers").was_paused, "a repeated restore changes nothing");
    new.stop().await;
}

#[tokio::test(start_paused = true)]
async fn no_setting_and_no_default_term_of_the_new_cluster_outlives_a_restore() {
    let [old, new] = [Served::start().await, Served::start().await];
    let deadline = tokio::time::Instant::now() + served::TIMEOUT;
    let stricter = ClusterSettings {
        promoted_share: 0.2,
        late_window_ms: 86_400_000,
        listener_cost_limit: 0.01,
        listener_cap: 3,
        ..ClusterSettings::default()
    };
    let terms = v1::OwnerTerms { credit_limit_micros: Some(0), ..Default::default() }.encode_to_vec();
    for (node, settings, terms) in [(&old, ClusterSettings::default(), None), (&new, stricter, Some(terms))] {
        node.node.change_cluster_settings(|own| *own = settings.clone(), None, deadline).await.expect("changes");
        let set_terms = |record: &mut OwnerRecord| {
            *record = OwnerRecord { terms: terms.clone(), ..OwnerRecord::default() };
            Ok::<_, RecordError>(())
        };
        owners::change_defaults(node.node.host(), deadline, set_terms).await.expect("changes");
    }
    let dir = tempfile::tempdir().expect("a folder");
    with_file_threads(backup::create(&client([old.grpc]), dir.path(), &|_| {})).await.expect("backs up");
    with_file_threads(backup::restore(&client([new.grpc]), dir.path(), false, |_| {})).await.expect("restores");
    assert_eq!(new.node.cluster_settings(), ClusterSettings::default());
    assert_eq!(owners::record(&new.node.host().directory().borrow(), owners::DEFAULTS), OwnerRecord::default());
    old.stop().await;
    new.stop().await;
}

#[tokio::test(start_paused = true)]
async fn verify_names_everything_that_is_wrong_with_a_backup() {
    let node = Served::start().await;
    for i in 0..8 {
        node.create(served::spec(&format!("c{i}"))).await;
    }
    let whole = tempfile::tempdir().expect("a folder");
    let client = client([node.grpc]);
    with_file_threads(backup::create(&client, whole.path(), &|_| {})).await.expect("backs up");
    let again = with_file_threads(backup::create(&client, whole.path(), &|_| {})).await.unwrap_err().to_string();
    assert!(again.contains("already contains a backup"), "{again}");
    fs::remove_file(whole.path().join(MANIFEST)).expect("is there");
    with_file_threads(backup::create(&client, whole.path(), &|_| {}))
        .await
        .expect("takes the place of one that was interrupted");
    node.stop().await;

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stories/damage.txt");
    let expected = fs::read_to_string(&path).expect("a story");
    let played: String = expected.split_inclusive("\n\n").map(|block| play(block, whole.path())).collect();
    if std::env::var_os("ANDANTE_REWRITE_STORIES").is_some() {
        fs::write(&path, &played).expect("writes");
    }
    assert_eq!(expected, played);
}

/// Damages a copy of the backup as the block says. Returns the block with the output of `verify`.
fn play(block: &str, whole: &Path) -> String {
    let Some((damages, _)) = block.split_once("----\n") else { return block.to_owned() };
    let copy = tempfile::tempdir().expect("a folder");
    for entry in fs::read_dir(whole).expect("lists") {
        let entry = entry.expect("an entry");
        fs::copy(entry.path(), copy.path().join(entry.file_name())).expect("copies");
    }
    for line in damages.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.split(' ').collect();
        let path = copy.path().join(words[1]);
        let mut bytes = fs::read(&path).expect("is there");
        match words[0] {
            "look-at" => {}
            "remove" => {
                fs::remove_file(&path).expect("is there");
                continue;
            }
            "cut" => bytes.truncate(bytes.len() - words[2].parse::<usize>().expect("a number")),
            "grow" => bytes.push(0),
            "flip" => bytes[words[2].parse::<usize>().expect("a number")] ^= 1,
            "copy-from" => bytes = fs::read(copy.path().join(words[2])).expect("is there"),
            "replace" => {
                let text = String::from_utf8(bytes).expect("text");
                let [from, to] = [words[2], words[3]].map(|word| word.replace('·', " "));
                assert!(text.contains(&from), "{text}");
                bytes = text.replacen(&from, &to, 1).into_bytes();
            }
            other => panic!("no such damage: {other}"),
        }
        fs::write(&path, bytes).expect("writes");
    }
    let said = match backup::verify(copy.path(), |_| {}) {
        Ok(_) => "complete".to_owned(),
        Err(error) => error.to_string(),
    };
    // Lengths differ from run to run.
    let masked = said.split(' ').map(|word| if word.parse::<u64>().is_ok() { "N" } else { word });
    format!("{damages}----\n{}\n\n", masked.collect::<Vec<_>>().join(" "))
}

#[tokio::test(start_paused = true)]
async fn a_listener_is_still_found_in_the_files_from_before_two_restores() {
    let hashes = async |node: &Served| {
        client([node.grpc]).look_up_listeners(&["anna".into()]).await.expect("looks up").remove(0).hashes
    };
    let restore = async |from: Served, to: &Served| {
        let dir = tempfile::tempdir().expect("a folder");
        with_file_threads(backup::create(&client([from.grpc]), dir.path(), &|_| {})).await.expect("backs up");
        assert_eq!(backup::verify(dir.path(), |_| {}).expect("is whole").final_ledgers, 0);
        from.stop().await;
        with_file_threads(backup::restore(&client([to.grpc]), dir.path(), false, |_| {})).await.expect("restores");
    };
    // The second cluster has made its own key before its restore, and the third one has not.
    let first = Served::start().await;
    let second = Served::start().await;
    let third = Served::start().await;
    let expected = [hashes(&second).await, hashes(&first).await].concat();
    restore(first, &second).await;
    assert_eq!(hashes(&second).await, expected);
    restore(second, &third).await;
    assert_eq!(hashes(&third).await, expected);
    third.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_makes_no_backup_while_its_directory_is_gone() {
    let node = Served::start().await;
    let dir = tempfile::tempdir().expect("a folder");
    let [root, volume] = ["backups", "volume"].map(|name| dir.path().join(name));
    let schedule = Schedule { every: Duration::from_secs(3_600), keep: 9 };
    let open = || Scheduler::new(client([node.grpc]), Target::Directory(root.clone()), None, schedule);
    let scheduler = open().expect("locks");
    with_file_threads(scheduler.once(&|_| {})).await.expect("backs up");

    fs::rename(&root, &volume).expect("renames");
    assert!(matches!(with_file_threads(scheduler.once(&|_| {})).await, Err(TargetError::Gone(_))));
    fs::create_dir(&root).expect("the scheduler has not created it anew");
    assert!(
        matches!(with_file_threads(scheduler.once(&|_| {})).await, Err(gone @ TargetError::Gone(_)) if !gone.is_final())
    );

    // A volume that is mounted again has the same files, but no longer the lock.
    andante_testkit::cluster::copy_dir(&volume, &root);
    with_file_threads(scheduler.once(&|_| {})).await.expect("backs up");
    assert!(matches!(open(), Err(TargetError::Busy(_))));
    assert_eq!(backup::list(&Target::Directory(root.clone())).await.expect("lists").len(), 2);
    node.stop().await;
}
