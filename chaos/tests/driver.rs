//! The driver with a script in the simulation's place: its runs, its output, its files and its exit codes.

mod fake;

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use andante_chaos::{plan::Plan, report::Report};

use self::fake::{Fake, plan, report};

/// Longest wait for an event that should happen soon.
const SOON: Duration = Duration::from_secs(30);

#[test]
fn a_sweep_sums_up_the_reports_of_its_seeds() {
    let fake = Fake::new("say $held");
    let (code, sums) = fake.json("sim --seeds 1..6 --jobs 3 --need-markers --need-counting 5");
    assert_eq!(code, 0, "{sums}");
    assert_eq!((sums["run"].clone(), sums["held"].clone(), sums["counting"].clone()), (5.into(), 5.into(), 5.into()));
    assert_eq!((sums["simulated_ms"].clone(), sums["settles"].clone()), (450_000.into(), 7_500.into()));
    assert_eq!(sums["faults"]["crash"], serde_json::json!({"begun": 15, "seen": 10}));
    assert_eq!(sums["markers"]["torn-tail-cut"], 10);
    let (code, text, _) = fake.run("sim --seeds 1..6");
    assert_eq!(code, 0);
    assert!(text.contains("runs       5, of which 5 held, of which 5 count"), "{text}");
    assert!(text.ends_with("verdict    all held\n"), "{text}");
}

#[test]
fn one_seed_is_told_in_25_lines_and_its_situations_only_on_request() {
    // The report has every kind of fault.
    let fake = Fake::new("say $held");
    let (code, text, _) = fake.run("sim --seeds 7..8");
    assert!(code == 0 && text.lines().count() <= 25, "{text}");
    assert!(text.starts_with("cluster    3 nodes with 4 shards\n") && text.ends_with("all held\n"), "{text}");
    assert!(text.contains("2 × crash") && !text.contains("torn-tail-cut"), "{text}");
    assert!(fake.run("sim --seeds 7..8 --situations").1.contains("torn-tail-cut"));
}

#[test]
fn a_sweep_fails_if_a_situation_never_came_up_or_too_few_seeds_count() {
    let mut held = report();
    held.markers.insert("torn-tail-cut".to_owned(), 0);
    held.settles = 999;
    let fake = Fake::with("say $held", &held);
    let (code, sums) = fake.json("sim --seeds 1..3");
    assert_eq!(code, 0, "{sums}");
    assert_eq!(sums["never_seen"], serde_json::json!(["torn-tail-cut"]));
    assert_eq!(sums["not_counting"][1]["why"], "999 acknowledged settles, not 1000");
    let (code, text, _) = fake.run("sim --seeds 1..3 --need-markers --need-counting 2");
    assert_eq!(code, 1);
    assert!(text.ends_with("verdict    never seen: torn-tail-cut; 0 seeds count, 2 are needed\n"), "{text}");
}

#[test]
fn the_first_seed_that_breaks_a_promise_ends_a_sweep_and_is_written_down() {
    // Seed 3 takes longer than 4, which breaks the promise too.
    let fake = Fake::new("[ $seed = 3 ] && sleep 0.5; [ $seed -ge 3 ] && { say $broken; exit 1; }; say $held");
    let (code, text, stderr) = fake.run("sim --seeds 1..100 --jobs 4");
    assert_eq!(code, 1);
    assert!(text.contains("a promise was broken by seed-3"), "{text}");
    for line in ["seed      3", "broken    billed twice", "oracle    ledger, at 12.345 s"] {
        assert!(stderr.contains(line), "{line} in {stderr}");
    }
    let (_, alone, its_case) = fake.run("sim --seeds 3..4");
    assert!(alone.lines().count() + its_case.lines().count() <= 25, "{its_case}{alone}");
    assert!(stderr.contains("replay --plan chaos-failures/seed-3/plan.json"), "{stderr}");
    let folder = fake.path("chaos-failures/seed-3");
    let read = |name| fs::read_to_string(folder.join(name)).unwrap();
    assert_eq!(Plan::read(&folder.join("plan.json")).unwrap().seed, 3);
    assert_eq!(serde_json::from_str::<Report>(&read("report.json")).unwrap().seed, 3);
    assert_eq!(read("timeline.txt").lines().count(), 60);
    assert!(!fake.path("chaos-failures/seed-4").exists());

    let (code, sums) = fake.json("sim --seeds 1..6 --keep-going --out elsewhere");
    assert_eq!((code, sums["violations"].as_array().unwrap().len()), (1, 3));
    assert!(fake.path("elsewhere/seed-5/plan.json").exists());
}

#[test]
fn a_harness_that_breaks_is_no_broken_promise() {
    let scripts = [
        ("echo 'panicked at oh' >&2; exit 101", "panicked at oh", "the simulation broke"),
        ("kill -9 $$", "", "the simulation broke (signal: 9"),
        ("echo nonsense", "", "the simulation printed no report that"),
        ("say $broken", "", "contradicts its exit"),
        ("say $held; sleep 60", "", "hang: no end after 1 s"),
    ];
    for (script, said, why) in scripts {
        let fake = Fake::new(script);
        let limit = if why.starts_with("hang") { "--wall-limit-s 1" } else { "" };
        let (code, sums) = fake.json(&format!("sim --seeds 7..9 {limit}"));
        assert_eq!((code, sums["run"].clone()), (3, 0.into()), "{script}: {sums}");
        assert!(sums["harness_failures"][0]["why"].as_str().unwrap().contains(why), "{script}: {sums}");
        let stderr = fs::read_to_string(fake.path("chaos-failures/seed-7/stderr.txt")).unwrap();
        assert!(stderr.contains(said), "{script}: {stderr}");
    }
}

#[test]
fn wrong_usage_has_a_code_of_its_own() {
    let fake = Fake::new("echo 'no such mutant' >&2; exit 2");
    let table = [
        ("sim --seeds 5", "seeds are a range"),
        ("sim --seeds 1..", "seeds without an end need --minutes"),
        ("sim --seeds 1..3 --mutant x", "no such mutant"),
        ("gate --seeds 1..", "the gate's seeds need an end"),
        ("replay", "required"),
        ("replay --seed 1 --plan p", "cannot be used with"),
        ("mutants --only a,x", "x is not a mutant; the mutants are a, b"),
        ("mutants --table held", "there is no"),
        ("ci", "give --plans"),
        ("ci --seeds 3,5..", "a range in a list needs an end"),
    ];
    for (args, why) in table {
        let (code, _, stderr) = fake.run(args);
        assert_eq!(code, 2, "{args}: {stderr}");
        assert!(stderr.contains(why), "{args}: {stderr}");
    }
}

#[test]
fn the_gate_names_the_seed_and_what_differs() {
    let fake = Fake::new("say $held");
    let (code, gate) = fake.json("gate --seeds 1..4 --jobs 2");
    assert_eq!((code, gate["seeds"].clone(), gate["events"].clone()), (0, 3.into(), 3_000.into()));

    let once =
        "[ $seed = 2 ] && mkdir $here/once 2>/dev/null && { say $held | sed 's/00ff/00fe/'; exit 0; }; say $held";
    let (code, text, _) = Fake::new(once).run("gate --seeds 1..4");
    assert_eq!(code, 1);
    assert!(text.starts_with("seed 2 differs:\n  trace: \"00f"), "{text}");
    assert!(text.ends_with("2 of 3 seeds made the same run twice (3000 events)\n"), "{text}");
}

#[test]
fn a_replay_prints_its_timeline_its_faults_and_its_verdict() {
    let fake = Fake::new("echo 'a log line' >&2; [ -n \"$plan\" ] && { say $broken; exit 1; }; say $held");
    let (code, text, stderr) = fake.run("replay --seed 9");
    assert_eq!((code, stderr.as_str()), (0, "a log line\n"));
    assert!(text.starts_with("line 0\n") && text.ends_with("verdict    all held\n"), "{text}");
    let (code, text, _) = fake.run("replay --plan plan.json");
    assert_eq!(code, 1);
    assert!(text.ends_with("verdict    broken: billed twice (ledger, at 12.345 s)\n"), "{text}");
}

#[test]
fn a_replay_fails_if_its_plan_misses_a_situation() {
    let fake = Fake::new("say $held");
    let plan = Plan { expects: vec!["something-else".to_owned()], ..plan() };
    fs::write(fake.path("plan.json"), serde_json::to_string(&plan).unwrap()).unwrap();
    let (code, text, _) = fake.run("replay --plan plan.json --situations");
    assert_eq!(code, 1);
    assert!(text.contains("torn-tail-cut") && text.ends_with("did not produce something-else\n"), "{text}");
}

#[test]
fn shrinking_leaves_what_breaks_the_promise() {
    // Broken as long as there is a crash and a torn write; another promise is broken without any fault.
    let script = r#"
[ -z "$plan" ] && { say $broken; exit 1; }
grep -q '"schedule":\[\]' $plan && { say $broken | sed 's/"oracle":"ledger"/"oracle":"other"/'; exit 1; }
grep -q '"crash"' $plan && grep -q '"torn"' $plan && { say $broken; exit 1; }
say $held
"#;
    let fake = Fake::new(script);
    let (code, shrunk) = fake.json("shrink --seed 11 --jobs 4");
    assert_eq!(code, 0, "{shrunk}");
    assert_eq!(shrunk["before"]["faults"], 12);
    let after = serde_json::json!({
        "faults": 2, "faults_last_ms": 100, "faults_ms": shrunk["after"]["faults_ms"],
        "nodes": 1, "shards": 1, "clients": 1, "campaigns": 1
    });
    assert_eq!((&shrunk["after"], shrunk["smallest"].clone()), (&after, true.into()));
    let plan = Plan::read(&fake.path("chaos-failures/seed-4242-shrunk/plan.json"))
        .or_else(|_| Plan::read(&fake.path("chaos-failures/seed-11-shrunk/plan.json")));
    assert_eq!(plan.unwrap().schedule.len(), 2);

    let (code, text, _) = fake.run("shrink --plan plan.json --tries 5");
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("5 plans played; the tries were used up"), "{text}");
    let (code, _, stderr) = Fake::new("say $held").run("shrink --seed 3");
    assert_eq!(code, 2);
    assert!(stderr.contains("seed 3 breaks no promise"), "{stderr}");
}

/// Mutant `a` is caught by seed 77 and from seed 10002 on. Mutant `b` never is, but seed 10001 breaks a promise without
/// its line.
fn with_mutants(recorded_seed: u64) -> Fake {
    let fake = Fake::new(
        r#"
hits() { sed "s/\"mutant_hits\":null/\"mutant_hits\":$1/"; }
[ $mutant = a ] && [ $seed = 77 -o $seed -ge 10002 ] && { say $broken | hits 7; exit 1; }
[ $mutant = b ] && [ $seed = 10001 ] && { say $broken | hits 0; exit 1; }
say $held | hits 1
"#,
    );
    let page = format!("x\n<!-- mutants: begin -->\n| `a` | old | raft | {recorded_seed} |\n<!-- mutants: end -->\n");
    fs::write(fake.path("mutants.md"), page).unwrap();
    fake
}

#[test]
fn a_mutant_is_caught_only_if_its_line_ran() {
    let fake = with_mutants(77);
    let (code, trials) = fake.json("mutants --runs-max 4 --jobs 4 --table mutants.md");
    assert_eq!(code, 1);
    assert_eq!((&trials[0]["caught"]["run"], &trials[0]["runs"]), (&"77".into(), &1.into()), "{trials}");
    assert!(trials[1]["caught"].is_null(), "{trials}");
    assert_eq!((&trials[1]["runs"], &trials[1]["unrelated"]), (&4.into(), &vec!["10001"].into()));
    let (code, text, _) = fake.run("mutants --runs-max 1 --table mutants.md");
    assert_eq!(code, 1);
    assert!(text.ends_with("1 of 2 caught\n"), "{text}");
}

#[test]
fn further_seeds_replace_a_recorded_seed_that_no_longer_catches_its_mutant() {
    let fake = with_mutants(76);
    let page = || fs::read_to_string(fake.path("mutants.md")).unwrap();
    let before = page();
    let (code, text, _) = fake.run("mutants --only a --table mutants.md");
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("--record") && text.ends_with("1 of 1 caught\n"), "{text}");
    assert_eq!(page(), before);
    assert_eq!(fake.run("mutants --only a --table mutants.md --record").0, 0);
    assert!(page().contains("| `a` | does a | ledger | 10002 |\n"), "{}", page());
}

#[test]
fn a_count_of_mutants_plays_only_the_named_runs() {
    let fake = with_mutants(77);
    let count = |args: &str| {
        let (code, trials) = fake.json(&format!("mutants --table mutants.md {args}"));
        (code, trials[0]["caught"]["run"].as_str().map(str::to_owned), trials[0]["runs"].as_u64().unwrap())
    };
    // The recorded seed is played first, but only if it is one of the named runs.
    assert_eq!(count("--seeds 5,77 --need-percent 50"), (0, Some("77".into()), 1));
    assert_eq!(count("--seeds 5,77 --need-percent 51"), (1, Some("77".into()), 1));
    assert_eq!(count("--seeds 5..7 --plans . --need-percent 50"), (1, None, 3));
    assert_eq!(count("--seeds 5,10003,6 --need-percent 50"), (0, Some("10003".into()), 2));
}

#[test]
fn a_mutant_that_needs_one_fault_is_counted_only_with_the_plans_that_have_it() {
    let fake = Fake::new(r#"say $broken | sed 's/"mutant_hits":null/"mutant_hits":1/'; exit 1"#);
    fs::write(fake.path("mutants"), r#"[{"id":"NoRelay","what":"does not relay"}]"#).unwrap();
    fs::write(fake.path("mutants.md"), "<!-- mutants: begin -->\n<!-- mutants: end -->\n").unwrap();
    let count = "mutants --table mutants.md --seeds 1..9 --plans . --record";
    let (code, trials) = fake.json(count);
    assert_eq!((code, &trials[0]["runs"]), (1, &0.into()), "{trials}");

    let mut cut = plan();
    cut.schedule[3].fault = "link-cut".to_owned();
    fs::write(fake.path("with-cut.json"), serde_json::to_string(&cut).unwrap()).unwrap();
    assert_eq!(fake.run(count).0, 0);
    let page = fs::read_to_string(fake.path("mutants.md")).unwrap();
    assert!(page.contains("| `NoRelay` | does not relay | ledger | ./with-cut.json |\n"), "{page}");
}

#[test]
fn ci_plays_the_plans_and_forty_seeds_and_fails_if_a_plan_misses_its_situation() {
    let fake = Fake::new("echo ${plan:-$seed} >> $here/played; say $held");
    let write_plan = |name: &str, situation: &str| {
        let plan = Plan { expects: vec![situation.to_owned()], ..plan() };
        fs::write(fake.path(name), serde_json::to_string(&plan).unwrap()).unwrap();
    };
    fs::create_dir(fake.path("plans")).unwrap();
    write_plan("plans/b.json", "torn-tail-cut");
    write_plan("plans/a.json", "node-drained");
    let (code, sums) = fake.json("ci --plans plans --jobs 1");
    assert_eq!((code, &sums["run"], &sums["counting"]), (0, &42.into(), &40.into()), "{sums}");
    let seeds: String = (1..=40).map(|seed| seed.to_string() + "\n").collect();
    assert_eq!(fs::read_to_string(fake.path("played")).unwrap(), format!("plans/a.json\nplans/b.json\n{seeds}"));

    write_plan("plans/b.json", "cluster-shrunk-to-one");
    let (code, text, _) = fake.run("ci --plans plans");
    assert_eq!(code, 1);
    assert!(text.ends_with("verdict    plan-b did not produce cluster-shrunk-to-one\n"), "{text}");
}

#[test]
fn ci_plays_a_list_of_seeds_and_fails_if_a_kind_of_fault_had_no_effect() {
    let mut held = report();
    held.faults.remove("slow-disk");
    held.faults.get_mut("cloned-node").unwrap().seen = 0;
    let fake = Fake::with("echo ${plan:-$seed} >> $here/played; say $held", &held);
    let (code, text, _) = fake.run("ci --plans . --seeds 9,3..5 --jobs 1");
    assert_eq!(code, 1);
    assert!(text.ends_with("verdict    these faults never had an effect: slow-disk, cloned-node\n"), "{text}");
    assert_eq!(fs::read_to_string(fake.path("played")).unwrap(), "./plan.json\n9\n3\n4\n");
}

#[test]
fn a_plan_can_be_played_with_other_seeds() {
    let fake = Fake::new("echo $plan $seed >> $here/played; say $held");
    assert_eq!(fake.run("sim --plan plan.json --seeds 3..5 --jobs 1").0, 0);
    assert_eq!(fs::read_to_string(fake.path("played")).unwrap(), "plan.json 3\nplan.json 4\n");
}

#[test]
fn fresh_seeds_differ_each_time_and_the_printed_command_repeats_them() {
    let fake = Fake::new("echo $seed >> $here/played; say $held");
    let play = |args: &str| {
        let (code, _, stderr) = fake.run(&format!("{args} --jobs 1"));
        assert_eq!(code, 0, "{stderr}");
        let played = fs::read_to_string(fake.path("played")).unwrap();
        fs::remove_file(fake.path("played")).unwrap();
        (played, stderr)
    };
    let (first, stderr) = play("fresh --count 3");
    assert_eq!(first.lines().count(), 3);
    assert_ne!(play("fresh --count 3").0, first);
    let repeat = stderr.lines().find_map(|line| line.split_once("andante-chaos ")).expect("a command").1;
    assert_eq!(play(repeat).0, first);
}

fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < SOON, "{what}: not within {SOON:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_interrupt_ends_the_runs_too_and_leaves_nothing_behind() {
    let fake = Fake::new(
        "touch $TMPDIR/file; echo $$ $TMPDIR > $here/new-$seed; mv $here/new-$seed $here/started-$seed; exec sleep 1000",
    );
    let mut driver = fake.command("sim --seeds 1..100 --jobs 2").stderr(Stdio::piped()).spawn().unwrap();
    wait_for("two runs", || fake.path("started-1").exists() && fake.path("started-2").exists());
    let run = fs::read_to_string(fake.path("started-1")).unwrap();
    let (id, scratch) = run.trim().split_once(' ').unwrap();
    assert!(Path::new(scratch).join("file").exists());
    let kill = Command::new("kill").args(["-INT", &driver.id().to_string()]).status().unwrap();
    assert!(kill.success());
    assert_eq!(driver.wait().unwrap().code(), Some(130));
    wait_for("the end of the run", || is_gone(id));
    assert!(!Path::new(scratch).exists(), "{scratch}");
}

fn built_driver() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_andante-chaos"))
}

/// No such process, or a zombie whose parent has not waited for it yet.
fn is_gone(id: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    stat.is_empty() || stat.contains(") Z ")
}

#[test]
fn a_missing_simulation_is_reported_with_the_command_that_builds_it() {
    // The driver alone in a folder. Linked: a copy that is just written can't be run while another test's child, begun
    // meanwhile, still holds it open.
    let built = built_driver();
    let folder = tempfile::tempdir_in(built.parent().unwrap()).unwrap();
    let driver = folder.path().join("andante-chaos");
    fs::hard_link(built, &driver).unwrap();
    let ended = Command::new(&driver).args(["replay", "--seed", "1"]).output().unwrap();
    assert_eq!(ended.status.code(), Some(2));
    let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(stderr.contains("cargo build --profile checked -p andante-chaos"), "{stderr}");
}
