//! Creates, reads, lists and changes campaigns.
//!
//! Every function hides the campaigns that the caller's token is not bound to. The book checks that again for each write.

mod content;

use andante_api::{settings, v1};
use andante_base::{owners, work::checkpoint};
use andante_campaign::{
    proto::{self, Caller, Content, Operation, Refusal},
    request::Asked,
    version::Version,
};
use andante_macros::boxed;
use andante_rules::{mask, spec, validate};
use tokio::time::Instant;

use super::{
    admission::{Admission, Draft, Edit, Verdict},
    changes, opt_in,
    owner::cover,
    page, shown,
};
use crate::{CampaignView, ListFilter, ListQuery, Management, WriteError, error::ApiError};

/// Tries of an update without an etag while other changes interfere.
const UPDATE_TRIES: u32 = 5;

/// Creates a campaign.
#[boxed]
pub async fn create(
    management: &Management,
    request: &v1::CreateCampaignRequest,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::CreateCampaignResponse, ApiError> {
    let wire = validate::create(request).map_err(ApiError::Invalid)?;
    let admission = Admission::new(management, caller);
    let Verdict { spec, admitted, warnings, track_warnings } =
        Box::pin(admission.prepare(Draft::new(wire), deadline)).await?.verdict?;
    let spec = &spec;
    let warnings = [warnings, track_warnings].concat();
    let asked = Asked { id: &request.request_id, content: Some(content::of(wire, None)), caller: Some(caller) };
    let create = |stamp| async move {
        let caller = Caller { stamp, ..caller.clone() };
        management.campaigns.create(Asked { caller: Some(&caller), ..asked }, spec.clone(), deadline).await
    };
    let admitted = match admitted {
        Ok(()) => match admission.book(admission.booking(None, spec), deadline, create).await {
            Err(error @ WriteError::Limited { .. }) => Err(error.into()),
            created => Ok(created?),
        },
        Err(refusal) => Err(refusal),
    };
    let view = match admitted {
        Ok(view) => view,
        // This request may have been applied when it still fitted.
        Err(refusal) => {
            let applied = management.campaigns.applied_before(asked, Operation::Create, &spec.name, deadline).await?;
            let Some(view) = applied else {
                // A name that is taken is the more useful reason.
                return match management.campaigns.find(&spec.name, deadline).await?.seen_by(caller).campaign {
                    Some(other) => {
                        Err(WriteError::refused(Refusal::AlreadyExists, "a campaign of this name exists", &other)
                            .into())
                    }
                    None => Err(refusal),
                };
            };
            view
        }
    };
    Ok(v1::CreateCampaignResponse { campaign: Some(shown(management, &view)), warnings })
}

/// Reads a campaign, or the deleted one of its name.
#[boxed]
pub async fn get(
    management: &Management,
    request: &v1::GetCampaignRequest,
    caller: &Caller,
    deadline: Instant,
) -> Result<v1::GetCampaignResponse, ApiError> {
    let v1::GetCampaignRequest { name, deleted } = request;
    validate::name(name).map_err(ApiError::Invalid)?;
    let found = management.campaigns.find(name, deadline).await?.seen_by(caller);
    let view = if *deleted {
        found.deleted.ok_or_else(|| ApiError::NoSuchSubject(format!("deleted campaign {name:?}")))?
    } else {
        found.campaign.ok_or_else(|| missing(name, found.deleted.as_ref()))?
    };
    Ok(v1::GetCampaignResponse { campaign: Some(shown(management, &view)) })
}

/// Reads a page of campaigns.
#[boxed]
pub async fn list(
    management: &Management,
    request: &v1::ListCampaignsRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ListCampaignsResponse, ApiError> {
    let limit = validate::list(request).map_err(ApiError::Invalid)?;
    let now_ms = management.agreed_ms();
    let order = match request.order() {
        v1::CampaignOrder::Unspecified => v1::CampaignOrder::Name,
        order => order,
    };
    let v1::ListCampaignsRequest { descending, with_totals, .. } = *request;
    let is_ranked = order != v1::CampaignOrder::Name || descending;
    let (after, ranked_ms) = page::start(request, is_ranked.then_some(now_ms))?;
    // A list that began by name stays by name.
    let (order, descending) = ranked_ms.map_or((v1::CampaignOrder::Name, false), |_| (order, descending));
    let filter = filter(request, caller);
    let may_miss_shards = request.allow_missing_shards;
    let ranked_at_ms = ranked_ms.or(with_totals.then_some(now_ms));
    let query = ListQuery {
        filter,
        after,
        limit,
        ranked_at_ms,
        order,
        descending,
        with_totals,
        may_miss_shards,
        ledgers_only: false,
    };
    let listed = management.campaigns.list(&query, deadline).await?;
    let mut campaigns = Vec::with_capacity(listed.views.len());
    for view in listed.views {
        checkpoint().await;
        campaigns.push(shown(management, &view));
    }
    Ok(v1::ListCampaignsResponse {
        campaigns,
        next_page_token: listed.next.map_or(String::new(), |last| page::next(request, &last, ranked_ms)),
        order: order.into(),
        total: ranked_at_ms.map(|_| listed.total),
        missing_shards: listed.missing.iter().map(|shard| shard.0).collect(),
        totals: with_totals.then_some(listed.totals),
        descending,
    })
}

/// Checks every condition for a campaign's delivery.
#[boxed]
pub async fn explain(
    management: &Management,
    name: &str,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ExplainCampaignResponse, ApiError> {
    validate::name(name).map_err(ApiError::Invalid)?;
    // The owner is checked first, so that no checklist is computed for another owner's campaign.
    let found = management.campaigns.find(name, deadline).await?.seen_by(&caller);
    let version = found.campaign.as_ref().map(|view| view.campaign.incarnation);
    let checklist = match &found.campaign {
        Some(_) => management.diagnoses.checklist(name, deadline).await?,
        None => None,
    };
    // The campaign may have been deleted or given to another owner meanwhile.
    let found = management.campaigns.find(name, deadline).await?.seen_by(&caller);
    let current = found.campaign.filter(|view| Some(view.campaign.incarnation) == version);
    let spec = current.as_ref().and_then(|view| view.campaign.spec.as_ref());
    let (mut checklist, spec) = checklist.zip(spec).ok_or_else(|| missing(name, found.deleted.as_ref()))?;
    if !caller.owners.is_empty() {
        checklist.actor = None;
        // The leader's finding has the operator's reason for a block.
        let restrictions = current.as_ref().map_or(&[][..], |view| &view.campaign.restrictions);
        let own = management.diagnoses.check_blocks(spec, restrictions, false);
        let blocks = checklist.checks.iter_mut().find(|check| check.condition == own.condition);
        blocks
            .into_iter()
            .for_each(|check| (check.finding, check.stops_tracks) = (own.finding.clone(), own.stops_tracks));
        let ids: Vec<&str> = spec.tracks.iter().map(String::as_str).collect();
        // A checklist is needed most during an outage, so it does not wait long for the register.
        let until = crate::shard_client::part_of(deadline).min(Instant::now() + crate::OPTIONAL_WAIT);
        let lookup = Box::pin(management.register.look_up_ids(&ids, until)).await;
        if !lookup.is_ok_and(|lookup| ids.iter().all(|id| lookup.shows_traffic(&caller.owners, id))) {
            hide_traffic(&mut checklist);
        }
    }
    Ok(checklist)
}

/// Removes the figures from which a label could tell how often its campaign's tracks are requested.
fn hide_traffic(checklist: &mut v1::ExplainCampaignResponse) {
    let is_about_traffic = |check: &&mut v1::DeliveryCheck| check.condition() >= v1::DeliveryCondition::TracksRequested;
    for check in checklist.checks.iter_mut().filter(is_about_traffic).filter(|check| !check.finding.is_empty()) {
        check.finding =
            "The figures are hidden, because the track register does not confirm that all its tracks are yours.".into();
    }
    checklist.projected_micros = checklist.settled_micros;
    checklist.projection = checklist.projection.take().map(|_| v1::Projection::default());
}

/// Pauses, resumes, ends or deletes a campaign. The result is `None` if it is gone.
#[boxed]
pub async fn set_state(
    management: &Management,
    name: &str,
    state: proto::State,
    expected: Version,
    request_id: &str,
    mut caller: Caller,
    deadline: Instant,
) -> Result<Option<v1::Campaign>, ApiError> {
    if matches!(state, proto::State::Active | proto::State::Deleting) {
        let admission = Admission::new(management, &caller);
        if state == proto::State::Active {
            Box::pin(admission.check_resume(name, deadline)).await?;
        }
        for owner in &caller.owners {
            admission.catch_up(owner, deadline).await?;
        }
        let under_terms = caller.owners.iter().filter(|owner| admission.terms(owner).is_some());
        caller.owners_under_terms = under_terms.cloned().collect();
    }
    // The hash tells a retry from another request with the same id. It only has to say whether the change is forced.
    let content = Content { hash: caller.accepted_loss_micros.is_some().into(), ..Content::default() };
    let asked = Asked { id: request_id, content: Some(content), caller: Some(&caller) };
    let view = management.campaigns.set_state(asked, name, state, expected, deadline).await?;
    let opt_in_part = view.as_ref().and_then(|view| view.campaign.spec.as_ref()).filter(|spec| spec.opt_in.is_some());
    if let Some(spec) = opt_in_part.filter(|_| state == proto::State::Paused) {
        // The campaign is paused, so a failure must not say that nothing changed.
        opt_in::change::follow_pause(management, &caller, &spec.owner, deadline)
            .await
            .map_err(|_| WriteError::Unknown)?;
    }
    Ok(view.as_ref().map(|view| shown(management, view)))
}

/// A campaign as it stands now.
fn shown(management: &Management, view: &CampaignView) -> v1::Campaign {
    shown::campaign(view, management.agreed_ms())
}

/// The error where there is no campaign of this name, but maybe one that was `deleted`.
pub fn missing(name: &str, deleted: Option<&CampaignView>) -> ApiError {
    match deleted {
        Some(view) => ApiError::Deleted(name.to_owned(), view.campaign.deleted_ms),
        None => ApiError::NotFound(name.to_owned()),
    }
}

fn filter(request: &v1::ListCampaignsRequest, caller: Caller) -> ListFilter {
    let label = match request.label.split_once('=') {
        Some((key, value)) => Some((key.to_owned(), Some(value.to_owned()))),
        None if request.label.is_empty() => None,
        None => Some((request.label.clone(), None)),
    };
    let mut spellings = owners::spellings(&request.owner);
    spellings.retain(|owner| caller.covers(owner));
    let (owner, owners) = match &spellings[..] {
        [] => (request.owner.clone(), caller.owners),
        [only] => (only.clone(), caller.owners),
        _ => (String::new(), spellings),
    };
    ListFilter {
        owner: Some(owner).filter(|owner| !owner.is_empty()),
        label,
        state: shown::state_from_wire(request.state()),
        owners,
        any_spelling: false,
        with_opt_ins: request.with_opt_ins,
        needs_attention: request.needs_attention,
        track: Some(request.track_id.clone()).filter(|track| !track.is_empty()),
        search: Some(request.search.to_lowercase()).filter(|search| !search.is_empty()),
        phase: Some(request.phase()).filter(|phase| *phase != v1::CampaignPhase::Unspecified),
    }
}

/// Reads, merges and writes. Without an etag the update applies to whatever version there is, so that a concurrent
/// change only means another try.
#[boxed]
pub async fn update(
    management: &Management,
    request: &v1::UpdateCampaignRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::UpdateCampaignResponse, ApiError> {
    let (new, expected) = validate::update(request).map_err(ApiError::Invalid)?;
    let paths = mask::campaign_paths(request.update_mask.as_ref()).map_err(ApiError::Invalid)?;
    let asked = Asked { id: &request.request_id, content: Some(content::of(new, Some(paths))), caller: Some(&caller) };
    let admission = Admission::in_batch(management, &caller, &request.batch_id);
    let applied_before = || management.campaigns.applied_before(asked, Operation::Update, &new.name, deadline);
    let mut tries = 0;
    loop {
        tries += 1;
        let found = management.campaigns.find(&new.name, deadline).await?.seen_by(&caller);
        if found.campaign.is_some() {
            changes::check_not_deleted(request.base.as_ref(), &found, &caller)?;
        }
        let Some(view) = found.campaign else {
            return match applied_before().await? {
                Some(view) => Ok(repeated(management, &view)),
                None => Err(missing(&new.name, found.deleted.as_ref())),
            };
        };
        // Every campaign in the book has settings.
        let old = view.campaign.spec.as_ref().ok_or(ApiError::Internal)?;
        let old_wire = spec::to_wire(old);
        let given = &mask::merge(old_wire.clone(), new, paths);
        let draft = Draft { given, current: Some(&view.campaign), base: request.base.as_ref(), lookup: None };
        let Edit { given, merged, verdict } = Box::pin(admission.prepare(draft, deadline)).await?;
        let Verdict { spec, admitted, mut warnings, track_warnings } = verdict?;
        warnings.extend(track_warnings);
        warnings.extend(mask::changes(&given, &merged).iter().filter_map(|kept| {
            let title = settings::named(&kept.field)?.title();
            Some(format!("the {title} changed after the file was exported, and the newer value stays"))
        }));
        let changes = mask::changes(&old_wire, &merged);
        let caller = Caller { changes: mask::logged(&old_wire, &merged), ..caller.clone() };
        let read = Version::of(&view.campaign);
        // A repeated request gets its earlier answer, even if its etag is stale by now or it would no longer be admitted.
        let is_known_id = view.campaign.requests.iter().any(|applied| applied.id == request.request_id);
        if (is_known_id || !expected.admits(read))
            && let Some(view) = applied_before().await?
        {
            return Ok(repeated(management, &view));
        }
        if !expected.admits(read) {
            return Err(WriteError::refused(Refusal::StaleRevision, "the etag is stale", &view).into());
        }
        admitted?;
        let booking = admission.booking(Some(&view.campaign), &spec);
        let caller = &caller;
        let spec = &spec;
        let update = |stamp| async move {
            let caller = Caller { stamp, ..caller.clone() };
            management.campaigns.update(Asked { caller: Some(&caller), ..asked }, spec.clone(), read, deadline).await
        };
        match admission.book(booking, deadline, update).await {
            Ok((view, true)) => return Ok(repeated(management, &view)),
            Ok((updated, false)) => {
                warnings.extend(cover::of_former_owner(management, &view.campaign, spec, deadline).await);
                return Ok(v1::UpdateCampaignResponse {
                    campaign: Some(shown(management, &updated)),
                    warnings,
                    changes,
                });
            }
            Err(WriteError::Refused { refusal: Refusal::StaleRevision, .. })
                if expected == Version::ANY && tries < UPDATE_TRIES => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// The answer to an update that was applied before.
fn repeated(management: &Management, view: &CampaignView) -> v1::UpdateCampaignResponse {
    let warning = "a request with this id was already applied, so nothing was changed this time";
    v1::UpdateCampaignResponse {
        campaign: Some(shown(management, view)),
        warnings: vec![warning.into()],
        changes: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(request: &v1::ListCampaignsRequest) -> ListFilter {
        super::filter(request, Caller::default())
    }

    #[test]
    fn an_empty_filter_lists_all() {
        let all = filter(&v1::ListCampaignsRequest::default());
        assert!(all.owner.is_none() && all.label.is_none() && all.state.is_none());
    }

    #[test]
    fn filters_are_read() {
        let request = |label: &str| v1::ListCampaignsRequest {
            owner: "o".into(),
            label: label.into(),
            state: v1::CampaignState::Ended as i32,
            ..Default::default()
        };
        let key = filter(&request("genre"));
        assert_eq!((key.owner.as_deref(), key.state), (Some("o"), Some(proto::State::Ended)));
        assert_eq!(key.label, Some(("genre".into(), None)));
        assert_eq!(filter(&request("genre=jazz")).label, Some(("genre".into(), Some("jazz".into()))));
        assert_eq!(filter(&request("genre=")).label, Some(("genre".into(), Some(String::new()))));
    }

    #[test]
    fn new_settings_are_complete_or_every_bad_field_is_named() {
        let wire = v1::CampaignSpec { name: "A".into(), end_ms: 5, budget_micros: 1, ..Default::default() };
        let bad = andante_rules::review::review_new(&wire, 10).unwrap_err();
        let fields: Vec<&str> = bad.iter().map(|v| v.field.as_str()).collect();
        for field in ["spec.name", "spec.owner", "spec.track_ids", "spec.end_ms", "spec.price_micros"] {
            assert!(fields.contains(&field), "{field} in {fields:?}");
        }
    }
}
