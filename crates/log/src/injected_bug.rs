//! Bugs that tests can inject, to prove that their checks find them. They exist only with the feature `simulated`,
//! which no shipped program enables.

#[cfg(feature = "simulated")]
use crate::runtime::simulation;

/// A bug that can be injected.
#[cfg_attr(
    not(feature = "simulated"),
    expect(unreachable_pub, reason = "only a simulation uses them")
)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Acknowledges writes that were not synced.
    AcknowledgesUnsynced,
    /// Reports entries to openraft as written before they are.
    CommitsUnwritten,
    /// Does not store votes.
    ForgetsVotes,
    /// Does not truncate the log on disk.
    TruncatesInMemoryOnly,
    /// Makes a snapshot claim one entry less than it contains.
    CountsEntriesTwice,
    /// Votes for candidates whose log is incomplete.
    VotesForIncompleteLogs,
    /// Lets a node that considers itself the leader serve reads without asking a majority.
    ReadsWithoutMajority,
    /// Lets the leader's logical clock run faster than the monotonic clock.
    RunsClockFast,
    /// Executes a forwarded batch twice if it is sent twice.
    AcceptsBatchesTwice,
    /// Numbers the forwarded batches of each start of a node in the same way.
    ReusesIncarnations,
    /// Reports commands that were sent to an unresponsive leader as not executed.
    ReportsUnknownAsFailed,
    /// Lets the first entry of a term also settle batches of that term.
    SettlesCurrentTerm,
    /// Reports commands whose entries were skipped by a snapshot as not executed.
    ReportsSkippedAsFailed,
    /// Writes no tick when something expires and no command arrives.
    NeverTicks,
    /// Serves a read before this node has applied what was committed.
    ReadsStaleState,
    /// Does not notify the readers of the feed of changes that were skipped by a snapshot.
    HidesGaps,
    /// Gives a session's wait that is behind in the feed also the grants of other sessions.
    MixesSessions,
    /// Knows a node by its id alone, so that one with an empty disk keeps its vote.
    IgnoresLogIds,
    /// Lets a node with an old list of members reject the replacement of one of them.
    RejectsReplacements,
    /// Lets a new node that replays the log take the vote of an earlier node with its id.
    TrustsOldMemberLists,
    /// Looks for an existing cluster only among the configured peers.
    IgnoresCallers,
    /// Counts entries without a reply as replicated if later ones are in flight.
    SkipsLostReplies,
}

/// Whether the bug is injected: by the simulation, or into a real node by `testing/torture`.
#[cfg(feature = "simulated")]
pub(crate) fn has_bug(bug: InjectedBug) -> bool {
    static NAME: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("TENURE_INJECTED_BUG").ok());
    match simulation() {
        Some(simulation) => simulation.has_bug() == Some(bug),
        None => NAME.as_ref().is_some_and(|name| *name == format!("{bug:?}")),
    }
}

/// Whether the bug is injected.
#[cfg(not(feature = "simulated"))]
pub(crate) fn has_bug(_: InjectedBug) -> bool {
    false
}
