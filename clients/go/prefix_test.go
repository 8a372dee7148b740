package tenure

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

func (s *server) stagingClient() *Client { return s.client(WithURL(s.url + "/?prefix=staging/")) }

func expectNoPrefix(t *testing.T, values ...any) {
	t.Helper()
	if text := fmt.Sprint(values...); strings.Contains(text, "staging") {
		t.Fatal(text)
	}
}

func TestPrefixIsReadFromTheURL(t *testing.T) {
	for urls, want := range map[string]namePrefix{
		"http://a/?prefix=x/":                   "x/",
		"http://a?prefix=":                      "",
		"http://a?prefix=x+y&":                  "x+y",
		"http://a,http://b?prefix=%C3%A4%2F":    "ä/",
		"http://a?prefix=x/,http://b?prefix=x/": "x/",
	} {
		addresses, prefix, err := parseURLs(urls)
		expect(t, err, nil)
		expect(t, addresses[0].String(), "http://a")
		expect(t, prefix, want)
	}
	for _, query := range []string{
		"key=secret", "prefix", "prefix=a&key=secret", "prefix=a&prefix=a", "prefix=secret%zz", "prefix=%C3", "prefix=%00",
		"prefix=secret,http://b?prefix=b",
	} {
		_, _, err := parseURLs("http://a?" + query)
		expectText(t, err, "?prefix=")
		expect(t, strings.Contains(err.Error(), "secret"), false)
	}
}

func TestOnlyTheServerSeesThePrefixOfALock(t *testing.T) {
	s := newServer(t)
	c := s.stagingClient()
	must(s.client().Lock(background, "a"))
	grant := must(c.TryLock(background, "a"))
	expect(t, grant.Tokens()[grant.Name()], s.view("staging/a").Holders[0].Token)
	expect(t, grant.FullName(), "staging/a")
	expect(t, codeOf(errorOf(c.Lock(grant.Context(), "a"))), "already_held")
	expectNoPrefix(t, grant, expectError(t, errorOf(c.TryLock(background, "a")), ErrHeld))
	expectNoPrefix(t, errorOf(c.TryLock(background, "a", WithPermits(2))))
	expectText(t, errorOf(c.Lock(background, strings.Repeat("a", nameBytesMax))), "504 bytes")

	ctx, cancel := context.WithCancel(background)
	startLock(ctx, c, "a")
	s.awaitQueue("staging/a", 1)
	cancel()
	s.awaitQueue("staging/a", 0)
	expect(t, grant.Unlock(), nil)
	expect(t, inspect(c, func() int { return len(c.session.holdings) }), 0)

	grant = must(c.LockAll(background, []string{"a", "b"}))
	s.breakLock("staging%2Fb")
	receive(t, grant.Context().Done())
	expectNoPrefix(t, grant.Tokens(), expectError(t, grant.Unlock(), ErrLost))
}

func TestDeadlockIsReportedWithoutThePrefix(t *testing.T) {
	s := newServer(t)
	c := s.stagingClient()
	a, b := must(c.Lock(background, "a")), must(c.Lock(background, "b"))
	startLock(a.Context(), c, "b")
	s.awaitQueue("staging/b", 1)
	deadlock := expectError(t, errorOf(c.Lock(b.Context(), "a")), ErrDeadlock)
	expectNoPrefix(t, deadlock, deadlock.Cycle)
}

func TestJobsAndElectionsHaveThePrefix(t *testing.T) {
	s := newServer(t)
	c := s.stagingClient()
	expect(t, must(c.Once(background, "job", time.Hour, doNothing)), true)
	expect(t, must(s.client().Once(background, "staging/job", time.Hour, doNothing)), false)

	grant := must(c.Lock(background, "a"))
	for leader, err := range c.Leaders(timeout(t, eventDelayMax), "a") {
		if must(leader, err) == nil {
			break
		}
		expect(t, leader.Name, "a")
		grant.Unlock()
	}
	expect(t, grant.IsValid(), false)
}
