package main

import (
	"fmt"
	"slices"
)

// A row is a register with conditional writes (G8).
type row struct {
	revision int64
	value    rowValue
}

// By is the request that has written the value.
type rowValue struct {
	Count int64
	By    string
}

// The revisions of a row that does not exist, and of one that no client has seen.
const (
	absent int64 = 0
	unseen int64 = -1
)

// rowPartition turns the calls about one row into steps. The history ends at last.
func rowPartition(name string, calls []call, last int64) partition {
	steps := writeSteps(calls, last)
	for _, c := range calls {
		switch answer := c.Answer; {
		case c.hasUncheckedState:
		case answer.kind == "Found" || answer.Code == "not_found":
			found := row{answer.Revision, answer.Value}
			steps = append(steps, during(c, "read "+found.String(), func(r row) (row, bool) { return r, r == found }))
		case answer.kind == "Written":
			// A repetition gets the first response only until another client has written the row.
			written := row{answer.Revision, c.Operation.Value}
			steps = append(steps, during(c, "wrote "+written.String(), func(r row) (row, bool) { return r, r == written }))
		case slices.Contains([]string{"conflict", "exists", "absent"}, answer.Code):
			text := fmt.Sprintf("revision is not %d", c.Operation.Expects)
			steps = append(steps, during(c, text, func(r row) (row, bool) { return r, r.revision != c.Operation.Expects }))
		}
	}
	return newPartition(name, row{}, steps)
}

// writeSteps returns at most one step for all attempts of a write.
func writeSteps(calls []call, last int64) []step[row] {
	var steps []step[row]
	var unknown []call
	firstSeen, isBegun, isReplaced := firstResponses(calls), map[string]bool{}, map[int64]bool{}
	for _, c := range calls {
		o := c.Operation
		if o.kind != "Write" || c.isRejected() || isBegun[o.Request] {
			continue
		}
		isBegun[o.Request] = true
		if seen, exists := firstSeen[o.Request]; exists {
			isReplaced[o.Expects] = true
			written := row{seen.Answer.Revision, o.Value}
			text := fmt.Sprintf("replace %d with %v", o.Expects, written)
			steps = append(steps, step[row]{c.Sent, seen.Ended, text, seen, write(o.Expects, written)})
		} else {
			unknown = append(unknown, c)
		}
	}
	for _, c := range unknown {
		// Only one write can replace a revision. Each further one would double the search.
		if expects := c.Operation.Expects; !isReplaced[expects] {
			isReplaced[expects] = true
			steps = append(steps, step[row]{c.Sent, last, fmt.Sprintf("perhaps replace %d", expects), c, tryWrite(expects)})
		}
	}
	return steps
}

// firstResponses returns the first response that shows each write, by its request.
func firstResponses(calls []call) map[string]call {
	first := map[string]call{}
	for _, c := range calls {
		by := c.Answer.Value.By
		if c.Answer.kind == "Written" {
			by = c.Operation.Request
		}
		if known, exists := first[by]; by != "" && (!exists || c.Ended < known.Ended) {
			first[by] = c
		}
	}
	return first
}

func write(expects int64, written row) rule[row] {
	return func(r row) (row, bool) { return written, r.revision == expects && written.revision > expects }
}

// tryWrite has an unknown outcome. If it was never executed, Porcupine puts it after all other steps.
func tryWrite(expects int64) rule[row] {
	return func(r row) (row, bool) {
		if r.revision == expects {
			return row{revision: unseen}, true
		}
		return r, true
	}
}

func (r row) String() string {
	switch r.revision {
	case absent:
		return "no row"
	case unseen:
		return "an unseen revision"
	}
	return fmt.Sprintf("revision %d by %s", r.revision, r.value.By)
}
