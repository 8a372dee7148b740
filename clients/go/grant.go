package tenure

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"sync/atomic"
	"time"
)

// A Grant is a lock that a [Client] has acquired, or several. Its methods are safe for concurrent use.
//
// If the program drops a grant without [Grant.Unlock], the client logs a warning. It keeps the lock, because the work
// may still run.
type Grant struct {
	// The client refers only to the holding, so that the garbage collector finds a dropped grant.
	holding    *holding
	waited     time.Duration
	isUnlocked atomic.Bool
}

func newGrant(h *holding, calledAt time.Time) *Grant {
	g := &Grant{holding: h, waited: time.Since(calledAt)}
	runtime.SetFinalizer(g, (*Grant).warnIfLocked)
	return g
}

// Name returns the name of the lock; of several, the first.
func (g *Grant) Name() string { return g.holding.name }

// FullName returns [Grant.Name] with the prefix of the URL. Give this to a guard: it is the same for all holders of the
// lock.
func (g *Grant) FullName() string { return g.holding.client.prefix.full(g.holding.name) }

// Token returns the fencing token of [Grant.Name], which is higher than that of each earlier grant of the lock.
func (g *Grant) Token() uint64 { return g.holding.tokens[g.holding.name] }

// Tokens returns the fencing token of each lock, by name.
func (g *Grant) Tokens() map[string]uint64 { return maps.Clone(g.holding.tokens) }

// ScheduledAt returns the time of [WithSchedule] that a run of [Client.Once] is for, in UTC. The run can begin a little
// earlier, or much later. For any other grant, it is the zero time.
func (g *Grant) ScheduledAt() time.Time { return g.holding.scheduledAt }

// Waited returns the time from the call to this grant, by the client's clock. For a leader, it is that of the campaign
// for this term.
func (g *Grant) Waited() time.Duration { return g.waited }

// String returns the name and the token.
func (g *Grant) String() string { return fmt.Sprintf("%s (token %d)", g.Name(), g.Token()) }

// Context returns a context that ends when the work must stop, and at [Grant.Unlock]. [context.Cause] then returns
// [ErrLost], [ErrRecalled] or [ErrClosed], of this lock or an outer one, or [context.Canceled]. It has the values of
// the context that was passed to [Client.Lock], but neither its deadline nor its cancellation; that of a [Job] has all.
//
// A lock that is requested with a context derived from it is inside this one.
func (g *Grant) Context() context.Context { return g.holding.ctx }

// Err returns nil while the work may go on, and then the cause of [Grant.Context], or a loss that has followed it. It
// sends no request but reads the clock, so it is right directly after a pause of the process, before the context ends.
func (g *Grant) Err() error {
	h := g.holding
	h.checkOuters()
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	if !h.isValidLocked() && h.loss != nil {
		return h.loss
	}
	return context.Cause(h.ctx)
}

// IsValid reports whether the lock is neither lost nor unlocked, by the clock. It stays true after a recall and during
// [Client.Close], when the work can still finish safely.
func (g *Grant) IsValid() bool { return !g.isUnlocked.Load() && g.holding.isValid() }

// Recalled returns an operator's request to release the lock, or nil if there is none.
func (g *Grant) Recalled() *RecallError {
	g.holding.client.mu.Lock()
	defer g.holding.client.mu.Unlock()
	return g.holding.recall
}

// Unlock ends the context and releases the lock. Call it after a loss too, because the server may still have the
// grant and [Client.Close] waits for it. Further calls return the result of the first.
//
// It returns [ErrLost] if the lock was lost before, and [ErrUnknown] if no server confirms the release within the
// connect timeout. The release then continues in the background.
func (g *Grant) Unlock() error { return g.UnlockContext(context.WithoutCancel(g.holding.ctx)) }

// UnlockContext is like [Grant.Unlock], but waits for the server at most until ctx ends. It releases the lock even if
// ctx has already ended. Of a context that derives from this grant, only the deadline counts.
func (g *Grant) UnlockContext(ctx context.Context) error {
	g.isUnlocked.Store(true)
	return g.holding.unlock(ctx)
}

// warnIfLocked uses no channel of the client: that is fatal in a finalizer if a test has made it under synctest.
func (g *Grant) warnIfLocked() {
	if !g.isUnlocked.Load() && !g.holding.client.transport.isClosed.Load() {
		g.holding.warn("tenure: grant dropped without Unlock, so its lock stays held; defer Unlock, or use Client.Do")
	}
}
