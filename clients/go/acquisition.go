package tenure

import (
	"context"
	"errors"
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

const (
	// inFlightAllowance is how long after the caller's wait a response still counts.
	inFlightAllowance = time.Second
	// timeoutNewsDelayMax is how long after the caller's wait the client asks for a result that was not reported.
	timeoutNewsDelayMax = 300 * time.Millisecond
	// cancellationDelayMax is how long a cancelled call waits until the server has ended its request, because the
	// process may exit or be frozen next.
	cancellationDelayMax = 250 * time.Millisecond
	// keyRetriesMax gives the writer of a key file about a second to finish.
	keyRetriesMax = 5
)

// A claim is what a caller asks for, and inside which grants.
type claim struct {
	terms
	client *Client
	caller context.Context
	outers []*holding
	under  string // the lease of the innermost outer grant, for the detection of deadlocks
}

// An acquisition is one call of [Client.Lock]. Its caller only waits: its batches and the news of the
// session pass results to settleLocked, which decides what follows.
type acquisition struct {
	claim
	number         uint64 // in the order of the calls
	start, waitEnd time.Time

	request    *request // nil until it is sent, and after it has ended
	isSending  bool     // it is in the queue of its name, or in a batch
	isOutdated bool     // there is news that the response in flight may not show
	wasQueued  bool
	holders    []Holder // of the last response that names them
	failure    error    // of the last attempt
	failures   int      // in a row

	sessionEnds       int
	wasSessionUnknown bool // to the server, which has not queued the request since
	hasRestarted      bool

	done      chan struct{}
	withdrawn chan struct{} // closed when the last cancellation has ended; nil without one
	holding   *holding
	err       error
}

// A request is an acquisition under one ID, in one session. It can take several attempts.
type request struct {
	acquisition *acquisition
	session     *session
	number      uint64
	id, owner   string
	isInFlight  bool
	isAccepted  bool // the server has queued or granted it
	isUncertain bool // an attempt had an unknown outcome
}

// result is that of one attempt.
type result struct {
	grant       *wire.Grant
	err         error
	isUncertain bool // another copy of the attempt has an unknown outcome
}

func (c *Client) acquire(ctx context.Context, names []string, options []LockOption) (*holding, error) {
	a := &acquisition{
		claim: claim{terms: c.newTerms(names, options), client: c, caller: ctx, outers: holdingsOf(ctx)},
		start: time.Now(),
		done:  make(chan struct{}),
	}
	if a.job != (jobTerms{}) {
		return nil, errors.New("only Once accepts the options of a scheduled job, such as WithSchedule and WithStartWait")
	}
	if err := a.validate(); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, contextError(ctx)
	}
	a.waitEnd = deadlineWithin(ctx, a.wait)
	if err := a.begin(); err != nil {
		return nil, err
	}
	a.await()
	if a.withdrawn != nil && errors.Is(a.err, context.Canceled) {
		awaitBriefly(ctx, a.withdrawn, cancellationDelayMax)
	}
	if deadline, ok := ctx.Deadline(); ok && a.err != nil && !time.Now().Before(deadline) {
		return nil, withCause(withCause(context.DeadlineExceeded, context.Cause(ctx)), a.err)
	}
	return a.holding, a.err
}

func (a *acquisition) begin() error {
	c := a.client
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := a.checkLocked(); err != nil {
		return err
	}
	c.callCount++
	a.number = c.callCount
	c.acquisitions[a] = struct{}{}
	a.submitLocked()
	return nil
}

// checkLocked refuses a caller that comes after Close or would wait for itself, and sets under.
func (c *claim) checkLocked() error {
	if c.client.closing.Err() != nil {
		return ErrClosed
	}
	for _, outer := range c.outers {
		if outer.client != c.client || !outer.mayBlockLocked() {
			continue
		}
		if slices.ContainsFunc(c.names, outer.has) {
			const detail = "this call runs inside the same lock, and would wait for itself; use the outer grant"
			return withCause(&Error{Code: "already_held", Detail: detail}, outer.loss)
		}
		c.under = outer.lease
	}
	return nil
}

// await returns when the acquisition has finished, which it enforces at the caller's limits.
func (a *acquisition) await() {
	c := a.client
	var limit <-chan time.Time
	if a.wait == 0 {
		limit = time.After(c.connectTimeout)
	} else if a.wait < forever {
		limit = time.After(a.wait + inFlightAllowance)
		inquiry := time.AfterFunc(a.wait+timeoutNewsDelayMax, a.submit)
		defer inquiry.Stop()
	}
	var isSilent bool
	var err error
	select {
	case <-a.done:
		return
	case <-limit:
		isSilent = !c.transport.hasRespondedSince(a.waitEnd)
	case <-a.caller.Done():
		if errors.Is(a.caller.Err(), context.Canceled) {
			err = contextError(a.caller)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		err = a.diagnoseLocked(isSilent)
	}
	a.failLocked(err)
}

// diagnoseLocked tells why there is no grant yet.
func (a *acquisition) diagnoseLocked(isSilent bool) error {
	t := a.client.transport
	if a.wasQueued && !a.wasSessionUnknown && !isSilent && !isOutage(a.failure) && t.outage.Load() == nil {
		return newTimeout(a.holders)
	}
	cause := t.explain(a.failure)
	if a.wasSessionUnknown && a.failure == nil {
		cause = errSessionUnknown
	}
	if a.request != nil && a.request.mayHaveEffectLocked() {
		return withCause(ErrUnknown, cause)
	}
	return withCause(ErrUnavailable, cause)
}

// settleLocked acts on the result of an attempt, unless the request is over.
func (r *request) settleLocked(res result) {
	a := r.acquisition
	if a.request != r {
		return
	}
	r.isUncertain = r.isUncertain || res.isUncertain || mayHaveEffect(res.err)
	switch rejection := detailsOf(res.err); {
	case res.err == nil:
		r.admitLocked(res.grant)
	case rejection.Code == "waiting":
		r.isAccepted, a.wasQueued, a.holders = true, true, rejection.Holders
		a.wasSessionUnknown = false
	case rejection.Code == "timed_out", rejection.Code == "request_finished":
		r.continueAfterLocked(rejection)
	case rejection.Code == "session_ended":
		r.session.endLocked(rejection)
	default:
		a.retryOrFailLocked(res.err)
		return
	}
	a.failure, a.failures = nil, 0
}

// admitLocked passes a grant to the caller, if the client can be sure of it.
func (r *request) admitLocked(grant *wire.Grant) {
	a, s := r.acquisition, r.session
	r.isAccepted = true
	isLost, recall := s.earlyNoticesLocked(grant)
	switch {
	case isLost:
		a.restartLocked(ErrLost)
	case !s.checkValidityLocked():
		a.wasQueued = false
		s.unconfirmed[r] = struct{}{}
	default:
		r.forgetLocked()
		a.holding = newHoldingLocked(&a.claim, s, r.number, grant)
		if recall != nil {
			a.holding.recallLocked(recall)
		}
		a.finishLocked()
	}
}

// continueAfterLocked follows a request that the server has ended by another, if the caller has time left.
func (r *request) continueAfterLocked(end *Error) {
	a := r.acquisition
	isTimeout := end.Code == "timed_out" || end.ended == "timed_out"
	if isTimeout {
		r.isAccepted = false
	}
	if len(end.Holders) > 0 {
		a.holders = end.Holders
	}
	if time.Now().Before(a.waitEnd) || a.wait == 0 && !isTimeout {
		a.restartLocked(end)
		return
	}
	a.failLocked(newTimeout(a.holders))
}

func (a *acquisition) retryOrFailLocked(err error) {
	t := a.client.transport
	a.failure = err
	a.failures++
	switch {
	case a.isMisconfiguredLocked():
		a.failLocked(withCause(ErrUnavailable, err))
	case isFailure(err),
		isRateLimit(err) && (a.wasQueued || time.Now().Before(a.waitEnd)),
		t.mayGetNewKey(err) && (a.wasQueued || a.failures <= keyRetriesMax):
		a.submitAfterLocked(err)
	default:
		a.failLocked(err)
	}
}

// isMisconfiguredLocked is true if the failures of a client that has never reached Tenure suggest a wrong setting.
func (a *acquisition) isMisconfiguredLocked() bool {
	t := a.client.transport
	return t.trustsNoServer(a.failure) ||
		!t.hasSeenTenure() && isOtherService(a.failure) && time.Since(a.start) > a.client.connectTimeout
}

// restartLocked continues with a new ID; from the second time, after a pause.
func (a *acquisition) restartLocked(cause error) {
	a.request.cancelLocked()
	if a.hasRestarted {
		a.submitAfterLocked(cause)
	} else {
		a.hasRestarted = true
		a.submitLocked()
	}
}

func (a *acquisition) failLocked(err error) {
	if a.isFinished() {
		return
	}
	if a.request != nil {
		a.request.cancelLocked()
	}
	a.err = a.prefix.removeFromError(err, a.names...)
	a.finishLocked()
}

func (a *acquisition) finishLocked() {
	delete(a.client.acquisitions, a)
	close(a.done)
}

func (a *acquisition) isFinished() bool { return hasHappened(a.done) }

// requestInLocked returns the current request, or makes the next.
func (a *acquisition) requestInLocked(s *session) *request {
	if a.request == nil {
		a.client.requestCount++
		number := a.client.requestCount
		id := requestID(number)
		a.request = &request{acquisition: a, session: s, number: number, id: id, owner: a.ownerPrefix + id}
		s.requests[a.request.owner] = a.request
		s.openRequestLocked(number, a.request)
		s.startNewsLocked()
	}
	return a.request
}

func (r *request) body() wire.Acquire {
	a := r.acquisition
	return wire.Acquire{
		RequestID: r.id,
		Owner:     r.owner,
		Locks:     a.locks(),
		Note:      a.note,
		Wait:      wire.SecondsOf(min(max(time.Until(a.waitEnd), 0), waitMax)),
		Under:     a.under,
		AtLeast:   wire.SecondsOf(min(a.atLeast, forever)),
		LockDelay: wire.SecondsOf(a.lockDelay),
	}
}

func (r *request) mayHaveEffectLocked() bool { return r.isInFlight || r.isAccepted || r.isUncertain }

// cancelLocked also ends the request at the server, in the background.
func (r *request) cancelLocked() {
	r.forgetLocked()
	a, s := r.acquisition, r.session
	if !r.mayHaveEffectLocked() {
		delete(s.open, r.number)
		return
	}
	withdrawn := make(chan struct{})
	a.withdrawn = withdrawn
	endLocked := func(err error) {
		s.reportIfUnknownLocked(err)
		delete(s.open, r.number)
		close(withdrawn)
	}
	entry := wire.Release{RequestID: r.id, Names: a.fullNames()}
	release{session: s, caller: a.caller, entry: entry, endLocked: endLocked}.beginLocked()
}

// forgetLocked makes the client ignore further results of the request.
func (r *request) forgetLocked() {
	r.acquisition.request = nil
	delete(r.session.requests, r.owner)
	delete(r.session.unconfirmed, r)
}

func contextError(ctx context.Context) error { return withCause(ctx.Err(), context.Cause(ctx)) }
