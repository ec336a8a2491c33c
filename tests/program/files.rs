//! The command line reads files as people and programs save them. The tests in `src/ui/cli/` have the variants of
//! campaigns, requests and events.

use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::{Value, json};

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn files_of_other_programs_work_on_the_command_line() {
    let cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2));
    let file = |name: &str, bytes: Vec<u8>| -> String {
        let path = cluster.dir().join(name);
        std::fs::write(&path, bytes).expect("writes");
        path.to_str().expect("is text").to_owned()
    };
    let answer = |args: &[&str]| -> Value {
        serde_json::from_slice(&cluster.command(0, &[args, &["--json"]].concat()).stdout).expect("JSON")
    };

    let campaign = "{\r\n\"name\": \"spring-ep\",\r\n\"owner\": \"Café\",\r\n\"trackIds\": \"a-1, b-2\",\r\n\
                    \"endMs\": \"+2h\",\r\n\"budgetMicros\": \"5000000\",\r\n\"priceMicros\": 2000.0\r\n}";
    let campaign = file("campaign.json", utf16(&format!("\u{feff}{campaign}"), u16::to_le_bytes));
    let created = answer(&["campaign", "create", "--file", &campaign]);
    assert_eq!(created["campaign"]["spec"]["track_ids"], json!(["a-1", "b-2"]));
    let shown = file("shown.json", cluster.command(0, &["campaign", "get", "spring-ep", "--json"]).stdout);
    assert_eq!(answer(&["campaign", "import", &shown])["unchanged"], 1);

    let request = json!({
        "listenerId": "anna",
        "market": "SE",
        "slateLength": "1",
        "candidates": [{"trackId": "a-1", "relevance": "0,999"}, {"trackId": "other", "relevance": 1}],
    });
    let request = file("request.json", request.to_string().into());
    let token = || {
        until("a placement", || {
            answer(&["score", "--file", &request])["tracks"][0]["placement"]["token"].as_str().map(str::to_owned)
        })
    };
    let events = file("events.csv", format!("Token;Kind;Stream ms\r\n{};stream;187000\r\n", token()).into());
    assert_eq!(answer(&["outcome", "--file", &events])["results"][0]["status"], "BILLED");
    let longer = answer(&["score", "--file", &request, "--slate-length", "2"]);
    assert_eq!((&longer["tracks"][1]["track_id"], &longer["tracks"][1]["placement"]), (&json!("a-1"), &Value::Null));
    let for_slots = json!({"listenerId": "anna", "market": "SE", "slateLength": 1, "slots": 1});
    let refused = cluster.try_command(0, &["score", "--file", &file("slots.json", for_slots.to_string().into())]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(2) && said.contains("unknown field `slots`"), "{said}");

    let short = cluster.command(0, &["outcome", &token(), "--kind", "stream", "--length", "187ms"]);
    let note = String::from_utf8(short.stderr).expect("is text");
    assert!(
        note.contains(
            "187 milliseconds was too short to be billed. If you meant seconds, report it again with 187000 ms"
        ),
        "{note}"
    );
}
