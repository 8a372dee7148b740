package main

// A request is what all calls have shown about one request for a lock.
type request struct {
	name, session string
	index, weight int
	waits         bool
	// The first attempt that may have been executed, and the first release, cancellation or end of its session that may.
	askedAt, givenUpAt int64
	// The token is 0 if no client has seen a grant. Otherwise firstSeen is the first response with it.
	token     int64
	firstSeen call
	// Until when its client may rely on the grant; 0 if it has not received it.
	validUntil int64
	// Whether a release has succeeded, so that the grant has not expired.
	isReleased bool
	// The first response that shows that it has ended, or nil.
	endSeen *call
	// The same for its session, over a database.
	sessionEndSeen *call
}

// lockRequests are all requests for one lock.
type lockRequests struct {
	permits   int
	all       []*request
	byName    map[string]*request
	byToken   map[int64]*request
	bySession map[string][]*request
}

// collectRequests takes the calls about one lock, and those about sessions.
func collectRequests(calls, sessionCalls []call) *lockRequests {
	rs := &lockRequests{
		byName: map[string]*request{}, byToken: map[int64]*request{}, bySession: map[string][]*request{},
	}
	for _, c := range calls {
		if c.Operation.kind == "Acquire" {
			rs.addAttempt(c)
		}
	}
	for _, c := range calls {
		if r := rs.of(c); r != nil && c.Answer.kind == "Delivered" {
			r.addGrant(c, c.Answer.Token)
			r.validUntil = max(r.validUntil, firstValidity(r.session, sessionCalls))
			rs.byToken[c.Answer.Token] = r
		}
	}
	for _, c := range calls {
		for _, h := range c.Answer.Holders {
			if r := rs.byName[h.Request]; r != nil {
				r.addGrant(c, h.Token)
			}
		}
		if r := rs.of(c); r != nil {
			r.addOutcome(c)
		}
	}
	for _, c := range sessionCalls {
		for _, r := range rs.bySession[c.Operation.Session] {
			r.addOutcome(c)
		}
	}
	return rs
}

// firstValidity returns until when the opening of a session has promised that it lasts, and with it each delivered grant.
func firstValidity(session string, sessionCalls []call) int64 {
	for _, c := range sessionCalls {
		if c.Answer.kind == "Opened" && c.Answer.Session == session {
			return c.Sent + c.Answer.Promised
		}
	}
	return 0
}

// of returns the request that a call is about, or nil.
func (rs *lockRequests) of(c call) *request {
	if c.Operation.Request != "" {
		return rs.byName[c.Operation.Request]
	}
	return rs.byToken[c.Operation.Token]
}

func (rs *lockRequests) addAttempt(c call) {
	r, o := rs.of(c), c.Operation
	if r == nil {
		r = &request{
			name: o.Request, session: o.Session, index: len(rs.all), weight: o.Weight, waits: o.Wait > 0,
			askedAt: never, givenUpAt: never,
		}
		rs.permits, rs.all, rs.byName[r.name] = o.Permits, append(rs.all, r), r
		rs.bySession[r.session] = append(rs.bySession[r.session], r)
	}
	// These two refusals can end a time in the queue.
	if !c.isRejected() || c.Answer.Code == "timed_out" || c.Answer.Code == "request_finished" {
		r.askedAt = min(r.askedAt, c.Sent)
	}
	if c.Answer.kind == "Granted" {
		r.addGrant(c, c.Answer.Token)
		r.validUntil = max(r.validUntil, c.Sent+c.Answer.Promised)
		rs.byToken[c.Answer.Token] = r
	}
}

// mayBeInTheWay reports whether a refusal can be due to another request that the model does not see: one in the queue,
// or one whose outcome no client has learned.
func (rs *lockRequests) mayBeInTheWay(refused *request, from, to int64) bool {
	for _, r := range rs.all {
		isHidden := r.token == 0 && (r.endSeen == nil || r.endSeen.Ended >= from)
		isQueued := r.token != 0 && r.waits && r.firstSeen.Ended >= from
		if r != refused && r.askedAt <= to && (isHidden || isQueued) {
			return true
		}
	}
	return false
}

func (r *request) addGrant(c call, token int64) {
	if r.token == 0 || c.Ended < r.firstSeen.Ended {
		r.token, r.firstSeen = token, c
	}
}

func (r *request) addOutcome(c call) {
	kind, answer := c.Operation.kind, c.Answer
	if answer.kind == "Prolonged" && r.validUntil != 0 {
		r.validUntil = max(r.validUntil, c.Sent+answer.Promised)
	}
	if (kind == "Release" || kind == "Cancel" || kind == "EndSession") && (answer.kind == "Done" || c.isUnknown()) {
		r.givenUpAt = min(r.givenUpAt, c.Sent)
	}
	r.isReleased = r.isReleased || kind == "Release" && answer.kind == "Done"
	showsEnd := answer.kind == "Done" || answer.kind == "Lost" ||
		answer.Code == "timed_out" || answer.Code == "request_finished"
	seen := &r.endSeen
	if c.endsOnlySession {
		seen = &r.sessionEndSeen
	}
	if showsEnd && (*seen == nil || c.Ended < (*seen).Ended) {
		*seen = &c
	}
}
