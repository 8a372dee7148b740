package tenure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// compareNow sends a keep-alive, and waits for the end of its comparison.
func compareNow(t *testing.T, s *session) {
	t.Helper()
	_ = s.sendKeepAlive(background) // The first can fail after a restart.
	eventually(t, "the comparison has ended", func() bool {
		return inspect(s.client, func() bool { return !s.comparisons.isInFlight })
	})
}

// expectListed compares until the server would have acted on a difference, and checks what the session lists.
func expectListed(t *testing.T, s *session, bodies <-chan wire.Comparison, want string) {
	t.Helper()
	for range 3 {
		compareNow(t, s)
		body := receive(t, bodies)
		expect(t, fmt.Sprint(body.Requests, body.Differences), want+" []")
	}
}

// recordComparisons also calls a function before each request.
func recordComparisons(before func(*http.Request)) (<-chan wire.Comparison, Option) {
	bodies := make(chan wire.Comparison, 100)
	return bodies, intercept(func(r *http.Request) {
		var body wire.Comparison
		if before(r); isVerb(r, "compare") && json.Unmarshal([]byte(bodyOf(r)), &body) == nil {
			bodies <- body
		}
	})
}

func TestPagesCoverAllRequestsAndRepeatThoseThatDiffer(t *testing.T) {
	var open []uint64
	for number := range uint64(500) {
		open = append(open, 2*number+2)
	}
	describe := func(number uint64) wire.OpenRequest {
		return wire.OpenRequest{Number: number, Waits: make([]string, number/1000*200)} // The highest has 200 locks.
	}
	differences := []wire.Difference{{Number: 2}, {Number: 3}, {Number: 1000}}
	var pages []string
	for below := uint64(1001); below > 0; {
		page := pageOf(open, below, differences, describe)
		last := page.Requests[len(page.Requests)-1]
		pages = append(pages, fmt.Sprint(page.From, page.Below, len(page.Requests), page.Requests[0].Number, last.Number))
		below = page.From
	}
	expect(t, strings.Join(pages, ", "), "888 1001 58 1000 2, 376 888 258 886 1000, 0 376 188 374 1000")
}

func TestRequestsStayOpenUntilTheirReleaseHasAResponse(t *testing.T) {
	s := newServer(t)
	releases := make(chan struct{})
	bodies, option := recordComparisons(func(r *http.Request) {
		if isVerb(r, "release") {
			<-releases
		}
	})
	c := s.client(WithURL(s.url+"?prefix=p-"), WithSessionTTL(time.Hour), option)
	lost, unlocked := must(c.Lock(background, "a")), must(c.LockAll(background, []string{"b", "c"}))
	session := lost.holding.session
	ctx, cancel := context.WithCancel(background)
	waiter := startLock(ctx, c, "a")
	s.awaitQueue("p-a", 1)
	awaitEmptyOutbox(t, c)
	expectError(t, errorOf(c.TryLock(background, "b")), ErrHeld)
	expectListed(t, session, bodies, fmt.Sprintf("[{3 [] [p-a]} {2 [{p-b %d} {p-c %d}] []} {1 [{p-a %d}] []}]",
		unlocked.Token(), unlocked.Tokens()["c"], lost.Token()))

	lost.holding.expire()
	expectError(t, unlocked.UnlockContext(timeout(t, 0)), ErrUnknown)
	cancel()
	expectError(t, receive(t, waiter).err, context.Canceled)
	expectListed(t, session, bodies, "[{3 [] []} {2 [] []} {1 [] []}]")

	close(releases)
	eventually(t, "one request is open", func() bool { return inspect(c, func() bool { return len(session.open) == 1 }) })
	expectListed(t, session, bodies, "[{1 [] []}]")
	expect(t, s.view("p-a").Holders[0].Token, lost.Token())
}

func TestRunIsOpenFromItsStartUntilItsFinish(t *testing.T) {
	s := newServer(t)
	paused, resumed := make(chan struct{}), make(chan struct{})
	bodies, option := recordComparisons(func(r *http.Request) {
		if isLongPoll(r) || isVerb(r, "finish") {
			paused <- struct{}{}
			<-resumed
		}
	})
	c := s.client(option)
	blocker, grants, result := must(s.client().Lock(background, "a")), make(chan *Grant), make(chan error)
	go func() {
		result <- errorOf(c.Once(background, "a", 0, func(_ context.Context, grant *Grant) error {
			grants <- grant
			<-resumed
			return grant.Err()
		}, leapDays, WithRunTTL(time.Hour)))
	}()
	receive(t, paused)
	session := inspect(c, func() (own *session) {
		for r := range c.runs {
			own = r.session
		}
		return own
	})
	expect(t, blocker.Unlock(), nil)
	expectListed(t, session, bodies, "[{2 [] []}]")
	resumed <- struct{}{}
	expectListed(t, session, bodies, fmt.Sprintf("[{2 [{a %d}] []}]", receive(t, grants).Token()))
	resumed <- struct{}{}
	receive(t, paused)
	expectListed(t, session, bodies, "[{2 [] []}]")
	close(resumed)
	expect(t, receive(t, result), nil)
	s.awaitRuns("a", "scheduled finished")
}

func TestLostWritesAreRepaired(t *testing.T) {
	// This format repeats the lost tokens.
	s, backup := newServer(t, "--durability=disk", "--format-version=10"), t.TempDir()
	// With the wait, a waiter would also return after the news of the restart.
	withoutNews := s.proxy(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isVerb(r, "wait") {
			io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		} else {
			next.ServeHTTP(w, r)
		}
	})
	c := s.client(WithSessionTTL(time.Hour), WithURL(withoutNews))
	kept, released := must(c.Lock(background, "kept")), must(c.Lock(background, "released"))
	s.kill()
	expect(t, os.CopyFS(backup, os.DirFS(s.directory)), nil)
	s.restart()
	lost, predecessor := must(c.Lock(background, "lost")), must(c.Lock(background, "again"))
	expect(t, released.Unlock(), nil)
	startLock(background, c, "kept")
	s.awaitQueue("kept", 1)
	awaitEmptyOutbox(t, c)
	s.kill()
	s.directory = backup
	s.restart()

	expect(t, must(s.client().Lock(background, "lost")).Token(), lost.Token())
	successor := must(c.Lock(background, "again"))
	expect(t, successor.Token(), predecessor.Token())
	eventually(t, "all is repaired", func() bool {
		compareNow(t, kept.holding.session)
		return lost.Err() != nil && len(s.view("released").Holders) == 0 && s.view("kept").QueueLength == 1
	})
	expect(t, expectError(t, lost.Err(), ErrLost).Reason, "unknown")
	expect(t, errors.Join(kept.Err(), successor.Err()), nil)
	predecessor.holding.expire()
	s.breakLock("again")
	compareNow(t, kept.holding.session)
	expect(t, expectError(t, successor.Err(), ErrLost).Reason, "broken")
}

func TestFailedComparisonIsIgnoredAndReleasedGrantGetsNoNotice(t *testing.T) {
	const difference = `"differences":[{"number":1,"state":"holds-1"}]`
	responses, bodies := make(chan string, 1), make(chan string, 1)
	c := newServer(t).client(WithSessionTTL(time.Hour), respondWith(func(r *http.Request) string {
		if !isVerb(r, "compare") {
			return ""
		}
		bodies <- bodyOf(r)
		return <-responses
	}))
	grant, route := must(c.Lock(background, "a")), c.transport.route.Load()
	success := `{` + difference + `,"lost":[7],"released":[1],"repeat":[1]}`
	for i, response := range []string{success, `{"lost":[1]}`, "busy"} {
		responses <- response
		compareNow(t, grant.holding.session)
		body := receive(t, bodies)
		expect(t, strings.HasSuffix(body, `"requests":[{"number":1}],"below":2,`+difference+`}`), i > 0)
	}
	expect(t, grant.Err(), nil)
	expect(t, c.transport.route.Load(), route)
	expect(t, c.transport.outage.Load(), nil)
}

func TestUnknownSessionSendsALastComparison(t *testing.T) {
	bodies := make(chan string, 1)
	c := newServer(t).client(WithSessionTTL(time.Hour), respondWith(func(r *http.Request) string {
		if isVerb(r, "compare") {
			bodies <- bodyOf(r)
		}
		return onVerb("keepalive", unknownSession)(r)
	}))
	session := must(c.Lock(background, "a")).holding.session
	compareNow(t, session)
	expect(t, receive(t, bodies), `{"session":"`+session.secret+`"}`)
}
