package tenure

import (
	"context"

	"tenure.invalid/tenure/internal/wire"
)

// A release ends a holding at the server. Only its first attempt can share a request.
type release struct {
	holding *holding
	caller  context.Context
	runEnd  wire.RunEnd
}

func (r release) beginLocked() {
	if s := r.holding.session; r.holding.isRun || s.hasOlderServer || s.lacksSharedRelease {
		go r.finishAlone(nil)
	} else {
		s.releases.addLocked(r)
	}
}

// prepareReleasesLocked makes a batch for the outbox. With one name in each entry, it cannot have too many bytes.
func (s *session) prepareReleasesLocked(ready []release) (count int, send func()) {
	count = min(len(ready), batchRequestsMax)
	if s.lacksSharedRelease {
		count = 1
	}
	return count, func() { s.sendReleases(ready[:count]) }
}

func (s *session) sendReleases(releases []release) {
	results := s.attemptReleases(releases)
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	for i, r := range releases {
		if err := results[i].err; err != nil && isTemporaryForRelease(err) {
			go r.finishAlone(err)
		} else {
			r.endLocked(err)
		}
	}
}

func (s *session) attemptReleases(releases []release) []result {
	t := s.client.transport
	ctx, cancel := s.releaseContext(releases[0].caller)
	defer cancel()
	body := wire.Batch[wire.Release]{Session: s.secret, Requests: make([]wire.Release, len(releases))}
	for i, r := range releases {
		body.Requests[i] = r.holding.releaseBody()
	}
	if len(releases) == 1 {
		return []result{{err: t.send(ctx, call{path: "release", body: body.Requests[0]}, &wire.Released{})}}
	}
	response := &wire.BatchResults{Expected: len(releases), IsOfReleases: true}
	return t.sendBatch(ctx, call{path: s.path + "/release", body: body}, response, s.useSingleReleases)
}

func (s *session) useSingleReleases() {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.lacksSharedRelease = true
}

// finishAlone repeats the release until the server has responded. It begins with a pause, unless the failure is nil.
func (r release) finishAlone(failure error) {
	h := r.holding
	ctx, cancel := h.session.releaseContext(r.caller)
	defer cancel()
	if failure != nil {
		backOff(ctx, 0, failure)
	}
	var err error
	if h.isRun {
		err = h.releaseRun(ctx, r.runEnd)
	} else {
		err = h.session.release(ctx, h.releaseBody())
	}
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	r.endLocked(err)
}

func (r release) endLocked(err error) {
	h := r.holding
	if h.releaseErr == nil && err != nil {
		h.releaseErr = h.client.prefix.removeFromError(h.session.explainReleaseLocked(err), h.name)
	}
	delete(h.client.holdings, h)
	close(h.released)
	if h.run != nil {
		go h.run.end()
	}
}

// explainReleaseLocked returns the error of Unlock for a release that was rejected or has ended with the session.
func (s *session) explainReleaseLocked(err error) error {
	switch {
	case isFailure(err) && s.isAbandoned():
		return withCause(ErrUnknown, err)
	case s.isEndRequested && (isFailure(err) || detailsOf(err).Reason == "session_ended"):
		return nil // Close has freed the lock, after its work.
	case isFailure(err):
		return context.Cause(s.ctx)
	default:
		return err
	}
}
