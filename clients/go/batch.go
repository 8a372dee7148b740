package tenure

import (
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

// A batch is one attempt for the first acquisitions of some queues.
type batch struct {
	session  *session
	queues   []*queue
	requests []*request
	bytes    int
}

// prepareAcquiresLocked makes a batch for the outbox. Without a session, the attempt only opens one.
func (c *Client) prepareAcquiresLocked(ready []*queue) (count int, send func()) {
	if c.session == nil {
		return len(ready), func() { c.openSessionFor(ready) }
	}
	b := &batch{session: c.session}
	for _, q := range ready {
		if first := q.firstLocked(); first != nil && !b.hasRoomFor(first) {
			break
		}
		b.addLocked(q)
	}
	return len(b.queues), b.send
}

func (c *Client) openSessionFor(queues []*queue) {
	var err error
	if first := c.firstOf(queues); first != nil {
		err = c.openSession(context.WithoutCancel(first.caller))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range queues {
		if q.failure = nil; err != nil {
			for _, a := range q.waiting {
				a.retryOrFailLocked(err)
			}
		}
		q.dispatchLocked()
	}
}

func (c *Client) firstOf(queues []*queue) *acquisition {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range queues {
		if first := q.firstLocked(); first != nil {
			return first
		}
	}
	return nil
}

func (b *batch) hasRoomFor(a *acquisition) bool {
	count := len(b.requests)
	return count == 0 || count < batchRequestsMax && b.bytes+a.estimatedBytes() <= batchBytesMax
}

func (b *batch) addLocked(q *queue) {
	b.queues, q.failure = append(b.queues, q), nil
	for a := q.firstLocked(); a != nil && b.hasRoomFor(a); a = q.firstLocked() {
		q.waiting = q.waiting[1:]
		r := a.requestInLocked(b.session)
		a.isOutdated, r.isInFlight = false, true
		b.requests = append(b.requests, r)
		b.bytes += a.estimatedBytes()
	}
}

func (b *batch) send() {
	results := b.attempt()
	b.session.client.mu.Lock()
	defer b.session.client.mu.Unlock()
	for i, r := range b.requests {
		a := r.acquisition
		a.isSending, r.isInFlight = false, false
		r.settleLocked(results[i])
		if a.isOutdated {
			a.submitLocked()
		}
	}
	for _, q := range b.queues {
		q.dispatchLocked()
	}
}

// attempt outlasts its callers. Otherwise short deadlines would never cause a move from a silent server.
func (b *batch) attempt() []result {
	if len(b.requests) == 0 {
		return nil
	}
	s := b.session
	ctx, cancel := endingWith(context.WithoutCancel(b.requests[0].acquisition.caller), s.ctx)
	defer cancel()
	body := wire.Batch[wire.Acquire]{Session: s.secret, Requests: make([]wire.Acquire, len(b.requests))}
	for i, r := range b.requests {
		body.Requests[i] = r.body()
	}
	acquire := call{path: s.path + "/acquire", body: body, isIndependent: len(b.queues) > 1}
	return s.client.transport.sendBatch(ctx, acquire, &wire.BatchResults{Expected: len(b.requests)})
}

// sendBatch makes one attempt, and returns a result for each entry.
func (t *transport) sendBatch(ctx context.Context, c call, response *wire.BatchResults) []result {
	route, count := t.route.Load(), response.Expected
	isUncertain, err := t.sendHedged(ctx, c, response)
	results := slices.Repeat([]result{{err: err, isUncertain: isUncertain}}, count)
	if err != nil {
		return results
	}
	for i, entry := range response.Results {
		if entry.Error == nil {
			results[i].grant = entry.Grant
			continue
		}
		results[i].err = errorOfProblem(entry.Error)
		cause := fmt.Errorf("%s: %w", route.address, results[i].err)
		t.updateAnswer(route.address, cause)
		if t.mustMove(shortCall, cause) {
			t.move(route, cause)
		}
	}
	return results
}
