package tenure

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// startInOrder returns when the call has its place among those of the client.
func startInOrder(c *Client, name string, options ...LockOption) <-chan outcome {
	calls := func() uint64 { return inspect(c, func() uint64 { return c.callCount }) }
	before, result := calls(), startLock(background, c, name, options...)
	for calls() == before {
		runtime.Gosched()
	}
	return result
}

func expectServedInOrder(t *testing.T, blocker *Grant, waiters []<-chan outcome) {
	t.Helper()
	expect(t, blocker.Unlock(), nil)
	for _, waiter := range waiters {
		result := receive(t, waiter)
		expect(t, result.err, nil)
		expect(t, result.grant.Unlock(), nil)
	}
}

func awaitEmptyOutbox(t *testing.T, c *Client) {
	eventually(t, "all is sent", func() bool { return inspect(c, func() bool { return len(c.queues) == 0 }) })
}

func TestTenThousandWaitersSendNothingAndAreServedInOrder(t *testing.T) {
	s := newServer(t)
	var connections, waits, others atomic.Int64
	c := s.client(WithSessionTTL(time.Hour), WithTransport(func(base *http.Transport) http.RoundTripper {
		dial := base.DialContext
		base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			connections.Add(1)
			return dial(ctx, network, address)
		}
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if isVerb(r, "wait") {
				waits.Add(1)
			} else {
				others.Add(1)
			}
			return base.RoundTrip(r)
		})
	}))
	blocker := must(c.Lock(background, "a"))
	var waiters []<-chan outcome
	for range 10_000 {
		waiters = append(waiters, startInOrder(c, "a"))
	}
	awaitEmptyOutbox(t, c)
	s.awaitQueue("a", len(waiters))
	waitsBefore, othersBefore := waits.Load(), others.Load()
	eventually(t, "a whole wait has passed", func() bool { return waits.Load() >= waitsBefore+2 })
	expect(t, others.Load(), othersBefore)
	expectServedInOrder(t, blocker, waiters)
	t.Log(connections.Load(), "connections;", othersBefore, "requests until all were queued")
	expect(t, connections.Load() <= shortCallsMax+2, true)
}

func TestWaitersKeepTheirOrderInANewSession(t *testing.T) {
	s := newServer(t)
	c, blocker := s.client(), must(s.client().Lock(background, "a"))
	other := must(c.Lock(background, "other"))
	var waiters []<-chan outcome
	for range 50 {
		waiters = append(waiters, startInOrder(c, "a"))
	}
	s.awaitQueue("a", len(waiters))
	s.endSessionOf("other")
	receive(t, other.Context().Done())
	expectServedInOrder(t, blocker, waiters)
}

func TestCallersOfOneNameShareRequestsButNotErrors(t *testing.T) {
	s, proceed := newServer(t), make(chan struct{})
	var acquires atomic.Int32
	c := s.client(intercept(func(r *http.Request) {
		<-proceed
		if isVerb(r, "acquire") {
			acquires.Add(1)
		}
	}))
	wrong := startInOrder(c, "a", WithAtLeast(forever))
	var readers []<-chan outcome
	for range 200 {
		readers = append(readers, startInOrder(c, "a", WithShared()))
	}
	close(proceed)
	expect(t, receive(t, wrong).err != nil, true)
	for _, reader := range readers {
		expect(t, receive(t, reader).err, nil)
	}
	expect(t, acquires.Load() < 10, true)
}

func TestBatchIsBoundedInRequestsAndBytes(t *testing.T) {
	names := strings.Fields(strings.Repeat(strings.Repeat("<", nameBytesMax)+" ", namesMax))
	for want, names := range map[int][]string{256: {"a"}, 1: names} {
		a := &acquisition{claim: claim{terms: terms{names: names}}, request: &request{}}
		var b batch
		b.addLocked(&queue{waiting: slices.Repeat([]*acquisition{a}, 1000)})
		expect(t, len(b.requests), want)
	}
}

func TestDeadlineTellsAHeldLockFromAServerThatIsAway(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour))
	grant := must(c.Lock(background, "a", WithNote("settlement")))
	err := errorOf(c.Lock(timeout(t, 3*time.Second), "a"))
	expectError(t, err, context.DeadlineExceeded)
	var held *HeldError
	expect(t, errors.As(err, &held) && held.Holders[0].Note == "settlement", true)

	s.silence()
	for _, err := range []error{
		errorOf(c.Lock(timeout(t, time.Second), "a")),
		grant.UnlockContext(timeout(t, time.Millisecond)),
		c.CloseContext(timeout(t, time.Millisecond)),
	} {
		expectError(t, err, context.DeadlineExceeded)
		expectError(t, err, ErrUnknown)
		expect(t, errors.Is(err, ErrHeld), false)
	}
}

func TestSeveralLocksAreGrantedAndLostTogether(t *testing.T) {
	s := newServer(t)
	c := s.client()
	blocker := must(c.Lock(background, "a"))
	expectError(t, errorOf(c.LockAll(background, []string{"b", "a"}, WithWait(0))), ErrHeld)
	ctx, cancel := context.WithCancel(background)
	go c.LockAll(ctx, []string{"b", "a"})
	s.awaitQueue("a", 1)
	cancel()
	s.awaitQueue("a", 0)

	go func() { s.awaitQueue("a", 1); blocker.Unlock() }()
	err := c.DoAll(background, []string{"b", "a", "b"}, func(ctx context.Context, grant *Grant) error {
		expect(t, grant.Name(), "b")
		expect(t, grant.Token(), s.view("b").Holders[0].Token)
		expect(t, grant.Tokens()["a"], s.view("a").Holders[0].Token)
		s.breakLock("a")
		receive(t, ctx.Done())
		return nil
	})
	expectError(t, err, ErrLost)
	s.awaitFree("b")
}

func TestCancelledCallWaitsAMomentForTheServer(t *testing.T) {
	s, mayRelease := newServer(t), make(chan struct{})
	must(s.client().Lock(background, "a"))
	ctx, cancel := context.WithCancel(background)
	waiter := startLock(ctx, s.client(intercept(func(r *http.Request) {
		if isVerb(r, "release") {
			<-mayRelease
		}
	})), "a")
	s.awaitQueue("a", 1)
	start := time.Now()
	cancel()
	expectError(t, receive(t, waiter).err, context.Canceled)
	expect(t, time.Since(start) >= cancellationDelayMax, true)
	close(mayRelease)
	s.awaitQueue("a", 0)
}
