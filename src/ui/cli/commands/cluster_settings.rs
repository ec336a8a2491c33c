//! `andante cluster settings`.

use std::process::ExitCode;

use andante_api::v1;
use andante_base::settings::{BySurface, ClusterSetting, ClusterSettings, Currency, Kind, Value};
use andante_ui_shared::{connect::Common, failure::Failure, look, output::Output, typed};
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Change a setting on all nodes, such as `skew_margin_ms=8000`, `late_window_ms=7d` or `currency=EUR`. Repeat the
    /// option to change several settings at once. If one value is invalid, none is changed.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<Change>,
    /// Show the settings that would result, without changing anything.
    #[arg(long, requires = "set")]
    dry_run: bool,
    /// Change the settings only if their version is still this etag, which --json shows. By default the version is not
    /// checked.
    #[arg(long, requires = "set", conflicts_with = "dry_run", default_value = "", hide_default_value = true)]
    etag: String,
    /// Confirm that the currency was misnamed, although money has been billed in it. All amounts keep their numbers. This
    /// is possible only until a statement with money may be final.
    #[arg(long, requires = "set")]
    correct_currency: bool,
    #[command(flatten)]
    pub(crate) common: Common,
}

/// A setting with its new value. The server checks the limits.
pub(super) type Change = (&'static ClusterSetting, Value);

/// A known key with its value.
fn pair(text: &str) -> Result<Change, String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE, such as skew_margin_ms=8000")?;
    // A node's configuration has them in a section.
    let key = key.trim();
    let key = key.strip_prefix("settings.").unwrap_or(key);
    let setting = ClusterSettings::TABLE.iter().find(|setting| setting.name == key).ok_or_else(|| {
        let keys: Vec<&str> = ClusterSettings::TABLE.iter().map(|setting| setting.name).collect();
        format!("unknown key. The cluster settings are {}", keys.join(", "))
    })?;
    let value = value.trim();
    let is_none = value.eq_ignore_ascii_case("none");
    let value = match setting.kind {
        Kind::Time(..) | Kind::TimeOrNever(..) => typed::milliseconds(value).map(Value::Whole),
        Kind::Window(_) => typed::late_window(value).map(Value::Whole),
        Kind::ShareOrNone if is_none => Ok(Value::Share(0.0)),
        Kind::Share | Kind::ShareOrNone => typed::share(value).map(Value::Share),
        Kind::BySurface if is_none || value.is_empty() => Ok(Value::BySurface(BySurface::new())),
        Kind::BySurface => by_surface(value).map(Value::BySurface),
        Kind::Zones => Ok(Value::Zones(if is_none { Vec::new() } else { andante_formats::value::list(value) })),
        Kind::CountOrNone(_) => typed::count_or_none(value).map(|count| Value::Whole(count.into())),
        Kind::Switch => match value.to_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => Ok(Value::Switch(true)),
            "false" | "off" | "no" | "0" => Ok(Value::Switch(false)),
            _ => Err(format!("must be true or false, but is {value:?}")),
        },
        Kind::Currency => Currency::try_from(value.to_owned()).map(Value::Currency).map_err(str::to_owned),
    };
    Ok((setting, value.map_err(|why| format!("{key}: {why}"))?))
}

/// Reads a list such as `radio:0.02,mix:0.5%`.
fn by_surface(text: &str) -> Result<BySurface, String> {
    let mut shares = BySurface::new();
    for entry in text.split([',', ';']) {
        let (surface, share) = entry
            .split_once([':', '='])
            .ok_or("expected SURFACE:SHARE with a decimal point, such as radio:0.02,mix:0.005")?;
        if shares.insert(surface.trim().to_owned(), typed::share(share.trim())?).is_some() {
            return Err(format!("the surface {} is given twice", surface.trim()));
        }
    }
    Ok(shares)
}

#[derive(Debug, Serialize)]
struct Shown {
    #[serde(flatten)]
    settings: ClusterSettings,
    etag: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    would_be: Option<ClusterSettings>,
}

impl Shown {
    fn new(settings: Option<v1::ClusterSettings>, etag: String) -> Self {
        Shown { settings: settings.unwrap_or_default().into(), etag, would_be: None }
    }

    /// With the settings after a change.
    fn with(self, set: &[Change]) -> anyhow::Result<Self> {
        let mut then = self.settings.clone();
        for (setting, value) in set {
            setting.set(&mut then, value.clone());
        }
        let problems = then.problems();
        if !problems.is_empty() {
            let violations =
                problems.into_iter().map(|problem| (format!("settings.{}", problem.field), problem.reason));
            return Err(Failure::invalid(violations.collect()).into());
        }
        Ok(Shown { would_be: Some(then), ..self })
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.common.json);
    let request = change(&args.set, args.etag)?;
    let client = args.common.client()?;
    let shown = match request {
        Some(request) if !args.dry_run => {
            let request = v1::UpdateClusterSettingsRequest { corrects_currency: args.correct_currency, ..request };
            let changed = client.update_cluster_settings(request).await?;
            Shown::new(changed.settings, changed.etag)
        }
        trial => {
            let read = client.cluster_settings().await?;
            let shown = Shown::new(read.settings, read.etag);
            if trial.is_some() { shown.with(&args.set)? } else { shown }
        }
    };
    output.result(&shown, describe)?;
    for (_, value) in &args.set {
        let Value::Currency(currency) = value else { continue };
        let code = String::from(*currency);
        if !code.is_empty() && !andante_api::minor_unit::is_known(&code) {
            output.note(format_args!("warning: ISO 4217 has no currency {code}, so its amounts get two decimals"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The change that the flags ask for; `None`: none.
pub(super) fn change(set: &[Change], etag: String) -> anyhow::Result<Option<v1::UpdateClusterSettingsRequest>> {
    if set.is_empty() {
        return Ok(None);
    }
    let mut new = ClusterSettings::default();
    let mut paths = Vec::new();
    for (setting, value) in set {
        if paths.iter().any(|path| path == setting.name) {
            return Err(Failure::usage(format!("--set: {} is given twice", setting.name)).into());
        }
        paths.push(setting.name.to_owned());
        setting.set(&mut new, value.clone());
    }
    Ok(Some(v1::UpdateClusterSettingsRequest {
        corrects_currency: false,
        settings: Some(new.into()),
        update_mask: Some(prost_types::FieldMask { paths }),
        etag,
    }))
}

fn describe(shown: &Shown) -> String {
    let mut table = look::table(["setting", "value", "meaning"]);
    let after = shown.would_be.as_ref().unwrap_or(&shown.settings);
    for setting in ClusterSettings::TABLE {
        let value = setting.get(&shown.settings);
        let then = setting.get(after);
        let value = if value == then { value.to_string() } else { format!("{value}, would be {then}") };
        table.add_row([setting.name, &value, setting.meaning]);
    }
    if after.listener_cost_limit > 0.0 {
        return table.to_string();
    }
    format!(
        "{table}\n\nThe cluster has no limit on what promotion costs listeners. Try one on your own traffic with \
         `andante simulate --replay`, and set it with `--set listener_cost_limit=0.01`."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set<const N: usize>(texts: [&str; N]) -> [Change; N] {
        texts.map(|text| pair(text).expect("is right"))
    }

    #[test]
    fn several_settings_are_one_change() {
        let set = set(["close_grace_ms=0", "skew_margin_ms=8000"]);
        let request = change(&set, "7".into()).expect("is right").expect("changes something");
        assert_eq!(request.etag, "7");
        assert_eq!(request.update_mask.expect("names fields").paths, ["close_grace_ms", "skew_margin_ms"]);
        let settings = request.settings.expect("has values");
        assert_eq!((settings.close_grace_ms, settings.skew_margin_ms), (0, 8_000));
        assert!(change(&[], String::new()).expect("nothing is right").is_none());
    }

    #[test]
    fn a_setting_is_known_by_its_key_in_the_configuration_too() {
        let read = |text| pair(text).map(|(setting, value)| (setting.name, value));
        for text in ["heal_after_ms=9000", "heal_after_ms = 9000", "settings.heal_after_ms=9000", "heal_after_ms=9s"] {
            assert_eq!(read(text), Ok(("heal_after_ms", Value::Whole(9_000))), "{text}");
        }
        assert_eq!(read("promoted_share=0,2"), Ok(("promoted_share", Value::Share(0.2))));
        for (text, value) in [
            ("listener_cost_limit=1 %", Value::Share(0.01)),
            ("listener_cost_limit=none", Value::Share(0.0)),
            (
                "surface_cost_limits=mix:0.5%, radio:0.02",
                Value::BySurface([("mix".into(), 0.005), ("radio".into(), 0.02)].into()),
            ),
            ("surface_cost_limits=none", Value::BySurface(BySurface::new())),
            ("listener_cap=20", Value::Whole(20)),
            ("leader_zones=east, west", Value::Zones(vec!["east".into(), "west".into()])),
            ("leader_zones=none", Value::Zones(Vec::new())),
            ("protect_rivals=off", Value::Switch(false)),
        ] {
            assert_eq!(read(text).map(|(_, value)| value), Ok(value), "{text}");
        }
    }

    #[test]
    fn a_wrong_pair_is_refused_with_the_reason() {
        for (text, why) in [
            ("skew_margin_ms", "KEY=VALUE"),
            ("tick_ms=5", "The cluster settings are skew_margin_ms, close_grace_ms, retry_window_ms, heal_after_ms"),
            ("settings.tick_ms=5", "unknown key"),
            ("skew_margin_ms=soon", "skew_margin_ms: \"soon\" is not a whole number"),
            ("currency=€", "currency: must be a code of three letters"),
            ("surface_cost_limits=radio:0,02", "with a decimal point"),
            ("surface_cost_limits=mix:0.1,mix:0.2", "mix is given twice"),
            ("protect_rivals=maybe", "must be true or false"),
            ("skew_margin_ms=-1", "skew_margin_ms: "),
        ] {
            let error = pair(text).expect_err("is wrong");
            assert!(error.contains(why), "{text}: {error}");
        }
        let twice =
            change(&set(["close_grace_ms=1", "close_grace_ms=2"]), String::new()).expect_err("is wrong").to_string();
        assert_eq!(twice, "--set: close_grace_ms is given twice");
    }

    #[test]
    fn a_dry_run_shows_the_new_settings_or_why_they_are_refused() {
        let shown =
            || Shown::new(Some(v1::ClusterSettings { skew_margin_ms: 5_000, ..Default::default() }), "7".into());
        let refused = shown().with(&set(["skew_margin_ms=1"])).expect_err("retry_window_ms is 0").to_string();
        let expected = "the request is invalid\n  settings.skew_margin_ms: must be from 100 ms to 60000 ms, but is \
                        1 ms\n  settings.retry_window_ms: must be from 1000 ms to 86400000 ms, but is 0 ms";
        assert_eq!(refused, expected);
        let text = describe(&shown().with(&set(["skew_margin_ms=8000", "retry_window_ms=1000"])).expect("is right"));
        assert!(text.contains("5000, would be 8000") && text.contains("0, would be 1000"), "{text}");
    }

    #[test]
    fn people_and_scripts_see_every_value() {
        let settings = v1::ClusterSettings {
            skew_margin_ms: 8_000,
            close_grace_ms: 0,
            retry_window_ms: 600_000,
            heal_after_ms: 0,
            promoted_share: Some(0.25),
            skip_margin: None,
            currency: "EUR".into(),
            late_window_ms: 86_400_000,
            surface_cost_limits: [("mix".into(), 0.02)].into(),
            ..Default::default()
        };
        let shown = Shown::new(Some(settings), "7".into());
        let text = describe(&shown);
        assert!(text.contains("8000") && text.contains("retry_window_ms"), "{text}");
        let json = serde_json::to_value(&shown).expect("serializes");
        let expected = serde_json::json!({
            "skew_margin_ms": 8_000, "close_grace_ms": 0, "retry_window_ms": 600_000, "heal_after_ms": 0,
            "promoted_share": 0.25, "skip_margin": 0.3, "late_window_ms": 86_400_000, "currency": "EUR", "etag": "7",
            "listener_cost_limit": 0.0, "surface_cost_limits": {"mix": 0.02}, "listener_cap": 0, "protect_rivals": true,
            "balance_after_ms": 0, "leader_zones": [], "displaced_share_limit": 0.25, "frequency_cap": 0,
            "restrict_labels": false
        });
        assert_eq!(json, expected);
    }
}
