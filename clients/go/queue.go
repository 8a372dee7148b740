package tenure

import (
	"cmp"
	"slices"
)

// A queue has the acquisitions with one first name that must be sent. It is in the outbox, in one batch, or in a pause,
// so they reach the server in the order of their calls.
type queue struct {
	client  *Client
	name    string
	waiting []*acquisition // in the order of the calls; some may have finished
	failure error          // why its next attempt needs a pause
	pauses  int            // in a row
}

func (a *acquisition) submit() {
	a.client.mu.Lock()
	defer a.client.mu.Unlock()
	a.submitLocked()
}

// submitLocked has the request sent, for the first time or again.
func (a *acquisition) submitLocked() { a.submitAfterLocked(nil) }

// submitAfterLocked also makes the queue pause, unless the failure is nil.
func (a *acquisition) submitAfterLocked(failure error) {
	if a.isFinished() {
		return
	}
	c, name := a.client, a.names[0]
	q, isDispatched := c.queues[name]
	if !isDispatched {
		q = &queue{client: c, name: name}
		c.queues[name] = q
	}
	q.failure = cmp.Or(failure, q.failure)
	if a.isSending {
		a.isOutdated = true
		return
	}
	a.isSending = true
	place, _ := slices.BinarySearchFunc(q.waiting, a, func(a, b *acquisition) int {
		return cmp.Compare(a.number, b.number)
	})
	q.waiting = slices.Insert(q.waiting, place, a)
	if !isDispatched {
		q.dispatchLocked()
	}
}

// dispatchLocked arranges the next attempt of a queue that is new, or whose last attempt has ended.
func (q *queue) dispatchLocked() {
	switch c := q.client; {
	case q.firstLocked() == nil:
		delete(c.queues, q.name)
	case q.failure != nil:
		q.waiting = slices.DeleteFunc(q.waiting, (*acquisition).isFinished) // In an outage they would pile up.
		go q.sendAfterPause(q.pauses, q.failure)
		q.pauses++
	default:
		q.pauses = 0
		c.acquires.addLocked(q)
	}
}

func (q *queue) sendAfterPause(pauses int, failure error) {
	backOff(q.client.closing, pauses, failure)
	q.client.acquires.sendAlone(q)
}

// firstLocked returns the oldest acquisition that has not finished, or nil.
func (q *queue) firstLocked() *acquisition {
	for ; len(q.waiting) > 0; q.waiting = q.waiting[1:] {
		if !q.waiting[0].isFinished() {
			return q.waiting[0]
		}
	}
	return nil
}
