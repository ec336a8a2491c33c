//! Page tokens: opaque to callers, and valid only for the filter of their list.

use andante_api::v1;
use andante_campaign::{
    limits::{NAME_BYTES_MAX, TIME_MAX_MS},
    spec::is_name,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Position, error::ApiError};

/// The first byte of a token of a list by name. The filter's hash and the last name follow.
const BY_NAME: u8 = 1;
/// The first byte of a token of a ranked list. It has the time of the ranking and the last rank before the name.
const RANKED: u8 = 2;

/// The token for the page after the campaign `last`.
pub(crate) fn next(request: &v1::ListCampaignsRequest, last: &Position, ranked_at_ms: Option<u64>) -> String {
    let mut bytes = vec![if ranked_at_ms.is_some() { RANKED } else { BY_NAME }];
    bytes.extend(filter_hash(request).to_le_bytes());
    bytes.extend(ranked_at_ms.into_iter().flat_map(|at_ms| [at_ms, last.rank]).flat_map(u64::to_le_bytes));
    bytes.extend(last.name.as_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The position after which the requested page begins, and the time at which its list is ranked. `ranked_at_ms` is
/// that time for a list that begins now. A list that began by name stays by name.
pub(crate) fn start(
    request: &v1::ListCampaignsRequest,
    ranked_at_ms: Option<u64>,
) -> Result<(Position, Option<u64>), ApiError> {
    if request.page_token.is_empty() {
        return Ok((Position::default(), ranked_at_ms));
    }
    let bad = |why: &str| ApiError::invalid("page_token", format!("{why}. Start again from the first page"));
    let bytes = URL_SAFE_NO_PAD.decode(&request.page_token).unwrap_or_default();
    let (hash, after, ranked_ms) = read(&bytes).ok_or_else(|| bad("is not from this server"))?;
    if hash != filter_hash(request) {
        return Err(bad("belongs to a list with another filter"));
    }
    if ranked_ms.is_some() && ranked_at_ms.is_none() {
        return Err(bad("belongs to a list with another order"));
    }
    Ok((after, ranked_ms))
}

fn read(token: &[u8]) -> Option<(u64, Position, Option<u64>)> {
    let (layout, mut rest) = token.split_first()?;
    let mut number = || Some(u64::from_le_bytes(rest.split_off(..size_of::<u64>())?.try_into().ok()?));
    let hash = number()?;
    let (ranked_ms, rank) = match *layout {
        BY_NAME => (None, 0),
        RANKED => (Some(number().filter(|at_ms| *at_ms <= TIME_MAX_MS)?), number()?),
        _ => return None,
    };
    let is_mirrored = |name: &str| name.ends_with(Position::MIRRORED_END) && name.len() <= NAME_BYTES_MAX + 1;
    let name = std::str::from_utf8(rest).ok().filter(|name| is_name(name) || is_mirrored(name))?.to_owned();
    Some((hash, Position { rank, name }, ranked_ms))
}

/// The page size does not count: it may change from page to page.
fn filter_hash(request: &v1::ListCampaignsRequest) -> u64 {
    let v1::ListCampaignsRequest { owner, label, state, track_id, search, .. } = request;
    // Without a track and a search, the hash is that of earlier releases, so a list can continue on any node during an
    // upgrade. The phase is left out for the same reason.
    let track = if track_id.is_empty() { String::new() } else { format!(":{track_id}") };
    let search = if search.is_empty() { String::new() } else { format!("\n{search}") };
    let v1::ListCampaignsRequest { order, descending, needs_attention, .. } = *request;
    let is_newer = order > i32::from(v1::CampaignOrder::Behind) || descending || needs_attention;
    let newer = if is_newer { format!("\n{order}:{descending}:{needs_attention}") } else { String::new() };
    xxh3_64(format!("{}:{owner}:{}:{label}:{state}{track}{search}{newer}", owner.len(), label.len()).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(request: &v1::ListCampaignsRequest, name: &str) -> String {
        super::next(request, &Position { rank: 0, name: name.into() }, None)
    }

    fn after(request: &v1::ListCampaignsRequest) -> Result<String, ApiError> {
        Ok(start(request, None)?.0.name)
    }

    #[test]
    fn a_ranked_list_keeps_its_time_and_a_list_by_name_keeps_its_order() {
        let first = request("a", String::new());
        let last = Position { rank: 7, name: "c".into() };
        let ranked = request("a", super::next(&first, &last, Some(1_000)));
        assert_eq!(start(&ranked, Some(2_000)).unwrap(), (last, Some(1_000)));
        assert!(matches!(start(&ranked, None), Err(ApiError::Invalid(_))));
        assert_eq!(start(&request("a", next(&first, "c")), Some(2_000)).unwrap().1, None);
    }

    fn request(owner: &str, page_token: String) -> v1::ListCampaignsRequest {
        v1::ListCampaignsRequest { owner: owner.into(), page_token, ..Default::default() }
    }

    #[test]
    fn a_token_leads_to_the_next_page_of_its_own_list() {
        let token = next(&request("a", String::new()), "camp.1");
        assert_eq!(after(&request("a", token.clone())).unwrap(), "camp.1");
        assert!(matches!(after(&request("b", token)), Err(ApiError::Invalid(_))));
    }

    #[test]
    fn the_page_size_may_change_on_the_way() {
        let token = next(&v1::ListCampaignsRequest { page_size: 3, ..request("a", String::new()) }, "c");
        assert_eq!(after(&v1::ListCampaignsRequest { page_size: 9, ..request("a", token) }).unwrap(), "c");
    }

    #[test]
    fn what_is_no_token_is_refused_and_never_panics() {
        let good = next(&request("", String::new()), "camp");
        let mut cases = vec!["x".to_owned(), "!!".into(), "AAAAAAAAAAAAAAAA".into(), "ä".into(), "Zm9v".into()];
        cases.extend((0..good.len()).map(|cut| good[..cut].to_owned()).filter(|t| !t.is_empty() && t.len() < 13));
        for token in cases {
            assert!(matches!(after(&request("", token.clone())), Err(ApiError::Invalid(_))), "{token}");
        }
    }
}
