package main

import "encoding/json"

// databaseLimits are those of testing/torture/src/history.rs. A history has them if its servers share a database.
type databaseLimits struct {
	HasStaleReads bool `json:"has_stale_reads"`
}

// findDatabase returns nil for a history of the built-in storage.
func findDatabase(events []event) *databaseLimits {
	for _, e := range events {
		var tagged struct{ Database *databaseLimits }
		if json.Unmarshal(e.Event, &tagged) == nil && tagged.Database != nil {
			return tagged.Database
		}
	}
	return nil
}

// weaken marks the calls that prove less over this database than with the built-in storage. The calls about each
// lock, row and session keep their order.
func (limits databaseLimits) weaken(calls []call) []call {
	byLock := map[string][]call{}
	for _, c := range calls {
		kind := c.Operation.kind
		isStaleRead := limits.HasStaleReads && (kind == "Inspect" || kind == "Read")
		// The model does not know for how long the waiters of an ended session stay in the way.
		isRefusal := c.Answer.Code == "held" || c.Answer.Code == "timed_out"
		c.hasUncheckedState = isStaleRead || isRefusal
		c.endsOnlySession = kind == "EndSession" || c.Answer.Code == "session_ended"
		byLock[c.Operation.Lock] = append(byLock[c.Operation.Lock], c)
	}
	var weakened []call
	for _, ofLock := range byLock {
		weakened = append(weakened, renameForgotten(ofLock)...)
	}
	return weakened
}
