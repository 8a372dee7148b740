package main

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

var sessionEnded = variant{"Lost", fields{Code: "session_ended"}}

// Each history is correct over a database, and would not be with the built-in storage.
var databaseCases = []falsification{
	{
		"session ends before its grants", []call{at(0, inSession, granted(5)), at(200, inspect, holders(holder{"a", 5}))},
		at(120, keepAlive, sessionEnded), at(50, keepAlive, sessionEnded),
	},
	{
		"forgotten request is granted again", append(otherRequests(16), aHolds, at(20, release, done)),
		at(300, a, granted(6)), at(300, a, granted(5)),
	},
	{
		"only a forgotten request is granted again", append(otherRequests(15), aHolds, at(20, release, done), at(300, a, granted(6))),
		at(200, b, unavailable), at(400, b, unavailable),
	},
	{
		"late copy of a forgotten request holds", append(otherRequests(16), at(20, cancel, done), at(300, inspect, holders(holder{"a", 5}))),
		at(0, a, unknown), at(0, a, unavailable),
	},
}

func TestDatabaseAllowsOnlyItsDifferences(t *testing.T) {
	for _, test := range databaseCases {
		t.Run(test.name, func(t *testing.T) {
			correct := withCall(test.others, test.correct)
			if isAccepted(t, correct) || !isAccepted(t, databaseLimits{}.weaken(correct)) {
				t.Error("the history must be correct only over a database")
			}
			if isAccepted(t, databaseLimits{}.weaken(withCall(test.others, test.falsified))) {
				t.Error("the falsified history has passed")
			}
		})
	}
}

func TestOnlySomeDatabasesHaveStaleReads(t *testing.T) {
	stale := withCall([]call{aHolds, at(20, release, done)}, at(40, inspect, holders(holder{"a", 5})))
	for _, hasStaleReads := range []bool{false, true} {
		text := fmt.Appendf(nil, `{"Database":{"has_stale_reads":%t}}`, hasStaleReads)
		limits := findDatabase([]event{{0, []byte(`"Healed"`)}, {1, text}})
		if isAccepted(t, limits.weaken(stale)) != hasStaleReads {
			t.Errorf("wrong with has_stale_reads=%t", hasStaleReads)
		}
	}
}

func otherRequests(count int) (calls []call) {
	for number := range count {
		calls = append(calls, at(100, acquire(fmt.Sprint(number), 1, 1), unavailable))
	}
	return calls
}

func isAccepted(t *testing.T, calls []call) bool {
	violations, err := check(partitions(calls), nil, t.TempDir(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	return len(violations) == 0
}

// withCall returns a history that ends with a free lock.
func withCall(others []call, extra call) []call {
	calls := append(slices.Clone(others), extra, at(1000, inspect, holders()))
	slices.SortStableFunc(calls, func(a, b call) int { return int(a.Sent - b.Sent) })
	return calls
}
