package tenure

import (
	"context"

	"tenure.invalid/tenure/internal/wire"
)

// A release ends a grant or a request at the server. After a failure, it is repeated in a request of its own.
type release struct {
	session   *session
	caller    context.Context
	entry     wire.Release // without the session
	endLocked func(error)
}

func (r release) beginLocked() { r.session.releases.addLocked(r) }

func (r release) isCancellation() bool { return r.entry.Lease == "" }

// body is that of a request of its own.
func (r release) body() wire.Release {
	body := r.entry
	if r.isCancellation() {
		body.Session = r.session.secret
	}
	return body
}

// prepareReleasesLocked makes a batch for the outbox. It counts names, which also bounds its bytes.
func (s *session) prepareReleasesLocked(ready []release) (count int, send func()) {
	for names := 0; count < len(ready); count++ {
		names += max(len(ready[count].entry.Names), 1)
		if count > 0 && names > batchRequestsMax {
			break
		}
	}
	return count, func() { s.sendReleases(ready[:count]) }
}

func (s *session) sendReleases(releases []release) {
	results := s.attemptReleases(releases)
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	for i, r := range releases {
		switch res := results[i]; {
		case r.isCancellation() && detailsOf(res.err).Reason == "slow":
			r.beginLocked() // Hundreds of single writes at one server would keep another from writing the lock.
		case res.err != nil && (isTemporaryForRelease(res.err) || isServerTooOld(res.err)):
			go r.finishAlone(res)
		default:
			r.endLocked(errorOfRelease(res.isUncertain, res.err))
		}
	}
}

func (s *session) attemptReleases(releases []release) []result {
	t := s.client.transport
	ctx, cancel := s.releaseContext(releases[0].caller)
	defer cancel()
	if len(releases) == 1 {
		isUncertain, err := t.sendHedged(ctx, call{path: "release", body: releases[0].body()}, &wire.Released{})
		return []result{{err: err, isUncertain: isUncertain}}
	}
	body := wire.Batch[wire.Release]{Session: s.secret, Requests: make([]wire.Release, len(releases))}
	for i, r := range releases {
		body.Requests[i] = r.entry
	}
	response := &wire.BatchResults{Expected: len(releases), IsOfReleases: true}
	return t.sendBatch(ctx, call{path: s.path + "/release", body: body}, response)
}

// finishAlone repeats a release whose first attempt has failed, until the server has responded. It also does so at a
// server that is too old, because the session would keep the lock, and then still reports that error.
func (r release) finishAlone(first result) {
	s := r.session
	ctx, cancel := s.releaseContext(r.caller)
	defer cancel()
	backOff(ctx, 0, first.err)
	if r.isCancellation() && s.cancellations.take(ctx) {
		defer s.cancellations.give()
	}
	err := errorOfRelease(first.isUncertain || mayHaveEffect(first.err), s.release(ctx, r.body()))
	if err == nil && isServerTooOld(first.err) {
		err = first.err
	}
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	r.endLocked(err)
}

// errorOfRelease is nil if the server has forgotten a lease that another attempt may have released.
func errorOfRelease(isUncertain bool, err error) error {
	if isUncertain && codeOf(err) == "lost" && detailsOf(err).Reason == "unknown" {
		return nil
	}
	return err
}

func (h *holding) finishRun(caller context.Context, end wire.RunEnd) {
	ctx, cancel := h.session.releaseContext(caller)
	defer cancel()
	err := h.releaseRun(ctx, end)
	h.client.mu.Lock()
	defer h.client.mu.Unlock()
	h.endReleaseLocked(err)
}

func (h *holding) endReleaseLocked(err error) {
	if h.releaseErr == nil && err != nil {
		h.releaseErr = h.client.prefix.removeFromError(h.session.explainReleaseLocked(err), h.name)
	}
	h.session.reportIfUnknownLocked(err)
	delete(h.session.open, h.number)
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
