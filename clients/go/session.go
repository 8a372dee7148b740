package tenure

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// keepAliveDelayMax is how long a keep-alive has until the client moves and sends another.
const keepAliveDelayMax = time.Second

// stoppingTimeMax is how long before the end of its validity a grant is lost.
const stoppingTimeMax = 100 * time.Millisecond

// clockInterval bounds sleeps, because timers stop while the machine is suspended.
const clockInterval = time.Second

// session keeps the grants of a client alive, and ends them when it can no longer be sure of them.
type session struct {
	client       *Client
	path, secret string          // the beginning of its routes, and the JSON field with its secret
	ctx          context.Context // ends with the session, and has the loss as its cause
	cancel       context.CancelCauseFunc
	renewed      atomic.Pointer[time.Time] // when the last successful request was sent
	losses       atomic.Uint64             // counts the entries of "lost" in all keep-alives

	mu         sync.Mutex
	validUntil time.Time
	timer      *time.Timer
	grants     map[Holder]*Grant // by name and token
	outcomes   map[*Grant]string // of the open runs, if the client is closed now
}

// lostGrant is an entry of "lost" in the response to a keep-alive.
type lostGrant struct {
	Holder // has the name and the token
	Error  // has the reason
}

func startSession(c *Client, sent time.Time, res *response) *session {
	s := &session{client: c, grants: map[Holder]*Grant{}, outcomes: map[*Grant]string{}}
	s.path, s.secret = "sessions/"+strings.Trim(res.field("id"), `"`), `"session":`+res.field("session")
	s.ctx, s.cancel = context.WithCancelCause(c.ctx)
	s.timer = time.AfterFunc(forever, s.watch)
	s.extend(sent, res)
	go s.keepAlive()
	return s
}

// keepAlive renews the session a third of the TTL after the last successful request was sent.
func (s *session) keepAlive() {
	for s.ctx.Err() == nil {
		left := timeLeft(s.client.now(), s.renewed.Load().Add(s.client.ttl/3))
		if pause(s.ctx, min(left, clockInterval), nil) && left <= 0 {
			s.renew()
		}
	}
}

// renew sends keep-alives until one succeeds or the session ends. A late one continues beside the next.
// They take no slot, so no other request delays them.
func (s *session) renew() {
	ctx, finish := context.WithCancel(s.ctx)
	defer finish()
	for failures, t := 0, s.client.transport; ctx.Err() == nil; failures++ {
		p, sent, done := t.current.Load(), s.client.now(), make(chan struct{})
		go func() {
			defer close(done)
			r := &request{path: s.path + "/keepalive", body: "{" + s.secret + "}", isKeepAlive: true}
			r.deadline = sent.Add(forever)
			if res, _ := t.send(ctx, p, r); res != nil && !s.endAfter(res) && res.field("valid_for") != "" {
				s.extend(sent, res)
				finish()
			}
		}()
		if pause(ctx, min(keepAliveDelayMax, s.client.ttl/6), done) {
			t.move(p, errors.New("a keep-alive has no response"))
		} else {
			backOff(ctx, failures)
		}
	}
}

// extend applies the response to a request that has opened or renewed the session.
func (s *session) extend(sent time.Time, res *response) {
	var renewal struct{ Lost []lostGrant }
	_ = json.Unmarshal([]byte(res.body), &renewal) // A foreign response has no validity either.
	validFor, _ := time.ParseDuration(res.field("valid_for") + "s")
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire() // A late response does not undo a loss.
	if end := sent.Add(validFor - min(stoppingTimeMax, s.client.ttl/10)); isLater(end, s.validUntil) {
		s.validUntil = end
	}
	if last := s.renewed.Load(); last == nil || isLater(sent, *last) {
		s.renewed.Store(&sent)
	}
	s.timer.Reset(0)
	s.losses.Add(uint64(len(renewal.Lost)))
	for _, lost := range renewal.Lost {
		if grant := s.grants[Holder{Name: lost.Name, Token: lost.Token}]; grant != nil {
			grant.lose(newLoss(lost.Reason, lost.By, lost.Why))
		}
	}
}

// watch ends the grants of a session that is not valid. Its timer does not wait for the network.
func (s *session) watch() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.expire(); left > 0 {
		s.timer.Reset(min(left, clockInterval))
	}
}

// expire returns the time for which the session is valid, and ends all grants if there is none. It needs mu.
func (s *session) expire() time.Duration {
	if left := timeLeft(s.client.now(), s.validUntil); left > 0 && s.ctx.Err() == nil {
		return left
	}
	for _, grant := range s.grants {
		grant.lose(cmp.Or[error](context.Cause(s.ctx), newLoss("unreachable", "", "")))
	}
	return 0
}

// endAfter ends the session if the response says so, and reports whether it has ended.
func (s *session) endAfter(res *response) bool {
	if res.Code == "session_ended" {
		s.cancel(res.rejection)
		s.watch()
	}
	return s.ctx.Err() != nil
}

// release frees a grant or cancels a request, until the server responds or the session ends.
func (s *session) release(body string) {
	r := &request{path: "release", body: body, deadline: time.Now().Add(forever)}
	s.client.transport.call(s.ctx, r, s.client.background)
}

// setOutcome changes what [Client.Close] records for a run: nothing if it is empty. A job that returns after Close
// has ended its context changes nothing.
func (s *session) setOutcome(run *Grant, outcome string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client.ctx.Err() != nil {
		return
	} else if outcome == "" {
		delete(s.outcomes, run)
	} else {
		s.outcomes[run] = outcome
	}
}

// recordOpenRuns precedes the end of the session, after which the server would show them as finished.
func (s *session) recordOpenRuns(limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var requests sync.WaitGroup
	s.mu.Lock()
	for run, outcome := range s.outcomes {
		requests.Add(1)
		go func() {
			defer requests.Done()
			run.recordOutcome(ctx, outcome)
		}()
	}
	s.mu.Unlock()
	requests.Wait()
}

// timeLeft is the time until the end by the monotonic or the wall clock, whichever is less: the first stops while
// the machine is suspended, and the second can be set back.
func timeLeft(now, end time.Time) time.Duration { return min(end.Sub(now), end.Round(0).Sub(now)) }

// isLater is true if either clock says so: after a suspension, only the wall clock shows all the time in between.
func isLater(t, other time.Time) bool { return timeLeft(t, other) < 0 }
