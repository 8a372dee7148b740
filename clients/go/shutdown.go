package tenure

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

const (
	defaultCloseLimit = 10 * time.Second
	// lastReleasesDelayMax is how long releases in flight delay the end of the session. That end frees their locks
	// too, but with their lock delay.
	lastReleasesDelayMax = 3 * time.Second
)

// Close is [Client.CloseContext] with a limit of 10 s.
func (c *Client) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), defaultCloseLimit)
	defer cancel()
	return c.CloseContext(ctx)
}

// CloseContext ends the contexts of all grants, renews the locks until each grant is unlocked, and then ends the
// session. Waiting and later calls of the client return [ErrClosed].
//
// If ctx ends first, the remaining grants are lost, and the error names them. Their work may still run, so their locks
// are only free after [Grant.Unlock] or the TTL. [ErrUnknown] means that no server has confirmed the end of the
// session, or the outcome of a run. Calls after either outcome return nil.
//
// With the context of a job or grant, it waits only for the other grants, until the deadline or else for 10 s. The
// session then ends after the last release.
func (c *Client) CloseContext(ctx context.Context) error {
	if c.closed.Err() != nil {
		return nil
	}
	own := slices.DeleteFunc(holdingsOf(ctx), func(h *holding) bool { return h.client != c })
	holdings := c.stopAllWork(ctx)
	if len(own) > 0 {
		return c.awaitOthers(ctx, slices.DeleteFunc(holdings, func(h *holding) bool { return slices.Contains(own, h) }))
	}
	if !await(ctx, c.closed.Done()) {
		c.abandon(ctx)
	}
	return c.closeError()
}

// stopAllWork returns the holdings, to which none is added afterwards.
func (c *Client) stopAllWork(caller context.Context) []*holding {
	c.mu.Lock()
	defer c.mu.Unlock()
	holdings := slices.Collect(maps.Keys(c.holdings))
	if c.closing.Err() != nil {
		return holdings
	}
	c.beginClose()
	for a := range c.acquisitions {
		if len(holdings) == 0 && a.request != nil {
			a.request.forgetLocked() // The end of the session cancels all with one request.
		}
		a.failLocked(ErrClosed)
	}
	for _, h := range holdings {
		h.stopLocked(&Error{Code: "closed", Detail: ErrClosed.Error(), Reason: "closed"})
	}
	go c.endSessionAfter(context.WithoutCancel(caller), slices.Clone(holdings), slices.Collect(maps.Keys(c.runs)))
	return holdings
}

// awaitOthers ignores the cancellation of its context, which stopAllWork has caused.
func (c *Client) awaitOthers(ctx context.Context, others []*holding) error {
	limit := defaultCloseLimit
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		limit = forever
	}
	ctx, cancel := withDeadlineOnly(ctx, limit)
	defer cancel()
	if !awaitUnlocks(ctx, others) {
		c.abandon(ctx)
	}
	return c.closeError()
}

func awaitUnlocks(ctx context.Context, holdings []*holding) bool {
	for _, h := range holdings {
		if !await(ctx, h.unlocked) {
			return false
		}
	}
	return true
}

func (c *Client) endSessionAfter(ctx context.Context, holdings []*holding, runs []*run) {
	ctx, cancel := endingWith(ctx, c.closed)
	defer cancel()
	if !awaitUnlocks(ctx, holdings) {
		return
	}
	releases, cancelReleases := context.WithTimeout(ctx, lastReleasesDelayMax)
	defer cancelReleases()
	for _, h := range holdings {
		if h.isRun && h.run == nil { // The end of the session would lose its outcome.
			await(ctx, h.released)
		}
		await(releases, h.released)
	}
	err := c.endSession(ctx)
	for _, r := range runs {
		if !await(ctx, r.ended) {
			return
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finishCloseLocked(err)
}

func (c *Client) endSession(ctx context.Context) error {
	c.mu.Lock()
	s := c.session
	c.mu.Unlock()
	if s == nil {
		return nil
	}
	return s.requestEnd(ctx)
}

func (s *session) requestEnd(ctx context.Context) error {
	c := s.client
	c.mu.Lock()
	s.isEndRequested = true
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, c.connectTimeout)
	defer cancel()
	end := call{isEssential: true, path: s.path + "/end", body: wire.InSession{Session: s.secret}}
	_, err := c.transport.repeat(ctx, end, &wire.SessionEnded{}, isTemporaryForRelease)
	if err != nil && codeOf(err) != "session_ended" {
		return withCause(ErrUnknown, err)
	}
	return nil
}

// abandon stops the renewals without ending the session, after ctx has ended.
func (c *Client) abandon(ctx context.Context) {
	c.mu.Lock()
	var names []string
	for h := range c.holdings {
		if !h.isUnlocked() {
			names = slices.AppendSeq(names, maps.Keys(h.tokens))
			h.loseLocked(withCause(ErrClosed, newLoss(LostError{Reason: "closed"})))
		}
	}
	slices.Sort(names)
	var err error
	if len(names) > 0 {
		err = fmt.Errorf("%w: the locks %q were not unlocked in time, and stay held until the session expires",
			ctx.Err(), slices.Compact(slices.Clone(names)))
	} else if c.session != nil || len(c.runs) > 0 {
		err = withCause(ctx.Err(), withCause(ErrUnknown, c.transport.explain(nil)))
	}
	c.finishCloseLocked(err)
	c.mu.Unlock()

	if len(names) > 0 {
		c.log.warnAndWait(ctx, "tenure: closed before all grants were unlocked; they stay held until the session expires",
			"names", names)
	}
}

func (c *Client) finishCloseLocked(err error) {
	cause := ErrClosed
	if err != nil {
		cause, err = errAbandoned, fmt.Errorf("tenure: close: %w", err)
	}
	if c.session != nil {
		c.session.endLocked(cause)
	}
	for r := range c.runs {
		if r.session != nil {
			r.session.endLocked(cause)
		}
	}
	c.transport.close()
	c.endClose(err)
}

func (c *Client) closeError() error {
	if err := context.Cause(c.closed); err != context.Canceled {
		return err
	}
	return nil
}
