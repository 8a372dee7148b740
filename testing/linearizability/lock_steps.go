package main

import "fmt"

// lockPartition turns the calls about one lock into steps. The history ends at last.
//
// A grant and its end are steps of their own, because they need not happen during a call: a waiter is granted between
// its calls, a call with an unknown outcome can be executed at any later time, and no call causes an expiry.
func lockPartition(name string, calls, sessionCalls []call, last int64) partition {
	requests := collectRequests(calls, sessionCalls)
	var steps []step[lock]
	for _, r := range requests.all {
		if r.token != 0 && r.askedAt != never {
			steps = append(steps, grantSteps(r, last)...)
		}
	}
	for _, c := range calls {
		if s, exists := lockObservation(c, requests); exists {
			steps = append(steps, s)
		}
	}
	return newPartition(name, freeLock(requests.permits, len(requests.all)), steps)
}

func grantSteps(r *request, last int64) []step[lock] {
	begin := step[lock]{r.askedAt, r.firstSeen.Ended, fmt.Sprintf("grant %d to %s", r.token, r.name), r.firstSeen, grant(r)}
	// An expiry has an earliest time (G3) but no latest, because TTLs are paused without a leader.
	verb, from := "expire", max(r.validUntil, r.askedAt)
	if r.isReleased || r.givenUpAt < from {
		verb, from = "release", r.givenUpAt
	}
	finish := step[lock]{from, last, fmt.Sprintf("%s %d", verb, r.token), r.firstSeen, end(r)}
	endSeen := r.endSeen
	// The grant can outlast its session, but the session must not end too early.
	if r.sessionEndSeen != nil && r.sessionEndSeen.Ended < from {
		endSeen = r.sessionEndSeen
	}
	if endSeen == nil {
		return []step[lock]{begin, finish}
	}
	finish.to, finish.evidence = endSeen.Ended, *endSeen
	return []step[lock]{begin, finish, during(*endSeen, fmt.Sprintf("%d has ended", r.token), hasEnded(r))}
}

// lockObservation returns what a response says about the state of the lock, if anything.
func lockObservation(c call, requests *lockRequests) (step[lock], bool) {
	switch r, answer := requests.of(c), c.Answer; {
	case c.hasUncheckedState:
	case answer.kind == "Holders":
		return during(c, fmt.Sprintf("holders are %v", answer.Holders), hasHolders(answer.Holders, requests.byName)), true
	case answer.kind == "Delivered":
		return during(c, fmt.Sprintf("deliver %d to %s", answer.Token, c.Operation.Request), wasGranted(r, answer.Token)), true
	case r == nil:
	case answer.kind == "Granted":
		return during(c, fmt.Sprintf("%s holds %d", r.name, answer.Token), holds(r, answer.Token)), true
	case answer.kind == "Prolonged":
		return during(c, fmt.Sprintf("renew %d", r.token), holds(r, r.token)), true
	case answer.Code == "held" || answer.Code == "timed_out":
		s := during(c, "refuse "+r.name, isRefused(r))
		if r.waits {
			// The lock was unavailable when the request entered the queue.
			s.from = min(s.from, r.askedAt)
		}
		return s, !requests.mayBeInTheWay(r, s.from, s.to)
	}
	return step[lock]{}, false
}
