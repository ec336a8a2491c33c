//! A label's uploads.

use super::Guarded;

#[test]
fn an_upload_gets_the_only_owner_of_its_token_and_warns_before_it_stops_a_campaign() {
    let node = Guarded::start();
    node.run("campaign create ep --owner north --track t --start=-1h --end +9d --budget 5.00 --price 0.02");
    let dry_run = |owners: &str, name: &str| {
        let label = node.log_in(&node.run(&format!("access token create {name} --role campaign {owners}")));
        let sheet = "Project,ISRC,start,end,budget,price\nep,t,+2d,+9d,5.00,0.02\nnew,t,+2d,+9d,5.00,0.02";
        let part = |name: &str, value: &str| {
            format!("--edge\r\ncontent-disposition: form-data; name={name}\r\n\r\n{value}\r\n")
        };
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
