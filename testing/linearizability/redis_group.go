package main

import (
	"fmt"
	"maps"
	"slices"
)

// A redisGroup is the state of Redis keys that commands use together.
//
// The operation "Redis" has the Commands of one call, which are several in a transaction. A key can outlast the TTL that
// it sets by its Grace. The answer "Replied" has their Replies, and for TENURE.TOKEN also a Token.
//
// Only calls with a reply are steps. Expiries and calls without a reply would each double Porcupine's search, so the state
// has all that they can have done to each key.
type redisGroup [groupSize]candidates

func redisPartition(name string, calls []call) partition {
	var initial redisGroup
	var late [groupSize][]lateCall
	for key := range groupSize {
		initial[key], late[key] = candidates{redisKey{}: {0}}, lateCalls(calls, key)
	}
	var steps []step[*redisGroup]
	for _, c := range calls {
		if c.Answer.kind == "Replied" {
			text := fmt.Sprintf("%v: %q", c.Operation.Commands, c.Answer.Replies)
			steps = append(steps, during(c, text, func(g *redisGroup) (*redisGroup, bool) { return g.after(c, late) }))
		}
	}
	p := newPartition(name, &initial, steps)
	p.model.Equal = func(a, b any) bool {
		isSame := func(a, b candidates) bool { return maps.EqualFunc(a, b, slices.Equal) }
		return slices.EqualFunc(a.(*redisGroup)[:], b.(*redisGroup)[:], isSame)
	}
	return p
}

// after keeps the candidates with which Redis gives the replies of the call, and applies its writes to them.
func (g *redisGroup) after(c call, late [groupSize][]lateCall) (*redisGroup, bool) {
	var before redisGroup
	var choices [groupSize][]string
	after := *g
	for key := range groupSize {
		choices[key] = []string{missing}
		if slices.ContainsFunc(c.Operation.Commands, func(r redisCommand) bool { return slices.Contains(r.Keys, key) }) {
			before[key], after[key] = g[key].until(c, late[key]), candidates{}
			choices[key] = before[key].values()
		}
	}
	for _, values := range combinations(choices) {
		if e := execute(c.Operation.Commands, values); slices.Equal(e.replies, c.Answer.Replies) {
			after.addResults(before, values, e, c)
		}
	}
	return &after, !slices.ContainsFunc(after[:], func(known candidates) bool { return len(known) == 0 })
}

// addResults adds what an execution makes of the candidates that have these values.
func (g *redisGroup) addResults(before redisGroup, values [groupSize]string, e execution, c call) {
	for key, known := range before {
		for k, sets := range known {
			isPossible := k.value == values[key]
			if isPossible && c.Answer.Token != 0 {
				k, isPossible = k.withToken(c.Answer.Token)
			}
			if !isPossible {
				continue
			}
			if e.isWritten[key] {
				k = k.after(redisWrite{e.values[key], e.ttls[key]}, c.Sent, c.Ended+c.Operation.Grace)
			}
			for _, used := range sets {
				g[key].add(k, used)
			}
		}
	}
}

// lateCalls returns the calls without a reply that write to the key, with any values that the other keys can have.
func lateCalls(calls []call, key int) (late []lateCall) {
	values := map[string]bool{missing: true}
	for _, c := range calls {
		for _, command := range c.Operation.Commands {
			values[command.Value] = true
		}
	}
	var choices [groupSize][]string
	for index := range choices {
		choices[index] = slices.Sorted(maps.Keys(values))
	}
	for _, c := range calls {
		if !c.isUnknown() {
			continue
		}
		writes := map[string][]redisWrite{}
		for _, found := range combinations(choices) {
			e := execute(c.Operation.Commands, found)
			if w := (redisWrite{e.values[key], e.ttls[key]}); e.isWritten[key] && !slices.Contains(writes[found[key]], w) {
				writes[found[key]] = append(writes[found[key]], w)
			}
		}
		if len(writes) > 0 {
			late = append(late, lateCall{c, writes})
		}
	}
	return late
}

func combinations(choices [groupSize][]string) [][groupSize]string {
	all := [][groupSize]string{{}}
	for key, values := range choices {
		var longer [][groupSize]string
		for _, combination := range all {
			for _, value := range values {
				combination[key] = value
				longer = append(longer, combination)
			}
		}
		all = longer
	}
	return all
}

func (g *redisGroup) String() string {
	var values [][]string
	for _, known := range g {
		values = append(values, known.values())
	}
	return fmt.Sprintf("%q", values)
}
