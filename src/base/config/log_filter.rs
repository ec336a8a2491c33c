//! Translates the modules that a log filter names into the targets of today's log lines.

/// The released name of each module, with the target that its lines have now.
const MOVED: &[(&str, &str)] = &[
    ("andante_server::access", "andante_base::access"),
    ("andante_server::blocked", "andante_base::blocked"),
    ("andante_server::config", "andante_base::config"),
    ("andante_server::owners", "andante_base::owners"),
    ("andante_server::settings", "andante_base::settings"),
    ("andante_server::telemetry", "andante_base::telemetry"),
    ("andante_server::work", "andante_base::work"),
    ("andante_server::cell", "andante_actor::cell"),
    ("andante_server::shard", "andante_actor::shard"),
    ("andante_server::counters", "andante_router::forecast_counts"),
    ("andante_server::decision_log", "andante_router::decision_log"),
    ("andante_server::exchange", "andante_router::exchange"),
    ("andante_server::peer", "andante_router::peer"),
    ("andante_server::topology", "andante_router::topology"),
    ("andante_server::actor", "andante_actor"),
    ("andante_server::campaigns", "andante_management"),
    ("andante_server::handlers", "andante_management::requests"),
    ("andante_server::router", "andante_router"),
    ("andante_server::status", "andante_status"),
    ("andante_server::node::purge_time", "andante_server::node::verified_time"),
    ("andante_cli::console", "andante_console"),
    ("andante_cli::shared", "andante_ui_shared"),
];

/// Adds directives for the present targets, so that a filter for a release selects the same lines as before.
pub(super) fn directives(filter: &str) -> String {
    // Spaces around a directive would belong to its name. The first release named its modules `andante::router`.
    let filter = filter.replace("andante_router::counters", "andante_router::forecast_counts");
    let given: Vec<String> = filter.split(',').map(|one| one.trim().replace("andante::", "andante_server::")).collect();
    let mut added: Vec<String> = Vec::new();
    for (old, new) in MOVED {
        let is_named = |directive: &String| target(directive).contains('_') && new.starts_with(target(directive));
        // As in the filter itself, the longest matching target decides, and the last of equal ones.
        let covering = given.iter().filter(|one| !one.is_empty() && !one.contains('[') && old.starts_with(target(one)));
        let covering = covering.max_by_key(|one| target(one).len());
        if !given.iter().any(is_named) {
            added.push(format!("{new}={}", covering.map_or("off", |directive| level(directive))));
        }
        for directive in given.iter().filter(|directive| !target(directive).is_empty()) {
            if let Some(inner) = directive.strip_prefix(old).filter(|inner| inner.starts_with("::")) {
                added.push(format!("{new}{inner}"));
            } else if directive.contains('[') && directive.contains(']') && old.starts_with(target(directive)) {
                added.push(directive.replacen(target(directive), new, 1));
            }
        }
    }
    let names_release = given.iter().any(|one| one.starts_with("andante_server") || one.starts_with("andante_cli"));
    if names_release { [added, given].concat() } else { given }.join(",")
}

/// The beginning of the targets that a directive selects. A bare level selects all.
fn target(directive: &str) -> &str {
    let is_level = directive.parse::<tracing::level_filters::LevelFilter>().is_ok();
    if is_level { "" } else { directive.split(['=', '[']).next().unwrap_or_default() }
}

fn level(directive: &str) -> &str {
    match directive.split_once('=') {
        Some((_, level)) => level,
        None if target(directive).is_empty() => directive,
        None => "trace",
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn filters_for_a_release_select_the_same_lines() {
        for (filter, target, shows_debug) in [
            ("info, andante::router=debug", "andante_router::claim", true),
            ("info,andante_server::router=debug", "andante_router::peer::links", false),
            ("debug,andante_server::router=off", "andante_router::peer::links", true),
            ("debug,andante_server::router=off", "andante_router::claim", false),
            ("info,andante_server::router::claim", "andante_router::claim", true),
            ("info,andante_server::router::claim", "andante_router::score", false),
            ("andante_server=debug", "andante_base::access::store", true),
            ("andante_server=debug", "andante_console", false),
            ("andante_server::shard=info,andante_server=debug", "andante_actor::shard::machine", false),
            ("andante=debug,andante_server::node=info", "andante_actor::supervisor", true),
            ("andante_router=debug,andante_server=info", "andante_router::peer", true),
            ("info,andante_router::counters=debug", "andante_router::forecast_counts::hand_over", true),
            ("andante_cli::console=debug", "andante_console::login", true),
        ] {
            let targets: Targets = directives(filter).parse().unwrap();
            assert_eq!(targets.would_enable(target, &Level::DEBUG), shows_debug, "{filter}: {target}");
        }
        assert_eq!(directives("info, andante=debug"), "info,andante=debug");
    }
}
