package tenure

// A write that the storage has lost causes no news. So a session tells the server which of its requests are open.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"tenure.invalid/tenure/internal/wire"
)

// pageLocksMax is the number of locks after which a comparison leaves the other requests to the next.
const pageLocksMax = 256

// An openRequest is one that the server may rightly have. The server cancels all others, so it stays open until it is
// refused for good, or its release has a response.
type openRequest struct {
	request *request // nil for the start of a run, and after the grant
	holding *holding
}

// comparisons is what one comparison of a session passes to the next.
type comparisons struct {
	isInFlight  bool
	isLastSent  bool
	below       uint64 // of the next page; 0 for the first
	differences []wire.Difference
}

func requestID(number uint64) string { return fmt.Sprintf("seq-%08d", number) }

// openRequestLocked precedes the first attempt of a request, whose number must be the highest of the session.
func (s *session) openRequestLocked(number uint64, r *request) {
	s.open[number], s.lastNumber = openRequest{request: r}, number
}

// startComparisonLocked sends the next page in the background, unless the last is in flight.
func (s *session) startComparisonLocked() {
	if s.comparisons.isInFlight || s.isEndRequested || s.ctx.Err() != nil {
		return
	}
	below := cmp.Or(s.comparisons.below, s.lastNumber+1)
	page := pageOf(slices.Sorted(maps.Keys(s.open)), below, s.comparisons.differences, s.describeLocked)
	page.Session = s.secret
	s.comparisons.isInFlight, s.comparisons.below = true, page.From
	go s.compare(page)
}

// pageOf lists the highest requests under below, and those with a difference. The open numbers must be sorted.
func pageOf(
	open []uint64, below uint64, differences []wire.Difference, describe func(uint64) wire.OpenRequest,
) wire.Comparison {
	page := wire.Comparison{Below: below, Differences: differences}
	end, _ := slices.BinarySearch(open, below)
	start := end
	for locks := 0; start > 0 && locks < pageLocksMax; start-- {
		entry := describe(open[start-1])
		page.Requests = append(page.Requests, entry)
		locks += max(len(entry.Holds)+len(entry.Waits), 1)
	}
	if start > 0 {
		page.From = open[start]
	}
	for _, d := range differences {
		if i, isOpen := slices.BinarySearch(open, d.Number); isOpen && (i < start || i >= end) {
			page.Requests = append(page.Requests, describe(d.Number))
		}
	}
	return page
}

func (s *session) describeLocked(number uint64) wire.OpenRequest {
	entry := wire.OpenRequest{Number: number}
	r, h := s.open[number].request, s.open[number].holding
	switch {
	case h != nil && h.loss == nil && !h.isUnlocked() && !h.isReleasedAtServer:
		entry.Holds = h.locks
	case r != nil && r.isWaitingLocked():
		entry.Waits = r.acquisition.fullNames()
	}
	return entry
}

// isWaitingLocked is true from the answer "waiting" until the request is sent again or given up.
func (r *request) isWaitingLocked() bool {
	_, isGranted := r.session.unconfirmed[r]
	return r.acquisition.request == r && r.isAccepted && !isGranted && !r.acquisition.isSending
}

func (s *session) compare(page wire.Comparison) {
	response, err := s.sendComparison(s.ctx, page)
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.comparisons.isInFlight = false
	if err == nil {
		s.applyComparisonLocked(response)
	}
}

func (s *session) applyComparisonLocked(response wire.Compared) {
	s.comparisons.differences = response.Differences
	for _, number := range response.Lost {
		if h := s.open[number].holding; h != nil {
			h.loseLocked(newLoss(LostError{Reason: "unknown"}))
		}
	}
	for _, number := range response.Released {
		if h := s.open[number].holding; h != nil {
			h.isReleasedAtServer = true
		}
	}
	for _, number := range response.Repeat {
		if r := s.open[number].request; r != nil && r.isWaitingLocked() {
			r.acquisition.submitLocked()
		}
	}
}

// reportIfUnknownLocked sends the last comparison, if err shows that the server has lost a valid session. The server
// may rightly have forgotten one that the client has asked it to end.
func (s *session) reportIfUnknownLocked(err error) {
	if err == nil || !isSessionUnknown(err) || s.isEndRequested || s.comparisons.isLastSent {
		return
	}
	if timeLeft(s.client.now(), s.validUntil) > 0 {
		s.comparisons.isLastSent = true
		go s.sendComparison(context.Background(), wire.Comparison{Session: s.secret})
	}
}

// sendComparison makes one attempt, whose failure causes no move and is no outage.
func (s *session) sendComparison(ctx context.Context, body wire.Comparison) (response wire.Compared, _ error) {
	t := s.client.transport
	comparison := call{kind: comparisonCall, path: s.path + "/compare", body: body}
	raw, err := t.exchange(ctx, t.route.Load(), comparison, t.credentials.current.Load().key)
	if err == nil {
		err = raw.decode(&response)
	}
	return response, err
}
