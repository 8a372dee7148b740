package tenure

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/url"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// cancellationsMax leaves half of the connections to holders when many cancellations are sent alone.
const cancellationsMax = shortCallsMax / 2

// errAbandoned ends a session in the client that still exists at the server.
var errAbandoned = errors.New("the client was closed without ending its session; its locks expire after the TTL")

var errSessionUnknown = errors.New("the server does not know the session: " +
	"it has lost its data, or one address leads to servers that do not share their data")

// A session keeps the grants of a client alive, and ends them when it can no longer be sure of them.
type session struct {
	client        *Client
	path, secret  string // the path is the beginning of its routes
	ctx           context.Context
	cancel        context.CancelCauseFunc
	cancellations semaphore
	ttl, grace    time.Duration

	releases        outbox[release]
	isFollowingNews bool
	cursor          string    // of the next wait
	isEndRequested  bool      // by Close, or after a run
	grantCount      int       // until they are unlocked, also lost ones
	renewedAt       time.Time // when the last successful request was sent
	validUntil      time.Time // without the grace
	failure         error     // of the last keep-alive
	timer           *time.Timer
	holdings        set[*holding]                 // neither lost nor unlocked
	holdingsByLock  map[wire.GrantedLock]*holding // the latest, because tokens can repeat after a lost write
	requests        map[string]*request           // by owner
	unconfirmed     set[*request]                 // granted while the session was not valid
	earlyNotices    map[wire.GrantedLock]earlyNotice
	open            map[uint64]openRequest // by number
	lastNumber      uint64                 // of a request
	comparisons     comparisons
}

// An opening is an attempt to open a session, whose result all queues share.
type opening struct {
	done chan struct{}
	err  error
}

// openSession makes one attempt to open a session, if there is none.
func (c *Client) openSession(ctx context.Context) error {
	c.mu.Lock()
	if c.session == nil && c.opening == nil {
		c.opening = &opening{done: make(chan struct{})}
		go c.open(ctx, c.opening, time.Until(c.reopenAt))
	}
	s, o := c.session, c.opening
	c.mu.Unlock()
	if s != nil {
		return nil
	}
	<-o.done
	return o.err
}

func (c *Client) open(ctx context.Context, o *opening, pause time.Duration) {
	defer close(o.done)
	ctx, cancel := endingWith(ctx, c.closing)
	defer cancel()
	sleep(ctx, pause)
	var opened wire.SessionOpened
	body, sent := wire.OpenSession{TTL: wire.SecondsOf(c.ttl), Note: c.note}, c.now()
	o.err = c.transport.send(ctx, call{path: "sessions", body: body}, &opened)

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing.Err() != nil {
		o.err = ErrClosed // The session has no locks, and expires.
	}
	if o.err == nil {
		c.session = c.startSessionLocked(sent, opened, c.ttl, c.grace)
	}
	c.opening = nil
}

func (c *Client) startSessionLocked(sent time.Time, opened wire.SessionOpened, ttl, grace time.Duration) *session {
	s := &session{
		client:         c,
		path:           "sessions/" + url.PathEscape(opened.ID),
		secret:         opened.Session,
		cancellations:  make(semaphore, cancellationsMax),
		ttl:            ttl,
		grace:          grace,
		cursor:         opened.Cursor,
		holdings:       set[*holding]{},
		holdingsByLock: map[wire.GrantedLock]*holding{},
		requests:       map[string]*request{},
		unconfirmed:    set[*request]{},
		earlyNotices:   map[wire.GrantedLock]earlyNotice{},
		open:           map[uint64]openRequest{},
	}
	s.releases = outbox[release]{mu: &c.mu, slots: c.transport.slots, prepareLocked: s.prepareReleasesLocked}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.timer = time.AfterFunc(forever, s.watchValidity)
	s.extendLocked(sent, opened.ValidFor.Duration())
	go s.keepAlive()
	return s
}

// endLocked ends all grants with the cause. The waiters continue in a new session.
func (s *session) endLocked(cause error) {
	if s.ctx.Err() != nil {
		return
	}
	s.cancel(cause)
	s.timer.Stop()
	if s.client.session == s {
		s.client.session = nil
	}
	for h := range s.holdings {
		h.loseLocked(cause)
	}
	if isSessionUnknown(cause) {
		s.client.log.warn(context.Background(), "tenure: session ended", "error", errSessionUnknown)
	}
	s.reportIfUnknownLocked(cause)
	s.resubmitLocked(cause)
}

// resubmitLocked passes the waiters to the next session. That opens after a pause if one of them has lost a session
// before. The pause is the client's, because pauses of many names would end one after the other.
func (s *session) resubmitLocked(cause error) {
	earlierEnds := 0
	for _, r := range s.requests {
		a := r.acquisition
		earlierEnds = max(earlierEnds, a.sessionEnds)
		a.sessionEnds++
		a.wasSessionUnknown = isSessionUnknown(cause)
		r.forgetLocked()
		a.submitLocked()
	}
	if earlierEnds > 0 {
		s.client.reopenAt = time.Now().Add(retryDelay(earlierEnds-1, rand.Float64()))
	}
}

func (s *session) release(ctx context.Context, body wire.Release) error {
	release := call{isEssential: true, path: "release", body: body}
	return errorOfRelease(s.client.transport.repeat(ctx, release, &wire.Released{}, isTemporaryForRelease))
}

// releaseContext has the caller's values, and lasts as long as the session. After the limit of Close, a release still
// has the connect timeout.
func (s *session) releaseContext(caller context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(caller))
	stop := context.AfterFunc(s.ctx, func() {
		if s.isAbandoned() {
			sleep(ctx, s.client.connectTimeout)
		}
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

func (s *session) isAbandoned() bool { return errors.Is(context.Cause(s.ctx), errAbandoned) }
