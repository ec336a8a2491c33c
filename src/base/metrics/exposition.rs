//! The two text formats of metrics: OpenMetrics, and the older one of Prometheus (version 0.0.4).

use super::Metrics;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

impl Metrics {
    /// All metrics in the format that an `Accept` header asks for, with their content type. OpenMetrics, unless only
    /// plain text is accepted.
    pub fn exposition(&self, accept: Option<&str>) -> (&'static str, String) {
        let accepts = |kind| accept.is_some_and(|accept| accept.contains(kind));
        if accepts("text/plain") && !accepts("application/openmetrics-text") {
            (PROMETHEUS, prometheus(&self.encode()))
        } else {
            (OPENMETRICS, self.encode())
        }
    }
}

/// Converts from OpenMetrics: there a counter's family lacks the suffix `_total` of its samples, here it has it. Units
/// and the end mark don't exist here.
fn prometheus(openmetrics: &str) -> String {
    let mut text = String::with_capacity(openmetrics.len());
    let mut lines = openmetrics.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with("# UNIT ") || line == "# EOF" {
            continue;
        }
        // The type follows the help, and says whether both belong to a counter.
        let of_counter = |line: &str| line.starts_with("# TYPE ") && line.ends_with(" counter");
        let is_counter =
            of_counter(line) || line.starts_with("# HELP ") && lines.peek().is_some_and(|next| of_counter(next));
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", keyword, family, rest] if is_counter => {
                text.extend(["# ", keyword, " ", family, "_total ", rest]);
            }
            _ => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scraper_gets_the_format_that_it_reads() {
        let metrics = Metrics::new();
        for (accept, expected) in [
            (None, OPENMETRICS),
            (Some("*/*"), OPENMETRICS),
            (Some("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3"), OPENMETRICS),
            (Some("text/plain;version=0.0.4"), PROMETHEUS),
            (Some("text/plain, */*;q=0.1"), PROMETHEUS),
        ] {
            let (kind, text) = metrics.exposition(accept);
            assert_eq!(kind, expected, "{accept:?}");
            assert_eq!(text.ends_with("# EOF\n"), kind == OPENMETRICS, "{accept:?}");
            assert!(text.contains("\nandante_shard_ticks_total 0\n"), "{accept:?}");
        }
    }

    #[test]
    fn plain_text_declares_counters_under_the_names_of_their_samples() {
        let openmetrics = "# HELP a_calls Calls.\n# TYPE a_calls counter\n# UNIT a_calls calls\n\
                           a_calls_total{by=\"x\"} 2\n# HELP b_bytes Bytes.\n# TYPE b_bytes gauge\n\
                           # UNIT b_bytes bytes\nb_bytes 3\n# EOF\n";
        let text = "# HELP a_calls_total Calls.\n# TYPE a_calls_total counter\na_calls_total{by=\"x\"} 2\n\
                    # HELP b_bytes Bytes.\n# TYPE b_bytes gauge\nb_bytes 3\n";
        assert_eq!(prometheus(openmetrics), text);
    }
}
