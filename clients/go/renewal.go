package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// keepAliveDelayMax is how long a keep-alive has until the client moves and sends another.
const keepAliveDelayMax = time.Second

// clockInterval bounds sleeps, because timers stop while the machine is suspended.
const clockInterval = time.Second

// keepAlive renews the session a third of the TTL after the last successful request was sent.
func (s *session) keepAlive() {
	for s.ctx.Err() == nil {
		if left := s.timeUntilRenewal(); left > 0 {
			sleep(s.ctx, min(left, clockInterval))
		} else {
			s.renew()
		}
	}
}

func (s *session) timeUntilRenewal() time.Duration {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	return timeLeft(s.client.now(), s.renewedAt.Add(s.ttl/3))
}

// renew sends keep-alives until one succeeds or the session ends. A late one continues beside the next.
func (s *session) renew() {
	ctx, finish := context.WithCancel(s.ctx)
	defer finish()
	t, interval := s.client.transport, min(keepAliveDelayMax, s.ttl/8)
	for failures := 0; ctx.Err() == nil; failures++ {
		route, failed := t.route.Load(), make(chan struct{})
		go func() {
			if s.sendKeepAlive(ctx) == nil {
				finish()
			} else {
				close(failed)
			}
		}()
		select {
		case <-ctx.Done():
		case <-failed:
			backOff(ctx, failures, nil)
		case <-time.After(interval):
			t.move(route, fmt.Errorf("%s: keep-alive: %w", route.address, errNoResponse))
		}
	}
}

func (s *session) sendKeepAlive(ctx context.Context) error {
	c := s.client
	var response wire.KeptAlive
	body, sent := wire.InSession{Session: s.secret}, c.now()
	err := c.transport.send(ctx, call{kind: keepAliveCall, path: s.path + "/keepalive", body: body}, &response)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		s.applyNoticesLocked(response.Notices)
		// A keep-alive that has shared an earlier write counts as sent at the start of that write.
		shortfall := max(0, s.ttl-cmp.Or(response.ExpiresIn.Duration(), s.ttl))
		s.extendLocked(sent.Add(-shortfall), response.ValidFor.Duration()+shortfall)
		if response.Compare {
			s.startComparisonLocked()
		}
	case codeOf(err) == "session_ended":
		s.endLocked(err)
	case ctx.Err() == nil && !errors.Is(err, errMoved):
		s.failure = err
		if !isFailure(err) {
			c.transport.recordOutage(err)
		}
	}
	return err
}

// extendLocked applies the response to a request that has opened or renewed the session.
func (s *session) extendLocked(sent time.Time, validFor time.Duration) {
	s.checkValidityLocked() // A late response does not undo a loss.
	s.failure = nil
	if end := sent.Add(validFor - s.grace); isLater(end, s.validUntil) {
		s.validUntil = end
	}
	if isLater(sent, s.renewedAt) {
		s.renewedAt = sent
	}
	s.timer.Reset(0)
	for r := range s.unconfirmed {
		r.acquisition.submitLocked() // The response shows whether the server still has the grant.
	}
	clear(s.unconfirmed)
}

// watchValidity runs on a timer, which does not wait for the network.
func (s *session) watchValidity() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if s.checkValidityLocked() {
		s.timer.Reset(min(timeLeft(s.client.now(), s.validUntil), clockInterval))
	}
}

// checkValidityLocked reports whether the session is valid now. If not, its grants are lost.
func (s *session) checkValidityLocked() bool {
	if s.ctx.Err() == nil && timeLeft(s.client.now(), s.validUntil) > 0 {
		return true
	}
	for h := range s.holdings {
		h.loseLocked(withCause(newLoss(LostError{Reason: "unreachable"}), s.lapseCauseLocked()))
	}
	return false
}

func (s *session) lapseCauseLocked() error {
	if t := s.client.transport; s.failure != nil || t.outage.Load() != nil {
		return t.explain(s.failure)
	}
	return errors.New("no keep-alive was answered in time; the process may have been paused")
}
