package main

import (
	"fmt"
	"slices"
)

// Over a database, a lock remembers only this many ended requests. A late copy of an earlier one is a new request (G6).
const rememberedRequests = 16

// A sighting is a response that shows a request as a holder.
type sighting struct {
	holder
	call call
}

// renameForgotten gives a name of its own to each grant that a request can have got after its lock had forgotten it. It
// takes the calls about one lock, in the order in which they were sent.
func renameForgotten(calls []call) []call {
	requests := collectRequests(calls, nil)
	firstTokens := map[string]int64{}
	seen := map[holder]bool{}
	for _, s := range sightings(calls) {
		r := requests.byName[s.Request]
		if r == nil || seen[s.holder] {
			continue
		}
		seen[s.holder] = true
		isLate := firstTokens[r.name] != 0 || r.endSeen != nil && r.endSeen.Ended < s.call.Sent
		if isLate && othersBetween(calls, r, s.call.Ended) >= rememberedRequests {
			calls = rename(calls, s.holder)
		} else {
			firstTokens[r.name] = s.Token
		}
	}
	return calls
}

func sightings(calls []call) (all []sighting) {
	for _, c := range calls {
		if c.Answer.kind == "Granted" {
			all = append(all, sighting{holder{c.Operation.Request, c.Answer.Token}, c})
		}
		for _, h := range c.Answer.Holders {
			all = append(all, sighting{h, c})
		}
	}
	return all
}

// othersBetween counts the other requests that have a call between the first attempt of a request and a later time.
func othersBetween(calls []call, r *request, until int64) int {
	others := map[string]bool{}
	for _, c := range calls {
		if name := c.Operation.Request; name != "" && name != r.name && c.Ended >= r.askedAt && c.Sent <= until {
			others[name] = true
		}
	}
	return len(others)
}

// rename moves a grant to a new request. Each attempt without a response can have been its cause.
func rename(calls []call, grant holder) (renamed []call) {
	name := fmt.Sprintf("%s again as %d", grant.Request, grant.Token)
	for _, c := range calls {
		isAttempt := c.Operation.kind == "Acquire" && c.Operation.Request == grant.Request
		if isAttempt && c.isUnknown() {
			renamed = append(renamed, c)
		}
		if isAttempt && (c.isUnknown() || c.Answer.Token == grant.Token) {
			c.Operation.Request = name
		}
		if index := slices.Index(c.Answer.Holders, grant); index >= 0 {
			c.Answer.Holders = slices.Clone(c.Answer.Holders)
			c.Answer.Holders[index].Request = name
		}
		renamed = append(renamed, c)
	}
	return renamed
}
