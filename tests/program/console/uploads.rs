//! A label's uploads.

use super::Guarded;

fn part(name: &str, value: &str) -> String {
    format!("--edge\r\ncontent-disposition: form-data; name={name}\r\n\r\n{value}\r\n")
}

#[test]
fn a_label_chooses_between_two_columns_that_could_hold_its_tracks() {
    let node = Guarded::start();
    let label = node.log_in(&node.run("owner add north --set credit-limit=5.00 --set max-opt-in-tracks=1"));
    let label = label.with("content-type", "multipart/form-data; boundary=edge");
    let sheet = "Name,Song ID,Recording ID,End,Budget,Price\nep,501,nl-01,+9d,5.00,0.02";
    let send = |path: &str, mapping: &str| {
        let parts = [part("\"file\"; filename=\"a.csv\"", sheet), part("action", "add"), part("map-column", mapping)];
        label.send("POST", path, &(parts.concat() + "--edge--\r\n")).body
    };
    for (path, result) in [("/opt-ins", "\"track_id\": \"nl-01\""), ("/campaigns/upload", "\"created\": 1")] {
        let page = send(path, "");
        assert!(page.contains("enter song_id=track_id or recording_id=track_id under"), "{page}");
        assert!(page.contains("name=\"map-column\""), "{page}");
        let chosen = send(&format!("{path}?format=json"), "recording_id=track_id");
        assert!(chosen.contains(result), "{chosen}");
    }
}

#[test]
fn an_upload_gets_the_only_owner_of_its_token_and_warns_before_it_stops_a_campaign() {
    let node = Guarded::start();
    node.run("campaign create ep --owner north --track t --start=-1h --end +9d --budget 5.00 --price 0.02");
    node.run("owner set-terms north --set credit-limit=10.00");
    let dry_run = |owners: &str, name: &str| {
        let label = node.log_in(&node.run(&format!("access token create {name} --role campaign {owners}")));
        let sheet = "Project,ISRC,start,end,budget,price\nep,t,+2d,+9d,5.00,0.02\nnew,t,+2d,+9d,5.00,0.02";
        let parts =
            [part("\"file\"; filename=\"a.csv\"", sheet), part("update", "on"), part("map-column", "Project=name")];
        let label = label.with("content-type", "multipart/form-data; boundary=edge");
        label.send("POST", "/campaigns/upload?format=json", &(parts.concat() + "--edge--\r\n")).body
    };
    let of_one = dry_run("--owner north", "one");
    assert!(
        of_one.contains("\"created\": 1") && of_one.contains("1 running campaign into the future (ep)"),
        "{of_one}"
    );
    let of_two = dry_run("--owner north --owner south", "two");
    assert!(of_two.contains("\"created\": 0") && of_two.contains("spec.owner"), "{of_two}");
}
