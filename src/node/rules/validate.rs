//! Validation of requests, as pure functions: errors name every invalid field with its limit.

use andante_api::{PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX, v1};
use andante_base::words;
use andante_campaign::{
    limits::{
        DISPLAY_NAME_BYTES_MAX, LABEL_BYTES_MAX, NAME_BYTES_MAX, OWNER_BYTES_MAX, REQUEST_ID_BYTES_MAX, TRACK_BYTES_MAX,
    },
    spec::is_name,
    version::Version,
};
use tonic_types::FieldViolation;

/// Limits and default of the interval of WatchPacing.
const WATCH_MIN_MS: u64 = 100;
const WATCH_MAX_MS: u64 = 60_000;
const WATCH_DEFAULT_MS: u64 = 1_000;
/// Most invalid fields named in one answer.
pub const VIOLATIONS_MAX: usize = 20;

/// The invalid fields of a request.
#[derive(Debug, Default)]
pub struct Violations(Vec<FieldViolation>);

impl Violations {
    /// Notes an invalid field unless `holds`. The texts are only built for invalid ones.
    pub fn check(&mut self, holds: bool, field: impl FnOnce() -> String, why: impl FnOnce() -> String) {
        if !holds && self.0.len() < VIOLATIONS_MAX {
            self.0.push(FieldViolation::new(field(), why()));
        }
    }

    /// Notes a text whose length is outside these bounds.
    #[inline]
    pub fn bytes(&mut self, field: &'static str, text: &str, min: usize, max: usize) {
        self.check(
            (min..=max).contains(&text.len()),
            || field.to_owned(),
            || format!("must have {min} to {max} bytes, but has {}", text.len()),
        );
    }

    /// Succeeds if no field was invalid.
    #[inline]
    pub fn finish(self) -> Result<(), Vec<FieldViolation>> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0) }
    }
}

/// Checks a campaign's name.
pub fn name(name: &str) -> Result<(), Vec<FieldViolation>> {
    let mut bad = Violations::default();
    check_name(&mut bad, name);
    bad.finish()
}

fn check_name(bad: &mut Violations, name: &str) {
    bad.check(
        is_name(name),
        || "name".into(),
        || {
            format!(
                "must have 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens, and must \
                 start and end with a letter or digit"
            )
        },
    );
}

/// Checks a change of a campaign's state. Returns the version that it is based on.
pub fn state_change(name: &str, etag: &str, request_id: &str) -> Result<Version, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    check_name(&mut bad, name);
    bad.bytes("request_id", request_id, 0, REQUEST_ID_BYTES_MAX);
    let expected = check_campaign_etag(&mut bad, etag);
    bad.finish().map(|()| expected)
}

/// Checks the id of a create request. Returns the settings.
pub fn create(request: &v1::CreateCampaignRequest) -> Result<&v1::CampaignSpec, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    bad.bytes("request_id", &request.request_id, 1, REQUEST_ID_BYTES_MAX);
    bad.check(request.spec.is_some(), || "spec".into(), || "is missing".into());
    bad.finish()?;
    Ok(request.spec.as_ref().expect("checked above"))
}

/// Checks an update except for its values. Returns the new values and the version that it is based on.
pub fn update(request: &v1::UpdateCampaignRequest) -> Result<(&v1::CampaignSpec, Version), Vec<FieldViolation>> {
    let mut bad = Violations::default();
    bad.bytes("request_id", &request.request_id, 0, REQUEST_ID_BYTES_MAX);
    bad.bytes("batch_id", &request.batch_id, 0, REQUEST_ID_BYTES_MAX);
    let expected = check_campaign_etag(&mut bad, &request.etag);
    match &request.spec {
        Some(spec) => {
            bad.check(is_name(&spec.name), || "spec.name".into(), || "must name the campaign to change".into())
        }
        None => bad.check(false, || "spec".into(), || "is missing".into()),
    }
    bad.finish()?;
    Ok((request.spec.as_ref().expect("checked above"), expected))
}

/// An etag of a campaign is its version. Bare revisions, as older programs answered them, are refused: they could also
/// fit a later campaign of the same name.
fn check_campaign_etag(bad: &mut Violations, etag: &str) -> Version {
    let expected = if etag.is_empty() { Some(Version::ANY) } else { Version::parse(etag) };
    let why = || "is not a valid etag. Read the campaign again to get its current etag".into();
    bad.check(expected.is_some(), || "etag".into(), why);
    expected.unwrap_or_default()
}

/// An etag of cluster settings or of an operation is its revision; 0: none.
pub fn check_etag(bad: &mut Violations, etag: &str) -> u64 {
    if etag.is_empty() {
        return 0;
    }
    let revision = etag.parse().ok().filter(|revision| *revision > 0);
    bad.check(revision.is_some(), || "etag".into(), || "must be empty or an etag from an earlier response".into());
    revision.unwrap_or(0)
}

/// Checks the field `label` of a list or a report.
pub fn label_filter(bad: &mut Violations, label: &str) {
    let (key, value) = label.split_once('=').unwrap_or((label, ""));
    bad.check(
        key.len() <= LABEL_BYTES_MAX && value.len() <= LABEL_BYTES_MAX && (!key.is_empty() || label.is_empty()),
        || "label".into(),
        || format!("must be written as key or key=value, and each part must have at most {LABEL_BYTES_MAX} bytes"),
    );
}

/// Checks the filter of a list, but not its page token. Returns the page size.
pub fn list(request: &v1::ListCampaignsRequest) -> Result<usize, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    let size = request.page_size;
    bad.check(
        size <= PAGE_SIZE_MAX,
        || "page_size".into(),
        || format!("must be at most {PAGE_SIZE_MAX}, but is {size}"),
    );
    bad.bytes("owner", &request.owner, 0, OWNER_BYTES_MAX);
    bad.bytes("track_id", &request.track_id, 0, TRACK_BYTES_MAX);
    label_filter(&mut bad, &request.label);
    let state = request.state;
    bad.check(
        v1::CampaignState::try_from(state).is_ok(),
        || "state".into(),
        || format!("{state} is not a known state"),
    );
    bad.bytes("search", &request.search, 0, DISPLAY_NAME_BYTES_MAX);
    let phase = request.phase;
    let order = request.order;
    bad.check(
        v1::CampaignPhase::try_from(phase).is_ok(),
        || "phase".into(),
        || format!("{phase} is not a known phase"),
    );
    bad.check(
        v1::CampaignOrder::try_from(order).is_ok(),
        || "order".into(),
        || format!("{order} is not a known order"),
    );
    bad.finish()?;
    Ok(if size == 0 { PAGE_SIZE_DEFAULT } else { size } as usize)
}

/// Checks a watch. Returns its interval in milliseconds.
pub fn watch(request: &v1::WatchPacingRequest) -> Result<u64, Vec<FieldViolation>> {
    let mut bad = Violations::default();
    check_name(&mut bad, &request.name);
    let interval_ms = if request.interval_ms == 0 { WATCH_DEFAULT_MS } else { request.interval_ms };
    bad.check(
        (WATCH_MIN_MS..=WATCH_MAX_MS).contains(&interval_ms),
        || "interval_ms".into(),
        || words::outside(interval_ms, WATCH_MIN_MS, WATCH_MAX_MS),
    );
    bad.finish().map(|()| interval_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields<T>(result: Result<T, Vec<FieldViolation>>) -> Vec<String> {
        result.err().into_iter().flatten().map(|v| v.field).collect()
    }

    #[test]
    fn an_etag_of_a_campaign_is_its_version() {
        assert_eq!(state_change("a", "", "").unwrap(), Version::ANY);
        assert_eq!(state_change("a", "3-12", "id").unwrap(), Version { incarnation: 3, revision: 12 });
        for etag in ["0", "-1", "x", "12", "0-12", "3-0", "99999999999999999999"] {
            assert_eq!(fields(state_change("a", etag, "")), ["etag"], "{etag}");
        }
        assert_eq!(fields(state_change("", "x", &"r".repeat(65))), ["name", "request_id", "etag"]);
    }

    #[test]
    fn writes_need_an_id_and_settings() {
        assert_eq!(fields(create(&v1::CreateCampaignRequest::default())), ["request_id", "spec"]);
        assert_eq!(fields(update(&v1::UpdateCampaignRequest::default())), ["spec"]);
        let unnamed = v1::UpdateCampaignRequest { spec: Some(Default::default()), ..Default::default() };
        assert_eq!(fields(update(&unnamed)), ["spec.name"]);
    }

    #[test]
    fn a_list_has_bounded_pages_and_sound_filters() {
        type Request = v1::ListCampaignsRequest;
        assert_eq!(list(&Request::default()).unwrap(), 100);
        assert_eq!(
            list(&Request { page_size: 1_000, label: "a=b".into(), state: 2, ..Default::default() }).unwrap(),
            1_000
        );
        assert_eq!(fields(list(&Request { page_size: 1_001, ..Default::default() })), ["page_size"]);
        assert_eq!(fields(list(&Request { label: "=b".into(), ..Default::default() })), ["label"]);
        assert_eq!(fields(list(&Request { state: 9, ..Default::default() })), ["state"]);
        assert_eq!(fields(list(&Request { owner: "o".repeat(64), ..Default::default() })), ["owner"]);
    }

    #[test]
    fn a_watch_has_a_bounded_interval() {
        let of = |interval_ms| v1::WatchPacingRequest { name: "a".into(), interval_ms };
        assert_eq!(watch(&of(0)).unwrap(), 1_000);
        assert_eq!(watch(&of(100)).unwrap(), 100);
        assert_eq!(fields(watch(&of(99))), ["interval_ms"]);
        assert_eq!(fields(watch(&of(60_001))), ["interval_ms"]);
    }
}
