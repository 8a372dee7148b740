package main

import (
	"fmt"
	"slices"
	"strings"
)

// A lock is the state of a semaphore. An exclusive lock has one permit.
type lock struct {
	freePermits int
	lastToken   int64
	// The phase of each request, by its index. A string, so that states can be compared.
	phases string
}

// The phases of a request, in their order.
const (
	notGranted = '-'
	holding    = 'H'
	ended      = 'x'
)

func freeLock(permits, requests int) lock {
	return lock{freePermits: permits, phases: strings.Repeat(string(notGranted), requests)}
}

// grant needs enough permits (G1), a higher token (G2), and a request that has not ended (G6).
func grant(r *request) rule[lock] {
	return func(l lock) (lock, bool) {
		isPossible := r.weight <= l.freePermits && r.token > l.lastToken && l.phases[r.index] == notGranted
		return lock{l.freePermits - r.weight, r.token, l.phasesWith(r, holding)}, isPossible
	}
}

// end is the release or expiry of a grant.
func end(r *request) rule[lock] {
	return func(l lock) (lock, bool) {
		return lock{l.freePermits + r.weight, l.lastToken, l.phasesWith(r, ended)}, l.phases[r.index] == holding
	}
}

func holds(r *request, token int64) rule[lock] {
	return func(l lock) (lock, bool) { return l, l.isHeldBy(r, token) }
}

// wasGranted also allows a grant that has ended, because a session's wait reports what its node knows, and can repeat it.
func wasGranted(r *request, token int64) rule[lock] {
	return func(l lock) (lock, bool) { return l, r != nil && l.phases[r.index] != notGranted && r.token == token }
}

func hasEnded(r *request) rule[lock] {
	return func(l lock) (lock, bool) { return l, l.phases[r.index] == ended }
}

// isRefused needs too few permits. A holder that repeats its request is not refused.
func isRefused(r *request) rule[lock] {
	return func(l lock) (lock, bool) { return l, r.weight > l.freePermits && l.phases[r.index] == notGranted }
}

func hasHolders(holders []holder, requests map[string]*request) rule[lock] {
	return func(l lock) (lock, bool) {
		isWrong := func(h holder) bool { return !l.isHeldBy(requests[h.Request], h.Token) }
		return l, len(holders) == strings.Count(l.phases, string(holding)) && !slices.ContainsFunc(holders, isWrong)
	}
}

func (l lock) isHeldBy(r *request, token int64) bool {
	return r != nil && l.phases[r.index] == holding && r.token == token
}

func (l lock) phasesWith(r *request, phase rune) string {
	return l.phases[:r.index] + string(phase) + l.phases[r.index+1:]
}

func (l lock) String() string {
	return fmt.Sprintf("free permits %d, last token %d", l.freePermits, l.lastToken)
}
