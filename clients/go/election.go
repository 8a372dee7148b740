package tenure

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// candidatePrefix begins an owner whose long wait raises no alert.
const candidatePrefix = "candidate-"

// Lead runs the job each time this program is elected. [WithNote] sets the value that others see of the leader.
//
// After a loss, a recall or an outage it campaigns again, once the job has returned. If the job returns while it still
// leads, Lead returns its result. It also ends with the context, with [Client.Close], at a rejection such as a wrong
// key, and if no server has ever had a trusted certificate.
func (c *Client) Lead(ctx context.Context, name string, job Job, options ...LockOption) error {
	options = append(slices.Clip(options), withOwnerPrefix(candidatePrefix))
	for shortTerms := 0; ; shortTerms++ {
		grant, err := c.campaign(ctx, name, options)
		if err != nil {
			return err
		}
		elected := time.Now()
		err = job.run(ctx, grant)
		if errors.Is(grant.Err(), ErrClosed) {
			return withCause(err, ErrClosed)
		}
		if !grant.holding.isLostOrRecalled() {
			return err
		}
		if time.Since(elected) > retryDelayMax {
			shortTerms = 0
		}
		backOff(ctx, shortTerms, nil)
	}
}

// Leader returns the leader of an election or the first holder of a lock, and nil if there is none. It needs a key
// with the role read, and returns [ErrUnavailable] after the connect timeout.
func (c *Client) Leader(ctx context.Context, name string) (*Holder, error) {
	limited, cancel := context.WithTimeout(ctx, c.connectTimeout)
	defer cancel()
	view, err := c.readLock(limited, name)
	if err != nil {
		return nil, fmt.Errorf("tenure: leader of %q: %w", name, withCause(contextError(ctx), err))
	}
	return leaderOf(name, view), nil
}

// Leaders yields the result of [Client.Leader] now and after each change. It can leave out a short term, but never
// the latest. It waits through outages, and ends with an error: that of the context, [ErrClosed] or a rejection.
func (c *Client) Leaders(ctx context.Context, name string) iter.Seq2[*Holder, error] {
	return func(yield func(*Holder, error) bool) {
		err := c.followLeader(ctx, name, func(leader *Holder) bool { return yield(leader, nil) })
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			err = contextError(ctx)
		}
		yield(nil, fmt.Errorf("tenure: leader of %q: %w", name, err))
	}
}

// campaign logs why it fails, because the result of `go locks.Lead(…)` is not read.
func (c *Client) campaign(ctx context.Context, name string, options []LockOption) (*Grant, error) {
	start := time.Now()
	for failures := 0; ; failures++ {
		grant, err := c.Lock(ctx, name, options...)
		if err == nil {
			grant.waited = time.Since(start)
			return grant, nil
		}
		if ctx.Err() != nil || errors.Is(err, ErrClosed) || errors.Is(err, ErrHeld) {
			return nil, err
		}
		c.log.warn(ctx, "tenure: request to become leader failed", "name", name, "error", err)
		isAway := errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknown)
		if c.transport.hasNeverTrusted(err) || !isAway && !c.transport.mayGetNewKey(err) {
			return nil, err
		}
		backOff(ctx, failures, err)
	}
}

func (c *Client) followLeader(ctx context.Context, name string, yield func(*Holder) bool) error {
	var last *Holder
	for isFirst := true; ; isFirst = false {
		view, err := c.readLock(ctx, name)
		if err != nil {
			return err
		}
		leader := leaderOf(name, view)
		if (isFirst || !isSameLeader(leader, last)) && !yield(leader) {
			return nil
		}
		last = leader
		if err := c.awaitChange(ctx, c.prefix.full(name), view.Cursor); err != nil {
			return err
		}
	}
}

// awaitChange returns when the lock may have other holders than at the cursor.
func (c *Client) awaitChange(ctx context.Context, fullName, cursor string) error {
	concernsHolders := func(change wire.Change) bool {
		return change.Name == fullName && change.Action != "queued" && change.Action != "left"
	}
	for start := time.Now(); ; {
		query := url.Values{"kind": {"lock"}, "prefix": {fullName}, "after": {cursor}, "hold": {holdMax.String()}}
		var page wire.Changes
		err := c.read(ctx, call{kind: heldCall, path: "changes?" + query.Encode()}, &page)
		if codeOf(err) == "bad_request" || page.Resync { // A server with other data does not know the cursor.
			sleep(ctx, retryDelayMax-time.Since(start))
			return nil
		}
		if err != nil || slices.ContainsFunc(page.Changes, concernsHolders) {
			return err
		}
		cursor = page.Cursor
	}
}

func (c *Client) readLock(ctx context.Context, name string) (view wire.LockView, err error) {
	if err := c.prefix.validateName(name); err != nil {
		return view, err
	}
	err = c.read(ctx, call{path: "locks/" + url.PathEscape(c.prefix.full(name))}, &view)
	return view, err
}

func (c *Client) read(ctx context.Context, get call, response wire.Response) error {
	ctx, cancel := endingWith(ctx, c.closing)
	defer cancel()
	_, err := c.transport.repeat(ctx, get, response, func(err error) bool {
		return isTemporary(err) || c.transport.mayGetNewKey(err)
	})
	if c.closing.Err() != nil {
		return ErrClosed
	}
	if isFailure(err) {
		return withCause(ErrUnavailable, err)
	}
	return err
}

func leaderOf(name string, view wire.LockView) *Holder {
	if len(view.Holders) == 0 {
		return nil
	}
	leader := holdersOf(view.Holders)[0]
	leader.Name = name
	return &leader
}

func isSameLeader(a, b *Holder) bool { return a == b || a != nil && b != nil && *a == *b }
