//! `andante campaign list`.

use std::collections::HashSet;

use andante_api::v1::{Campaign, CampaignOrder};
use andante_ui_shared::{
    campaign::list::{Filter, Pages, counts_plays, explanation, pace, progress},
    connect::Common,
    look::{self, in_line},
    output::Output,
    time,
};
use clap::builder::RangedU64ValueParser;
use serde::Serialize;

use super::standing;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    filter: Filter,
    /// Also list the campaigns that carry opt-ins.
    #[arg(long)]
    with_opt_ins: bool,
    /// List only the campaigns that are blocked, far behind their plan or expected to fall short, each with the reason.
    #[arg(long)]
    needs_attention: bool,
    /// The order of the list.
    #[arg(long, value_enum, ignore_case = true, default_value = "name")]
    sort: Order,
    /// Begin with the highest values.
    #[arg(long)]
    descending: bool,
    /// The largest number of campaigns to list.
    #[arg(long, default_value_t = 1_000, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Order {
    /// By name.
    Name,
    /// The running campaigns that have delivered the smallest share of their plan come first, each with the reason.
    Behind,
    /// By the start of the flight.
    Start,
    /// By the end of the flight.
    End,
    /// By the budget.
    Budget,
    /// By the billed money.
    Spent,
    /// By the number of streams.
    Streams,
}

impl From<Order> for CampaignOrder {
    fn from(order: Order) -> Self {
        match order {
            Order::Name => Self::Name,
            Order::Behind => Self::Behind,
            Order::Start => Self::Start,
            Order::End => Self::End,
            Order::Budget => Self::Budget,
            Order::Spent => Self::Spent,
            Order::Streams => Self::Streams,
        }
    }
}

/// Runs it.
pub(super) async fn run(args: Args, output: Output) -> anyhow::Result<()> {
    let client = args.common.client()?;
    let Args { with_opt_ins, needs_attention, descending, .. } = args;
    let mut pages = Pages::new(&client, Filter { with_opt_ins, ..args.filter });
    (pages.order, pages.descending, pages.needs_attention) = (args.sort.into(), descending, needs_attention);
    let mut campaigns = Vec::new();
    let bar = look::bar(args.common.json, None, "{spinner} {pos} campaigns {elapsed}");
    // One more than the limit tells whether there are more.
    let kept = args.limit.saturating_add(1);
    let mut ranked = HashSet::new();
    while campaigns.len() < kept
        && let Some(mut page) = pages.next(kept - campaigns.len()).await?
    {
        bar.inc(page.len() as u64);
        if pages.order != CampaignOrder::Name {
            // A campaign that delivers between two pages may be on both.
            page.retain(|campaign| ranked.insert(campaign.spec.as_ref().map(|spec| spec.name.clone())));
        }
        campaigns.extend(page);
    }
    bar.finish_and_clear();
    let more = campaigns.len() > args.limit;
    campaigns.truncate(args.limit);
    if more {
        output.note(format_args!(
            "the list stops after {}. Raise --limit to see more",
            look::counted(args.limit as u64, "campaign")
        ));
    }
    #[derive(Serialize)]
    struct Listed {
        campaigns: Vec<Campaign>,
        more: bool,
    }
    output.result(&Listed { campaigns, more }, |listed| match listed.campaigns.is_empty() {
        true if needs_attention => "no campaign needs attention".to_owned(),
        _ => table(&listed.campaigns, needs_attention || args.sort == Order::Behind),
    })
}

fn table(campaigns: &[Campaign], explains: bool) -> String {
    let last = if explains { "explanation" } else { "flight ends" };
    let mut table =
        look::table(["name", "owner", "state", "budget", "settled", "planned", "of plan", "reserved", "billed", last]);
    let decimals = look::decimals(campaigns.iter().flat_map(|campaign| {
        let ledger = campaign.ledger.unwrap_or_default();
        [campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros), ledger.settled_micros, ledger.open_micros]
    }));
    for campaign in campaigns {
        let spec = campaign.spec.clone().unwrap_or_default();
        let ledger = campaign.ledger.unwrap_or_default();
        let (delivered, planned) = progress(campaign);
        let is_money = !counts_plays(campaign);
        let is_opt_in = campaign.opt_in_artist.is_some();
        let amount =
            |amount| if is_money { look::money_in_column(amount, decimals) } else { look::counted(amount, "play") };
        table.add_row([
            in_line(&spec.name).into_owned(),
            in_line(&spec.owner).into_owned(),
            standing(campaign.phase(), campaign.state()),
            if is_opt_in { "opt-in".to_owned() } else { amount(spec.budget_micros.max(spec.goal_plays)) },
            amount(delivered),
            campaign.planned_micros.filter(|_| !is_opt_in).map_or_else(String::new, |_| amount(planned)),
            look::against_plan(delivered, if planned < spec.price_micros { 0 } else { planned }, pace(campaign)),
            if is_money { amount(ledger.open_micros) } else { String::new() },
            ledger.billed.to_string(),
            if let Some(attention) = campaign.attention.as_ref().filter(|_| explains) {
                in_line(&attention.reason).into_owned()
            } else if explains {
                in_line(&explanation(&campaign.explanation, pace(campaign))).into_owned()
            } else if is_opt_in {
                String::new()
            } else {
                time::show(spec.end_ms)
            },
        ]);
    }
    look::align_right(&mut table, 3..=8);
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::campaign::tests::campaign;
    use andante_api::v1::{CampaignPhase, CampaignState};
    use andante_ui_shared::campaign::list::State;

    #[test]
    fn campaigns_are_listed_in_a_table() {
        insta::assert_snapshot!(table(&[Campaign { planned_micros: Some(2_480_000), ..campaign() }], false), @"
        ┌────────────────────────────────────────────────────────────────────────────────────────────────────────────────┐
        │ name         owner   state     budget   settled   planned   of plan   reserved   billed   flight ends          │
        ╞════════════════════════════════════════════════════════════════════════════════════════════════════════════════╡
        │ summer-hit   label   RUNNING    50.00      1.24      2.48      50 %       0.26       62   2026-01-02T00:00:00Z │
        └────────────────────────────────────────────────────────────────────────────────────────────────────────────────┘
        ");
    }

    #[test]
    fn a_campaign_that_is_ahead_is_marked() {
        let phase = CampaignPhase::Running.into();
        let mut ahead = Campaign { planned_micros: Some(620_000), phase, ..campaign() };
        assert!(!table(std::slice::from_ref(&ahead), true).contains("ahead"), "pacing allows this lead");
        ahead.spec.as_mut().expect("it has settings").budget_micros = 10_000_000;
        let shown = table(&[ahead], true);
        assert!(shown.contains("ahead, 200 %") && shown.contains("it is ahead of its plan; few requests"), "{shown}");
    }

    #[test]
    fn the_state_filter_knows_every_word_that_an_output_shows() {
        use clap::ValueEnum as _;
        for phase in CampaignPhase::value_variants() {
            let word = standing(*phase, CampaignState::Active);
            let (state, checked) = State::from_str(&word, true).expect("is known").parts();
            assert!(checked == Some(*phase) || andante_ui_shared::json::name(state) == word, "{word}");
        }
        for state in CampaignState::value_variants() {
            assert_eq!(
                State::from_str(&andante_ui_shared::json::name(state), true).map(State::parts),
                Ok((*state, None))
            );
        }
    }

    #[test]
    fn an_owner_can_t_write_over_the_table() {
        let mut campaign = campaign();
        campaign.spec.as_mut().expect("it has settings").owner = "a\n\u{1b}[2K".into();
        let shown = table(&[campaign], false);
        assert!(shown.contains("a\\u000a\\u001b[2K") && shown.lines().count() == 5, "{shown}");
    }
}
