// Package tenuretest lets tests run code that uses locks without a real server, and take its locks away.
//
//	server := tenuretest.NewServer(t)
//	grant, _ := server.Client().Lock(ctx, "payments/42")
//	server.Break("payments/42") // grant.Context() has ended
//
// Clients and grants are the real ones. The server is a substitute in memory, with queues, shared locks, semaphores,
// several locks at once, Once and elections. It has no keys, limits, lock delays or detection of deadlocks, and its
// sessions never expire. It has no calendar: see [Server.EndPeriod]. Once waits only if it has [tenure.WithStartWait]
// and a schedule that is due.
package tenuretest

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/internal/wire"
)

// operator is the name of the key in losses and recalls.
const operator = "tenuretest"

// eventDelayMax is how long a method waits for a client before it fails the test.
const eventDelayMax = time.Minute

// closeDelayMax outlasts the pause before a repeated release, so that no goroutine of a client is left.
const closeDelayMax = 2 * time.Second

// A Server has the locks of one test. It opens no socket, and is safe for concurrent use.
type Server struct {
	test testing.TB

	mu        sync.Mutex
	changed   *sync.Cond
	sessions  map[string]*session
	tickets   []*ticket // holders and waiters, in the order of their arrival
	opensAt   map[string]time.Time
	runs      map[string][]*run // by job, oldest first
	changes   []wire.Change
	lastToken uint64
	isDown    bool
}

// NewServer returns a server on which all locks are free.
func NewServer(test testing.TB) *Server {
	s := &Server{test: test, sessions: map[string]*session{}, opensAt: map[string]time.Time{}, runs: map[string][]*run{}}
	s.changed = sync.NewCond(&s.mu)
	return s
}

// Client returns a new client, which stands for one program. The end of the test closes it, which waits for 2 s
// if a grant is not unlocked.
func (s *Server) Client(options ...tenure.Option) *tenure.Client {
	s.test.Helper()
	client, err := tenure.New(append(slices.Clip(options),
		tenure.WithURLs("https://tenuretest.invalid"),
		tenure.WithAPIKey(operator),
		tenure.WithTransport(func(*http.Transport) http.RoundTripper { return transport{s} }),
	)...)
	if err != nil {
		s.test.Fatal(err)
	}
	s.test.Cleanup(func() {
		s.SetDown(false)
		ctx, cancel := context.WithTimeout(context.Background(), closeDelayMax)
		defer cancel()
		_ = client.CloseContext(ctx) // A test need not unlock its grants.
	})
	return client
}

// Break takes a lock from its holders, and returns when their contexts have ended with [tenure.ErrLost]. The test
// fails if there is no holder.
func (s *Server) Break(name string) {
	s.test.Helper()
	s.notifyHolders(name, func(t *ticket, lock wire.GrantedLock) {
		notice := wire.Notice{GrantedLock: lock, Reason: "broken", By: operator, Why: s.test.Name()}
		s.report(t.session, wire.News{Notices: wire.Notices{Lost: []wire.Notice{notice}}})
		s.end(t, "broken")
	})
}

// Recall asks the holders of a lock to release it, and returns when their contexts have ended with
// [tenure.ErrRecalled]. They keep the lock, also after the time. The test fails if there is no holder.
func (s *Server) Recall(name string, within time.Duration) {
	s.test.Helper()
	s.notifyHolders(name, func(t *ticket, lock wire.GrantedLock) {
		notice := wire.Notice{GrantedLock: lock, Reason: s.test.Name(), By: operator, Within: wire.SecondsOf(within)}
		s.report(t.session, wire.News{Notices: wire.Notices{Recalled: []wire.Notice{notice}}})
	})
}

// SetDown begins or ends an outage, in which all requests fail and no notice arrives. Holders lose their locks within
// the time of [tenure.WithSessionTTL], and runs within 15 s or that of [tenure.WithRunTTL].
// A call can end with [tenure.ErrUnknown] instead of [tenure.ErrUnavailable] if its client has several requests open.
func (s *Server) SetDown(isDown bool) { s.update(func() { s.isDown = isDown }) }

// IsHeld reports whether a lock has a holder.
func (s *Server) IsHeld(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holders(name)) > 0
}

// AwaitWaiters returns when exactly so many calls wait for a lock.
func (s *Server) AwaitWaiters(name string, count int) {
	s.test.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.await(context.Background(), eventDelayMax, func() bool { return len(s.waiters(name)) == count }) {
		s.test.Errorf("tenuretest: timed out: the lock %q has %d waiters, want %d", name, len(s.waiters(name)), count)
	}
}

func (s *Server) notifyHolders(name string, notify func(*ticket, wire.GrantedLock)) {
	s.test.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	holders := s.holders(name)
	if len(holders) == 0 {
		s.test.Errorf("tenuretest: cannot break or recall the lock %q, because nobody holds it", name)
	}
	for _, t := range holders {
		notify(t, wire.GrantedLock{Name: name, Token: t.token})
	}
	for _, t := range holders {
		count := len(t.session.news)
		isOver := func() bool { return t.session.newsRead >= count || t.isReleased || t.session.hasEnded || s.isDown }
		if !s.await(context.Background(), eventDelayMax, isOver) {
			s.test.Errorf("tenuretest: timed out: a client that holds %q has not learned of the break or recall", name)
		}
	}
}

func (s *Server) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// await reports whether the condition has become true in time. It needs mu, and unlocks it meanwhile.
func (s *Server) await(ctx context.Context, limit time.Duration, condition func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { s.update(func() {}) })
	defer stop()
	for !condition() && ctx.Err() == nil {
		s.changed.Wait()
	}
	return condition()
}
