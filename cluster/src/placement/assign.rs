//! Assigns jobs to workers so that the busiest worker has little to do, and few jobs change their worker.
//!
//! This is makespan scheduling with restricted assignment, which is NP-hard. A local search does most of the work. If
//! it misses the aim, a bounded exhaustive search follows, which finds the best assignment of a few large jobs.

use std::cmp::Reverse;

/// The most attempts to place a job in one exhaustive search.
const ATTEMPTS_MAX: u32 = 20_000;
/// The most changes of the local search, for each job.
const CHANGES_PER_JOB: usize = 4;

/// Workers are numbered from 0.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) work: u64,
    pub(super) worker: usize,
    /// The workers that may have it. Its present worker is among them.
    pub(super) choices: Vec<usize>,
}

/// Returns the worker of each job. No worker has more than `aim`, or else the busiest has as little as was found.
pub(super) fn assign(jobs: &[Job], workers: usize, aim: u64) -> Vec<usize> {
    let aim = jobs.iter().map(|job| job.work).fold(aim, u64::max);
    let mut best = Assignment::of(jobs, workers, jobs.iter().map(|job| job.worker).collect());
    for _ in 0..CHANGES_PER_JOB * jobs.len() {
        let Some(moves) = best.next_moves(aim) else { break };
        for (job, to) in moves {
            best.give(job, to);
        }
    }
    // A binary search for the lowest limit that can be kept, which tries the aim first.
    let mut lowest = aim;
    let mut limit = aim;
    while lowest < best.most() {
        match best.within(limit) {
            Some(better) => best = better,
            None => lowest = limit + 1,
        }
        limit = lowest + best.most().saturating_sub(lowest) / 2;
    }
    best.take_back(aim.max(best.most()));
    best.at
}

struct Assignment<'a> {
    jobs: &'a [Job],
    /// The worker of each job.
    at: Vec<usize>,
    /// The work of each worker.
    sums: Vec<u64>,
}

impl<'a> Assignment<'a> {
    fn of(jobs: &'a [Job], workers: usize, at: Vec<usize>) -> Self {
        let mut sums = vec![0; workers];
        jobs.iter().zip(&at).for_each(|(job, worker)| sums[*worker] += job.work);
        Self { jobs, at, sums }
    }

    fn most(&self) -> u64 {
        self.sums.iter().copied().max().unwrap_or(0)
    }

    fn give(&mut self, job: usize, to: usize) {
        self.sums[self.at[job]] -= self.jobs[job].work;
        self.sums[to] += self.jobs[job].work;
        self.at[job] = to;
    }

    fn jobs_of(&self, worker: usize) -> impl Iterator<Item = (usize, &Job)> {
        self.jobs.iter().enumerate().filter(move |(at, job)| self.at[*at] == worker && job.work > 0)
    }

    /// The best move or swap for the busiest worker above `aim` that has one, as jobs with their new workers.
    fn next_moves(&self, aim: u64) -> Option<Vec<(usize, usize)>> {
        let mut busy: Vec<usize> = (0..self.sums.len()).filter(|worker| self.sums[*worker] > aim).collect();
        busy.sort_by_key(|worker| Reverse(self.sums[*worker]));
        busy.into_iter().find_map(|from| {
            let mut best = (self.sums[from], None);
            for (given, job) in self.jobs_of(from) {
                for &to in job.choices.iter().filter(|to| **to != from) {
                    let back =
                        self.jobs_of(to).filter(|(_, back)| back.work < job.work && back.choices.contains(&from));
                    for (taken, work) in [(None, 0)].into_iter().chain(back.map(|(at, back)| (Some(at), back.work))) {
                        let then = (self.sums[from] - job.work + work).max(self.sums[to] + job.work - work);
                        if then < best.0 {
                            best = (then, Some([(given, to)].into_iter().chain(taken.map(|at| (at, from))).collect()));
                        }
                    }
                }
            }
            best.1
        })
    }

    /// Searches an assignment in which no worker has more than `limit`.
    fn within(&self, limit: u64) -> Option<Self> {
        let mut order: Vec<usize> = (0..self.jobs.len()).filter(|job| self.jobs[*job].work > 0).collect();
        order.sort_by_key(|job| (self.jobs[*job].choices.len() > 1, Reverse(self.jobs[*job].work)));
        let mut found = Self { jobs: self.jobs, at: self.at.clone(), sums: vec![0; self.sums.len()] };
        found.place(&order, limit, &mut { ATTEMPTS_MAX }).then_some(found)
    }

    /// Places these jobs in their order, each with the least busy worker first. The sums do not include them yet.
    fn place(&mut self, order: &[usize], limit: u64, attempts: &mut u32) -> bool {
        let Some((&next, rest)) = order.split_first() else { return true };
        let Job { work, choices, .. } = &self.jobs[next];
        let mut choices: Vec<usize> = choices.iter().copied().filter(|to| self.sums[*to] + work <= limit).collect();
        choices.sort_by_key(|to| self.sums[*to]);
        for to in choices {
            let Some(left) = attempts.checked_sub(1) else { return false };
            *attempts = left;
            self.at[next] = to;
            self.sums[to] += work;
            if self.place(rest, limit, attempts) {
                return true;
            }
            self.sums[to] -= work;
        }
        false
    }

    /// Returns jobs to their first workers as long as these stay within `limit`.
    fn take_back(&mut self, limit: u64) {
        let fits = |this: &Self, at: usize| {
            let Job { work, worker, .. } = this.jobs[at];
            this.at[at] != worker && this.sums[worker] + work <= limit
        };
        while let Some(job) = (0..self.jobs.len()).find(|job| fits(self, *job)) {
            self.give(job, self.jobs[job].worker);
        }
    }
}
