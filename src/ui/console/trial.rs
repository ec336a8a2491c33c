//! The page on which integrators try a request and see what each campaign decides.
//!
//! The request goes to GetScores. It reserves no money, and pacing learns nothing from its
//! made-up relevances. The form is posted, so that a listener's id does not get into an address.

use andante_api::v1::{
    BuildSlateRequest, CampaignDecision, CampaignSpec, DecisionReason, GetScoresRequest, GetScoresResponse, Role,
};
use andante_formats::value;
use andante_ui_shared::{
    failure::Failure,
    look::counted,
    score::{self, omitted_decisions, why_missing},
    typed,
    wording::{Wording, field_of},
};
use askama::Template;
use axum::routing::get;
use serde_json::json;

use super::{
    Routes,
    editing::{
        campaign_link,
        command::option,
        control::{Control, Errors, Input},
        require,
    },
    fields::{Fields, link},
    text,
    visit::{Answer, Section, Visit},
};

/// Each input with its field in the API, its label and its hint. Its name is its option of `andante score`.
const INPUTS: [(&str, &str, &str, &str); 6] = [
    ("listener", "listener_id", "Listener", "Any id will do. A real one also shows frequency caps."),
    ("market", "market", "Market", "The listener's country, such as SE."),
    ("surface", "surface", "Surface", "Such as radio, autoplay or mix."),
    ("model", "model", "Model", "Only if your ranker names one."),
    ("slate-length", "slate_length", "Slate length", "How many of the candidates your ranker plays. "),
    (
        "candidate",
        "candidates",
        "Candidates",
        "Up to 500 tracks with their relevances, one on each line, such as nl-01:0.9",
    ),
];
/// The most campaigns that are shown for one candidate, and for all of them. The JSON has every decision.
const PER_CANDIDATE_MAX: usize = 50;
const DECISIONS_MAX: usize = 2_000;
/// The most tracks in a link to the form, which keeps its address short.
const LINKED_TRACKS_MAX: usize = 5;

#[derive(Template)]
#[template(path = "editing/trial.html")]
struct Page {
    errors: Errors,
    controls: Vec<Control>,
    result: Option<Scored>,
}

struct Scored {
    summary: String,
    missing: Vec<String>,
    tracks: Vec<Track>,
    /// The candidates that no campaign contains.
    others: Vec<String>,
    command: String,
}

/// A candidate that campaigns contain.
struct Track {
    id: String,
    relevance: f64,
    score: f64,
    is_protected: bool,
    /// Which campaign would promote it. It is empty if none would.
    winner: String,
    rows: Vec<Row>,
    unlisted: usize,
}

struct Row {
    campaign: String,
    /// It is empty if the visitor may not read campaigns.
    link: String,
    score: f64,
    price: String,
    needed: String,
    why: String,
}

pub(super) fn routes() -> Routes {
    Routes::new().route("/try", get(ask).post(try_request))
}

/// A link to the form, filled in with a request that this campaign targets.
pub(super) fn link_for(spec: &CampaignSpec) -> String {
    let own = spec.track_ids.iter().take(LINKED_TRACKS_MAX).map(|id| format!("{id}:0.9"));
    let candidates: Vec<String> = own.chain(["another-track:1".to_owned()]).collect();
    let market = spec.markets.first().map_or("US", String::as_str);
    let surface = spec.surfaces.first();
    let surface = surface.map_or("", String::as_str);
    link(
        "/try",
        &[("market", market), ("surface", surface), ("slate-length", "1"), ("candidate", &candidates.join("\n"))],
    )
}

async fn ask(visit: Visit) -> Answer {
    require(&visit, Role::Score)?;
    let listener_id = "test-listener";
    let surface = Some(visit.query.get("surface")).filter(|surface| !surface.is_empty()).unwrap_or(score::SURFACE);
    let form = visit.query.with("listener", listener_id).with("surface", surface);
    let data = json!({"listener_id": listener_id, "surface": surface});
    Ok(visit.show(Section::Trial, "Try a request", &page(&form, Errors::default(), None), &data))
}

async fn try_request(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Score)?;
    let errors = match request_of(&form) {
        Ok(request) => match visit.client.get_scores(&explained(&request)).await.map_err(Failure::from) {
            Ok(response) => {
                let mut scored = scored(&request, &response, &visit.info.currency, visit.may(Role::Reader));
                let ids = request.candidates.iter().map(|candidate| candidate.track_id.clone()).collect();
                let titles = Box::pin(andante_ui_shared::titles::Titles::read(&visit.client, ids)).await;
                let shown = scored.tracks.iter_mut().map(|track| &mut track.id).chain(&mut scored.others);
                shown.for_each(|id| *id = titles.show(id));
                let page = page(&form, Errors::default(), Some(scored));
                return Ok(visit.show(Section::Trial, "Try a request", &page, &response));
            }
            Err(failure) if visit.query.wants_json() => return Err(failure.into()),
            Err(failure) => errors_of(&failure),
        },
        Err(errors) if visit.query.wants_json() => return Err(errors.into_failure().into()),
        Err(errors) => errors,
    };
    Ok(visit.show(Section::Trial, "Try a request", &page(&form, errors, None), &()))
}

fn explained(request: &BuildSlateRequest) -> GetScoresRequest {
    GetScoresRequest { slate: Some(request.clone()), explain: true }
}

fn request_of(form: &Fields) -> Result<BuildSlateRequest, Errors> {
    let wrong = |name: &'static str, text: String| {
        let mut errors = Errors::default();
        errors.add(name, &text);
        errors
    };
    let candidates =
        score::candidates(form.get("candidate")).map_err(|why| wrong("candidate", format!("Candidates: {why}")))?;
    let slate_length = match form.get("slate-length").trim() {
        "" => 0,
        text => typed::count(text).map_err(|why| wrong("slate-length", format!("Slate length: {why}")))?,
    };
    let [listener_id, market, surface, model] =
        ["listener", "market", "surface", "model"].map(|name| value::clean(form.get(name)));
    Ok(score::completed(BuildSlateRequest {
        listener_id,
        market,
        surface,
        model,
        candidates: candidates.0,
        slate_length,
        ..BuildSlateRequest::default()
    }))
}

fn errors_of(failure: &Failure) -> Errors {
    let wording = Wording::of_form(&INPUTS.map(|(_, field, label, _)| (field.to_owned(), label.to_owned())).to_vec());
    let mut errors = Errors::default();
    for (path, why) in failure.violations() {
        let input = INPUTS.iter().find(|(_, field, ..)| *field == field_of(path));
        errors.add(input.map_or("", |(name, ..)| name), &wording.violation(path, why));
    }
    if errors.is_empty() {
        errors.add("", &failure.to_string());
    }
    errors
}

fn page(form: &Fields, errors: Errors, result: Option<Scored>) -> Page {
    let control = |(name, _, label, hint): (&'static str, &str, &str, &'static str)| Control {
        name,
        label: label.to_owned(),
        hint,
        input: if name == "candidate" { Input::Lines } else { Input::Line },
        is_required: !matches!(name, "surface" | "model"),
        value: form.get(name).to_owned(),
        error: errors.of(name),
        ..Control::default()
    };
    let controls = INPUTS.map(control).to_vec();
    Page { errors, controls, result }
}

fn arguments(request: &BuildSlateRequest) -> Vec<String> {
    let candidates: Vec<String> =
        request.candidates.iter().map(|one| format!("{}:{}", one.track_id, one.relevance)).collect();
    let length = request.slate_length.to_string();
    let values =
        [&request.listener_id, &request.market, &request.surface, &request.model, &length, &candidates.join(",")];
    let filled = INPUTS.iter().zip(values).filter(|(_, value)| !value.is_empty());
    let options = filled.flat_map(|((name, ..), value)| option(name, value));
    ["score".to_owned()].into_iter().chain(options).chain(["--explain".to_owned()]).collect()
}

fn scored(request: &BuildSlateRequest, response: &GetScoresResponse, currency: &str, has_links: bool) -> Scored {
    let mut tracks = Vec::new();
    let mut others = Vec::new();
    let mut room = DECISIONS_MAX;
    for (position, candidate) in request.candidates.iter().enumerate() {
        let repeats = || request.candidates.iter().map(|other| other.track_id == candidate.track_id);
        if repeats().position(|is_same| is_same) != Some(position) {
            continue;
        }
        let mut decisions: Vec<&CampaignDecision> =
            response.decisions.iter().filter(|decision| decision.candidate as usize == position).collect();
        decisions.sort_by(|a, b| b.score.total_cmp(&a.score).then_with(|| a.campaign.cmp(&b.campaign)));
        if decisions.is_empty() {
            others.push(candidate.track_id.clone());
            continue;
        }
        let listed = decisions.len().min(PER_CANDIDATE_MAX).min(room.max(1));
        room = room.saturating_sub(listed);
        let same = request.candidates.iter().zip(repeats()).filter(|(_, is_same)| *is_same);
        tracks.push(Track {
            id: candidate.track_id.clone(),
            relevance: same.map(|(other, _)| other.relevance).fold(f64::MIN, f64::max),
            score: response.scores.get(position).copied().unwrap_or(0.0),
            is_protected: response.protected_candidates.contains(&(position as u32)),
            winner: winner(&decisions),
            rows: decisions[..listed].iter().map(|decision| row(decision, currency, has_links)).collect(),
            unlisted: decisions.len() - listed,
        });
    }
    let missing = response.coverage.iter().flat_map(|coverage| &coverage.missing);
    let missing =
        missing.map(|one| format!("The campaigns of shard {} are missing: {}.", one.shard, why_missing(one.reason())));
    let missing = missing.chain(omitted_decisions(response));
    let wanted = tracks.iter().filter(|track| track.score > 0.0).count();
    let all = tracks.len() + others.len();
    Scored {
        summary: format!("Campaigns want to promote {wanted} of {}", counted(all as u64, "candidate")),
        missing: missing.collect(),
        tracks,
        others,
        command: text::command(arguments(request)),
    }
}

fn winner(decisions: &[&CampaignDecision]) -> String {
    let won = decisions.iter().find(|decision| decision.reason() == DecisionReason::Promoted);
    won.map_or_else(String::new, |won| format!("The campaign {} would promote it.", won.campaign))
}

fn row(decision: &CampaignDecision, currency: &str, has_links: bool) -> Row {
    use DecisionReason::{Outbid, Pacing, Promoted, RelevanceFloor};
    let reason = decision.reason();
    let needed = decision.relevance_needed;
    let has_threshold = matches!(reason, Promoted | Outbid | Pacing | RelevanceFloor) && needed < f64::MAX;
    Row {
        campaign: decision.campaign.clone(),
        link: if has_links { campaign_link(&decision.campaign) } else { String::new() },
        score: decision.score,
        price: if decision.price_micros == 0 {
            "None".to_owned()
        } else {
            text::money(decision.price_micros, currency)
        },
        needed: if has_threshold { format!("{needed:.3}") } else { "–".to_owned() },
        why: text::sentence(&decision.detail),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn request(candidates: &str) -> BuildSlateRequest {
        let form = Fields::parse(b"listener=-anna+b&market=se&surface=&model=m%271&slate-length=2")
            .with("candidate", candidates);
        request_of(&form).unwrap()
    }

    fn decision(candidate: u32, campaign: &str, score: f64, price_micros: u64) -> CampaignDecision {
        CampaignDecision { candidate, campaign: campaign.into(), score, price_micros, ..Default::default() }
    }

    #[test]
    fn the_command_sends_the_same_request() {
        let request = request("-t1:0.9\r\nspotify:track:x : 1.125\r\nt3:1e-7");
        assert_eq!(request.slate_length, 2);
        let parsed =
            andante_cli::score_request(["andante".to_owned()].into_iter().chain(arguments(&request)).map(Into::into))
                .unwrap();
        assert!(parsed.explain);
        assert_eq!(BuildSlateRequest { request_id: request.request_id.clone(), ..parsed.slate.unwrap() }, request);
    }

    #[test]
    fn each_candidate_is_shown_once_with_its_strongest_campaign_first() {
        let decisions = vec![decision(0, "none", 0.0, 9), decision(0, "high", 0.8, 1), decision(3, "none", 0.0, 9)];
        let response = GetScoresResponse { scores: vec![0.8, 0.0, 0.8, 0.0], decisions, ..Default::default() };
        let scored = scored(&request("a:0.2,b:1,a:0.7,c:1"), &response, "", false);
        assert_eq!(
            (scored.summary.as_str(), scored.others.concat()),
            ("Campaigns want to promote 1 of 3 candidates", "b".into())
        );
        let [a, c] = &scored.tracks[..] else { panic!("two candidates have campaigns") };
        assert_eq!((a.relevance, a.rows[0].campaign.as_str(), a.rows.len(), c.winner.as_str()), (0.7, "high", 2, ""));
    }
}
