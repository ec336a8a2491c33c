//! Commands that ask a question. The program `script` gives them a terminal.

use std::process::Command;

use andante_testkit::skip::skip;

use crate::common::{ANDANTE, desk::Desk, succeed};

/// Runs a command on a terminal and types one answer. Returns the exit code and the screen.
fn on_terminal(desk: &Desk, line: &str, answer: &str) -> (Option<i32>, String) {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"echo "$0" | script -qec "'$1' $2" /dev/null"#, answer, ANDANTE, line]);
    let output = shell.env("ANDANTE_ADDR", desk.0.members[0].grpc.to_string()).output().expect("a shell");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn on_a_terminal_many_campaigns_end_only_after_a_yes() {
    if let Err(why) = succeed(Command::new("script").arg("--version")) {
        return skip("a question on a terminal", &why);
    }
    let desk = Desk::new();
    for name in ["a", "b"] {
        desk.run(&format!("campaign create {name} --owner o --track {name} --end +1d --budget 1.00 --price 0.02"));
    }
    for (answer, code, state) in [("", 4, "ACTIVE"), ("y", 0, "ENDED")] {
        let (exit, screen) = on_terminal(&desk, "campaign end --for-owner o", answer);
        assert!(exit == Some(code) && screen.contains("This ends 2 campaigns (a, b), which cannot be"), "{screen}");
        assert_eq!(desk.json("campaign get b")["campaign"]["state"], state);
    }
}

#[test]
fn on_a_terminal_a_running_campaign_moves_into_the_future_only_after_a_yes() {
    if let Err(why) = succeed(Command::new("script").arg("--version")) {
        return skip("a question on a terminal", &why);
    }
    let desk = Desk::new();
    let path = desk.path("next.csv");
    std::fs::write(&path, "name,start\nb,+2d\n").expect("the folder can be written");
    for (name, line) in
        [("a", "campaign update a --start +2d".to_owned()), ("b", format!("campaign import {path} --update"))]
    {
        desk.run(&format!(
            "campaign create {name} --owner o --track t --start=-1h --end +9d --budget 1.00 --price 0.02"
        ));
        for (answer, code, phase) in [("", 4, "RUNNING"), ("y", 0, "SCHEDULED")] {
            let (exit, screen) = on_terminal(&desk, &line, answer);
            assert!(exit == Some(code) && screen.contains("Move the start anyway?"), "{screen}");
            assert_eq!(desk.json(&format!("campaign get {name}"))["campaign"]["phase"], phase);
        }
    }
}
