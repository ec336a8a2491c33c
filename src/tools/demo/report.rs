//! The HTML report, which is a single file. It takes its sentences from the verdict, as the terminal does.

use andante_formats::value::{money_text, percent};
use askama::Template;

use crate::demo::{
    load::Sample,
    plan::Reading,
    plot,
    verdict::{Delivery, IS_UNOPTIMISED, Verdict, ms},
};

/// The report lists this many of the campaigns with the lowest delivery.
const LOWEST: usize = 10;

#[derive(Template)]
#[template(path = "demo/report.html")]
struct Page<'a> {
    verdict: &'a Verdict,
    seconds: u64,
    /// The headline figures, each with its caption.
    figures: [(String, &'static str); 6],
    spend: String,
    latency: String,
    deliveries: String,
    /// Rows with a campaign's name, budget, billed money and delivered share.
    lowest: Vec<[String; 4]>,
}

/// Renders the page.
pub(super) fn render(
    verdict: &Verdict,
    seconds: u64,
    spend_micros: &[u64],
    plan: &[Reading],
    samples: &[Sample],
) -> anyhow::Result<String> {
    let mut lowest: Vec<_> = verdict.deliveries.iter().collect();
    lowest.sort_by(|a, b| a.share().total_cmp(&b.share()));
    let row = |d: &Delivery| {
        [d.campaign.clone(), money_text(d.planned_micros), money_text(d.delivered_micros), percent::<1>(d.share())]
    };
    let latency_caption =
        if IS_UNOPTIMISED { "median score latency, unoptimised build" } else { "median score latency" };
    let page = Page {
        verdict,
        seconds,
        figures: [
            (percent::<1>(verdict.delivered_share), "of the budgets delivered"),
            (percent::<2>(verdict.listener_cost), "listener cost"),
            (percent::<1>(verdict.net_gain_share), "of the billed plays were a net gain"),
            (format!("{} of {}", verdict.answered(), verdict.planned_requests()), "planned requests sent and answered"),
            (verdict.incomplete.to_string(), "replies lacked shards"),
            (ms(verdict.score_p50_us), latency_caption),
        ],
        spend: plot::spend(verdict, spend_micros, plan)?,
        latency: plot::latency(verdict, samples)?,
        deliveries: plot::deliveries(verdict)?,
        lowest: lowest.into_iter().take(LOWEST).map(row).collect(),
    };
    Ok(page.render()?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PLAN: [Reading; 2] = [Reading { at: 0.0, share: 0.0 }, Reading { at: 1.0, share: 1.0 }];

    /// A day that kept every promise, although the machine fell behind and some replies lacked shards.
    fn day() -> Verdict {
        let delivery =
            |i: u64| Delivery { campaign: format!("demo-{i}"), planned_micros: 100, delivered_micros: 70 + i };
        Verdict {
            requests: 9_483,
            dropped_requests: 517,
            incomplete: 117,
            incomplete_by_reason: [("MISSING_REASON_CATALOG", 117)].into(),
            billed: 1_000,
            planned_micros: 2_000_000,
            nodes: 3,
            deliveries: (0..30).map(delivery).collect(),
            ..Verdict::default()
        }
        .judged()
    }

    fn html(verdict: &Verdict) -> String {
        let sample = |i: u32| Sample { at: f64::from(i) / 500.0, latency: Duration::from_micros(300) * (1 + i % 7) };
        render(verdict, 20, &[19_000; 96], &PLAN, &(0..500).map(sample).collect::<Vec<_>>()).unwrap()
    }

    #[test]
    fn both_reports_account_for_every_request_and_show_incomplete_replies() {
        let verdict = Verdict { errors: 3, ..day() }.judged();
        let html = html(&verdict);
        let text = verdict.to_string();
        for report in [&html, &text] {
            assert!(report.contains("Of 10000 requests, 9480 were answered, 3 failed and 517 were not sent"), "{text}");
            assert!(
                report.contains("117 replies lacked shards (117 because the node was still catching up)"),
                "{text}"
            );
        }
        assert!(html.contains("<b>9480 of 10000</b>") && html.contains("<b>117</b>"));
    }

    #[test]
    fn each_fault_breaks_exactly_its_own_promise_in_both_reports() {
        let kept = day();
        assert!(kept.ok && html(&kept).contains("every promise kept"));
        assert!(!html(&kept).contains("BROKEN") && !kept.to_string().contains("BROKEN"));
        let faults: [fn(&mut Verdict); 6] = [
            |verdict| verdict.findings.overspend_micros = 1,
            |verdict| verdict.findings.lost_outcomes = 1,
            |verdict| verdict.findings.double_billed = 1,
            |verdict| verdict.findings.wrong_answers = 1,
            |verdict| verdict.errors = 1,
            |verdict| verdict.billed = 0,
        ];
        for (broken, fault) in faults.iter().enumerate() {
            let mut verdict = day();
            fault(&mut verdict);
            let verdict = verdict.judged();
            let html = html(&verdict);
            let text = verdict.to_string();
            assert!(!verdict.ok && !html.contains("every promise kept"), "{text}");
            assert!(text.ends_with("BROKEN: 5 of 6 promises were kept"), "{text}");
            for (i, promise) in verdict.promises().iter().enumerate() {
                for report in [&html, &text] {
                    let line = report.lines().find(|line| line.contains(promise.text)).expect(promise.text);
                    assert_eq!(line.contains("BROKEN"), i == broken, "{line}");
                }
            }
        }
    }

    #[test]
    fn the_two_faults_have_colours_of_their_own() {
        let svg = plot::spend(&day(), &[19_000; 96], &PLAN).unwrap();
        let lines = svg.lines().filter(|line| line.contains("stroke-width=\"2\""));
        let colours: std::collections::BTreeSet<_> = lines.map(|line| &line.split('#').nth(1).unwrap()[..6]).collect();
        assert_eq!(colours.len(), 4, "two curves and two faults: {colours:?}");
    }

    #[test]
    fn the_page_is_one_file_that_escapes_its_text() {
        let mut verdict = day();
        verdict.findings.wrong_answer("a <token> billed twice".into());
        let html = html(&verdict.judged());
        assert!(html.contains("a &#60;token&#62; billed twice"));
        assert!(html.contains("demo-9<") && !html.contains("demo-10<"), "only the lowest campaigns are listed");
        assert_eq!(html.matches("<svg").count(), 3);
        assert!(!html.replace("http://www.w3.org/2000/svg", "").contains("http"), "the page loads no other file");
    }
}
