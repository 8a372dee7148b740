package tenure

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	missingRoute = `{"type":"urn:tenure:not_found","status":404,"code":"not_found"}`
	wrongMethod  = `{"type":"urn:tenure:method_not_allowed","status":405,"code":"method_not_allowed"}`
	unknownField = `{"type":"urn:tenure:bad_request","status":400,"code":"bad_request","reason":"unknown"}`
)

func expectTooOld(t *testing.T, err error) {
	t.Helper()
	expectText(t, err, "the server is too old for this client (upgrade the servers first)")
	expect(t, codeOf(err), "not_supported")
}

func TestServerThatLacksARouteOrAFieldIsTooOld(t *testing.T) {
	const sessionWithoutCursor = `{"id":"s-1","session":"secret","valid_for":600}`
	s := newServer(t)
	for _, test := range []struct {
		verb, response string
		call           func(context.Context, *Client) error
	}{
		{"sessions", sessionWithoutCursor, awaitLock},
		{"sessions", sessionWithoutCursor, awaitRun},
		{"acquire", missingRoute, awaitLock},
		{"acquire", wrongMethod, awaitLock},
		{"acquire", unknownField, awaitLock},
		{"plan", missingRoute, awaitRun},
		{"plan", `{"ttl":600}`, awaitRun},
		{"start", missingRoute, awaitRun},
		{"start", unknownField, awaitRun},
		{"changes", missingRoute, followLeaders},
		{"changes", unknownField, followLeaders},
	} {
		t.Log(test.verb, test.response)
		expectTooOld(t, test.call(timeout(t, eventDelayMax), s.client(respondWith(onVerb(test.verb, test.response)))))
		expect(t, len(s.view("a").Holders), 0)
	}
}

func TestOtherRejectionsKeepTheirMessage(t *testing.T) {
	const unsupported = `{"type":"urn:tenure:not_supported","status":501,"code":"not_supported","detail":"no jobs here"}`
	s := newServer(t)
	expectText(t, awaitRun(background, s.client(respondWith(onVerb("plan", unsupported)))), "no jobs here")
	expect(t, codeOf(awaitLock(background, s.client(WithURL(s.url+"/wrong")))), "not_found")
}

func TestMissingWaitEndsAllWaitersAndNoGrant(t *testing.T) {
	s := newServer(t)
	var isOld atomic.Bool
	c := s.client(respondWith(func(r *http.Request) string {
		if isOld.Load() && strings.Contains(r.URL.Path, "sessions") && (isVerb(r, "wait") || isVerb(r, "release")) {
			return missingRoute
		}
		return ""
	}))
	blocker := must(c.Lock(background, "a"))
	var waiters []<-chan outcome
	for range 20 {
		waiters = append(waiters, startInOrder(c, "a"))
	}
	s.awaitQueue("a", len(waiters))
	isOld.Store(true)
	for _, waiter := range waiters {
		expectTooOld(t, receive(t, waiter).err)
	}
	s.awaitQueue("a", 0)
	expect(t, blocker.Unlock(), nil)
}

func TestMissingSharedReleaseLeavesNoLockHeld(t *testing.T) {
	s := newServer(t)
	c := s.client(WithSessionTTL(time.Hour), intercept(func(r *http.Request) {
		if isSharedRelease(r) {
			r.URL.Path += "-unknown"
		}
	}))
	for _, err := range unlockTogether(c, lockTogether(t, c, 2)) {
		expectTooOld(t, err)
	}
	expect(t, len(s.view("0").Holders)+len(s.view("1").Holders), 0)
}
