package tenure

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// waitMax is the server's limit for one request.
const waitMax = 24 * time.Hour

// waitTolerance is how long after the caller's wait the server has to end it, with an error that names the holders.
const waitTolerance = 500 * time.Millisecond

// holdMax is short, because behind a load balancer no other request shows that the node of a wait is silent.
const holdMax = 5 * time.Second

// pollInterval is that of waiters without a held request. The server may pass over one after 2 s of silence.
const pollInterval = time.Second

// candidatePrefix begins an owner whose long wait raises no alert.
const candidatePrefix = "candidate-"

// oncePrefix begins the owner of a run of a scheduled job.
const oncePrefix = "once-"

const noteBytesMax = 1024

// A LockOption configures one request for a lock.
type LockOption func(*acquisition)

// WithWait limits the wait in the queue, after which the error is [ErrHeld] with the holders. The default is no
// limit but that of the context.
func WithWait(d time.Duration) LockOption { return func(a *acquisition) { a.wait = min(d, forever) } }

// WithShared requests the lock together with other shared holders, such as readers.
func WithShared() LockOption { return func(a *acquisition) { a.isShared = true } }

// WithPermits makes the lock a semaphore of this size. All its holders must name the same size.
func WithPermits(n int) LockOption {
	return func(a *acquisition) { a.permits, a.isSemaphore = n, true }
}

// WithWeight sets how many of the permits of a semaphore to take. The default is 1.
func WithWeight(n int) LockOption { return func(a *acquisition) { a.weight = n } }

// WithAtLeast sets the minimum time from this grant to the next, even if the lock is released earlier.
func WithAtLeast(d time.Duration) LockOption { return func(a *acquisition) { a.atLeast = d } }

// WithNote sets the text that others see about the holder: one line of at most 1,024 bytes. The default is
// "user@host:pid program".
func WithNote(note string) LockOption { return func(a *acquisition) { a.note = note } }

// acquisition is one call of [Client.Lock]. It can take several requests, and several sessions.
type acquisition struct {
	client                  *Client
	caller                  context.Context
	name, note, ownerPrefix string
	wait, atLeast           time.Duration
	permits, weight         int
	isShared, isSemaphore   bool
	outer                   *Grant
	under                   string        // the lease of the innermost outer grant that is still held, in JSON
	deadline                time.Time     // of the wait
	mayHold                 chan struct{} // closed when it has a slot for held requests
	passTurn                func()        // lets the next caller for this name send its first request
}

func (a *acquisition) validate() error {
	return cmp.Or(
		require(isText(a.name, 512) && a.name != "",
			"the name must be 1 to 512 bytes of UTF-8 without control characters"),
		require(isText(a.note, noteBytesMax), "WithNote needs at most 1,024 bytes of UTF-8 without control characters"),
		require(a.wait >= 0, "WithWait needs a duration that is not negative"),
		require(a.atLeast >= 0, "WithAtLeast needs a duration that is not negative"),
		require(a.permits > 0 && !(a.isSemaphore && a.isShared),
			"WithPermits needs at least 1, and excludes WithShared"),
		require(a.weight > 0 && a.weight <= a.permits, "WithWeight needs 1 to the number of WithPermits"))
}

// findOuter finds the grant whose holder waits for this lock, which the server needs to detect deadlocks.
func (a *acquisition) findOuter() error {
	a.outer, _ = a.caller.Value(a.client).(*Grant)
	for g := a.outer; g != nil; g = g.outer {
		if isHeld := g.Err() == nil; isHeld && g.id.Name == a.name {
			return &Error{Code: "already_held", Detail: "the context is that of a grant of the same lock"}
		} else if isHeld {
			a.under = cmp.Or(a.under, *g.lease)
		}
	}
	return nil
}

func (a *acquisition) run() (*Grant, error) {
	if err := cmp.Or(a.validate(), a.caller.Err(), a.findOuter()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(a.client.ctx)
	defer cancel()
	defer context.AfterFunc(a.caller, cancel)()
	a.deadline, a.passTurn = time.Now().Add(a.wait), a.takeTurn(ctx)
	defer a.passTurn()
	grant, err := a.attempt(ctx)
	if err != nil && a.client.ctx.Err() != nil {
		return nil, ErrClosed
	} else if err == ErrUnavailable || err == ErrUnknown {
		return nil, a.client.transport.explain(cmp.Or(a.caller.Err(), err))
	}
	return grant, err
}

// takeTurn waits until the earlier callers for this name are in the server's queue, or the wait is over. The
// function that it returns lets later callers follow, but not before those earlier ones.
func (a *acquisition) takeTurn(ctx context.Context) func() {
	own, finish := context.WithCancel(context.Background())
	pass := func() {
		finish()
		a.client.turns.CompareAndDelete(a.name, own)
	}
	previous, isBehind := a.client.turns.Swap(a.name, own)
	if !isBehind {
		return pass
	}
	pause(ctx, a.wait, previous.(context.Context).Done())
	return func() { context.AfterFunc(previous.(context.Context), pass) }
}

// attempt makes a request, and cancels it if it may have an effect but does not end in a grant. Another follows if
// only the request or its session is over.
func (a *acquisition) attempt(ctx context.Context) (*Grant, error) {
	deadline := a.deadline.Add(a.client.transport.timeout)
	s, err := a.client.openSession(ctx, deadline)
	if err != nil {
		return nil, err
	}
	id := fmt.Sprintf("seq-%08d", a.client.requests.Add(1))
	r := &request{path: "acquire", deadline: deadline}
	grant, res := a.await(ctx, s, r, id)
	if grant == nil && r.mayHaveEffect {
		go s.release(fmt.Sprintf(`{%s,"request_id":"%s","names":[%s]}`, s.secret, id, quote(a.name)))
	}
	switch {
	case grant != nil:
		return grant, nil
	case res == nil && r.mayHaveEffect:
		return nil, ErrUnknown
	case res == nil:
		return nil, ErrUnavailable
	case res.Code == "waiting": // The request has arrived late, so the wait at the server lasts longer.
		return nil, &Error{Code: "timed_out", Detail: "the lock is still held", Holders: res.Holders}
	case res.Code == "timed_out" && a.wait > waitMax && time.Now().Before(a.deadline):
	case res.Code != "request_finished" && !s.endAfter(res):
		return nil, res.rejection
	}
	return a.attempt(ctx)
}

// await returns the grant, the rejection, or neither. The first response comes once the request is queued, so that
// the next caller can follow it. After that, the oldest waiters have held requests and the others poll.
func (a *acquisition) await(ctx context.Context, s *session, r *request, id string) (*Grant, *response) {
	fields, slots, hold := a.formatFields(s, id), a.client.foreground, time.Duration(0)
	end := a.deadline.Add(waitTolerance)
	r.prepare = func() {
		r.hold = min(hold, max(time.Until(end), 0))
		r.body = fmt.Sprintf(`{%s,"hold":%.3f}`, fields, r.hold.Seconds())
	}
	for {
		losses := s.losses.Load()
		res := a.client.transport.call(ctx, r, slots)
		if res == nil || res.rejection != nil && (res.Code != "waiting" || time.Now().After(end)) {
			return nil, res
		} else if grant := s.admit(a, res, losses); grant != nil {
			return grant, nil
		} else if a.mayHold == nil {
			a.mayHold = make(chan struct{})
			go a.occupyHeldSlot(ctx)
		}
		if res.Code != "waiting" {
			backOff(ctx, 0) // The response to the same request shows whether the server still has the grant.
		} else if pause(ctx, min(pollInterval, time.Until(end)), a.mayHold) {
			slots, r.hasSlot = a.client.background, a.mayHold
		} else {
			slots, hold = make(chan struct{}, 1), holdMax // Its slot among the held requests is the only limit.
		}
	}
}

// occupyHeldSlot waits for a slot while the caller polls, and keeps it until the call returns.
func (a *acquisition) occupyHeldSlot(ctx context.Context) {
	a.passTurn()
	if take(ctx, a.client.held, nil) {
		close(a.mayHold)
		<-ctx.Done()
		<-a.client.held
	}
}

// formatFields returns the fields of the request that stay the same.
func (a *acquisition) formatFields(s *session, id string) string {
	kind, under := "", ""
	if a.isShared {
		kind = `,"mode":"shared"`
	} else if a.isSemaphore {
		kind = fmt.Sprintf(`,"permits":%d,"weight":%d`, a.permits, a.weight)
	}
	if a.under != "" {
		under = `,"under":` + a.under
	}
	wait := min(max(time.Until(a.deadline), 0), waitMax)
	return fmt.Sprintf(
		`%s,"request_id":"%s","owner":"%s"%s,"locks":[{"name":%s%s}],"note":%s,"wait":"%dms","at_least":"%dms"`,
		s.secret, id, a.ownerPrefix+id, under, quote(a.name), kind, quote(a.note),
		wait.Milliseconds(), a.atLeast.Milliseconds())
}

func isText(text string, bytesMax int) bool {
	return len(text) <= bytesMax && utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}

var escaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// quote returns a JSON string for text without control characters, at a fraction of the cost of encoding/json.
func quote(text string) string { return `"` + escaper.Replace(text) + `"` }
