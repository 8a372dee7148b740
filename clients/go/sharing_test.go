package tenure

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// together keeps all connections busy while calls begin, so that they share a request.
func together(c *Client, begin func()) {
	for range shortCallsMax {
		c.transport.slots.take(background)
		defer c.transport.slots.give()
	}
	begin()
}

// lockTogether takes the locks "0", "1" and so on.
func lockTogether(t *testing.T, c *Client, count int) (grants []*Grant) {
	var calls []<-chan outcome
	together(c, func() {
		for i := range count {
			calls = append(calls, startInOrder(c, fmt.Sprint(i)))
		}
	})
	for _, call := range calls {
		result := receive(t, call)
		grants = append(grants, must(result.grant, result.err))
	}
	return grants
}

func unlockTogether(c *Client, grants []*Grant) (errs []error) {
	together(c, func() {
		for _, grant := range grants {
			grant.holding.beginRelease(background)
		}
	})
	for _, grant := range grants {
		errs = append(errs, grant.Unlock())
	}
	return errs
}

// respondWith replaces the server for each request to which the function returns a body.
func respondWith(body func(*http.Request) string) Option {
	return WithTransport(func(base *http.Transport) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if text := body(r); text != "" {
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(text))}, nil
			}
			return base.RoundTrip(r)
		})
	})
}

// failEntries returns a response in which each entry of the request has this problem.
func failEntries(r *http.Request, problem string) string {
	count := strings.Count(bodyOf(r), `"name"`)
	return `{"results":[` + strings.Repeat(`,{"error":`+problem+`}`, count)[1:] + `]}`
}

func isSharedRelease(r *http.Request) bool {
	return isVerb(r, "release") && strings.Contains(r.URL.Path, "sessions")
}

func TestOnlyAFifthBatchWaits(t *testing.T) {
	delays := fmt.Sprint(batchDelay(3, 0), batchDelay(4, time.Millisecond), batchDelay(9, time.Second))
	expect(t, delays, "0s 4ms 0s")
}

func TestTenThousandNamesFillTheirRequests(t *testing.T) {
	var requests atomic.Int32
	c := newServer(t).client(WithSessionTTL(time.Hour), intercept(func(r *http.Request) {
		if isVerb(r, "acquire") || isVerb(r, "release") {
			requests.Add(1)
		}
	}))
	for _, err := range unlockTogether(c, lockTogether(t, c, 10_000)) {
		expect(t, err, nil)
	}
	t.Log(requests.Load(), "requests")
	expect(t, requests.Load() < 5000, true) // 80, unless a stalled server reports entries as slow
}

func TestSilentRequestsDoNotDelayAnotherName(t *testing.T) {
	arrived, proceed := make(chan struct{}, 100), make(chan struct{})
	defer close(proceed)
	c := newServer(t).client(WithSessionTTL(time.Hour), intercept(func(r *http.Request) {
		if strings.Contains(bodyOf(r), "silent") {
			arrived <- struct{}{}
			<-proceed
		}
	}))
	route := c.transport.route.Load()
	for i := range promptBatchesMax {
		startLock(background, c, fmt.Sprint("silent", i))
		receive(t, arrived)
	}
	must(c.Lock(background, "a"))
	expect(t, c.transport.route.Load(), route) // No request has reached its time limit.
}

func TestCancelledOrWrongCallSparesTheOthersOfItsRequest(t *testing.T) {
	s := newServer(t)
	ctx, cancel := context.WithCancel(background)
	var cancelled, wrong, right <-chan outcome
	var acquires atomic.Int32
	c := s.client(intercept(func(r *http.Request) {
		if isVerb(r, "acquire") && acquires.Add(1) == 1 {
			cancel()
			<-cancelled
		}
	}))
	together(c, func() {
		cancelled = startLock(ctx, c, "cancelled")
		eventually(t, "it is the first", func() bool { return inspect(c, func() bool { return c.callCount == 1 }) })
		wrong, right = startInOrder(c, "wrong", WithAtLeast(forever)), startInOrder(c, "right")
	})
	expect(t, codeOf(receive(t, wrong).err), "bad_request")
	expect(t, receive(t, right).err, nil)
	expect(t, acquires.Load(), 1)
	s.awaitFree("cancelled")
}

func TestSharedReleaseReportsALossOnlyToItsHolder(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour), intercept(func(r *http.Request) {
		if isSharedRelease(r) {
			s.breakLock("1")
		}
	}))
	errs := unlockTogether(c, lockTogether(t, c, 2))
	expect(t, errs[0], nil)
	expect(t, expectError(t, errs[1], ErrLost).Reason, "broken")
}

func TestSlowOrLimitedEntriesAreRepeatedAloneWithoutAMove(t *testing.T) {
	s := newServer(t)
	for _, problem := range []string{
		`{"status":504,"code":"unknown","reason":"slow"}`,
		`{"status":429,"code":"limit","limit":"requests_per_second","retry_after":0.01}`,
	} {
		var shared atomic.Int32
		c := s.client(WithSessionTTL(time.Hour), respondWith(func(r *http.Request) string {
			if r.Header.Get("Tenure-Independent") != "true" && !isSharedRelease(r) {
				return ""
			}
			shared.Add(1)
			return failEntries(r, problem)
		}))
		route := c.transport.route.Load()
		for _, err := range unlockTogether(c, lockTogether(t, c, 50)) {
			expect(t, err, nil)
		}
		expect(t, shared.Load(), 2)
		expect(t, c.transport.route.Load(), route)
	}
}
