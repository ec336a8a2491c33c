//! The journals of owners, through the API.

use andante_api::v1::{self, CampaignSpec, FeedRowKind, OwnerTerms, Role};
use andante_base::{
    owners::{self, has_accounts},
    records::{OwnerRecord, Payment},
    rpc::Method,
};
use andante_client::{Client, ClientConfig};
use andante_testkit::{
    served::{Served, TIMEOUT, spec},
    trio::{Trio, streamed},
};
use andante_virtual_time::caller_env;
use futures::future::join_all;
use prost::Message as _;
use tokio::time::{Duration, Instant, sleep};

use super::{Caller, opt_ins::change, terms::guarded};

fn connect(address: impl ToString) -> Client {
    Client::connect(caller_env(), ClientConfig::new([address.to_string()])).expect("a client")
}

fn limit(owner: &str, micros: i64) -> v1::SetTermsRequest {
    let terms = Some(OwnerTerms { credit_limit_micros: Some(micros), ..OwnerTerms::default() });
    v1::SetTermsRequest { owner: owner.into(), terms, ..Default::default() }
}

fn payment(owner: &str, reference: usize) -> v1::RecordPaymentRequest {
    v1::RecordPaymentRequest {
        owner: owner.into(),
        amount_micros: 10,
        reference: reference.to_string(),
        corrects: false,
    }
}

#[tokio::test(start_paused = true)]
async fn a_label_reads_its_journal_in_pages_without_the_reasons_of_the_seller() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let seller = operator.with_token(Role::Seller, &[]).await.expect("creates");
    seller.call::<_, ()>(Method::SetTerms, limit("label", 5)).await.expect("sets");
    let label = operator.with_token(Role::Reader, &["label"]).await.expect("creates");
    seller.call::<_, ()>(Method::RecordPayment, payment("label", 1)).await.expect("pays");
    for _ in 0..2 {
        let suspension = v1::SetSuspensionRequest { owner: "label".into(), suspended: true, reason: "overdue".into() };
        seller.call::<_, ()>(Method::SetSuspension, suspension).await.expect("suspends");
    }
    for (caller, reason) in [(&seller, "overdue"), (&label, "")] {
        let mut request = v1::ListJournalRequest { owner: "label".into(), page_size: 2, page_token: String::new() };
        let first: v1::ListJournalResponse = caller.call(Method::ListJournal, request.clone()).await.expect("lists");
        request.page_token = first.next_page_token;
        let second: v1::ListJournalResponse = caller.call(Method::ListJournal, request).await.expect("lists");
        let entries = first.entries.iter().chain(&second.entries);
        let shown: Vec<_> =
            entries.map(|entry| (&*entry.event, &*entry.author, &*entry.reason, entry.balance_micros)).collect();
        assert_eq!(
            shown,
            [("terms", "label", "", 0), ("payment", "label", "", -10), ("suspended", "label", reason, -10)]
        );
        assert_eq!(second.next_page_token, "");
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_does_not_know_the_credit_term_cannot_remove_it() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    client.set_terms(limit("", 7)).await.expect("sets");
    client.set_terms(limit("label", 5)).await.expect("sets");
    for (owner, terms, micros) in
        [("label", Some(OwnerTerms::default()), 5), ("label", None, 5), ("", Some(OwnerTerms::default()), 7)]
    {
        let set = client.set_terms(v1::SetTermsRequest { owner: owner.into(), terms, ..Default::default() }).await;
        assert_eq!(set.expect("sets").owner.and_then(|owner| owner.credit_limit_micros), Some(micros));
    }
    let defaults = client.list_journal(v1::ListJournalRequest::default()).await.expect("lists").entries;
    assert_eq!(defaults.iter().map(|entry| &*entry.event).collect::<Vec<_>>(), ["terms"]);
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_feed_has_entries_rights_and_blocks_and_none_of_them_bills() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    client
        .create_feed_reader(&v1::CreateFeedReaderRequest { name: "audit".into(), ..Default::default() })
        .await
        .expect("creates");
    client.record_payment(payment("label", 31)).await.expect("pays");
    let charge =
        v1::BookAdjustmentRequest { id: "note".into(), owner: "label".into(), amount_micros: 4, reason: "r".into() };
    client.book_adjustment(charge).await.expect("books");
    for owner in ["label", "label", "buyer"] {
        let tracks = vec![v1::TrackUpdate { track_id: "song".into(), owner: Some(owner.into()), ..Default::default() }];
        client.put_tracks(v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
    }
    let block = v1::BlockTrackRequest { track_id: "hit".into(), reason: "r".into(), ..Default::default() };
    let unknown = served.campaign().block_track(block.clone()).await.expect_err("the register lacks the track");
    assert_eq!(unknown.code(), tonic::Code::NotFound);
    served.campaign().block_track(v1::BlockTrackRequest { force: true, ..block }).await.expect("blocks");
    let mut rows = Vec::new();
    let mut feed = v1::feed_service_client::FeedServiceClient::new(served.channel.clone());
    let read = feed.read_feed(v1::ReadFeedRequest { reader: "audit".into(), ..Default::default() }).await;
    let mut pages = read.expect("reads").into_inner();
    while let Some(page) = pages.message().await.expect("reads") {
        rows.extend(
            page.rows.into_iter().map(|row| (row.kind(), row.event, row.entry_id + &row.track_id, row.amount_micros)),
        );
    }
    rows.sort();
    let expected = [
        (FeedRowKind::Adjustment, "", "note", 4),
        (FeedRowKind::Account, "payment", "31", 0),
        (FeedRowKind::Rights, "blocked", "hit", 0),
        (FeedRowKind::Rights, "updated", "song", 0),
    ];
    assert_eq!(rows, expected.map(|(kind, event, id, micros)| (kind, event.to_owned(), id.to_owned(), micros)));
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn payments_on_all_nodes_count_once_and_every_node_obeys_and_lists_them_at_once() {
    let trio = Trio::start(3).await;
    let apis = join_all((0..3).map(|node| trio.serve(node))).await;
    let clients: Vec<Client> = apis.iter().map(|api| connect(api.addr)).collect();
    let owners = ["a", "b", "c", "d", "e"];
    clients[0].set_terms(limit("a", 1)).await.expect("sets");
    trio.until("all nodes know that there are accounts", |trio| {
        (0..3).all(|node| has_accounts(&trio.node(node).host().directory().borrow()))
    })
    .await;
    for (number, owner) in owners.into_iter().enumerate() {
        clients[number % 3].set_terms(limit(owner, 0)).await.expect("sets");
        let spec = Some(CampaignSpec { owner: owner.into(), ..spec(owner) });
        let created =
            clients[(number + 1) % 3].create_campaign(v1::CreateCampaignRequest { request_id: String::new(), spec });
        assert!(created.await.is_err_and(|error| error.to_string().contains("credit limit")));
    }
    let paid = join_all((0..12).map(|number| clients[number % 3].record_payment(payment("a", number / 3)))).await;
    assert!(paid.iter().all(Result::is_ok), "{paid:?}");
    let mut listed = Vec::new();
    let mut page_token = String::new();
    for client in &clients {
        let page = client
            .list_owners(v1::ListOwnersRequest { page_size: 2, page_token, ..Default::default() })
            .await
            .expect("lists");
        listed.extend(page.owners.into_iter().map(|owner| (owner.name, owner.paid_micros)));
        page_token = page.next_page_token;
    }
    assert_eq!(listed, owners.map(|owner| (owner.to_owned(), if owner == "a" { 40 } else { 0 })));
    assert_eq!(page_token, "");
}

#[tokio::test(start_paused = true)]
async fn a_checklist_shows_a_label_the_traffic_of_its_own_tracks_only() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.trusted_label(&["label"]).await;
    label.create(spec("a")).await;
    for (owner, is_hidden) in [("label", false), ("rival", true)] {
        let tracks =
            vec![v1::TrackUpdate { track_id: "track-a".into(), owner: Some(owner.into()), ..Default::default() }];
        operator.call::<_, ()>(Method::PutTracks, v1::PutTracksRequest { tracks, dry_run: false }).await.expect("puts");
        for (caller, expected) in [(&operator, false), (&label, is_hidden)] {
            let request = v1::ExplainCampaignRequest { name: "a".into() };
            let seen = caller.sees::<v1::ExplainCampaignResponse>(Method::ExplainCampaign, request).await;
            assert_eq!(seen.contains("figures are hidden"), expected, "{seen}");
        }
    }
    served.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_ended_campaign_holds_credit_only_for_its_unreported_placements() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    client.set_terms(limit("label", 0)).await.expect("sets");
    client
        .record_payment(v1::RecordPaymentRequest { amount_micros: 1_000_000_000, ..payment("label", 1) })
        .await
        .expect("pays");
    let late_window_ms = Some(7 * 86_400_000);
    served
        .create(CampaignSpec { budget_micros: 1_000_000_000, price_micros: 20_000, late_window_ms, ..spec("a") })
        .await;
    let placements = join_all((0..4).map(|_| served.place("track-a"))).await;
    for placement in &placements[..3] {
        client.report(streamed(&placement.token).events).await.expect("reports");
    }
    let sum = async || {
        sleep(Duration::from_secs(30)).await;
        let owner = client.get_owner(v1::GetOwnerRequest { owner: "label".into(), with_usage: true }).await;
        let usage = owner.expect("reads").usage.expect("is set");
        (usage.uninvoiced_micros, usage.open_budgets_micros, usage.free_credit_micros())
    };
    assert_eq!(sum().await, (60_000, 999_940_000, 0));
    client.end_campaign(v1::EndCampaignRequest { name: "a".into(), ..Default::default() }).await.expect("ends");
    assert_eq!(sum().await, (60_000, 20_000, 999_920_000));
    client.report(andante_testkit::trio::not_used(&placements[3].token).events).await.expect("reports");
    assert_eq!(sum().await, (60_000, 0, 999_940_000));
    served.create(CampaignSpec { budget_micros: 999_940_000, ..spec("b") }).await;
}

#[tokio::test(start_paused = true)]
async fn changes_that_leave_a_campaign_uncovered_warn_and_a_repeat_says_what_stands() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    served.create(spec("a")).await;
    assert!(client.record_payment(payment("label", 1)).await.expect("pays").warnings.is_empty());
    let warnings = client.set_terms(limit("", 0)).await.expect("sets").warnings;
    assert!(warnings.len() == 2 && warnings[0].ends_with("such as a"), "{warnings:?}");
    assert!(client.set_terms(limit("label", 99_999_990)).await.expect("sets").warnings.is_empty());
    let cancellation = v1::RecordPaymentRequest { amount_micros: 0, corrects: true, ..payment("label", 1) };
    assert_eq!(client.record_payment(cancellation).await.expect("cancels").warnings.len(), 1);
    let repeated = client.record_payment(payment("label", 1)).await.expect("is a repeat").warnings;
    assert!(repeated.concat().contains("cancelled"), "{repeated:?}");
    let charge =
        v1::BookAdjustmentRequest { id: "a".into(), owner: "label".into(), amount_micros: 4, reason: "r".into() };
    assert_eq!(client.book_adjustment(charge).await.expect("books").warnings.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_owner_warns_if_the_former_owners_placements_exceed_its_credit() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    for (name, limit_micros, warns) in [("covered", 100_000_000, false), ("short", 999, true)] {
        served.create(CampaignSpec { owner: name.into(), ..spec(name) }).await;
        served.place(&format!("track-{name}")).await;
        client.set_terms(limit(name, limit_micros)).await.expect("sets");
        let transfer = v1::UpdateCampaignRequest {
            spec: Some(CampaignSpec { name: name.into(), owner: "buyer".into(), ..Default::default() }),
            update_mask: Some(prost_types::FieldMask { paths: vec!["owner".into()] }),
            ..Default::default()
        };
        let warnings = client.update_campaign(transfer).await.expect("transfers").warnings;
        assert_eq!(warnings.concat().contains("beyond its credit"), warns, "{name}: {warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_register_says_which_campaigns_and_opt_ins_it_stops() {
    let served = guarded().await;
    let operator = Caller::operator(&served);
    operator.limit_listener_cost().await;
    operator.create(spec("a")).await;
    operator.create(CampaignSpec { name: "ended".into(), ..spec("a") }).await;
    let end = v1::EndCampaignRequest { name: "ended".into(), ..Default::default() };
    operator.call::<_, ()>(Method::EndCampaign, end).await.expect("ends");
    operator.select(&change(v1::SelectionAction::Add, "label"), "song/x").await.expect("selects");
    let later = v1::SelectionChange { from_next_month: true, ..change(v1::SelectionAction::Add, "label") };
    operator.select(&later, "next/x new/y").await.expect("selects");
    for (owner, dry_run, expected) in [
        ("label", true, ""),
        ("Label Ltd", true, ":song,next,new a:track-a"),
        ("Label Ltd", false, ":song,next,new a:track-a"),
    ] {
        let track = |id: &str| v1::TrackUpdate {
            track_id: id.into(),
            owner: Some(owner.into()),
            ineligible_reason: (id == "track-a" && owner != "label").then(|| "disputed".into()),
            ..Default::default()
        };
        let request =
            v1::PutTracksRequest { tracks: ["song", "next", "new", "track-a", "other"].map(track).into(), dry_run };
        let put: v1::PutTracksResponse = operator.call(Method::PutTracks, request).await.expect("puts");
        let stopped = put.stopped.iter().map(|it| format!("{}:{}", it.campaign, it.examples.join(",")));
        assert_eq!(Vec::from_iter(stopped).join(" "), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_migrated_offset_stays_until_it_is_cleared() {
    let served = Served::start().await;
    let client = connect(served.grpc);
    // In an older release, a limit below the payments has replaced them.
    let payments = vec![Payment { reference: 1, micros: 30 }];
    let old = OwnerRecord { name: "label".into(), credit_limit_micros: Some(10), payments, ..OwnerRecord::default() };
    owners::restore(served.node.host(), &[old.encode_to_vec()], Instant::now() + TIMEOUT).await.expect("stores");
    let offset_and_credit = async || {
        let request = v1::GetOwnerRequest { owner: "label".into(), with_usage: true };
        let usage = client.get_owner(request).await.expect("reads").usage.expect("was asked for");
        (usage.offset_micros, usage.free_credit_micros)
    };
    client.set_terms(limit("label", 20)).await.expect("sets");
    assert_eq!(offset_and_credit().await, (30, Some(20)));
    let clear = v1::SetTermsRequest { clear_offset: true, ..limit("label", 20) };
    client.set_terms(v1::SetTermsRequest { dry_run: true, ..clear.clone() }).await.expect("checks");
    assert_eq!(offset_and_credit().await, (30, Some(20)));
    for _ in 0..2 {
        client.set_terms(clear.clone()).await.expect("clears");
        assert_eq!(offset_and_credit().await, (0, Some(50)));
    }
    drop(client);
    served.stop().await;
}
