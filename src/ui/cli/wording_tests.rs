//! Errors name the options of the real commands.

use andante_api::{reason, settings::SETTINGS, v1::ImportFailure};
use andante_ui_shared::wording::Wording;

fn of(line: &str) -> Wording {
    crate::parse(line.split(' ').map(Into::into)).expect("is a valid command").1
}

#[test]
fn an_invalid_field_gets_the_option_that_was_typed() {
    let score = "score --listener l --market SE --candidate t:1";
    for (line, path, expected) in [
        ("campaign create c --price 0", "spec.price_micros", "--price: why"),
        ("campaign create c", "spec.price_micros", "--price: why"),
        ("campaign create --price-micros 0", "spec.price_micros", "--price-micros: why"),
        ("campaign create c", "spec.markets[1]", "--market, entry 2: why"),
        ("campaign create c", "spec", "why"),
        ("campaign pause C", "name", "name: why"),
        (score, "candidates[0].track_id", "--candidate, track id of entry 1: why"),
        (score, "listener_id", "--listener: why"),
        (score, "new_field", "new_field: why"),
    ] {
        assert_eq!(of(&format!("andante {line}")).violation(path, "why"), expected, "{line}");
    }
}

#[test]
fn every_setting_of_a_campaign_has_the_option_that_its_row_names() {
    let wording = of("andante campaign create");
    for setting in SETTINGS.iter().filter(|setting| setting.field != "name") {
        assert_eq!(wording.name(setting.field), Some(format!("--{}", setting.option)));
    }
}

#[test]
fn a_typed_option_wins_over_the_column_of_a_file() {
    let columns = [("budget_micros", "total"), ("price_micros", "price")];
    let columns = columns.map(|(field, column)| (field.to_owned(), column.to_owned())).to_vec();
    let wording = of("andante campaign create c --budget 5").with_file(&columns);
    assert_eq!(["budget_micros", "price_micros"].map(|field| wording.name(field).unwrap()), ["--budget", "price"]);
}

#[test]
fn a_failed_record_is_told_by_its_code_and_fields_and_never_by_its_text() {
    let import = "campaign import plan.csv";
    let text = "`spec.hold_ms`: 5 ms";
    for (line, code, fields, expected) in [
        ("campaign update c", reason::INVALID_REQUEST, &["spec.end_ms", "spec.owner"][..], "--end: why; --owner: why"),
        (import, reason::ALREADY_EXISTS, &[], &*format!("{text}. To change the campaign, use --update")),
        (import, reason::STALE_ETAG, &[], &format!("{text}. To apply the file anyway, use --update --overwrite")),
        ("campaign update c", reason::STALE_ETAG, &[], &format!("{text}. To apply the file anyway, use --overwrite")),
        ("campaign create c", reason::ALREADY_EXISTS, &[], text),
        ("campaign update c", "", &[], text),
    ] {
        let invalid =
            |field: &&str| andante_api::v1::InvalidField { field: (*field).into(), description: "why".into() };
        let violations = fields.iter().map(invalid).collect();
        let failure = ImportFailure { reason: text.into(), code: code.into(), violations, ..Default::default() };
        assert_eq!(of(&format!("andante {line}")).import_failure(&failure), expected, "{line}");
    }
}
