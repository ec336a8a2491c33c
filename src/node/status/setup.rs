//! What an operator has not set up yet, and the changes that we recommend. A declined item changes nothing.

use andante_api::v1::{self, OwnerTerms, SetupItem};
use andante_base::{
    feature,
    settings::{ClusterSettings, Currency, VersionedSettings},
};
use andante_cluster::directory::Directory;
use prost_types::FieldMask;

/// The name of the item whose value the caller must supply.
pub const CURRENCY: &str = "currency";

/// The recommended limit on listener cost.
pub const LISTENER_COST_LIMIT: f64 = 0.01;
const LATE_WINDOW_MS: u64 = 7 * 86_400_000;
/// The recommended daily frequency cap.
pub const FREQUENCY_CAP: u32 = 3;

/// How a node's ports are configured.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ports {
    /// None of them is protected.
    pub is_insecure: bool,
    /// Only its own machine reaches the metrics.
    pub has_local_metrics: bool,
    /// Browsers reach its console without a proxy.
    pub has_direct_console: bool,
}

/// What the answering node knows.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// Its copy of the directory.
    pub directory: &'a Directory,
    /// The cluster's settings.
    pub settings: &'a VersionedSettings,
    /// The default terms.
    pub defaults: &'a v1::Owner,
    /// Whether a track was ever registered.
    pub has_register: bool,
    /// Whether backups are scheduled.
    pub has_backups: bool,
    /// What its own configuration says.
    pub ports: Ports,
    /// Whether it shows clients a certificate of the cluster's own authority.
    pub shows_own_authority: bool,
    /// The currency to recommend, if the caller has named one.
    pub currency: Currency,
}

/// The items so far, and the values that they recommend with the names of their fields.
#[derive(Default)]
struct Plan {
    items: Vec<SetupItem>,
    settings: ClusterSettings,
    setting_fields: Vec<String>,
    terms: OwnerTerms,
    term_fields: Option<Vec<String>>,
}

impl Plan {
    /// Lists an item whose remedy is left to the operator.
    fn advise(&mut self, name: &str, [risk, remedy, command]: [&str; 3]) {
        let declined = self.settings.declined_setup.iter().any(|declined| declined == name);
        let [name, risk, remedy, command] = [name, risk, remedy, command].map(str::to_owned);
        self.items.push(SetupItem { name, risk, remedy, command, is_included: false, declined });
    }

    /// Lists an item, and includes its remedy unless it is declined.
    fn recommend(&mut self, name: &str, texts: [&str; 3], include: impl FnOnce(&mut Self)) {
        self.advise(name, texts);
        if let Some(item) = self.items.last_mut().filter(|item| !item.declined) {
            item.is_included = true;
            include(self);
        }
    }

    /// Like [`Plan::recommend`], for one of the default terms. Setting it would switch on all others, so it is only advice
    /// where the default terms are declined.
    fn recommend_term(&mut self, name: &str, texts: [&str; 3], include: impl FnOnce(&mut Self)) {
        if self.items.iter().any(|item| item.name == "terms" && item.declined) {
            self.advise(name, texts);
        } else {
            self.recommend(name, texts, include);
        }
    }

    fn setting(&mut self, field: &str) -> &mut ClusterSettings {
        self.setting_fields.push(field.to_owned());
        &mut self.settings
    }

    fn term(&mut self, field: &str) -> &mut OwnerTerms {
        self.term_fields.get_or_insert_default().push(field.to_owned());
        &mut self.terms
    }
}

/// The list. It is empty below feature level 5, which has neither terms nor a limit on listener cost.
pub fn judge(facts: &Facts<'_>) -> v1::GetSetupResponse {
    if feature::level(facts.directory) < feature::OWNER_TERMS {
        return v1::GetSetupResponse::default();
    }
    let terms = facts.defaults.own_terms.unwrap_or_default();
    let mut plan = Plan { settings: facts.settings.settings.clone(), terms, ..Plan::default() };
    if facts.ports.is_insecure {
        let risk = "This node has neither TLS nor access tokens, so whoever reaches it can do everything.";
        plan.advise("security", [risk, "Remove `insecure` from the nodes' configuration.", ""]);
    }
    money(facts, &mut plan);
    promotion(facts, &mut plan);
    operation(facts, &mut plan);

    let settings_change = (!plan.setting_fields.is_empty()).then(|| v1::UpdateClusterSettingsRequest {
        settings: Some(plan.settings.into()),
        update_mask: Some(FieldMask { paths: plan.setting_fields }),
        etag: facts.settings.revision.to_string(),
        corrects_currency: false,
    });
    let terms_change = plan.term_fields.map(|paths| v1::SetTermsRequest {
        terms: Some(plan.terms),
        update_mask: Some(FieldMask { paths }),
        etag: facts.defaults.terms_etag.clone(),
        ..Default::default()
    });
    v1::GetSetupResponse { items: plan.items, settings_change, terms_change }
}

fn money(facts: &Facts<'_>, plan: &mut Plan) {
    if plan.settings.currency == Currency::UNNAMED {
        let risk = "The currency has no name, so statements give no amount to invoice.";
        match String::from(facts.currency) {
            code if code.is_empty() => plan.advise(
                CURRENCY,
                [risk, "Name the currency in which labels pay.", "andante cluster setup --currency EUR"],
            ),
            code => plan.recommend(CURRENCY, [risk, &format!("Name the currency {code}."), ""], |plan| {
                plan.setting("currency").currency = facts.currency;
            }),
        }
    }
    if facts.defaults.own_terms.is_none() {
        let texts = [
            "There are no default terms, so a label chooses its own price and can promote for free.",
            "Switch on the default terms, whose lowest price is 0.01.",
            "andante owner set-terms --default",
        ];
        plan.recommend("terms", texts, |plan| plan.term_fields = Some(Vec::new()));
    }
    if facts.defaults.credit_limit_micros.is_none() {
        let risk = "An owner without a credit limit of its own, such as a mistyped one, can book any budget.";
        let remedy = "Set a default credit limit of 0. Nobody can then book a budget for such an owner, not even you or \
                      `andante bench`, until it gets a limit or has paid.";
        if feature::level(facts.directory) < feature::ACCOUNTS {
            let remedy = "Finish the upgrade, because a default credit limit needs feature level 6.";
            plan.advise("credit-limit", [risk, remedy, "andante cluster finalize"]);
        } else {
            let texts = [risk, remedy, "andante owner set-terms --default --set credit-limit=0"];
            plan.recommend_term("credit-limit", texts, |plan| {
                plan.term("credit_limit_micros").credit_limit_micros = Some(0)
            });
        }
    }
}

fn promotion(facts: &Facts<'_>, plan: &mut Plan) {
    if !plan.terms.own_tracks_only() {
        let risk = "A label can promote the tracks of any other owner.";
        if facts.has_register {
            let remedy = "Allow each owner only the tracks that the register gives to it. Existing campaigns stop \
                          promoting all other tracks, including those that the register lacks.";
            let texts = [risk, remedy, "andante owner set-terms --default --set own-tracks-only=true"];
            plan.recommend_term("own-tracks", texts, |plan| plan.term("own_tracks_only").own_tracks_only = Some(true));
        } else {
            let remedy =
                "Import the register of tracks with their owners, and then apply the recommended values again.";
            plan.advise("own-tracks", [risk, remedy, "andante track import tracks.csv"]);
        }
    }
    if plan.terms.max_frequency_cap() == 0 {
        let texts = [
            "A label's campaign can reach the same listener without limit.",
            "Require a frequency cap of at most 3 plays a day. It applies to opt-ins at once, and to new campaigns.",
            "andante owner set-terms --default --set max-frequency-cap=3",
        ];
        plan.recommend_term("frequency-cap", texts, |plan| {
            plan.term("max_frequency_cap").max_frequency_cap = Some(FREQUENCY_CAP);
        });
    }
    if plan.settings.listener_cost_limit == 0.0 {
        let texts = [
            "Nothing limits what promotion costs listeners, except on surfaces with a limit of their own.",
            "Limit listener cost to 1 % of a slate's relevance. Campaigns may then deliver less.",
            "andante cluster settings --set listener_cost_limit=0.01",
        ];
        plan.recommend("listener-cost", texts, |plan| {
            plan.setting("listener_cost_limit").listener_cost_limit = LISTENER_COST_LIMIT;
        });
    }
    if plan.settings.late_window_ms == 0 && plan.terms.late_window_ms() == 0 {
        let texts = [
            "There is no late window, so offline plays are free, and fraud can be reversed for only about an hour.",
            "Set a late window of 7 days. A month is then final a week after its end. A label must give an existing \
             campaign that window before it can book more with it.",
            "andante cluster settings --set late_window_ms=7d",
        ];
        plan.recommend("late-window", texts, |plan| {
            plan.setting("late_window_ms").late_window_ms = LATE_WINDOW_MS;
            if plan.terms.late_window_ms.is_some() {
                plan.term("late_window_ms").late_window_ms = None;
            }
        });
    }
    if plan.terms.max_opt_in_tracks() == 0 {
        let texts = [
            "The default terms allow no opt-ins, although the manual for labels describes them.",
            "If your contracts include opt-ins, allow them. Andante bills nothing for them.",
            "andante owner set-terms --default --set max-opt-in-tracks=10000",
        ];
        plan.advise("opt-ins", texts);
    }
}

fn operation(facts: &Facts<'_>, plan: &mut Plan) {
    if !facts.has_backups {
        let texts = [
            "No backups are scheduled, so losing the nodes' disks loses all campaigns and accounts.",
            "Run the scheduler on another machine, with a folder or a bucket.",
            "andante backup run /var/backups/andante --every 6h",
        ];
        plan.advise("backup", texts);
    }
    if facts.ports.has_local_metrics {
        let risk = "This node serves its metrics only on loopback, so a Prometheus on another machine raises no alert.";
        let remedy = "Set the keys `http` and `insecure_http` on every node, and install the alert rules.";
        plan.advise("alerts", [risk, remedy, ""]);
    }
    let nodes = &facts.directory.nodes;
    if nodes.len() > 1 && nodes.values().any(|node| node.zone.is_empty()) {
        let risk = "Some nodes have no zone, so the cluster cannot spread its replicas over racks or data centres.";
        plan.advise("zones", [risk, "Set the key `zone` on every node, and restart the nodes one at a time.", ""]);
    }
    if facts.shows_own_authority && facts.ports.has_direct_console {
        let risk = "This node's certificate is from the cluster's own authority, so a label's browser shows an error.";
        let remedy =
            "Set the keys `tls_cert` and `tls_key`, or offer the console through a proxy and set `console_url`.";
        plan.advise("certificate", [risk, remedy, ""]);
    }
}

#[cfg(test)]
mod tests {
    use andante_base::settings::SETUP_ITEMS;

    use super::*;

    fn judged(level: u32, declined: &[&str]) -> v1::GetSetupResponse {
        let mut directory = crate::tests::directory(2);
        directory.cluster.as_mut().unwrap().feature_level = level;
        let declined_setup = declined.iter().map(|name| (*name).to_owned()).collect();
        judge(&Facts {
            directory: &directory,
            settings: &VersionedSettings {
                settings: ClusterSettings { declined_setup, ..Default::default() },
                revision: 1,
            },
            defaults: &v1::Owner::default(),
            has_register: true,
            has_backups: false,
            ports: Ports { is_insecure: true, has_local_metrics: true, has_direct_console: true },
            shows_own_authority: true,
            currency: "eur".to_owned().try_into().unwrap(),
        })
    }

    #[test]
    fn every_item_can_be_declined_and_then_changes_nothing() {
        let open = judged(6, &[]);
        assert_eq!(open.items.iter().map(|item| &*item.name).collect::<Vec<_>>(), SETUP_ITEMS);
        assert!(open.settings_change.is_some() && open.terms_change.is_some());
        let declined = judged(6, &SETUP_ITEMS);
        assert!(declined.items.iter().all(|item| item.declined && !item.is_included));
        assert_eq!((declined.settings_change, declined.terms_change), (None, None));
        assert_eq!(judged(6, &["terms"]).terms_change, None);
    }

    #[test]
    fn nothing_is_recommended_that_the_feature_level_would_refuse() {
        let limit = |level| judged(level, &[]).terms_change.unwrap().terms.unwrap().credit_limit_micros;
        assert_eq!([limit(5), limit(6)], [None, Some(0)]);
        assert_eq!(judged(4, &[]), v1::GetSetupResponse::default());
    }
}
