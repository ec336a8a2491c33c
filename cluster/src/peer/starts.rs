//! Which start of each node counts: tells a node's data from copies of it.
//!
//! Consensus relies on what a node has promised: its votes, and entries that it has acknowledged. A process with an old
//! copy of the node's data has forgotten some of them, and two processes with the same data promise different things.
//!
//! Each start of a node has a random nonce. While a node writes, and others are there to remember it, it adds numbered
//! marks to its log, about one a second: an old copy lacks the latest. A mark is durable before anybody hears of it, so
//! that a node's own data never lacks one that others know. With each greeting a node presents its start:
//!
//! | its data | and the start known so far | it |
//! |---|---|---|
//! | lacks the latest mark that is known | | is refused |
//! | ends with that mark | still answers | is refused: one of the two has a copy |
//! | ends with that mark | does not answer | counts from now on |
//! | has a newer mark | | counts from now on |
//!
//! A copy that was made within the last second or so before its node ended passes for the node's data.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{
    NodeId,
    fatal::Superseded,
    mutant,
    proto::{NodeStart, StartMark, SupersededBy},
};

/// Starts whose marks a node keeps: with them a peer that has missed some starts still detects a copy that went on by
/// itself.
const MARKS_MAX: usize = 16;
/// How long a refused copy is reported after its last try.
const REPORTED: Duration = Duration::from_secs(600);

/// A start with one more mark.
pub(crate) fn marked(mut start: NodeStart) -> NodeStart {
    let number = number(&start) + 1;
    start.marks.retain(|mark| mark.boot_id != start.boot_id);
    start.marks.push(StartMark { boot_id: start.boot_id, nonce: start.nonce, number });
    let forgotten = start.marks.len().saturating_sub(MARKS_MAX);
    start.marks.drain(..forgotten);
    start
}

/// The marks of data that takes the place of all that a node has written: they count as newer than those of its earlier
/// starts, whichever of them other nodes know. `boot_id`: the last start that this data counts, later than all of them.
pub(crate) fn marks_anew(boot_id: u64) -> Vec<StartMark> {
    let count = MARKS_MAX as u64;
    (1..=count).map(|number| StartMark { boot_id: boot_id - count + number, nonce: 0, number }).collect()
}

/// The number of the latest mark.
fn number(start: &NodeStart) -> u64 {
    start.marks.last().map_or(0, |mark| mark.number)
}

/// The data of a start, compared with the latest mark that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Data {
    Lacks,
    Equal,
    Newer,
}

fn compare(start: &NodeStart, known: &NodeStart) -> Data {
    let Some(latest) = known.marks.last() else {
        return if start.marks.is_empty() { Data::Equal } else { Data::Newer };
    };
    match start.marks.iter().find(|mark| mark.boot_id == latest.boot_id) {
        // Another nonce: the copy has gone on by itself, and counts its own starts.
        Some(mark) if mark.nonce != latest.nonce || mark.number < latest.number => Data::Lacks,
        Some(_) if start.marks.last() == Some(latest) => Data::Equal,
        Some(_) => Data::Newer,
        // So many starts ago that the node has forgotten it.
        None if start.marks.len() == MARKS_MAX && start.marks[0].boot_id > latest.boot_id => Data::Newer,
        None => Data::Lacks,
    }
}

/// Whether data with these marks is an old copy: it lacks the latest mark that another node knows of.
pub(crate) fn is_old_copy(marks: &[StartMark], known: &NodeStart) -> bool {
    compare(&NodeStart { marks: marks.to_vec(), ..NodeStart::default() }, known) == Data::Lacks
}

/// What becomes of a start that presents itself.
#[derive(Debug, PartialEq)]
pub(super) enum Admission {
    /// It counts. `replaces`: another one did so far.
    Admitted { replaces: bool },
    /// It does not. If its data is equal, it may still count once the other one is known to have ended.
    Doubted { by: NodeStart, data_is_equal: bool },
}

/// A start that is refused.
#[derive(Debug)]
pub(super) struct Refused {
    /// For the log, and for operators.
    pub(super) why: String,
    /// For the refused one.
    pub(super) by: SupersededBy,
}

/// The starts of all nodes, as far as this one knows.
pub(super) struct Starts {
    own: Mutex<NodeStart>,
    /// The one that counts, by node, with its latest mark only.
    latest: Mutex<BTreeMap<NodeId, NodeStart>>,
    /// Another process claims to be this node, or a peer takes it for the one that counts. The next mark decides.
    pub(super) contested: Notify,
    superseded: watch::Sender<Option<Superseded>>,
    /// Copies that were refused here, and when last.
    refused: Mutex<BTreeMap<NodeId, (Instant, String)>>,
    /// Those that other nodes report.
    reported: Mutex<BTreeMap<NodeId, Vec<String>>>,
}

impl Starts {
    /// `nonce`: this start's.
    pub(super) fn new(nonce: u64) -> Self {
        Self {
            own: Mutex::new(NodeStart { nonce: nonce.max(1), ..NodeStart::default() }),
            latest: Mutex::default(),
            contested: Notify::new(),
            superseded: watch::Sender::new(None),
            refused: Mutex::default(),
            reported: Mutex::default(),
        }
    }

    /// This node's start.
    pub(super) fn own(&self) -> NodeStart {
        self.own.lock().clone()
    }

    pub(super) fn change_own(&self, change: impl FnOnce(&mut NodeStart)) {
        change(&mut self.own.lock());
    }

    /// The starts of the other nodes that count.
    pub(super) fn latest(&self) -> BTreeMap<NodeId, NodeStart> {
        self.latest.lock().clone()
    }

    /// Where the start of a node that counts is, or was.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        let latest = self.latest.lock();
        latest.get(&node).map(|start| start.address.clone()).filter(|address| !address.is_empty())
    }

    /// Sets the starts that this node knew before its own.
    pub(super) fn remember(&self, starts: BTreeMap<NodeId, NodeStart>) {
        *self.latest.lock() = starts;
    }

    /// Forgets nodes that were removed from the cluster.
    pub(super) fn retain(&self, mut is_there: impl FnMut(NodeId) -> bool) {
        self.latest.lock().retain(|node, _| is_there(*node));
        self.refused.lock().retain(|node, _| is_there(*node));
        self.reported.lock().retain(|node, _| is_there(*node));
    }

    /// Decides about a start that presents itself. `ended`: the nonce of another one that no longer answers.
    pub(super) fn admit(&self, node: NodeId, start: &NodeStart, ended: Option<u64>) -> Admission {
        let mut latest = self.latest.lock();
        let known = latest.get(&node);
        let replaces = known.is_some_and(|known| known.nonce != start.nonce);
        match known {
            // A later greeting, or a notice, may have overtaken this one.
            Some(known) if !replaces && number(start) <= number(known) => return Admission::Admitted { replaces },
            Some(known) if replaces => match compare(start, known) {
                Data::Newer => {}
                Data::Equal if ended == Some(known.nonce) || mutant!(CloneAdmitted) => {}
                Data::Lacks if mutant!(OldCopyAdmitted) => {}
                data => return Admission::Doubted { by: known.clone(), data_is_equal: data == Data::Equal },
            },
            _ => {}
        }
        if start.tentative {
            return Admission::Admitted { replaces: false };
        }
        latest.insert(node, with_latest_mark(start.clone()));
        if replaces {
            // The node has started with its own data since. A copy that is still there tries again.
            self.refused.lock().remove(&node);
        }
        Admission::Admitted { replaces }
    }

    /// A node tells its start and the copies that it has refused.
    pub(super) fn receive_notice(&self, node: NodeId, start: Option<NodeStart>, refused_copies: Vec<String>) {
        let mut latest = self.latest.lock();
        // A former start may still have a connection.
        if let (Some(start), Some(known)) = (start, latest.get_mut(&node))
            && known.nonce == start.nonce
            && number(&start) > number(known)
        {
            *known = with_latest_mark(start);
        }
        drop(latest);
        self.reported.lock().insert(node, refused_copies);
    }

    /// Refuses a start, because of the one that counts.
    pub(super) fn refuse(&self, node: NodeId, start: &NodeStart, by: NodeStart, runs: bool, is_ahead: bool) -> Refused {
        let at = |start: &NodeStart| match start.address.as_str() {
            "" => "an unknown address".to_owned(),
            address => address.to_owned(),
        };
        let here = at(start);
        let there = at(&by);
        let why = match runs {
            true => format!(
                "node {node} runs at {there}; the process at {here} has a copy of its data and is refused. To make it \
                 a separate node, give it an empty data directory and a join token"
            ),
            false => format!(
                "the process at {here} has an old copy of the data of node {node} and is refused. Start it with the \
                 latest data. If that data is lost, let it join as a new node with --take-over and a join token"
            ),
        };
        self.refused.lock().insert(node, (Instant::now(), why.clone()));
        Refused { why, by: SupersededBy { boot_id: by.boot_id, address: there, runs, is_ahead } }
    }

    /// The copies that were refused here of late.
    pub(super) fn refused_here(&self) -> Vec<String> {
        let mut refused = self.refused.lock();
        refused.retain(|_, (at, _)| at.elapsed() < REPORTED);
        refused.values().map(|(_, why)| why.clone()).collect()
    }

    /// The copies that were refused here or by one of these other nodes.
    pub(super) fn refused(&self, others: &BTreeSet<NodeId>) -> Vec<String> {
        let here = self.refused_here();
        let reported = self.reported.lock();
        let there = reported.iter().filter(|(node, _)| others.contains(node)).flat_map(|(_, refused)| refused.clone());
        BTreeSet::from_iter(here.into_iter().chain(there)).into_iter().collect()
    }

    /// A peer has asked who answers as this node, because a process with this nonce claims to be it.
    pub(super) fn claimed(&self, nonce: u64) {
        if nonce != self.own.lock().nonce {
            tracing::warn!("another process claims to be this node: it has a copy of its data");
            self.contested.notify_one();
        }
    }

    /// A peer refuses this node.
    pub(super) fn refused_by_peer(&self, by: &Superseded) {
        if by.is_ahead {
            self.superseded.send_replace(Some(by.clone()));
        } else {
            self.contested.notify_one();
        }
    }

    /// Resolves when a peer knows that the data here is an old copy.
    pub(super) async fn superseded(&self) -> Superseded {
        let mut watched = self.superseded.subscribe();
        let by = watched.wait_for(Option::is_some).await.ok().and_then(|by| by.clone());
        match by {
            Some(by) => by,
            // The sender lives in `self`.
            None => std::future::pending().await,
        }
    }
}

/// What others remember of a start.
fn with_latest_mark(mut start: NodeStart) -> NodeStart {
    let earlier = start.marks.len().saturating_sub(1);
    start.marks.drain(..earlier);
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = 3;

    /// The next start from the same data.
    fn next(start: &NodeStart, nonce: u64) -> NodeStart {
        NodeStart { boot_id: start.boot_id + 1, nonce, ..start.clone() }
    }

    fn first(nonce: u64) -> NodeStart {
        next(&NodeStart::default(), nonce)
    }

    #[test]
    fn data_is_told_from_its_copies_by_the_marks_of_each_start() {
        let first = marked(first(10));
        let later = marked(first.clone());
        let second = marked(next(&later, 20));
        // Copied during the first start; its later starts count like those of the original.
        let copy = next(&first, 30);
        let copy_alone = marked(marked(marked(copy.clone())));
        let copy_again = marked(next(&copy_alone, 40));
        let many = (0..20).fold(second.clone(), |start, nonce| marked(next(&start, 100 + nonce)));
        let unmarked = NodeStart { marks: Vec::new(), ..first.clone() };
        let anew = next(&NodeStart { boot_id: 1_000, marks: marks_anew(1_000), ..first.clone() }, 50);
        let anew_later = (0..20).fold(anew.clone(), |start, nonce| marked(next(&start, 200 + nonce)));
        for (start, known, expected, what) in [
            (&second, &later, Data::Newer, "a restart"),
            (&next(&later, 20), &later, Data::Equal, "a restart that has not marked its data yet"),
            (&next(&later, 20), &first, Data::Newer, "of the latest mark nobody has heard"),
            (&copy, &later, Data::Lacks, "a copy"),
            (&copy, &second, Data::Lacks, "a copy from before the latest start"),
            (&copy_alone, &later, Data::Lacks, "it has written more than the original, but not the same"),
            (&copy_alone, &second, Data::Lacks, "the same number of another start"),
            (&copy_again, &second, Data::Lacks, "it has started more often than the original"),
            (&many, &second, Data::Newer, "a peer that has missed many starts"),
            (&first, &unmarked, Data::Newer, "nothing is known of the data"),
            (&unmarked, &unmarked, Data::Equal, "a node that has just joined"),
            (&unmarked, &first, Data::Lacks, "a copy from before the first mark"),
            (&anew, &many, Data::Newer, "it goes on alone, perhaps from an old copy"),
            (&anew_later, &many, Data::Newer, "after many starts"),
            (&many, &marked(anew.clone()), Data::Lacks, "its data from before that"),
        ] {
            let known = with_latest_mark(known.clone());
            assert_eq!(compare(start, &known), expected, "{what}");
            assert_eq!(is_old_copy(&start.marks, &known), expected == Data::Lacks, "{what}");
        }
        assert_eq!(many.marks.len(), MARKS_MAX);
    }

    #[test]
    fn of_two_starts_with_equal_data_the_second_waits_for_the_end_of_the_first() {
        let starts = Starts::new(1);
        let before = marked(first(10));
        let one = next(&before, 20);
        let other = next(&before, 30);
        let admitted = |replaces| Admission::Admitted { replaces };
        let doubted = |by: &NodeStart| Admission::Doubted { by: by.clone(), data_is_equal: true };
        assert_eq!(starts.admit(NODE, &before, None), admitted(false));
        assert_eq!(starts.admit(NODE, &one, None), doubted(&before));
        assert_eq!(starts.admit(NODE, &other, None), doubted(&before));
        assert_eq!(starts.admit(NODE, &one, Some(10)), admitted(true), "the former start has ended");
        assert_eq!(starts.admit(NODE, &other, Some(10)), doubted(&one), "the other one was quicker");
        assert_eq!(starts.admit(NODE, &one, None), admitted(false), "it greets again");

        // The first one marks its data, and tells it.
        let one = marked(one);
        starts.receive_notice(NODE, Some(with_latest_mark(one.clone())), Vec::new());
        starts.receive_notice(NODE, Some(marked(marked(other.clone()))), Vec::new());
        assert_eq!(starts.latest()[&NODE], with_latest_mark(one.clone()), "the other one does not count");
        let behind = Admission::Doubted { by: with_latest_mark(one.clone()), data_is_equal: false };
        assert_eq!(starts.admit(NODE, &other, Some(20)), behind, "even after the end of the first");
        assert_eq!(starts.admit(NODE, &next(&one, 50), Some(20)), admitted(true));
    }

    #[test]
    fn a_late_greeting_takes_nothing_back() {
        let starts = Starts::new(1);
        let early = first(10);
        let late = marked(first(10));
        starts.admit(NODE, &late, None);
        assert_eq!(starts.admit(NODE, &early, None), Admission::Admitted { replaces: false });
        assert_eq!(starts.latest()[&NODE], late);
    }

    #[tokio::test(start_paused = true)]
    async fn refused_copies_are_reported_for_a_while_and_only_once() {
        let starts = Starts::new(1);
        let start = NodeStart { address: "a:1".into(), ..first(10) };
        let refused = starts.refuse(NODE, &start, NodeStart { address: "b:1".into(), ..first(20) }, true, false);
        assert!(refused.why.contains("runs at b:1") && refused.why.contains("at a:1"), "{}", refused.why);
        starts.receive_notice(2, None, vec![refused.why.clone()]);
        starts.receive_notice(4, None, vec!["another".into()]);
        assert_eq!(starts.refused(&[2].into()), std::slice::from_ref(&refused.why));
        assert_eq!(starts.refused(&[2, 4].into()).len(), 2);
        tokio::time::advance(REPORTED).await;
        assert!(starts.refused_here().is_empty());

        // An old copy, until the node starts with its own data.
        let latest = marked(first(20));
        starts.admit(NODE, &latest, None);
        let refused = starts.refuse(NODE, &start, latest.clone(), false, true);
        assert!(refused.why.contains("latest data") && refused.why.contains("--take-over"), "{}", refused.why);
        starts.admit(NODE, &latest, None);
        assert_eq!(starts.refused_here(), [refused.why], "the one that counts greets again");
        starts.admit(NODE, &marked(next(&latest, 30)), None);
        assert!(starts.refused_here().is_empty());
    }

    #[tokio::test]
    async fn a_peer_that_refuses_equal_data_is_answered_by_a_mark_and_one_that_knows_more_ends_the_node() {
        let starts = Starts::new(1);
        let by = |is_ahead| Superseded { node_id: 1, boot_id: 2, address: "a:1".into(), runs: true, is_ahead };
        starts.refused_by_peer(&by(false));
        starts.contested.notified().await;
        assert!(starts.superseded.borrow().is_none());
        starts.refused_by_peer(&by(true));
        assert_eq!(starts.superseded().await, by(true));
    }
}
