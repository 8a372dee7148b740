package tenure

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tenure.invalid/tenure/internal/wire"
)

const (
	batchRequestsMax = 256
	// batchBytesMax keeps a body below the server's 2 MiB, even if JSON needs six bytes for each character.
	batchBytesMax = 256 << 10
)

// A sender is the goroutine that empties the outbox of one name. It has one batch in flight, so callers join the
// server's queue in the order of their calls, and names do not delay each other.
type sender struct {
	client *Client
	name   string
}

func (a *acquisition) submit() {
	a.client.mu.Lock()
	defer a.client.mu.Unlock()
	a.submitLocked()
}

// submitLocked has the request sent, for the first time or again.
func (a *acquisition) submitLocked() {
	if a.isSending || a.isFinished() {
		a.isOutdated = true
		return
	}
	a.isSending = true
	c, name := a.client, a.names[0]
	waiting, hasSender := c.outbox[name]
	place, _ := slices.BinarySearchFunc(waiting, a, func(a, b *acquisition) int {
		return cmp.Compare(a.number, b.number)
	})
	c.outbox[name] = slices.Insert(waiting, place, a)
	if !hasSender {
		go sender{client: c, name: name}.run()
	}
}

func (s sender) run() {
	failures := 0
	for first := s.firstOrEnd(); first != nil; first = s.firstOrEnd() {
		// An attempt outlasts its callers. Otherwise short deadlines would never cause a move from a silent server.
		if err := s.sendNext(context.WithoutCancel(first.caller)); err != nil {
			backOff(s.client.closing, failures, err)
			failures++
		} else {
			failures = 0
		}
	}
}

// firstOrEnd returns the oldest entry of the outbox. After nil, the next entry starts a new sender.
func (s sender) firstOrEnd() *acquisition {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	waiting := s.waitingLocked()
	if len(waiting) == 0 {
		delete(s.client.outbox, s.name)
		return nil
	}
	return waiting[0]
}

func (s sender) waitingLocked() []*acquisition {
	s.client.outbox[s.name] = slices.DeleteFunc(s.client.outbox[s.name], (*acquisition).isFinished)
	return s.client.outbox[s.name]
}

// sendNext sends one batch. It returns an error if the next one must follow after a pause.
func (s sender) sendNext(ctx context.Context) error {
	session, err := s.client.openSession(ctx)
	if err != nil {
		return s.settleWithoutSession(err)
	}
	ctx, cancel := endingWith(ctx, session.ctx)
	defer cancel()
	slots := s.client.transport.newWorkSlots
	if !slots.take(ctx) {
		return nil
	}
	defer slots.give()
	batch, hasOlderServer := s.takeBatch(session)
	if len(batch) == 0 {
		return nil
	}
	if hasOlderServer {
		return s.settle(batch, sendEach(ctx, batch))
	}
	return s.settle(batch, session.sendBatch(ctx, batch))
}

func (s sender) takeBatch(session *session) (batch []*request, hasOlderServer bool) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if session.ctx.Err() != nil {
		return nil, false
	}
	waiting := s.waitingLocked()
	count := batchLength(waiting)
	if session.hasOlderServer {
		count = unorderedLength(waiting)
	}
	for _, a := range waiting[:count] {
		r := a.requestInLocked(session)
		a.isOutdated, r.isInFlight = false, true
		batch = append(batch, r)
	}
	s.client.outbox[s.name] = slices.Delete(waiting, 0, count)
	return batch, session.hasOlderServer
}

// settle returns an error after which a request is repeated, if there is one.
func (s sender) settle(batch []*request, results []result) (repeated error) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	for i, r := range batch {
		a := r.acquisition
		a.isSending, r.isInFlight = false, false
		r.settleLocked(results[i])
		if a.isOutdated {
			a.submitLocked()
		}
		if !a.isFinished() && a.failure != nil {
			repeated = a.failure
		}
	}
	return repeated
}

func (s sender) settleWithoutSession(err error) (repeated error) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	for _, a := range s.waitingLocked() {
		a.retryOrFailLocked(err)
		if !a.isFinished() {
			repeated = err
		}
	}
	return repeated
}

func batchLength(waiting []*acquisition) int {
	size := 0
	for i, a := range waiting {
		size += a.estimatedBytes()
		if i == batchRequestsMax || i > 0 && size > batchBytesMax {
			return i
		}
	}
	return len(waiting)
}

func (s *session) sendBatch(ctx context.Context, batch []*request) []result {
	body := wire.Batch{Session: s.secret}
	for _, r := range batch {
		body.Requests = append(body.Requests, r.body())
	}
	t, response := s.client.transport, wire.BatchResults{Expected: len(batch)}
	route := t.route.Load()
	isUncertain, err := t.sendHedged(ctx, call{path: s.path + "/acquire", body: body}, &response)
	if isRouteUnknown(err) {
		s.useOlderRoutes()
		err = &failure{cause: err}
	}
	if err != nil {
		return slices.Repeat([]result{{err: err, isUncertain: isUncertain}}, len(batch))
	}
	results := make([]result, len(batch))
	for i, entry := range response.Results {
		results[i] = result{grant: entry.Grant, isUncertain: isUncertain}
		if entry.Error != nil {
			results[i].err = errorOfProblem(entry.Error)
		}
		if t.mustMove(shortCall, results[i].err) {
			t.move(route, fmt.Errorf("%s: %w", route.address, results[i].err))
		}
	}
	return results
}
