//! Logins, roles, owners, headers and limits, as they appear on the wire.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

use super::{ANDANTE, Guarded, http::Visitor, routes};
use crate::common::slate;

const SETTINGS: &str = "--budget 500.00 --price 0.02 --end +2h";
/// These routes need no token.
const OPEN: [&str; 2] = ["/login", "/logout"];

#[test]
fn a_login_lasts_until_the_logout_or_the_revocation_and_its_token_stays_secret() {
    let node = Guarded::start();
    let stranger = node.stranger();
    for (method, path) in routes().iter().filter(|(_, path)| !OPEN.contains(&path.as_str())) {
        let page = stranger.send(method, path, "");
        let json = stranger.send(method, &format!("{path}?format=json"), "");
        assert!(page.status == 303 && page.header("location").starts_with("/login?"), "{method} {path}: {page:?}");
        assert_eq!(json.status, 401, "{method} {path}: {json:?}");
    }

    let token = node.run("access token create office --role reader --all-owners");
    // The secret may contain underscores itself.
    let secret = token.splitn(3, '_').nth(2).expect("a secret");
    let refused = stranger.post("/login", &format!("token={token}0"));
    assert!(refused.header("set-cookie").is_empty() && refused.body.contains("token is wrong"), "{refused:?}");
    let login = stranger.post("/login", &format!("token={token}&next=%2Fowners"));
    assert_eq!((login.status, login.header("location")), (303, "/owners"));
    assert_eq!(login.header("set-cookie"), format!("__Host-andante={token}; Path=/; HttpOnly; SameSite=Lax; Secure"));
    let browser = node.log_in(&token);
    let script = stranger.with("authorization", &format!("Bearer {token}"));
    assert_eq!((browser.get("/campaigns").status, script.get("/campaigns?format=json").status), (200, 200));
    assert_eq!(stranger.get(&format!("/campaigns?format=json&token={token}x")).status, 401);
    for (_, path) in routes().iter().filter(|(method, _)| *method == "GET") {
        let reply = browser.get(path);
        assert!(!format!("{reply:?}").contains(secret), "{path} shows the token");
    }
    assert!(!refused.body.contains(secret));

    let logout = browser.post("/logout", "");
    let cookie = logout.header("set-cookie");
    assert!(cookie.starts_with("__Host-andante=;") && cookie.contains("Max-Age=0"), "{logout:?}");
    node.run(&format!("access token revoke {}", token.split('_').nth(1).expect("an id")));
    assert_eq!(browser.get("/campaigns").header("location"), "/login?next=%2Fcampaigns");
    assert_eq!(script.get("/campaigns?format=json").status, 401);

    let plain = Visitor::plain(node.cluster.members[0].grpc).get("/");
    assert!(plain.status == 400 && plain.body.contains("https://"), "{plain:?}");
    let log = node.cluster.members[0].logged();
    assert!(log.contains(&format!("https://{}/", node.cluster.members[0].grpc)), "{log}");
    assert!(!log.contains(secret), "the log has the token");
}

#[test]
fn an_operators_pause_by_selection_locks_what_the_label_has_paused_and_takes_its_button_away() {
    let node = Guarded::start();
    node.run("owner set-terms --default");
    node.run(&format!("campaign create own --owner northlight --track t {SETTINGS}"));
    let label = node.log_in(&node.run("access token create label --role campaign --owner northlight"));
    let offers_resume = |visitor: &Visitor| visitor.get("/campaign?name=own").body.contains("/campaign/resume");
    assert_eq!(label.post("/campaign/pause", "name=own").status, 303);
    assert!(offers_resume(&label));
    node.run("campaign pause --for-owner northlight");
    assert_eq!([offers_resume(&label), offers_resume(&node.log_in(&node.operator))], [false, true]);
    assert!(label.post("/campaign/resume", "name=own").body.contains("only the operator can resume"));
}

#[test]
fn roles_and_owners_limit_every_page() {
    let node = Guarded::start();
    // Only the names of the other label's things contain "hidden". Both campaigns promote the track `shared`.
    for (name, owner) in [("own", "northlight"), ("hidden-ep", "hidden-label")] {
        let tracks = format!("--track shared,{name}-track --tag team={name}-team");
        node.run(&format!("campaign create {name} --owner {owner} {tracks} {SETTINGS}"));
        let token = until("a placement", || {
            let score = format!("{} --json", slate::command(&format!("{name}-track")));
            slate::token(&serde_json::from_str(&node.run(&score)).expect("JSON"))
        });
        node.run(&format!("outcome --kind stream --length 187s --last -- {token}"));
    }
    let visitor = |options: &str| node.log_in(&node.run(&format!("access token create visitor {options}")));
    let reader = visitor("--role reader --all-owners");
    let ranker = visitor("--role score");
    let label = visitor("--role campaign --owner northlight");
    let operator = node.log_in(&node.operator);
    let hidden = || {
        let read: Value = serde_json::from_str(&node.run("campaign get hidden-ep --json")).expect("JSON");
        ["etag", "spec"].map(|key| read["campaign"].get(key).expect("a key of campaigns").clone())
    };
    let before = hidden();

    for (path, statuses) in [
        ("/campaigns", [200, 403, 200]),
        ("/campaign?name=own", [200, 403, 200]),
        ("/campaign?name=hidden-ep", [200, 403, 404]),
        ("/cluster", [200, 200, 403]),
        ("/operations", [403, 403, 403]),
    ] {
        assert_eq!([&reader, &ranker, &label].map(|visitor| visitor.get(path).status), statuses, "{path}");
    }
    for (target, activity) in [("/cluster", "Recent events"), ("/cluster?format=json", "uptime_ms")] {
        let shown = [&operator, &reader, &label].map(|visitor| visitor.get(target).body.contains(activity));
        assert_eq!(shown, [true, false, false], "{target}");
    }
    assert_eq!(ranker.get("/").header("location"), "/try");
    let offers_pause = |visitor: &Visitor| visitor.get("/campaign?name=own").body.contains("/campaign/pause");
    assert!(offers_pause(&label) && !offers_pause(&reader));
    assert_eq!(reader.post("/campaign/pause", "name=own").status, 403);

    // A page may repeat a name that the visitor has typed, so each query forbids only the others.
    let secrets = ["hidden-ep-track", "hidden-ep-team", "hidden-label", "hidden-ep"];
    let trial = "listener=l&surface=radio&market=SE&candidate=shared%3A0.9";
    let queries =
        ["", "name=own", "name=northlight", "name=hidden-ep", "name=hidden-label", "owner=hidden-label", trial];
    let mut shown_to_operator = Vec::new();
    for (method, path) in routes().iter().filter(|(_, path)| !OPEN.contains(&path.as_str())) {
        for query in queries.iter().chain(&["search=hidden", "track=shared"]) {
            let leaks = |visitor: &Visitor, format: &str| {
                let reply = match *method {
                    "GET" => visitor.get(&format!("{path}?{query}{format}")),
                    _ => visitor.post(&format!("{path}?{format}"), query),
                };
                let text = reply.head + &reply.body;
                secrets.iter().any(|secret| !query.contains(secret) && text.contains(secret))
            };
            assert!(!leaks(&label, "") && !leaks(&label, "&format=json"), "{method} {path}?{query}");
            if *method == "GET" && !shown_to_operator.contains(path) && leaks(&operator, "") {
                shown_to_operator.push(path.clone());
            }
        }
    }
    // The same requests do find these names if the visitor may see them.
    for path in [
        "/overview",
        "/campaigns",
        "/campaigns/export",
        "/campaign",
        "/campaign/edit",
        "/owners",
        "/owner",
        "/owner/results",
        "/owner/statements",
        "/owner/statement",
    ] {
        assert!(shown_to_operator.iter().any(|shown| shown == path), "{path} is not in {shown_to_operator:?}");
    }

    let sheet = "name,owner,tracks,end,budget,price\nhidden-ep,northlight,a,+3d,900.00,0.02";
    let dry_run = label.upload("/campaigns/upload", sheet);
    assert!(dry_run.body.contains("hidden-ep") && !dry_run.body.contains("hidden-label"), "{dry_run:?}");
    assert_eq!(label.post("/campaign/pause", "name=hidden-ep").status, 404);
    let form = operator.get("/campaign/edit?name=hidden-ep").body;
    let base = form.split_once(r#"name="base" value=""#).and_then(|(_, rest)| rest.split('"').next()).expect("a form");
    let edit = format!("step=apply&budget=900.00&base={base}");
    assert_ne!(label.post("/campaign/edit?name=hidden-ep", &edit).status, 303);
    assert_eq!(hidden(), before);
    assert_eq!(operator.post("/campaign/edit?name=hidden-ep", &edit).status, 303, "the form itself is valid");
    assert_ne!(hidden(), before);
}

#[test]
fn a_node_without_tokens_refuses_other_sites_and_large_uploads() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let create = format!("campaign create own --owner northlight --track a {SETTINGS}");
    cluster.command(0, &create.split(' ').collect::<Vec<_>>());
    let address = cluster.members[0].grpc;
    let visitor = Visitor::plain(address);
    let state = |cluster: &Cluster| cluster.json(0, &["campaign", "get", "own"])["campaign"]["state"].clone();
    let running = state(&cluster);
    assert!(cluster.members[0].logged().contains(&format!("http://{address}/")));
    assert_eq!(visitor.get("/login").header("location"), "/", "no login is needed");
    let opened = visitor.get("/campaign/pause?name=own");
    assert!(opened.status == 405 && opened.body.contains("Go to the start page"), "{opened:?}");

    let others = [("GET", "/assets/console.js".to_owned()), ("GET", "/no-such-page".to_owned())];
    for (method, path) in routes().into_iter().chain(others) {
        let reply = visitor.send(method, &path, "");
        let policy = reply.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{path}: {reply:?}");
        let headers = ["x-content-type-options", "x-frame-options", "cache-control"].map(|name| reply.header(name));
        assert_eq!(headers, ["nosniff", "DENY", "no-store"], "{path}");
        assert!(reply.status < 500, "{method} {path} without any fields: {reply:?}");
        assert_eq!(visitor.with("host", "other.example:7400").send(method, &path, "").status, 421, "{path}");
        if method == "POST" {
            for (name, value) in [("origin", "http://other.example"), ("sec-fetch-site", "cross-site")] {
                assert_eq!(visitor.with(name, value).post(&path, "name=own").status, 403, "{path} with {name}");
            }
        }
    }
    assert_eq!(state(&cluster), running);
    assert_eq!(visitor.with("origin", &format!("http://{address}")).post("/campaign/pause", "name=own").status, 303);
    assert_ne!(state(&cluster), running);

    let grpc = visitor.with("content-type", "application/grpc");
    let call = grpc.send("POST", "/andante.v1.ServerService/GetServerInfo", "\0\0\0\0\0");
    assert_eq!((call.status, call.header("grpc-status")), (404, ""));

    let upload = visitor.upload("/campaigns/upload", &"a".repeat((1 << 20) + 1));
    assert!(upload.body.contains("larger than 1 MiB"), "{upload:?}");
    assert_eq!(visitor.post("/campaigns/new", &"a".repeat((2 << 20) + 1)).status, 413);
    assert!(visitor.post("/campaigns/new", &"a&".repeat(1_000)).body.contains("more than 1000 fields"));

    cluster.kill(0);
    cluster.members[0].env.push(("ANDANTE_CONSOLE", "false".into()));
    let logged = cluster.members[0].logged().len();
    cluster.restart(0);
    assert_eq!(visitor.get("/campaigns").status, 0, "the port speaks only HTTP/2");
    assert_ne!(state(&cluster), running, "gRPC still works");
    assert!(!cluster.members[0].logged()[logged..].contains(&format!("http://{address}/")));
}
