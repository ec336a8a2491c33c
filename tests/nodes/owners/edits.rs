//! A write, an import, a review and a forecast give the same verdict on the same settings.

use andante_api::v1::{self, CampaignSpec, OwnerTerms, Role};
use andante_base::rpc::Method;
use prost_types::FieldMask;

use super::{
    Caller,
    terms::{bare, guarded},
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    Accepted,
    Warned,
    Refused,
}

/// A verdict with its text.
type Told = (Verdict, String);

fn told(result: Result<Vec<String>, String>) -> Told {
    match result {
        Ok(warnings) if warnings.is_empty() => (Verdict::Accepted, String::new()),
        Ok(warnings) => (Verdict::Warned, warnings.concat()),
        Err(why) => (Verdict::Refused, why),
    }
}

fn imported(mut result: v1::ImportCampaignsResponse) -> Told {
    let warnings = result.warnings.into_iter().map(|warning| warning.text).collect();
    told(result.failures.pop().map_or(Ok(warnings), |failure| Err(failure.reason)))
}

/// Takes the four paths. The write uses the name of the settings, and the others use that name followed by `i`.
async fn verdicts(label: &Caller<'_>, spec: CampaignSpec, given: Option<FieldMask>) -> [Told; 4] {
    let other = Some(CampaignSpec { name: format!("{}i", spec.name), ..spec.clone() });
    let update = given.is_some();
    let request =
        v1::ForecastCampaignsRequest { spec: other.clone(), given: given.clone(), update, ..Default::default() };
    let forecast = label.call::<_, v1::ForecastCampaignsResponse>(Method::ForecastCampaigns, request).await;
    let forecast = forecast.map_err(|status| status.message().to_owned()).and_then(|mut answer| {
        let warnings = answer.forecasts.remove(0).gaps.expect("has gaps").warnings;
        warnings.iter().find(|one| one.starts_with("This cannot be booked")).cloned().map_or(Ok(warnings), Err)
    });
    let record = v1::ImportCampaignsRequest { spec: other, given: given.clone(), update, base: None };
    // The console's review makes this call.
    let review = v1::CheckImportRequest { campaigns: vec![record.clone()] };
    let review: v1::CheckImportResponse = label.call(Method::CheckImport, review).await.expect("checks");
    let import = label.call(Method::ImportCampaigns, record).await.expect("imports");
    let written = if update {
        let request = v1::UpdateCampaignRequest { spec: Some(spec), update_mask: given, ..Default::default() };
        label.call(Method::UpdateCampaign, request).await.map(|answer: v1::UpdateCampaignResponse| answer.warnings)
    } else {
        label.try_create(spec).await.map(|answer| answer.warnings)
    };
    let written = written.map_err(|status| status.message().to_owned());
    [told(written), imported(import), imported(review.result.expect("has one")), told(forecast)]
}

#[tokio::test(start_paused = true)]
async fn all_four_paths_give_the_same_verdict_on_new_and_on_changed_campaigns() {
    use Verdict::*;
    let served = guarded().await;
    let operator = Caller::operator(&served);
    let label = operator.with_token(Role::Campaign, &["label"]).await.expect("creates");
    operator.set_terms("label", OwnerTerms { min_price_micros: Some(10_000), ..OwnerTerms::default() }).await;
    let block = v1::BlockTrackRequest { track_id: "disputed".into(), reason: "rights".into(), ..Default::default() };
    operator.call::<_, ()>(Method::BlockTrack, block).await.expect("blocks");
    operator.set_terms("label", OwnerTerms { credit_limit_micros: Some(-1), ..OwnerTerms::default() }).await;
    let plain = CampaignSpec { end_ms: served.node.now_ms() + 30 * 86_400_000, ..bare("plain", 100) };
    let with = |change: fn(&mut CampaignSpec)| {
        let mut spec = plain.clone();
        change(&mut spec);
        spec
    };
    let table = [
        ("budget_micros", with(|it| it.budget_micros *= 2), Accepted, ""),
        ("price_micros", with(|it| it.price_micros = 20_000), Accepted, ""),
        ("price_micros", with(|it| it.price_micros = 0), Accepted, ""),
        ("price_micros", with(|it| it.price_micros = 1_000), Refused, "terms"),
        ("min_stream_ms", with(|it| it.min_stream_ms = 90_000), Refused, "terms"),
        ("track_ids", with(|it| it.track_ids.push("disputed".into())), Warned, "disputed"),
        ("track_ids", with(|it| it.track_ids.clear()), Refused, "track_ids"),
        ("markets", with(|it| it.markets = vec!["Sweden".into()]), Refused, "markets"),
        ("boost_cap", with(|it| it.boost_cap = -1.0), Refused, "boost_cap"),
        ("owner", with(|it| it.owner = "rival".into()), Refused, "bound to"),
    ];
    for (row, (field, spec, expected, word)) in table.into_iter().enumerate() {
        for name in [format!("old{row}"), format!("old{row}i")] {
            label.try_create(CampaignSpec { name, ..plain.clone() }).await.expect("creates");
        }
        for (name, given) in [("new", None), ("old", Some(FieldMask { paths: vec![field.into()] }))] {
            let all = verdicts(&label, CampaignSpec { name: format!("{name}{row}"), ..spec.clone() }, given).await;
            assert!(
                all.iter().all(|(verdict, text)| *verdict == expected && text.contains(word)),
                "{name}{row}: {all:#?}"
            );
        }
    }
    served.stop().await;
}
