package tenure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// A holding is the state of a [Grant].
type holding struct {
	client            *Client
	session           *session
	number            uint64 // of its request
	name, note, lease string
	locks             []wire.GrantedLock // with the prefix
	tokens            map[string]uint64
	outers            []*holding // at any depth and of any client, the innermost last
	ctx               context.Context
	isRun             bool          // of Once
	run               *run          // nil also for a run that is a lock with a delay
	scheduledAt       time.Time     // zero unless it is a run with a schedule
	heldUntil         time.Time     // by WithAtMost
	unlocked          chan struct{} // closed when the work has ended
	released          chan struct{} // closed when the release has ended

	cancels    []context.CancelCauseFunc // of ctx, and of the context of its job
	watches    []func() bool             // stop the timers, and the watches of the outer grants
	loss       error
	recall     *RecallError
	runEnd     wire.RunEnd // set when the job of a run has returned
	releaseErr error       // the result of the release, or the first timeout while it goes on

	isReleasedAtServer bool // by another program that has its lease
}

// holdingKey is the context key of the innermost holding.
type holdingKey struct{}

// holdingsOf returns the holdings whose work a context belongs to, the innermost last.
func holdingsOf(ctx context.Context) []*holding {
	h, ok := ctx.Value(holdingKey{}).(*holding)
	if !ok {
		return nil
	}
	return slices.DeleteFunc(append(slices.Clone(h.outers), h), (*holding).isUnlocked)
}

func newHoldingLocked(a *claim, s *session, number uint64, grant *wire.Grant) *holding {
	c := a.client
	h := &holding{
		client:    c,
		session:   s,
		number:    number,
		name:      a.names[0],
		note:      a.note,
		lease:     grant.Lease,
		locks:     grant.AllLocks(),
		tokens:    map[string]uint64{},
		outers:    a.outers,
		isRun:     a.ownerPrefix == oncePrefix,
		heldUntil: c.now().Add(a.atMost),
		unlocked:  make(chan struct{}),
		released:  make(chan struct{}),
	}
	h.ctx = h.deriveContextLocked(context.WithoutCancel(a.caller))
	c.holdings[h] = struct{}{}
	s.holdings[h] = struct{}{}
	s.open[number] = openRequest{holding: h}
	for _, lock := range h.locks {
		h.tokens[c.prefix.short(lock.Name)] = lock.Token
		s.holdingsByLock[lock] = h
	}
	s.grantCount++
	s.startNewsLocked()
	for _, outer := range h.outers {
		h.watches = append(h.watches, context.AfterFunc(outer.ctx, func() { h.inheritNotice(outer) }))
	}
	if a.atMost < forever {
		loss := time.AfterFunc(a.atMost, h.expire)
		release := time.AfterFunc(a.atMost+c.grace, func() {
			h.expire()
			h.beginRelease(h.ctx)
		})
		h.watches = append(h.watches, loss.Stop, release.Stop)
	}
	return h
}

// jobContext ends with the caller's context and with that of the grant.
func (h *holding) jobContext(caller context.Context) context.Context {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	ctx := h.deriveContextLocked(caller)
	if h.ctx.Err() != nil {
		h.stopLocked(context.Cause(h.ctx))
	}
	return ctx
}

func (h *holding) deriveContextLocked(parent context.Context) context.Context {
	ctx, cancel := context.WithCancelCause(context.WithValue(parent, holdingKey{}, h))
	h.cancels = append(h.cancels, cancel)
	return ctx
}

func (h *holding) has(name string) bool { return h.tokens[name] != 0 }

// onlyName saves the server a search for the lease. It is empty for several locks: if the named one has forgotten the
// lease, the others would stay held.
func (h *holding) onlyName() string {
	if len(h.tokens) > 1 {
		return ""
	}
	return h.client.prefix.full(h.name)
}

func (h *holding) isUnlocked() bool { return hasHappened(h.unlocked) }

func (h *holding) isValid() bool {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	return h.isValidLocked()
}

// isValidLocked also reports a loss whose timer has not run yet.
func (h *holding) isValidLocked() bool {
	h.session.checkValidityLocked()
	if timeLeft(h.client.now(), h.heldUntil) <= 0 {
		h.loseLocked(newLoss(LostError{Reason: "at_most"}))
	}
	return h.loss == nil && !h.isUnlocked()
}

// mayBlockLocked is true if the server may keep the grant until its work ends, as it does after an outage that the
// session has survived.
func (h *holding) mayBlockLocked() bool {
	return h.isValidLocked() || !h.isUnlocked() && h.session.ctx.Err() == nil && detailsOf(h.loss).Reason == "unreachable"
}

func (h *holding) isLostOrRecalled() bool {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	return h.loss != nil || h.recall != nil || errors.Is(h.releaseErr, ErrLost)
}

// notice returns why the work was told to stop, or nil.
func (h *holding) notice() error {
	if cause := context.Cause(h.ctx); cause != context.Canceled {
		return cause
	}
	return nil
}

// stopLocked tells the work to stop. The first cause counts.
func (h *holding) stopLocked(cause error) {
	for _, cancel := range h.cancels {
		cancel(cause)
	}
}

// checkOuters takes over a notice of an outer grant whose timer or watch has not run yet.
func (h *holding) checkOuters() {
	for _, outer := range h.outers {
		if !outer.isValid() || outer.ctx.Err() != nil {
			h.inheritNotice(outer)
		}
	}
}

func (h *holding) inheritNotice(outer *holding) {
	if cause := outer.notice(); cause != nil {
		h.client.mu.Lock()
		defer h.client.mu.Unlock()
		h.stopLocked(fmt.Errorf("outer lock %q: %w", outer.name, cause))
	}
}

func (h *holding) expire() {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	h.loseLocked(newLoss(LostError{Reason: "at_most"}))
}

func (h *holding) loseLocked(cause error) {
	if h.loss != nil || h.isUnlocked() {
		return
	}
	h.loss = cause
	h.stopLocked(cause)
	h.leaveSessionLocked()
	if !errors.Is(cause, ErrClosed) { // Close has one warning for all.
		h.warn("tenure: lock lost; its work must stop", "error", cause)
	}
}

func (h *holding) recallLocked(recall *RecallError) {
	if h.recall == nil {
		h.recall = recall
		h.stopLocked(recall)
		h.warn("tenure: lock recalled by an operator; finish the work and unlock",
			"within", recall.Within, "by", recall.By, "why", recall.Why)
	}
}

func (h *holding) leaveSessionLocked() {
	s := h.session
	delete(s.holdings, h)
	for _, lock := range h.locks {
		if s.holdingsByLock[lock] == h {
			delete(s.holdingsByLock, lock)
		}
	}
}

func (h *holding) unlock(ctx context.Context) error {
	c := h.client
	if isPostponed, loss := h.postponeRelease(); isPostponed {
		return loss
	}
	if slices.Contains(holdingsOf(ctx), h) { // The release itself cancels such a context.
		var cancel context.CancelFunc
		ctx, cancel = withDeadlineOnly(ctx, forever)
		defer cancel()
	}
	if err := h.beginRelease(ctx); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, c.connectTimeout)
	defer cancel()
	await(limited, h.released)

	c.mu.Lock()
	defer c.mu.Unlock()
	if h.releaseErr == nil && !hasHappened(h.released) {
		h.releaseErr = withCause(ctx.Err(), withCause(ErrUnknown, c.transport.explain(nil)))
	}
	return h.releaseErr
}

// beginRelease has an effect only once. It returns the error of Unlock, if that is already known.
func (h *holding) beginRelease(caller context.Context) error {
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	if h.isUnlocked() {
		return h.releaseErr
	}
	if !h.isValidLocked() {
		h.releaseErr = h.loss
	}
	close(h.unlocked)
	h.session.grantCount--
	h.stopLocked(context.Canceled)
	h.leaveSessionLocked()
	for _, stop := range h.watches {
		stop()
	}
	if h.isRun {
		go h.finishRun(caller, h.runEnd)
	} else {
		release{session: h.session, caller: caller, entry: h.releaseBody(), endLocked: h.endReleaseLocked}.beginLocked()
	}
	return h.releaseErr
}

func (h *holding) releaseBody() wire.Release { return wire.Release{Name: h.onlyName(), Lease: h.lease} }

func (h *holding) warn(message string, attributes ...any) {
	h.client.log.warn(h.ctx, message, append([]any{"name", h.name, "token", h.tokens[h.name]}, attributes...)...)
}
