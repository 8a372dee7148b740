package tenure

// An older server has neither batches nor news. There, each waiter holds a request of its own.

import (
	"context"
	"sync"

	"tenure.invalid/tenure/internal/wire"
)

// useOlderRoutes holds for the rest of the session, because the nodes differ during an upgrade.
func (s *session) useOlderRoutes() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if !s.hasOlderServer {
		s.hasOlderServer = true
		s.resendAllLocked()
	}
}

func sendEach(ctx context.Context, batch []*request) []result {
	results := make([]result, len(batch))
	var group sync.WaitGroup
	for i, r := range batch {
		group.Add(1)
		go func() {
			defer group.Done()
			results[i] = r.sendAlone(ctx, shortCall)
		}()
	}
	group.Wait()
	return results
}

// holdLocked waits for the result of a queued request in the background.
func (r *request) holdLocked() {
	if r.stopHolding != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.acquisition.caller))
	r.stopHolding = cancel
	go func() {
		defer cancel()
		res := r.sendAlone(ctx, heldCall)
		r.session.client.mu.Lock()
		defer r.session.client.mu.Unlock()
		r.stopHolding = nil
		r.settleLocked(res)
	}()
}

func (r *request) sendAlone(ctx context.Context, kind callKind) result {
	body := wire.SingleAcquire{Acquire: r.body(), Session: r.session.secret}
	if kind == heldCall {
		body.Hold = wire.SecondsOf(holdMax)
	}
	var grant wire.Grant
	isUncertain, err := r.session.client.transport.sendHedged(ctx, call{kind: kind, path: "acquire", body: body}, &grant)
	return result{grant: &grant, err: err, isUncertain: isUncertain}
}
