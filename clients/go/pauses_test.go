package tenure

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

const unknownSession = `{"type":"urn:tenure:session_ended","status":410,"code":"session_ended","reason":"unknown"}`

// expectPauses lets a call run for a while, and counts the responses that are replaced. It returns the call's error.
func expectPauses(t *testing.T, body func(*http.Request) string, call func(context.Context, *Client) error) error {
	t.Helper()
	var count atomic.Int64
	c := newServer(t).client(respondWith(func(r *http.Request) string {
		text := body(r)
		if text != "" {
			count.Add(1)
		}
		return text
	}))
	start := time.Now()
	err := call(timeout(t, 3*time.Second), c)
	if n := count.Load(); n < 2 || n > 2+int64(time.Since(start)/retryDelay(0, 1)) {
		t.Fatalf("%d requests in %v: %v", n, time.Since(start), err)
	}
	return err
}

func onVerb(verb, body string) func(*http.Request) string {
	return func(r *http.Request) string {
		if isVerb(r, verb) {
			return body
		}
		return ""
	}
}

func awaitLock(ctx context.Context, c *Client) error { return errorOf(c.Lock(ctx, "a")) }

func awaitRun(ctx context.Context, c *Client) error {
	return errorOf(c.Once(ctx, "a", time.Hour, doNothing))
}

func followLeaders(ctx context.Context, c *Client) (err error) {
	for _, err = range c.Leaders(ctx, "a") {
	}
	return err
}

func TestUnknownSessionsAreReplacedWithPausesAndExplained(t *testing.T) {
	err := expectPauses(t, onVerb("acquire", unknownSession), awaitLock)
	expectText(t, err, "do not share their data")
	expect(t, codeOf(err), "") // It is no ErrLost.
}

func TestUnknownSessionOfARunIsExplained(t *testing.T) {
	log, logger := newWarnings()
	go awaitRun(background, newServer(t).client(logger, respondWith(onVerb("start", unknownSession))))
	log.await(t, "do not share their data")
}

func TestFinishedRequestsGetNewIDsWithPauses(t *testing.T) {
	expectPauses(t, onVerb("acquire", `{"results":[{"error":{"status":409,"code":"request_finished"}}]}`), awaitLock)
}

func TestStartThatIsNotHeldIsRepeatedWithPauses(t *testing.T) {
	expectPauses(t, onVerb("start", `{"started":false,"continuation":"next"}`), awaitRun)
}

func TestLeadersAreReadAgainWithPauses(t *testing.T) {
	expectPauses(t, onVerb("changes", `{"changes":[],"cursor":"next","resync":true}`), followLeaders)
}

func TestShortTermsAreFollowedByLongerPauses(t *testing.T) {
	terms := 0
	newServer(t).client().Lead(timeout(t, 3*time.Second), "a", func(_ context.Context, grant *Grant) error {
		terms++
		grant.holding.expire()
		return nil
	})
	expect(t, terms < 15, true)
}
