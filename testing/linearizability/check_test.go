package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	done        = variant{kind: "Done"}
	lost        = variant{kind: "Lost"}
	unknown     = variant{kind: "Unknown"}
	unavailable = variant{kind: "Unavailable"}
	waiting     = variant{kind: "Waiting"}
	prolonged   = variant{"Prolonged", fields{Promised: 100}}
	held        = refused("held")

	inspect    = variant{"Inspect", fields{Lock: "x"}}
	renew      = variant{"Renew", fields{Lock: "x", Token: 5}}
	release    = variant{"Release", fields{Lock: "x", Token: 5}}
	cancel     = variant{"Cancel", fields{Lock: "x", Request: "a"}}
	keepAlive  = variant{"KeepAlive", fields{Session: "s"}}
	endSession = variant{"EndSession", fields{Session: "s"}}
	open       = variant{kind: "OpenSession"}
	opened     = variant{"Opened", fields{Session: "s", Promised: 100}}
	wait       = variant{"Wait", fields{Session: "s"}}
	read       = variant{"Read", fields{Key: "k"}}

	a, b, c   = acquire("a", 1, 1), acquire("b", 1, 1), acquire("c", 1, 1)
	inSession = variant{"Acquire", fields{Lock: "x", Request: "a", Session: "s", Permits: 1, Weight: 1}}
	waiter    = variant{"Acquire", fields{Lock: "x", Request: "w", Wait: 500, Permits: 3, Weight: 2}}

	// The grant is valid until 100.
	aHolds    = at(0, a, granted(5))
	aHoldsTwo = at(0, acquire("a", 2, 3), granted(5))
	aQueues   = []call{at(0, open, opened), at(10, inSession, waiting)}
	aCreates  = at(0, put("a", absent), written(5))
)

// A falsification is a history that is linearizable with its correct call, and is not with the falsified one in its place.
type falsification struct {
	name               string
	others             []call
	correct, falsified call
}

var cases = []falsification{
	{"second holder", []call{aHolds}, at(20, b, held), at(20, b, granted(6))},
	{"early expiry", []call{aHolds}, at(95, b, granted(6)), at(85, b, granted(6))},
	{"early loss", []call{aHolds}, at(95, renew, lost), at(50, renew, lost)},
	{"forgotten grant", []call{aHolds}, at(50, release, done), at(50, release, lost)},
	{"falling token", []call{aHolds}, at(200, b, granted(6)), at(200, b, granted(4))},
	{"repeated token", []call{aHolds}, at(200, b, granted(6)), at(200, b, granted(5))},
	{"second token of a request", []call{aHolds}, at(200, a, granted(5)), at(200, a, granted(6))},
	{"refused holder", []call{aHolds}, at(20, a, granted(5)), at(20, a, held)},
	{"forgotten renewal", []call{aHolds, at(120, b, granted(6))}, at(50, renew, unknown), at(50, renew, prolonged)},
	{"renewal after expiry", []call{aHolds, at(120, b, granted(6))}, at(140, renew, lost), at(140, renew, prolonged)},
	{"release after expiry", []call{aHolds, at(120, b, granted(6))}, at(140, release, lost), at(140, release, done)},
	{"refusal of a free lock", []call{aHolds, at(900, b, held)}, at(20, release, unknown), at(20, release, done)},
	{"grant after release", []call{aHolds, at(20, release, done)}, at(40, a, refused("request_finished")), at(40, a, granted(5))},
	{"stale holders", []call{aHolds, at(20, release, done)}, at(40, inspect, holders()), at(40, inspect, holders(holder{"a", 5}))},
	{"missing holder", []call{aHolds}, at(95, inspect, holders()), at(20, inspect, holders())},
	{
		"rejected release is executed", []call{aHolds, at(40, b, held), at(60, c, granted(6))},
		at(20, release, unknown), at(20, release, unavailable),
	},
	{"rejected acquire is in the way", []call{at(50, b, held)}, at(0, a, unknown), at(0, a, unavailable)},
	{"rejected acquire holds", []call{at(50, inspect, holders(holder{"a", 5}))}, at(0, a, unknown), at(0, a, unavailable)},
	{"cancelled acquire is in the way", []call{at(0, a, unknown), at(50, b, held)}, at(20, cancel, unknown), at(20, cancel, done)},
	{
		"late copy is granted after its cancellation",
		[]call{at(0, b, granted(4)), at(20, a, unknown), at(40, a, held), at(200, inspect, holders(holder{"a", 5}))},
		at(60, cancel, unavailable), at(60, cancel, done),
	},
	{
		"forgotten keep-alive", []call{at(0, inSession, granted(5)), at(120, b, granted(6))},
		at(50, keepAlive, unknown), at(50, keepAlive, prolonged),
	},
	{"grant outlives its session", []call{at(0, inSession, granted(5)), at(20, endSession, done)}, at(40, b, granted(6)), at(40, b, held)},
	{"delivery under a holder", append(aQueues, at(0, b, granted(4))), at(95, wait, delivers("a", 5)), at(30, wait, delivers("a", 5))},
	{"delivery of another request", aQueues, at(30, wait, delivers("a", 5)), at(30, wait, delivers("b", 5))},
	{"second token of a delivery", append(aQueues, at(30, wait, delivers("a", 5))), at(50, wait, delivers("a", 5)), at(50, wait, delivers("a", 6))},
	{"early expiry of a delivery", append(aQueues, at(30, wait, delivers("a", 5))), at(95, b, granted(6)), at(85, b, granted(6))},
	{
		"forgotten keep-alive of a delivery", append(aQueues, at(30, wait, delivers("a", 5)), at(120, b, granted(6))),
		at(50, keepAlive, unknown), at(50, keepAlive, prolonged),
	},
	{"delivery after a cancellation", append(aQueues, at(30, cancel, done), at(60, wait, delivers("a", 5))), at(40, b, granted(6)), at(40, b, granted(4))},
	{"early loss of a delivery", append(aQueues, at(30, wait, delivers("a", 5))), at(95, wait, loses(5)), at(50, wait, loses(5))},
	{"early end of a session", append(aQueues, at(30, wait, delivers("a", 5))), at(95, wait, lost), at(50, wait, lost)},
	{"too many permits", []call{aHoldsTwo}, at(20, acquire("b", 1, 3), granted(6)), at(20, acquire("b", 2, 3), granted(6))},
	{
		"refusal of a free permit", []call{aHoldsTwo, at(40, acquire("b", 1, 3), held), at(200, waiter, granted(6))},
		at(20, waiter, waiting), at(20, waiter, unavailable),
	},
	{"lost write", []call{aCreates}, at(20, read, found(5, "a")), at(20, read, refused("not_found"))},
	{"lost update", []call{aCreates, at(20, put("b", 5), written(6))}, at(20, put("c", 5), refused("conflict")), at(20, put("c", 5), written(7))},
	{"stale read", []call{aCreates, at(20, put("b", 5), written(6))}, at(25, read, found(5, "a")), at(40, read, found(5, "a"))},
	{"falling revision", []call{aCreates}, at(20, put("b", 5), written(6)), at(20, put("b", 5), written(4))},
	{"write is executed twice", []call{aCreates}, at(20, put("a", absent), written(5)), at(20, put("a", absent), written(6))},
	{
		"rejected write is read", []call{aCreates, at(40, read, found(5, "a")), at(60, read, found(6, "b"))},
		at(20, put("b", 5), unknown), at(20, put("b", 5), unavailable),
	},
	{
		"conflict without a write", []call{aCreates, at(40, read, found(5, "a")), at(60, put("c", 5), refused("conflict"))},
		at(20, put("b", 5), unknown), at(20, put("b", 5), unavailable),
	},
}

func TestOnlyFalsifiedHistoriesAreRejected(t *testing.T) {
	rejectOnlyFalsified(t, cases)
}

func rejectOnlyFalsified(t *testing.T, cases []falsification) {
	for _, test := range cases {
		t.Run(test.name, func(t *testing.T) {
			for expected, extra := range []call{test.correct, test.falsified} {
				violations, err := check(partitions(withCall(test.others, extra)), nil, t.TempDir(), time.Minute)
				if err != nil || len(violations) != expected {
					t.Errorf("expected %d violations, got %q, %v", expected, violations, err)
				}
			}
		})
	}
}

func TestTimeoutIsNoPass(t *testing.T) {
	all := partitions([]call{aHolds})
	all[0].model.StepContext = func(ctx context.Context, state, _, _ any) (bool, any) {
		<-ctx.Done()
		return true, state
	}
	if _, err := check(all, nil, t.TempDir(), time.Millisecond); err == nil {
		t.Error("it has passed")
	}
}

const refusalOfFreeLock = `{"at":1,"event":"Healed"}
{"client":7,"node":2,"sent":2,"ended":3,"answer":{"Refused":{"code":"held"}},
 "operation":{"Acquire":{"lock":"a/b","request":"7-1","session":null,"permits":1,"weight":1}}}`

func TestViolationNamesItsCallAndHasAPicture(t *testing.T) {
	path := save(t, refusalOfFreeLock)
	violations, err := checkFile(path, time.Minute)
	expected := `a/b is not linearizable at "refuse 7-1" (client 7 at node 2, 0.000002 to 0.000003 s); see a%2Fb.html`
	if !slices.Equal(violations, []string{expected}) {
		t.Errorf("got %q, %v", violations, err)
	}
	picture, err := os.ReadFile(filepath.Join(filepath.Dir(path), "a%2Fb.html"))
	if !strings.Contains(string(picture), "refuse 7-1") || !strings.Contains(string(picture), "Healed") {
		t.Errorf("the picture lacks the step or the event: %v", err)
	}
}

func TestUnreadableHistoryIsNoPass(t *testing.T) {
	renamed := func(word string) string { return strings.Replace(refusalOfFreeLock, word, "other", 1) }
	for _, text := range []string{"", refusalOfFreeLock + "{", renamed("Acquire"), renamed("Refused"), renamed("weight")} {
		if _, err := checkFile(save(t, text), time.Minute); err == nil {
			t.Errorf("no error for %s", text)
		}
	}
}

func save(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "history.json")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func at(sent int64, operation, answer variant) call {
	return call{Sent: sent, Ended: sent + 10, Operation: operation, Answer: answer}
}

func acquire(request string, weight, permits int) variant {
	return variant{"Acquire", fields{Lock: "x", Request: request, Permits: permits, Weight: weight}}
}

func put(request string, expects int64) variant {
	return variant{"Write", fields{Key: "k", Request: request, Expects: expects, Value: rowValue{By: request}}}
}

func found(revision int64, by string) variant {
	return variant{"Found", fields{Revision: revision, Value: rowValue{By: by}}}
}

func delivers(request string, token int64) variant {
	return variant{"Updates", fields{Granted: []update{{"x", request, token}}}}
}

func loses(token int64) variant {
	return variant{"Updates", fields{Lost: []update{{Lock: "x", Token: token}}}}
}

func granted(token int64) variant    { return variant{"Granted", fields{Token: token, Promised: 100}} }
func holders(all ...holder) variant  { return variant{"Holders", fields{Holders: all}} }
func refused(code string) variant    { return variant{"Refused", fields{Code: code}} }
func written(revision int64) variant { return variant{"Written", fields{Revision: revision}} }
