//! Situations that a sweep must have met: a fault that never hurts and a race that never happens prove nothing.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Every situation, by name, with what it means.
pub const ALL: &[(&str, &str)] = &[
    ("leader-changed-with-open-allowances", "a shard got another leader while allowances were open"),
    ("handed-out-beside-the-owner", "a node issued tokens of a campaign whose leader was another node"),
    ("snapshot-installed-after-purge", "a follower got a snapshot because the log it missed was purged"),
    ("crash-during-snapshot", "a machine stopped right after a snapshot was written, or while one was being installed"),
    ("retry-met-open-bitmap", "a token reported again was answered by the bitmap of an open allowance"),
    ("retry-met-closed-bitmap", "a token reported again was answered by the bitmap of a closed allowance"),
    ("torn-tail-cut", "a node truncated the torn tail of its log at its start"),
    ("settled-on-later-leader", "a token settled under a later leader than the one that issued it"),
    ("close-raced-settle", "a token was reported within a second of its allowance's closing"),
    ("crash-while-report-waited", "a node crashed within the wait of a patient report, which got no answer"),
    ("leader-changed-while-report-waited", "a shard got another leader during a patient report for it"),
    ("token-expired-while-report-waited", "a token expired during a patient report, and was still billed in time"),
    ("shrink-raced-take", "an allowance shrank within a second of a token being taken from it"),
    ("sync-error-stopped-node", "a failed sync stopped a node"),
    ("full-disk-stopped-node", "a write that found no space stopped a node"),
    ("disk-lost-and-rejoined", "a node lost its disk and came back as a new one"),
    ("unsynced-write-lost", "a crash lost writes that were not synced"),
    ("unacknowledged-write-survived", "a write that was never acknowledged survived a crash"),
    ("unknown-fate-told", "a client received an answer that leaves the outcome of its call unknown"),
    ("unknown-settle-had-billed", "a report without a known result had billed its token, as the next report showed"),
    ("refused-after-closing", "an outcome came after its allowance had closed and was refused"),
    ("forged-token-refused", "a forged token was refused"),
    ("token-of-deleted-campaign", "a token came back after its campaign was deleted"),
    ("slate-built", "one call returned a finished slate with tokens"),
    ("slate-built-again", "a call for a finished slate got no reply, and its repetition returned tokens"),
    ("proposal-placed-on-the-same-node", "a proposal got a token from the node that had given the scores"),
    ("proposal-placed-on-another-node", "a proposal got a token from another node than the one that gave the scores"),
    ("proposal-placed-late", "a proposal got a token more than ten seconds after its scores"),
    ("proposal-placed-again", "a proposal that had got a token was sent again and got another one"),
    ("proposal-held-out", "a held-out listener got the own slate, and a hold-out for a track of the proposal"),
    ("scores-refused-before-upgrade", "a node refused to give scores because its feature level was too low"),
    ("own-track-not-billed", "a campaign's track of both slates got no token, although an added track got one"),
    ("swap-undone", "a reply kept one swap of a proposal and undid another"),
    ("unpromoted-track-added", "a track without a token entered a slate beside a promoted one"),
    ("dropped-pin-kept", "a promoted slate kept a pinned track that its proposal had dropped"),
    ("winner-unavailable", "a track that had won a position got no token before the deadline"),
    ("winner-refused-while-calm", "a winner was refused at a time when every issued token had to be accounted for"),
    ("hold-out-freed-unreported", "the money of a hold-out was freed before any of its outcomes was reported"),
    ("hold-out-streamed", "a hold-out was played long enough to bill and was only recorded"),
    ("hold-out-counted-for-cap", "a proposed track got no token while a hold-out filled the frequency cap"),
    ("last-report-billed", "the last report of a play billed its token"),
    (
        "report-after-last-recorded",
        "an earlier report arrived after the last one had freed the money, and was recorded",
    ),
    ("finished-play-not-billed", "a long stream was reported for a play that had ended short, and did not bill"),
    ("finished-play-counted-for-cap", "a proposed track got no token while a play that had not billed filled the cap"),
    ("daily-cap-reached", "a campaign billed all that its daily cap allows"),
    ("daily-cap-renewed", "a campaign with a daily cap billed on two days"),
    ("billed-late-while-closed", "a late play billed a token of a closed allowance"),
    ("billed-late-from-archive", "a late play billed a token whose allowance had moved to the archive"),
    ("late-retry-met-archive", "a play that had billed late was reported again and answered by the archive"),
    ("void-token-refused-by-archive", "a play of a released or unfunded token was refused by the archive"),
    ("unfunded-by-budget", "a late play was unfunded because the budget had no room"),
    ("unfunded-by-daily-cap", "a late play was unfunded because the cap of its day had no room"),
    ("play-of-former-owner", "a play was billed or reversed after its campaign had got another owner"),
    ("play-after-late-window", "a play was reported after its late window had ended"),
    ("play-reversed", "a billed token of an open or closed allowance was credited"),
    ("reversed-in-archive", "a billed token was credited after its allowance had moved to the archive"),
    ("reversal-repeated", "a play that had been credited was reversed again"),
    ("reversed-before-billing", "a token was reversed before it had billed"),
    ("feed-opening-row-read", "a new reader got a row with a campaign's earlier spend"),
    ("feed-gap-told", "a reader was told that rows were lost"),
    ("feed-row-read-after-backlog", "a reader got a row that had left the backlog"),
    ("feed-row-read-again", "a reader lost its cursors and read a row again"),
    ("feed-reconciled-without-gap", "a reader got all rows of a shard, and they added up to its ledgers"),
    ("budget-cut-refused", "a budget below what is billed and reserved was refused"),
    ("shard-missing-told", "a score reply named a shard that did not answer"),
    ("full-queue-told", "a score reply named an overloaded shard"),
    ("actor-quarantined", "a campaign's actor failed so often that it was quarantined"),
    ("stranded-money-returned", "an allowance whose holder was gone closed, and its money came back"),
    ("clock-not-trusted", "a node did not trust its clock"),
    ("stale-update-refused", "an update from an old read was refused"),
    ("replica-moved", "an operation moved a replica to another node"),
    ("move-taken-back", "a move of a replica was reverted before its end"),
    ("lost-replica-rebuilt", "a replica of a node that stayed away was rebuilt elsewhere"),
    ("zone-outage-survived", "all shards and the directory served while the machines of one zone were down"),
    ("slow-stop-allowed", "a node stopped with the consent of `can-stop` while disks or links stayed slow"),
    ("slow-stop-refused", "a node stopped against the advice of `can-stop` while disks or links stayed slow"),
    ("zones-spread-again", "every shard had a replica in each zone again after a zone had returned"),
    ("balancer-moved", "the cluster began a rebalance because of a lasting imbalance"),
    ("node-drained", "an operation moved everything away from a node"),
    ("executor-crashed-as-a-step-began", "the node that executes operations stopped right after a step had begun"),
    ("executor-crashed-as-a-step-arrived", "the node that executes operations stopped right after a step was done"),
    ("node-forgotten-and-rejoined", "a node was removed from the cluster and came back as a new one"),
    ("shard-backed-up", "a whole shard was read for a backup"),
    ("opt-in-renewed", "an opt-in part switched to the tracks of its next month"),
    ("opt-in-renewed-late", "an opt-in part was renewed more than five seconds after its month had begun"),
    ("backup-restored", "a backup was restored into a cluster during faults"),
    ("all-moved-with-one-hint-each", "all nodes restarted at new addresses, and each was given at most one of them"),
    ("more-lost-than-survives", "more disks were lost than shards are sure to survive"),
    ("recovered-without-majority", "one node went on after the others were lost"),
    ("isolated-leader-recovered", "the node that went on alone had led a shard when it was cut off"),
    ("joined-while-clocks-wrong", "a new node joined while all clocks were days ahead"),
    ("transferred-on-slow-disks", "an operation transferred a leadership while all disks were slow"),
    ("copy-refused", "a process with a copy of a node's disks was refused"),
    ("standby-switched-off", "the first of two nodes ran without the second"),
    ("cut-link-detoured", "two nodes reached each other although their link was cut"),
    ("wrong-clocks-purged-nothing", "all nodes ran with clocks that were days ahead, and kept their campaigns"),
    ("promoted-into-slate", "a request got a paid placement"),
    ("track-protected", "a reply protected a campaign's track in the slate"),
    ("pin-kept", "a pinned track stayed, and a more relevant one was displaced"),
    ("album-filled-its-cap", "one slate with a history had as many tracks of an album as its frequency cap allows"),
    ("slate-capped-by-history", "a slate had no track of an album that the request's history had used up"),
    ("proposal-capped-by-history", "a proposal added a track of an album that its history had used up"),
    ("capped-token-without-replica", "a serve-only node issued its own token of a campaign with a frequency cap"),
    ("silent-placement-counted-for-cap", "unreported placements of closed allowances kept a campaign out of a slate"),
    ("runner-up-placed-without-replica", "a node without the replica gave a used-up campaign's place to the next one"),
    ("idle-calls-counted", "the calls of an idle cluster were counted while a node lacked the replica of a shard"),
    ("busy-calls-counted", "the calls of a cluster with load and without faults were counted"),
    ("listener-cost-compared", "a node's meter agreed with at least ten slates that the node had returned"),
    ("opt-in-played", "the token of an opt-in counted as a play"),
    ("serve-only-node-placed", "a serve-only node returned a placement"),
    ("payment-repeated", "a payment was recorded again and counted once"),
    ("billed-with-mixed-programs", "a play billed while nodes ran different programs"),
    ("upgrade-taken-back", "a node ran the previous program again after the new one"),
    ("level-rose-under-faults", "the feature level rose while faults still came"),
    ("advice-emptied-node", "the advice of the status moved all replicas away from a slow disk"),
    ("advice-added-node", "the operator added a node because the status said so"),
    ("advice-replaced-node", "the operator replaced a lost node because the status said so"),
    ("stop-refused-after-crash", "`can-stop` forbade the stop of a node shortly after another one had crashed"),
    ("stop-allowed-after-crash", "a node stopped with the consent of `can-stop` shortly after another one had crashed"),
    ("stop-allowed-after-repair", "`can-stop` still allowed a stop after a disk was repaired"),
    ("booking-refused-by-credit", "a label's booking exceeded its free credit"),
    ("month-awaited-late-play", "a month was over, but not final because a paid play could still come"),
    ("play-in-closed-month", "a play without money was reported after its month's statement was final"),
    ("new-owner-raised-budget", "a campaign's new owner raised the budget while the former one had a silent token"),
    ("accounts-restored", "the accountant restored a backup and repeated a lost payment"),
    ("accounts-restored-with-tokens", "the accountant restored snapshots, and the lost cluster's late plays billed"),
    ("accounts-recovered", "the accountant forced a recovery and repeated a lost payment"),
    ("cluster-lost-and-restored", "the whole cluster was lost, and was restored from its archive"),
    ("restore-lacked-only-seconds", "a restore was allowed to lack only the last ten seconds before the loss"),
    ("restored-after-service-died", "the backup service had died before the cluster was lost"),
    ("archive-begun-again", "the backup service had missed entries, and began a new archive and a new backup"),
    ("torn-file-ignored", "the last file of the archive was cut off, and the restore did without it"),
    ("shard-moved-while-archiving", "a replica moved to another node in the time that a restore brought back"),
    ("leader-changed-while-archiving", "a shard got another leader in the time that a restore brought back"),
    ("restored-into-more-shards", "the new cluster had more shards than the lost one"),
    ("restored-into-fewer-shards", "the new cluster had fewer shards than the lost one"),
    ("end-restored", "a campaign that was ended before the lost seconds stayed ended in a restore"),
    ("block-restored", "a track that was blocked before the lost seconds stayed blocked in a restore"),
    ("suspension-restored", "an owner that was suspended before the lost seconds stayed suspended in a restore"),
    ("uncovered-owner-stayed-paused", "a restore had a booking without its payment, and the campaign waited for it"),
    ("play-log-reported-after-recovery", "the play log was reported again after one node had gone on alone"),
    ("lost-play-billed-again", "a billing from the lost seconds came back when its play was reported again"),
    ("unreported-play-billed-after-loss", "a lost cluster's placement billed for the first time in its successor"),
    ("late-play-billed-after-loss", "a lost cluster's placement billed in its late window in the successor"),
    ("lost-allowance-named", "a play was refused and named as lost, because its allowance was from the lost seconds"),
];

/// Situations that are counted when they come up; no sweep needs to meet them.
pub const OTHERS: &[(&str, &str)] = &[
    ("cluster-shrunk-to-one", "a cluster of three nodes shrank to one"),
    (
        "executor-crashed-as-a-step-went-back",
        "the node that executes operations stopped right after a step was cancelled, given up or reverted",
    ),
    ("transfer-to-unfit-node-skipped", "a step ended with a note, because its new leader was unfit"),
    ("opt-in-change-overtaken", "a write of opt-in parts was refused because a later change had begun"),
    ("play-of-lost-campaign", "a play was refused, because its campaign was from the lost seconds"),
    ("lost-late-play-refused", "a late play from the lost seconds found its window over or no money free"),
    ("history-not-decided", "the check of a campaign's history ran out of steps"),
];

/// Counts situations.
#[derive(Debug, Default)]
pub struct Markers(Mutex<BTreeMap<&'static str, u64>>);

impl Markers {
    /// A situation came up.
    ///
    /// # Panics
    /// If the situation is neither in [`ALL`] nor in [`OTHERS`].
    pub fn hit(&self, name: &'static str) {
        assert!(ALL.iter().chain(OTHERS).any(|(known, _)| *known == name), "{name} is no marker");
        *self.0.lock().entry(name).or_default() += 1;
    }

    /// All of them, those that never came up too.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let hits = self.0.lock();
        let others = OTHERS.iter().filter(|(name, _)| hits.contains_key(name));
        let names = ALL.iter().chain(others).map(|(name, _)| *name);
        names.map(|name| (name.to_owned(), hits.get(name).copied().unwrap_or_default())).collect()
    }
}
