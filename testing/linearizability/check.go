package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// partitions splits a history by locks, rows and groups of Redis keys.
func partitions(calls []call) []partition {
	locks, rows, groups := map[string][]call{}, map[string][]call{}, map[string][]call{}
	var sessions []call
	var last int64
	for _, c := range calls {
		last = max(last, c.Ended)
		switch o := c.Operation; {
		case o.Lock != "":
			locks[o.Lock] = append(locks[o.Lock], c)
		case o.Key != "":
			rows[o.Key] = append(rows[o.Key], c)
		case o.Group != "":
			groups[o.Group] = append(groups[o.Group], c)
		case o.Session != "" || c.Answer.kind == "Opened":
			sessions = append(sessions, c)
		}
		for _, part := range c.updatesAsCalls() {
			locks[part.Operation.Lock] = append(locks[part.Operation.Lock], part)
		}
	}
	var result []partition
	for _, name := range slices.Sorted(maps.Keys(locks)) {
		result = append(result, lockPartition(name, locks[name], sessions, last))
	}
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		result = append(result, rowPartition("row-"+key, rows[key], last))
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		result = append(result, redisPartition("redis-"+name, groups[name]))
	}
	return slices.DeleteFunc(result, func(p partition) bool { return len(p.operations) == 0 })
}

// check returns a line for each partition that is not linearizable, and saves its picture in the directory. Without such
// a partition, it is an error if one was not decided in time.
func check(all []partition, events []event, directory string, timeout time.Duration) ([]string, error) {
	if len(all) == 0 {
		return nil, errors.New("the history has nothing to check")
	}
	var violations []string
	var undecided error
	for _, p := range all {
		switch result, info := porcupine.CheckOperationsVerbose(p.model, p.operations, timeout); result {
		case porcupine.Unknown:
			undecided = errors.Join(undecided, fmt.Errorf("%s was not decided within %v", p.name, timeout))
		case porcupine.Illegal:
			picture := url.PathEscape(p.name) + ".html"
			info.AddAnnotations(annotations(events))
			if err := porcupine.VisualizePath(p.model, info, filepath.Join(directory, picture)); err != nil {
				return nil, err
			}
			violations = append(violations, fmt.Sprintf("%s is not linearizable at %s; see %s", p.name, p.firstFailure(info), picture))
		}
	}
	if len(violations) > 0 {
		return violations, nil
	}
	return nil, undecided
}

// firstFailure describes the step that the longest possible order cannot include in time.
func (p partition) firstFailure(info porcupine.LinearizationInfo) string {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	rest := slices.Clone(p.operations)
	for _, index := range longest {
		rest[index].Return = never
	}
	first := slices.MinFunc(rest, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
	return fmt.Sprintf("%q (%v)", p.model.DescribeOperation(first.Input, nil), first.Metadata)
}

func annotations(events []event) []porcupine.Annotation {
	var result []porcupine.Annotation
	for _, e := range events {
		result = append(result, porcupine.Annotation{Tag: "cluster", Start: e.At, Description: string(e.Event)})
	}
	return result
}
