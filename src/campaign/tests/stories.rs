//! Stories: text files of commands and the book's expected output, in the folder `stories`.
//!
//! A block consists of commands, `----`, the expected output and an empty line. To replace the expected output with the
//! current one, run `ANDANTE_REWRITE_STORIES=1 cargo test -p andante-campaign --test book stories` and review the
//! difference.
//!
//! ```text
//! create NAME budget=N price=N [start=T] [end=T] [hold=T] [billable=impression] [min-stream=T] [cap=N window=T]
//!     [request=ID]
//! update NAME [budget=N] [price=N] [hold=T] [end=T] [min-stream=T] [request=ID] [revision=N] [incarnation=N]
//! pause|resume|end|delete|delete-once NAME [request=ID] [revision=N] [incarnation=N] [remember=1]
//! recall NAME [incarnation=N]
//! grant NAME[#INCARNATION]/NUMBER n=N holder=hN until=T [life-max=T] [ahead=T]
//! shrink NAME[#INCARNATION]/NUMBER issued=N holder=hN
//! impression|stream|skip|save|not-used NAME[#INCARNATION]/NUMBER.SEQUENCE[-SEQUENCE] [length=T] [by=LISTENER]
//! close [margin=T] [retry=T] [purge=T]
//! set-time
//! show|counts|plan|recalled NAME
//! heard NAME by=LISTENER
//! restart
//! back-up
//! new-cluster
//! restore begin|campaigns|finish
//! ```
//! Every command takes `at=T`, the proposer's time from then on, and `level=N`, the cluster's feature level from then on: 2
//! at first. Times are written like `1h30m`.

use std::{collections::BTreeMap, env, fs, path::Path};

use andante_campaign::{
    allowance::Allowance,
    book::{Book, CampaignState, Effect, EntryForm, ShardBackup},
    guardrails::FrequencyLimit,
    proto::{
        CloseExpired, Command, Content, Create, Delete, Grant, GrantStatus, Holder, Kind, Outcome, OutcomeStatus,
        OwnerCommand, Recall, Refusal, Reply, Restore, RestoreBegin, RestoreCampaigns, RestoreFinish, SetShardTime,
        SetState, Settle, Shrink, Spec, State, Tick, Update, command, owner_command, restore::Step,
    },
    token::{campaign_key, listener_hash},
};

#[test]
fn stories_of_the_book_come_out_as_told() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stories");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    let rewrite = env::var_os("ANDANTE_REWRITE_STORIES").is_some();
    let mut different = Vec::new();
    for path in paths {
        let told = fs::read_to_string(&path).unwrap();
        let played = play(&told);
        if told != played && rewrite {
            fs::write(&path, &played).unwrap();
        } else if told != played {
            let at = told.lines().zip(played.lines()).position(|(a, b)| a != b);
            let at = at.unwrap_or(told.lines().count().min(played.lines().count()));
            let line = |text: &str| text.lines().nth(at).unwrap_or("(nothing)").to_owned();
            different.push(format!(
                "{}:{}\n  told:   {}\n  played: {}",
                path.display(),
                at + 1,
                line(&told),
                line(&played)
            ));
        }
    }
    assert!(different.is_empty(), "\n{}", different.join("\n"));
}

/// The story with the output that the book gives.
fn play(story: &str) -> String {
    let mut stage = Stage { book: Book::new(), now_ms: 0, level: 2, backup: Book::new().back_up() };
    let mut text = String::new();
    let mut output = String::new();
    let mut in_output = false;
    for line in story.lines() {
        match line {
            "----" => {
                in_output = true;
                text += "----\n";
                text += &output;
                output.clear();
            }
            "" => {
                in_output = false;
                text += "\n";
            }
            _ if in_output => {}
            line => {
                text += &format!("{line}\n");
                if !line.starts_with('#') {
                    output += &stage.play(line);
                }
            }
        }
    }
    assert!(output.is_empty(), "commands without output at the end of a story");
    text
}

struct Stage {
    book: Book,
    now_ms: u64,
    level: u64,
    backup: ShardBackup,
}

/// The words of a line.
struct Line<'a> {
    target: &'a str,
    options: BTreeMap<&'a str, &'a str>,
}

impl<'a> Line<'a> {
    fn get(&self, option: &str) -> Option<&'a str> {
        self.options.get(option).copied()
    }

    fn number(&self, option: &str, default: u64) -> u64 {
        self.get(option).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{option}={text}")))
    }

    fn time(&self, option: &str, default: u64) -> u64 {
        self.get(option).map_or(default, time_of)
    }

    fn text(&self, option: &str) -> String {
        self.get(option).unwrap_or_default().into()
    }

    fn holder(&self) -> Option<Holder> {
        let epoch = self.get("holder")?.strip_prefix('h').and_then(|n| n.parse().ok());
        Some(Holder { node_id: 1, boot_id: 1, cell_epoch: epoch.expect("holder=hN") })
    }
}

impl Stage {
    fn play(&mut self, text: &str) -> String {
        let mut words = text.split_whitespace();
        let verb = words.next().unwrap();
        let mut line = Line { target: "", options: BTreeMap::new() };
        for word in words {
            match word.split_once('=') {
                Some((option, value)) => drop(line.options.insert(option, value)),
                None => line.target = word,
            }
        }
        self.now_ms = line.time("at", self.now_ms);
        self.level = line.number("level", self.level);
        let state = |state: State| self.set_state(&line, state);
        let kind = match verb {
            "create" => self.create(&line),
            "update" => self.update(&line),
            "resume" => state(State::Active),
            "pause" => state(State::Paused),
            "end" => state(State::Ended),
            "delete" => state(State::Deleting),
            "delete-once" => command::Kind::Delete(Delete {
                request_id: line.text("request"),
                name: line.target.into(),
                expected_revision: line.number("revision", 0),
                now_ms: self.now_ms,
                expected_incarnation: line.number("incarnation", 0) as u32,
                keeps_terms: self.level >= 5,
            }),
            "recall" => command::Kind::Recall(Recall {
                campaign: campaign_key(line.target),
                incarnation: line.number("incarnation", 1) as u32,
                now_ms: self.now_ms,
            }),
            "grant" => self.grant(&line),
            "shrink" => self.shrink(&line),
            "impression" => self.settle(&line, Kind::Impression),
            "stream" => self.settle(&line, Kind::Stream),
            "skip" => self.settle(&line, Kind::Skip),
            "save" => self.settle(&line, Kind::Save),
            "not-used" => self.settle(&line, Kind::NotUsed),
            "close" => command::Kind::CloseExpired(CloseExpired {
                now_ms: self.now_ms,
                skew_margin_ms: line.time("margin", 5_000),
                retry_window_ms: line.time("retry", 600_000),
                purge_after_ms: line.time("purge", 90 * 86_400_000),
            }),
            "set-time" => command::Kind::SetShardTime(SetShardTime { now_ms: self.now_ms }),
            "show" => return self.show(line.target),
            "counts" | "plan" | "recalled" | "heard" => return self.tell(verb, &line),
            "restart" => return self.restart(),
            "back-up" => {
                self.backup = self.book.back_up();
                return format!("{} campaigns\n", self.backup.campaigns(EntryForm::WithoutTokens).len());
            }
            "new-cluster" => {
                self.book = Book::new();
                return "an empty book\n".into();
            }
            "restore" => self.restore(line.target),
            _ => panic!("no such command: {text}"),
        };
        let kind = match line.get("asks") {
            Some(text) => {
                let content = Content { hash: campaign_key(text), asked_ms: self.now_ms, ..Content::default() };
                let command = match kind {
                    command::Kind::Create(create) => owner_command::Command::Create(create),
                    command::Kind::Update(update) => owner_command::Command::Update(update),
                    command::Kind::SetState(set) => owner_command::Command::SetState(set),
                    command::Kind::Delete(delete) => owner_command::Command::Delete(delete),
                    other => panic!("an owner cannot ask for {other:?}"),
                };
                command::Kind::Owner(OwnerCommand { content: Some(content), command: Some(command), caller: None })
            }
            None => kind,
        };
        let reply = self.book.apply(&Command { kind: Some(kind) });
        self.book.check().unwrap();
        self.told(&reply)
    }

    fn restore(&self, step: &str) -> command::Kind {
        let campaigns = self.backup.campaigns(EntryForm::WithoutTokens).collect();
        let next_incarnation = self.backup.next_incarnation;
        let step = match step {
            "begin" => Step::Begin(RestoreBegin { next_incarnation, ..RestoreBegin::default() }),
            "campaigns" => Step::Campaigns(RestoreCampaigns { campaigns, ..RestoreCampaigns::default() }),
            "finish" => {
                Step::Finish(RestoreFinish { campaigns: self.book.len() as u64, digest: Vec::new(), now_ms: 0 })
            }
            _ => panic!("no such step: {step}"),
        };
        command::Kind::Restore(Restore { backup_id: vec![1; 16], step: Some(step) })
    }

    fn create(&self, line: &Line<'_>) -> command::Kind {
        let spec = Spec {
            name: line.target.into(),
            owner: "owner".into(),
            tracks: vec!["track".into()],
            start_ms: line.time("start", 0),
            end_ms: line.time("end", 3_600_000),
            budget_micros: line.number("budget", 0),
            price_micros: line.number("price", 0),
            billable: if line.get("billable") == Some("impression") { Kind::Impression } else { Kind::Stream } as i32,
            min_stream_ms: line.time("min-stream", 30_000),
            hold_ms: line.time("hold", 10_000),
            boost_cap: 1.0,
            frequency_cap: line.number("cap", 0) as u32,
            frequency_window_ms: line.time("window", 0),
            expected_billable_share: 0.5,
            ..Spec::default()
        };
        command::Kind::Create(Create { request_id: line.text("request"), spec: Some(spec), now_ms: self.now_ms })
    }

    fn update(&self, line: &Line<'_>) -> command::Kind {
        let mut spec = self.book.campaign_by_name(line.target).map_or_else(Spec::default, |s| (*s.spec).clone());
        spec.name = line.target.into();
        spec.budget_micros = line.number("budget", spec.budget_micros);
        spec.price_micros = line.number("price", spec.price_micros);
        spec.hold_ms = line.time("hold", spec.hold_ms);
        spec.end_ms = line.time("end", spec.end_ms);
        spec.min_stream_ms = line.time("min-stream", spec.min_stream_ms);
        command::Kind::Update(Update {
            request_id: line.text("request"),
            spec: Some(spec),
            expected_revision: line.number("revision", 0),
            now_ms: self.now_ms,
            expected_incarnation: line.number("incarnation", 0) as u32,
            replans: (3..5).contains(&self.level),
            keeps_plan: self.level >= 5,
            recalls: self.level >= 4,
            keeps_terms: self.level >= 5,
            ..Update::default()
        })
    }

    fn set_state(&self, line: &Line<'_>, state: State) -> command::Kind {
        command::Kind::SetState(SetState {
            request_id: line.text("request"),
            name: line.target.into(),
            state: state as i32,
            expected_revision: line.number("revision", 0),
            now_ms: self.now_ms,
            expected_incarnation: line.number("incarnation", 0) as u32,
            remember_unchanged: line.number("remember", 0) == 1,
            replans: (3..5).contains(&self.level),
            keeps_plan: self.level >= 5,
        })
    }

    fn grant(&self, line: &Line<'_>) -> command::Kind {
        let (campaign, incarnation, number) = self.allowance(line.target);
        let grant = Grant {
            campaign,
            incarnation,
            number: number.parse().unwrap(),
            n: line.number("n", 1) as u32,
            holder: line.holder(),
            issue_until_ms: line.time("until", self.now_ms + 5_000),
            day: None,
        };
        command::Kind::Tick(Tick {
            now_ms: self.now_ms,
            grants: vec![grant],
            freezes_terms: self.level >= 3,
            ahead_ms: line.time("ahead", 0),
            life_max_ms: line.time("life-max", 0),
            ..Tick::default()
        })
    }

    fn shrink(&self, line: &Line<'_>) -> command::Kind {
        let (campaign, incarnation, number) = self.allowance(line.target);
        let shrink = Shrink {
            campaign,
            incarnation,
            number: number.parse().unwrap(),
            issued: line.number("issued", 0) as u32,
            holder: line.holder(),
        };
        command::Kind::Tick(Tick { now_ms: self.now_ms, shrinks: vec![shrink], ..Tick::default() })
    }

    fn settle(&self, line: &Line<'_>, kind: Kind) -> command::Kind {
        let (campaign, incarnation, token) = self.allowance(line.target);
        let (number, sequences) = token.split_once('.').expect("NUMBER.SEQUENCE");
        let (first, last) = sequences.split_once('-').unwrap_or((sequences, sequences));
        let outcome = |sequence| Outcome {
            campaign,
            incarnation,
            number: number.parse().unwrap(),
            sequence,
            kind: kind as i32,
            stream_ms: if kind == Kind::Stream { line.time("length", 30_000) } else { 0 },
            listener: listener_hash(&line.text("by")),
            ..Outcome::default()
        };
        let sequences = first.parse().unwrap()..=last.parse().unwrap();
        let outcomes = sequences.map(outcome).collect();
        let is_newest = self.level >= 3;
        let now_ms = if is_newest { self.now_ms } else { 0 };
        command::Kind::Settle(Settle {
            outcomes,
            one_play: is_newest,
            now_ms,
            overflows: is_newest,
            ..Settle::default()
        })
    }

    /// Key, incarnation (by default the current one), and the text after the slash.
    fn allowance<'a>(&self, target: &'a str) -> (u64, u32, &'a str) {
        let (campaign, rest) = target.split_once('/').expect("NAME/NUMBER");
        let (name, incarnation) = match campaign.split_once('#') {
            Some((name, incarnation)) => (name, incarnation.parse().unwrap()),
            None => (campaign, self.book.campaign_by_name(campaign).map_or(0, |state| state.incarnation)),
        };
        (campaign_key(name), incarnation, rest)
    }

    /// Answer and effects, in words.
    fn told(&self, reply: &Reply) -> String {
        let mut lines = Vec::new();
        if reply.refusal() != Refusal::Unspecified {
            lines.push(format!("refused, {}: {}", reply.refusal().as_str_name(), reply.detail).replace("REFUSAL_", ""));
        }
        if let Some(campaign) = &reply.campaign {
            let name = &campaign.spec.as_ref().unwrap().name;
            let state = campaign.state().as_str_name().replace("STATE_", "");
            let again = if reply.repeated { ", as before" } else { "" };
            lines.push(format!("{name}#{} revision {}, {state}{again}", campaign.incarnation, campaign.revision));
        }
        if reply.repeated && reply.campaign.is_none() {
            lines.push(if self.book.restoration().is_some() { "done before" } else { "gone, as before" }.into());
        }
        for grant in &reply.grants {
            let status = grant.status().as_str_name().replace("GRANT_STATUS_", "");
            lines.push(match (&grant.allowance, grant.status()) {
                (Some(allowance), GrantStatus::Granted) => format!(
                    "granted {} tokens of {}, to be handed out until {}",
                    allowance.n,
                    allowance.price_micros,
                    told_time(allowance.issue_until_ms)
                ),
                (Some(allowance), _) => format!("{status}, but this holder has {} tokens of it", allowance.n),
                (None, _) => status,
            });
        }
        for run in reply.outcomes.chunk_by(|a, b| a == b) {
            let status = OutcomeStatus::try_from(run[0]).unwrap().as_str_name().replace("OUTCOME_STATUS_", "");
            lines.push(if run.len() == 1 { status } else { format!("{status}, {} times", run.len()) });
        }
        for effect in &self.book.last_effects().events {
            lines.push(match effect {
                Effect::Removed { incarnation, spec, .. } => format!("{}#{incarnation} is gone", spec.name),
                Effect::Shrunk { key, incarnation, number, tokens } => {
                    format!("{}: {tokens} tokens given back", self.name(*key, *incarnation, *number))
                }
                Effect::Closed { key, incarnation, number, expired, .. } => {
                    format!("{}: closed, {expired} tokens unused", self.name(*key, *incarnation, *number))
                }
                Effect::ListenersForgotten { .. } => "nobody who heard it counts any more".into(),
                Effect::Changed { .. }
                | Effect::Granted { .. }
                | Effect::CutReserveChanged { .. }
                | Effect::TimeSet => continue,
            });
        }
        if lines.is_empty() {
            lines.push("ok".into());
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }

    fn name(&self, key: u64, incarnation: u32, number: u32) -> String {
        let removed = self.book.last_effects().events.iter().find_map(|effect| match effect {
            Effect::Removed { spec, .. } if campaign_key(&spec.name) == key => Some(spec.name.as_str()),
            _ => None,
        });
        let name = self.book.campaign(key).map(|state| state.spec.name.as_str()).or(removed).unwrap();
        format!("{name}#{incarnation}/{number}")
    }

    fn show(&self, name: &str) -> String {
        let Some(state) = self.book.campaign_by_name(name) else {
            return format!("no {name}\n");
        };
        let ledger = &state.ledger;
        let settled = ledger.settled_micros();
        let open = ledger.open_micros();
        let free = ledger.free_micros();
        let budget = ledger.budget_micros();
        let mut text =
            format!("{name}#{}: {budget} = settled {settled} + open {open} + free {free}\n", state.incarnation);
        for allowance in state.open.values().chain(state.closed.values()) {
            text += &show_allowance(state, allowance);
        }
        text
    }

    /// One thing about a campaign.
    fn tell(&self, what: &str, line: &Line<'_>) -> String {
        let state = self.book.campaign_by_name(line.target).unwrap();
        let told = match what {
            "counts" => {
                let counters = &state.counters;
                let streams = counters.streams;
                let short = counters.short_streams;
                let skips = counters.skips;
                format!("{streams} streams, {short} short, {skips} skipped")
            }
            "recalled" => format!("allowances below {} are recalled", state.recalled_below),
            "plan" => format!("from {} with {} settled", told_time(state.plan_from_ms), state.plan_from_micros),
            _ => {
                let by = line.text("by");
                let limit = FrequencyLimit::from(&*state.spec);
                format!("{by} heard it {} times", state.cap_plays.count(listener_hash(&by), self.now_ms, limit))
            }
        };
        format!("{}: {told}\n", line.target)
    }

    fn restart(&mut self) -> String {
        let restored = Book::restore(self.book.snapshot()).unwrap();
        assert_eq!(restored.digest(), self.book.digest());
        self.book = restored;
        "the same book\n".into()
    }
}

fn show_allowance(state: &CampaignState, allowance: &Allowance) -> String {
    let Allowance { number, n, price_micros, settled_count, released_count, .. } = allowance;
    let due = told_time(allowance.promised_until_ms());
    let closing = if allowance.is_open() {
        format!("open, its last promise ends at {due}")
    } else {
        format!("closed at {}", told_time(allowance.closed_ms))
    };
    let holder = allowance.holder.cell_epoch;
    format!(
        "  {}#{}/{number} of h{holder}: {n} tokens of {price_micros}, {settled_count} settled, {released_count} released; {closing}\n",
        state.spec.name, state.incarnation
    )
}

const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

fn time_of(text: &str) -> u64 {
    let mut total = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or_else(|| panic!("a time without unit: {text}"));
        let (number, behind) = rest.split_at(digits);
        let letters = behind.find(|c: char| c.is_ascii_digit()).unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(letters);
        let (_, ms) = UNITS.iter().find(|(name, _)| *name == unit).unwrap_or_else(|| panic!("no such unit: {text}"));
        total += number.parse::<u64>().unwrap() * ms;
        rest = behind;
    }
    total
}

fn told_time(ms: u64) -> String {
    let mut rest = ms;
    let mut text = String::new();
    for (unit, length) in UNITS {
        if rest >= length {
            text += &format!("{}{unit}", rest / length);
            rest %= length;
        }
    }
    if text.is_empty() { "0s".into() } else { text }
}
