package tenuretest

import (
	"context"
	"net/http"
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
	scheduledAt      time.Time // zero with an interval
}

// EndPeriod makes a job due. The server reads no cron expression, so only this ends a period of
// [tenure.WithSchedule], and [tenure.Grant.ScheduledAt] is the second of the start that begins a period.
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

func (s *Server) start(ctx context.Context, session *session, name string, fields body) any {
	if r := session.waiting; r != nil {
		s.await(ctx, hold, func() bool { return !r.isWaiting() || s.isDown })
		if s.isDown || ctx.Err() != nil {
			return newProblem(http.StatusServiceUnavailable, "unavailable")
		}
	} else if session.tickets[fields.RequestID] == nil {
		session.waiting = s.enqueueRun(session, name, fields)
	}
	response := wire.Started{Started: new(bool), Message: name + " is running, or not yet due", Holders: s.describeHolders(name)}
	switch r := session.waiting; {
	case r == nil:
		response.Warning = s.describeFailure(name)
	case r.isWaiting():
		response.Continuation = r.RequestID
		return response
	case r.ended == "":
		session.tickets[fields.RequestID] = r.ticket
		s.runs[name] = append(s.runs[name], r)
	case r.Wait > 0:
		response.Warning = name + " is skipped: its lock was held until the end of the wait"
	}
	session.waiting = nil
	for _, r := range s.runs[name] {
		if r.ticket == session.tickets[fields.RequestID] && r.ended == "" {
			hasStarted, grant := true, r.grant()
			return wire.Started{Started: &hasStarted, Grant: &grant, ScheduledAt: r.scheduledAt}
		}
	}
	return response
}

// enqueueRun requests the lock for a start, or returns nil if no run is due.
func (s *Server) enqueueRun(session *session, name string, fields body) *run {
	r := nextRun(s.runs[name], fields, time.Now())
	if r == nil {
		return nil
	}
	locks := []wire.Lock{{Name: name}}
	request := wire.Acquire{RequestID: fields.RequestID, Owner: fields.Owner, Note: fields.Note, Locks: locks}
	isOtherStart := func(t *ticket) bool { return t.session.waiting != nil && t.lock(name) != nil }
	if fields.Every == 0 && !r.isRerun && !r.isRetry && !slices.ContainsFunc(s.tickets, isOtherStart) {
		request.Wait = fields.Wait
	}
	r.ticket = &ticket{Acquire: request, session: session}
	s.enqueue(r.ticket)
	return r
}

// describeFailure returns the warning of a skip, or "".
func (s *Server) describeFailure(name string) string {
	if runs := s.runs[name]; len(runs) > 0 {
		if state := runs[len(runs)-1].state(); state != "finished" && state != "running" {
			return name + " is skipped, and the outcome of its last run is: " + state
		}
	}
	return ""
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
	var scheduledAt time.Time
	if !isDue && start.Every == 0 {
		scheduledAt = runs[len(runs)-1].scheduledAt
	}
	switch {
	case isDue && start.Every == 0:
		return &run{scheduledAt: now.UTC().Truncate(time.Second)}
	case start.Rerun:
		return &run{isRerun: true, scheduledAt: scheduledAt}
	case isDue:
		return &run{dueAt: now.Add(start.Every.Duration() / 10 * 9)}
	}
	last := runs[len(runs)-1]
	if retries < start.Retries && last.outcome != "finished" && last.ended != "broken" && !last.isRerun {
		return &run{isRetry: true, scheduledAt: scheduledAt}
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
