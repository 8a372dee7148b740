package tenure

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// errStartOver means that the session, the ID or the grant of a start has ended before its job could begin.
var errStartOver = errors.New("the job's lock was lost before the run could begin, so the job has not run")

var zoneDirectory = regexp.MustCompile(`.*/zoneinfo[^/]*/(posix/)?`)

// A run is one call of [Client.Once] with a session of its own. The caller's goroutine starts it, and then another one
// ends it.
type run struct {
	claim
	path     string // the beginning of its routes
	body     wire.Start
	deadline time.Time // of the requests up to the next decision of the server
	starts   uint64
	obstacle string   // why the last response has made it wait
	isOpen   bool     // the server may have executed the last start, which then needs a finish
	session  *session // changes under the client's mutex
	ended    chan struct{}
}

func newRun(ctx context.Context, c *Client, t terms, every time.Duration) *run {
	host, _ := os.Hostname() // It is optional.
	return &run{
		claim: claim{terms: t, client: c, caller: ctx, outers: holdingsOf(ctx)},
		path:  "jobs/" + url.PathEscape(t.prefix.full(t.names[0])),
		body: wire.Start{
			Timing:    wire.Timing{Every: wire.SecondsOf(min(every, forever)), Schedule: t.job.schedule, TimeZone: t.job.timeZone},
			Host:      cleanText(host),
			Note:      t.note,
			Retries:   t.job.retries,
			HungAfter: wire.SecondsOf(t.job.hungAfter),
			Rerun:     t.job.isRerun,
		},
		deadline: time.Now().Add(c.connectTimeout),
		ended:    make(chan struct{}),
	}
}

// start returns the grant, whose release ends the run, or [ErrHeld] if the run is skipped.
func (r *run) start() (*holding, error) {
	if r.caller.Err() != nil {
		return nil, contextError(r.caller)
	}
	if err := r.register(); err != nil {
		return nil, err
	}
	ctx, cancel := endingWith(r.caller, r.client.closing)
	defer cancel()
	h, err := r.awaitDecision(ctx)
	if err == nil {
		return h, nil
	}
	switch err = r.prefix.removeFromError(err, r.names...); {
	case r.client.closing.Err() != nil:
		err = ErrClosed
	case errors.Is(r.caller.Err(), context.Canceled):
		err = contextError(r.caller)
	case !errors.Is(err, ErrHeld):
		err = withCause(contextError(r.caller), err)
	}
	go r.end()
	awaitBriefly(r.caller, r.ended, inFlightAllowance)
	return nil, err
}

func (r *run) register() error {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	if err := r.checkLocked(); err != nil {
		return err
	}
	r.body.Under = r.under
	r.client.runs[r] = struct{}{}
	return nil
}

func (r *run) awaitDecision(ctx context.Context) (*holding, error) {
	var plan wire.Plan
	if _, err := r.send(ctx, call{path: r.path + "/plan", body: r.body.Timing}, &plan); err != nil {
		return nil, err
	}
	if plan.NeedsTimeZone {
		if r.body.TimeZone = zoneName(time.Now()); r.body.TimeZone == "" {
			return nil, errors.New(`the time zone of this machine has no known name: give one, as in WithTimeZone("Europe/Berlin")`)
		}
	}
	r.applyPlan(plan)
	for failures := 0; ; {
		next := r.earliestNextStart()
		h, err := r.startOnce(ctx, plan.TTL.Duration())
		switch skip := detailsOf(err); {
		case err == errStartOver:
			backOff(ctx, failures, nil)
			failures++
		case skip.Code != "held" || r.body.Continuation == "":
			return h, err
		default:
			sleep(ctx, max(skip.retryAfter, time.Until(next)))
			if ctx.Err() != nil {
				return nil, errors.New(r.obstacle)
			}
			// An outage can begin at the end of one hold, and the first response after it takes another.
			r.deadline = time.Now().Add(r.client.connectTimeout + 2*r.body.Hold.Duration())
		}
	}
}

// earliestNextStart puts a pause between continuations to which the server responds at once.
func (r *run) earliestNextStart() time.Time {
	if r.body.Continuation == "" {
		return time.Now()
	}
	return time.Now().Add(retryDelayMin)
}

// applyPlan completes the body of the starts.
func (r *run) applyPlan(plan wire.Plan) {
	r.warn(plan.Warning)
	r.body.Hold = min(*plan.Hold, wire.SecondsOf(holdMax))
	r.body.OverdueAfter = wire.SecondsOf(r.job.overdueAfter)
	if wait := wire.SecondsOf(r.job.wait); r.job.hasWait && r.job.wait < forever {
		r.body.Wait = &wait
	}
	if r.body.Schedule != "" && r.body.TimeZone == "" {
		r.body.UTCOffsets = utcOffsets(time.Now())
	}
}

// utcOffsets returns the seconds by which the zone of now is ahead of UTC, then and half a year later.
func utcOffsets(now time.Time) []int {
	_, present := now.Zone()
	_, later := now.AddDate(0, 0, 182).Zone()
	return []int{present, later}
}

// zoneName returns the IANA name of the zone of now, or "".
func zoneName(now time.Time) string {
	_, offset := now.Zone()
	if _, end := now.ZoneBounds(); offset == 0 && end.IsZero() {
		return "UTC" // It has many names, which would count as different schedules.
	}
	name := now.Location().String()
	if name == "Local" {
		name = "/etc/localtime"
	}
	if filepath.IsAbs(name) {
		file, _ := filepath.EvalSymlinks(name)
		name = zoneDirectory.ReplaceAllString(file, "")
	}
	// A file that is mounted over a link replaces the link's target, and so has the name of another zone.
	if zone, err := time.LoadLocation(name); err != nil || !slices.Equal(utcOffsets(now.In(zone)), utcOffsets(now)) {
		return ""
	}
	return name
}

func (r *run) warn(message string) {
	if message != "" {
		r.client.log.warnAndWait(r.caller, "tenure: "+r.prefix.removeFromText(message, r.names), "name", r.names[0])
	}
}

// startOnce sends a start with a new ID.
func (r *run) startOnce(ctx context.Context, plannedTTL time.Duration) (*holding, error) {
	if r.isOpen { // Until the last start is undone, the next would be skipped.
		_, err := r.send(ctx, r.finishCall(wire.RunEnd{Outcome: "not_begun"}), &wire.Finished{})
		if err != nil && codeOf(err) != "session_ended" {
			return nil, err
		}
		r.isOpen = false
		r.closeStart()
	}
	if r.session == nil || r.session.ctx.Err() != nil {
		if err := r.openSession(ctx, plannedTTL); err != nil {
			return nil, err
		}
	}
	r.openStart()
	var response wire.Started
	isUncertain, err := r.send(ctx, r.startCall(), &response)
	r.isOpen = isUncertain || err == nil && *response.Started
	if !r.isOpen {
		r.closeStart()
	}
	if err != nil {
		return nil, r.explainStart(err)
	}
	r.warn(response.Warning)
	if *response.Started {
		return r.admit(response.Grant, response.ScheduledAt)
	}
	r.body.Continuation, r.obstacle = response.Continuation, r.prefix.removeFromText(response.Message, r.names)
	return nil, &Error{
		Code: "held", Detail: response.Message, Holders: holdersOf(response.Holders), retryAfter: response.RetryAfter.Duration(),
	}
}

// openStart gives the next start its ID.
func (r *run) openStart() {
	r.starts++
	id := requestID(r.starts)
	r.body.Session, r.body.RequestID, r.body.Owner = r.session.secret, id, oncePrefix+id
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	r.session.openRequestLocked(r.starts, nil)
}

func (r *run) closeStart() {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	delete(r.session.open, r.starts)
}

func (r *run) startCall() call {
	c := call{path: r.path + "/start", body: r.body}
	if r.body.Hold > 0 && r.body.Continuation != "" {
		c.kind = heldCall
	}
	return c
}

func (r *run) explainStart(err error) error {
	var f *failure
	switch {
	case codeOf(err) == "session_ended":
		r.client.mu.Lock()
		defer r.client.mu.Unlock()
		r.session.endLocked(err)
		return errStartOver
	case codeOf(err) == "request_finished":
		return errStartOver
	case r.caller.Err() != nil && r.obstacle != "" && r.client.transport.outage.Load() == nil:
		return errors.New(r.obstacle) // The caller's deadline has ended the wait, and no server has failed.
	case r.isOpen && errors.As(err, &f):
		return withCause(ErrUnknown, f)
	default:
		return err
	}
}

func (r *run) openSession(ctx context.Context, plannedTTL time.Duration) error {
	c := r.client
	grace := c.grace + r.lockDelay // A start has no lock delay, so the work gets that time to stop in this way.
	ttl := cmp.Or(r.job.ttl, max(plannedTTL, 2*grace))
	var opened wire.SessionOpened
	body, sent := wire.OpenSession{TTL: wire.SecondsOf(ttl), Note: c.note}, c.now()
	if _, err := r.send(ctx, call{path: "sessions", body: body}, &opened); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r.session = c.startSessionLocked(sent, opened, ttl, min(grace, ttl/2))
	return nil
}

// admit returns the holding of a grant, if the client can be sure of it and the caller still wants it.
func (r *run) admit(grant *wire.Grant, scheduledAt time.Time) (*holding, error) {
	r.client.mu.Lock()
	defer r.client.mu.Unlock()
	if err := cmp.Or(r.client.closing.Err(), r.caller.Err()); err != nil {
		return nil, err
	}
	isLost, recall := r.session.earlyNoticesLocked(grant)
	if isLost || !r.session.checkValidityLocked() {
		return nil, errStartOver
	}
	h := newHoldingLocked(&r.claim, r.session, r.starts, grant)
	h.run, h.scheduledAt = r, scheduledAt
	if recall != nil {
		h.recallLocked(recall)
	}
	return h, nil
}

// send repeats a request until the deadline, and reports whether an attempt had an unknown outcome. After an error, a
// late attempt may still write to the response.
func (r *run) send(ctx context.Context, c call, response wire.Response) (isUncertain bool, last error) {
	t := r.client.transport
	ctx, cancel := context.WithDeadline(ctx, r.deadline)
	defer cancel()
	for failures := 0; ctx.Err() == nil && !t.trustsNoServer(last); failures++ {
		isCopyUncertain, err := r.attempt(ctx, c, response)
		if err == errNoResponse {
			isUncertain = isUncertain || isCopyUncertain
			break
		}
		isUncertain, last = isUncertain || isCopyUncertain || mayHaveEffect(err), err
		if !isTemporary(err) && (!t.mayGetNewKey(err) || failures >= keyRetriesMax) {
			return isUncertain, err
		}
		backOff(ctx, failures, err)
	}
	return isUncertain, withCause(ErrUnavailable, &failure{cause: t.explain(last)})
}

// attempt returns errNoResponse if ctx ends first.
func (r *run) attempt(ctx context.Context, c call, response wire.Response) (isUncertain bool, err error) {
	t := r.client.transport
	switch {
	case c.kind == heldCall: // It takes no slot, which other calls need, and has no copies.
		_, err = isolate(ctx, func() (bool, error) { return false, t.sendOn(ctx, t.route.Load(), c, response) })
	case t.slotsFor(c).take(ctx):
		// It outlasts its caller. Otherwise short deadlines would never cause a move from a silent server.
		isUncertain, err = isolate(ctx, func() (bool, error) {
			defer t.slotsFor(c).give()
			attempt, cancel := endingWith(context.WithoutCancel(ctx), r.client.closing)
			defer cancel()
			return t.sendHedged(attempt, c, response)
		})
	default:
		return false, errNoResponse
	}
	return isUncertain || err == errNoResponse, err
}

// finish reports the end of the last start until the server has responded.
func (r *run) finish(ctx context.Context, end wire.RunEnd) error {
	r.isOpen = false
	var response wire.Finished
	_, err := r.client.transport.repeat(ctx, r.finishCall(end), &response, isTemporaryForRelease)
	if err == nil && !*response.Recorded {
		return newLoss(LostError{Reason: "unknown"})
	}
	return err
}

func (r *run) finishCall(end wire.RunEnd) call {
	body := wire.Finish{Session: r.body.Session, RequestID: r.body.RequestID, RunEnd: end}
	return call{isEssential: true, path: r.path + "/finish", body: body}
}

// end undoes a start whose job has not begun, and then ends the session.
func (r *run) end() {
	c, s := r.client, r.session
	if s != nil {
		ctx, cancel := s.releaseContext(r.caller)
		defer cancel()
		if r.isOpen {
			if err := r.finish(ctx, wire.RunEnd{Outcome: "not_begun"}); err != nil {
				c.log.warn(ctx, "tenure: the job did not run, but the server may count a run; check with `tenure jobs`",
					"name", r.names[0], "error", err)
			}
		}
		_ = s.requestEnd(ctx) // Otherwise it expires.
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s != nil {
		s.endLocked(ErrClosed)
	}
	delete(c.runs, r)
	close(r.ended)
}

// awaitBriefly outlasts the caller's cancellation, because the program may exit next.
func awaitBriefly(caller context.Context, event <-chan struct{}, limit time.Duration) {
	ctx, cancel := withDeadlineOnly(caller, limit)
	defer cancel()
	await(ctx, event)
}
