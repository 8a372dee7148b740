package tenuretest

import (
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// runTTL is the shortest that a real server plans.
const runTTL wire.Seconds = 15

// A run is a start that was not skipped.
type run struct {
	*ticket
	outcome          string // empty until it is reported
	isRerun, isRetry bool
	isPeriodOver     bool
	dueAt            time.Time // of the next run; zero with a schedule
}

// EndPeriod makes a job due. The server reads no cron expression, so only this ends a period of
// [tenure.WithSchedule].
func (s *Server) EndPeriod(name string) {
	s.update(func() {
		for _, r := range s.runs[name] {
			r.isPeriodOver = true
		}
	})
}

// Outcomes returns those of the runs of a job, oldest first: "running", "finished", "failed", "stopped" or "lost".
func (s *Server) Outcomes(name string) (outcomes []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runs[name] {
		outcomes = append(outcomes, r.state())
	}
	return outcomes
}

func (r *run) state() string {
	switch {
	case r.outcome != "":
		return r.outcome
	case r.ended == "":
		return "running"
	case r.ended == "broken":
		return "stopped"
	default:
		return "lost"
	}
}

func (s *Server) start(session *session, name string, fields body) wire.Started {
	if r := nextRun(s.runs[name], fields, time.Now()); r != nil && session.tickets[fields.RequestID] == nil {
		locks := []wire.Lock{{Name: name}}
		request := wire.Acquire{RequestID: fields.RequestID, Owner: fields.Owner, Note: fields.Note, Locks: locks}
		r.ticket = &ticket{Acquire: request, session: session}
		s.enqueue(r.ticket)
		if r.token > 0 {
			s.runs[name] = append(s.runs[name], r)
		}
	}
	t := session.tickets[fields.RequestID]
	hasStarted := t != nil && t.ended == ""
	if !hasStarted {
		return wire.Started{Started: &hasStarted, Message: name + " is not due, or held", Holders: s.describeHolders(name)}
	}
	grant := t.grant()
	return wire.Started{Started: &hasStarted, Grant: &grant}
}

// nextRun returns the run that a start begins if the lock is free, or nil.
func nextRun(runs []*run, start body, now time.Time) *run {
	isDue, retries := true, 0
	for _, r := range runs {
		if r.isRetry {
			retries++
		} else if !r.isRerun {
			isDue, retries = r.isPeriodOver || !r.dueAt.IsZero() && !now.Before(r.dueAt), 0
		}
	}
	switch {
	case isDue && start.Every == 0:
		return &run{}
	case start.Rerun:
		return &run{isRerun: true}
	case isDue:
		return &run{dueAt: now.Add(start.Every.Duration() / 10 * 9)}
	}
	last := runs[len(runs)-1]
	if retries < start.Retries && last.outcome != "finished" && last.ended != "broken" && !last.isRerun {
		return &run{isRetry: true}
	}
	return nil
}

func (s *Server) finish(session *session, name string, fields body) wire.Finished {
	isRecorded := fields.Outcome == "not_begun"
	for _, r := range s.runs[name] {
		if r.ticket == session.tickets[fields.RequestID] {
			if r.ended == "" {
				r.outcome = fields.Outcome
			}
			isRecorded = r.outcome == fields.Outcome
		}
	}
	s.runs[name] = slices.DeleteFunc(s.runs[name], func(r *run) bool { return r.outcome == "not_begun" })
	s.release(session, fields.RequestID)
	return wire.Finished{Recorded: &isRecorded}
}
