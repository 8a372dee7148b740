//! Bugs that the simulation injects to verify that its checks find them. They exist only with the feature
//! `injected-bugs`, which no shipped program enables.

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    not(feature = "injected-bugs"),
    expect(unreachable_pub, reason = "only the simulation uses it")
)]
pub enum InjectedBug {
    /// Sessions and grants are ended without waiting for their TTL.
    EndsWithoutWaiting,
    /// A validity period counts from the end of the write.
    PromisesFromAnswer,
    /// A keep-alive that shares an earlier write counts the TTL from its own arrival.
    SharesFromArrival,
    /// A grant that another coordinator wrote is reported without a write that confirms it.
    TellsUnconfirmed,
    /// A record that is created again starts with the first token.
    ForgetsTokens,
    /// Tokens continue from a record whose later writes were lost in a failover.
    IgnoresFailovers,
    /// After a loss of writes, nothing is written back.
    RestoresNothing,
    /// A server ends the pause once it has restored, without waiting for the others.
    EndsThePauseAlone,
    /// Locks are granted during the pause.
    GrantsDuringThePause,
    /// What the database lacks during the pause counts as ended.
    TrustsAbsence,
    /// The end of a session overwrites whatever is there.
    EndsUnconditionally,
    /// A write without a response counts as not executed.
    TakesUnknownForFailure,
    /// A keep-alive is acknowledged without raising the counter.
    KeepsAliveWithoutRaising,
    /// Deadlines count anew after each write of a record.
    CountsAnewWithEachRevision,
    /// A request is rejected by a cached record.
    AnswersFromCache,
    /// A grant is reported however long its write took.
    AnswersLate,
    /// A page is deleted although the write that refers to it can still arrive.
    DeletesPagesEarly,
    /// A row is written whatever its revision is.
    SwapsWithoutComparing,
    /// Two writes of one record run at once, and one is mistaken for the other.
    WritesOutOfTurn,
    /// A repeated write of a row is executed again.
    ForgetsRequests,
    /// A new row starts with the first revision, although there was one before.
    ForgetsRevisions,
    /// Stale reads are trusted.
    TrustsOldReads,
    /// Ids are returned whatever became of the write that reserves them.
    GivesIdsUnwritten,
    /// The end of a session leaves its rows in place.
    LeavesRowsOfSessions,
    /// A row ends with a session that it was bound to earlier.
    EndsRowsOfFormerSessions,
    /// A change of a row is published before it is committed.
    TellsBeforeCommit,
    /// The deletion of a row is not published.
    DeletesSilently,
    /// A reader whose cursor is too old continues from now.
    SkipsAfterReconnect,
    /// Readers are not informed of missing changes.
    HidesGaps,
    /// An operation can be taken over from a live session.
    TakesLivingForDead,
    /// An ended session can continue its operation.
    TakesDeadForLiving,
    /// The request id of an operation is not stored with it.
    #[cfg_attr(
        not(feature = "injected-bugs"),
        expect(dead_code, reason = "the crate tenure-service has this bug")
    )]
    BeginsAgain,
    /// A request is refused as a deadlock by cached records.
    TrustsOldCycles,
    /// The value of a Redis key is replaced although it has changed since it was read.
    #[cfg_attr(
        not(feature = "injected-bugs"),
        expect(dead_code, reason = "the crate tenure-service has this bug")
    )]
    AmendsAnyValue,
}
