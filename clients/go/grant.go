package tenure

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"
)

// outcomeDelayMax bounds the request that records the outcome of a run, which delays the release.
const outcomeDelayMax = 2 * time.Second

// closingOutcomesDelayMax bounds all those requests of [Client.Close], which delay the end of the session.
const closingOutcomesDelayMax = time.Second

// A Grant is a lock that a [Client] has acquired. Its methods are safe for concurrent use.
type Grant struct {
	id      Holder
	note    string
	lease   *string // in JSON; behind a pointer, so that printing a grant does not show this secret
	outer   *Grant  // the grant inside which this one was requested
	session *session
	ctx     context.Context
	cancel  context.CancelCauseFunc
	unlock  func() error
}

// Token returns the fencing token, which is higher than that of each earlier grant of the lock.
func (g *Grant) Token() uint64 { return g.id.Token }

// Context returns a context that ends with the lock; [context.Cause] then returns the same as [Grant.Err]. It has
// the values of the context that was passed to [Client.Lock], but neither its deadline nor its cancellation.
//
// A lock that is requested with a context derived from it is inside this one, for the detection of deadlocks.
func (g *Grant) Context() context.Context { return g.ctx }

// Err returns nil while the lock is held, [ErrLost] after a loss, and [context.Canceled] after [Grant.Unlock]. It
// sends no request but reads the clock, so it is right directly after a pause of the process, before the context ends.
func (g *Grant) Err() error {
	g.session.watch()
	return context.Cause(g.ctx)
}

// Unlock ends the context and releases the lock. Call it after a loss too, because the server may still have the
// grant. Further calls return the result of the first.
//
// It returns [ErrLost] if the lock was lost before, and [ErrUnknown] if no server confirms the release within the
// connect timeout. The release then continues in the background.
func (g *Grant) Unlock() error { return g.unlock() }

// admit returns the grant of a response. It returns nil if there is none, if the session is not valid, or if the
// count of its losses has changed since the request was sent, because this grant can be among them.
func (s *session) admit(a *acquisition, res *response, losses uint64) *Grant {
	s.mu.Lock()
	defer s.mu.Unlock()
	token, err := strconv.ParseUint(res.field("token"), 10, 64)
	if res.rejection != nil || err != nil || s.expire() == 0 || s.losses.Load() != losses {
		return nil
	}
	lease := res.field("lease")
	g := &Grant{id: Holder{Name: a.name, Token: token}, note: a.note, lease: &lease, outer: a.outer, session: s}
	g.ctx, g.cancel = context.WithCancelCause(context.WithValue(context.WithoutCancel(a.caller), s.client, g))
	g.unlock = sync.OnceValue(g.release)
	s.grants[g.id] = g
	if a.ownerPrefix == oncePrefix {
		s.outcomes[g] = "stopped, client closed"
	}
	return g
}

func (g *Grant) release() error {
	body := `{"lease":` + *g.lease + "}"
	s, t, err := g.session, g.session.client.transport, g.Err()
	g.cancel(nil)
	s.mu.Lock()
	delete(s.grants, g.id)
	s.mu.Unlock()
	if err == nil {
		r := &request{path: "release", body: body, deadline: time.Now().Add(t.timeout)}
		if res := t.call(s.ctx, r, s.client.foreground); res != nil {
			return res.rejection
		}
		err = t.explain(ErrUnknown)
	}
	go s.release(body)
	return err
}

// recordOutcome puts the outcome of a run before the note. It tries after a loss too, because the server may still
// have the grant.
func (g *Grant) recordOutcome(ctx context.Context, outcome string) {
	note, c := outcome+": "+g.note, g.session.client
	note = strings.ToValidUTF8(note[:min(len(note), noteBytesMax)], "")
	r := &request{path: "renew", body: `{"lease":` + *g.lease + `,"note":` + quote(note) + "}"}
	r.deadline = time.Now().Add(outcomeDelayMax)
	ctx, cancel := context.WithDeadline(ctx, r.deadline)
	defer cancel()
	c.transport.call(ctx, r, c.foreground)
}

// lose needs the mutex of the session, so it does not wait for the logger.
func (g *Grant) lose(cause error) {
	g.cancel(cause)
	delete(g.session.grants, g.id)
	if logger := g.session.client.logger; !errors.Is(cause, ErrClosed) {
		go logger.WarnContext(g.ctx, "tenure: lock lost", "name", g.id.Name, "token", g.id.Token, "error", cause)
	}
}
