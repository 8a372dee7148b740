package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

// A state is that of one lock or row.
type state interface {
	comparable
	fmt.Stringer
}

// A rule returns the state after a step, and whether the step is possible.
type rule[S state] func(S) (S, bool)

// A step takes effect at one instant between two times. Porcupine searches for these instants.
type step[S state] struct {
	from, to int64
	text     string
	// The call that shows that the step has happened.
	evidence call
	rule     rule[S]
}

// A partition is the history of one lock or row, which is independent of all others.
type partition struct {
	name       string
	model      porcupine.Model
	operations []porcupine.Operation
}

// during returns a step that takes effect within one call.
func during[S state](c call, text string, r rule[S]) step[S] {
	return step[S]{c.Sent, c.Ended, text, c, r}
}

func newPartition[S state](name string, initial S, steps []step[S]) partition {
	model := porcupine.Model{
		Init: func() any { return initial },
		Step: func(before, input, _ any) (bool, any) {
			after, isPossible := input.(*step[S]).rule(before.(S))
			return isPossible, after
		},
		DescribeOperation: func(input, _ any) string { return input.(*step[S]).text },
	}
	return partition{name, model, operations(steps)}
}

// operations puts each step in the first free line of the picture, because the steps of one client can overlap.
func operations[S state](steps []step[S]) []porcupine.Operation {
	slices.SortStableFunc(steps, func(a, b step[S]) int { return cmp.Compare(a.from, b.from) })
	var result []porcupine.Operation
	var busyUntil []int64
	for _, s := range steps {
		line := slices.IndexFunc(busyUntil, func(until int64) bool { return until < s.from })
		if line < 0 {
			line, busyUntil = len(busyUntil), append(busyUntil, 0)
		}
		// No instant is left if the evidence is older than any possible cause. The step then comes too late, and the step
		// of its evidence fails.
		busyUntil[line] = max(s.from, s.to)
		result = append(result, porcupine.Operation{
			ClientId: line, Input: &s, Call: s.from, Return: busyUntil[line], Metadata: s.evidence,
		})
	}
	return result
}
