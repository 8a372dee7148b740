package tenuretest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

const hold = 5 * time.Second

// transport passes the requests of a client to the server.
type transport struct{ server *Server }

// body has the fields of all requests.
type body struct {
	wire.Release
	TTL      wire.Seconds `json:"ttl"`
	Requests []entry      `json:"requests"`
	After    int          `json:"after,string"`
	Every    wire.Seconds `json:"every"`
	Wait     wire.Seconds `json:"wait"`
	Owner    string       `json:"owner"`
	Note     string       `json:"note"`
	Retries  int          `json:"retries"`
	Rerun    bool         `json:"rerun"`
	Outcome  string       `json:"outcome"`
}

// An entry is an acquire or a release in a shared request.
type entry struct {
	wire.Acquire
	Lease string `json:"lease"`
}

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	var fields body
	if request.Body != nil {
		defer request.Body.Close()
		if err := json.NewDecoder(request.Body).Decode(&fields); err != nil {
			return nil, err
		}
	}
	var response any
	t.server.update(func() { response = t.server.respond(request, fields) })
	content, err := json.Marshal(response)
	if err != nil {
		return nil, err
	}
	status := http.StatusOK
	if problem, ok := response.(*wire.Problem); ok {
		status = problem.Status
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(bytes.NewReader(content))}, nil
}

func (s *Server) respond(request *http.Request, fields body) any {
	if s.isDown {
		return newProblem(http.StatusServiceUnavailable, "unavailable")
	}
	if name, isLock := strings.CutPrefix(request.URL.Path, "/v1/locks/"); isLock {
		return wire.LockView{Holders: s.describeHolders(name), Cursor: strconv.Itoa(len(s.changes))}
	}
	switch verb := path.Base(request.URL.Path); verb {
	case "sessions":
		id := fmt.Sprint("s-", len(s.sessions)+1)
		s.sessions[id] = &session{id: id, ttl: fields.TTL, tickets: map[string]*ticket{}}
		return wire.SessionOpened{ID: id, Session: id, ValidFor: fields.TTL, Cursor: "0"}
	case "plan":
		seconds := wire.SecondsOf(hold)
		return wire.Plan{TTL: runTTL, Hold: &seconds}
	case "changes":
		after, _ := strconv.Atoi(request.URL.Query().Get("after")) // The cursor is one of this server.
		s.await(request.Context(), hold, func() bool { return len(s.changes) > after })
		changes := append([]wire.Change{}, s.changes[after:]...)
		return wire.Changes{Changes: changes, Cursor: strconv.Itoa(len(s.changes))}
	default:
		return s.respondInSession(request, verb, fields)
	}
}

func (s *Server) respondInSession(request *http.Request, verb string, fields body) any {
	if fields.Lease != "" {
		fields.Session, fields.RequestID, _ = strings.Cut(fields.Lease, "/")
	}
	session := s.sessions[fields.Session]
	if session.hasEnded {
		return newProblem(http.StatusGone, "session_ended")
	}
	job := strings.TrimSuffix(strings.TrimPrefix(request.URL.Path, "/v1/jobs/"), "/"+verb)
	switch verb {
	case "start":
		return s.start(request.Context(), session, job, fields)
	case "finish":
		return s.finish(session, job, fields)
	case "keepalive", "renew":
		return wire.KeptAlive{ValidFor: session.ttl}
	case "acquire":
		var response wire.BatchResults
		for _, request := range fields.Requests {
			response.Results = append(response.Results, s.acquire(session, request.Acquire))
		}
		return response
	case "wait":
		return s.awaitNews(request.Context(), session, fields.After)
	case "release":
		if fields.Requests != nil {
			return s.releaseEach(session, fields.Requests)
		}
		result := s.release(session, fields.RequestID)
		if result.Error != nil {
			return result.Error
		}
		return result.Release
	case "end":
		session.hasEnded = true
		for _, t := range session.tickets {
			s.end(t, "session_ended")
		}
		return wire.SessionEnded{Released: new(int)}
	default:
		return newProblem(http.StatusNotFound, "not_found")
	}
}

func (s *Server) acquire(session *session, request wire.Acquire) wire.Result {
	if session.tickets[request.RequestID] == nil {
		if slices.ContainsFunc(request.Locks, s.hasOtherSize) {
			return wire.Result{Error: newProblem(http.StatusConflict, "capacity_mismatch")}
		}
		s.enqueue(&ticket{Acquire: request, session: session})
	}
	t, code := session.tickets[request.RequestID], "waiting"
	switch {
	case t.ended == "timed_out" && t.Wait == 0:
		code = "held"
	case t.ended != "":
		code = "request_finished"
	case t.token > 0:
		grant := t.grant()
		return wire.Result{Grant: &grant}
	}
	problem := newProblem(http.StatusConflict, code)
	problem.Ended = t.ended
	for _, lock := range t.Locks {
		problem.Holders = append(problem.Holders, s.describeHolders(lock.Name)...)
	}
	return wire.Result{Error: problem}
}

func (s *Server) releaseEach(session *session, requests []entry) (response wire.BatchResults) {
	for _, request := range requests {
		_, id, _ := strings.Cut(request.Lease, "/")
		response.Results = append(response.Results, s.release(session, cmp.Or(id, request.RequestID)))
	}
	return response
}

func (s *Server) release(session *session, id string) wire.Result {
	if session.tickets[id] == nil { // The cancellation has overtaken its request.
		session.tickets[id] = &ticket{}
	}
	session.tickets[id].isReleased = true
	s.end(session.tickets[id], "released")
	if session.tickets[id].ended == "broken" {
		problem := newProblem(http.StatusGone, "lost")
		problem.Reason = "broken"
		return wire.Result{Error: problem}
	}
	return wire.Result{Release: &wire.Released{Released: new(bool)}}
}

// awaitNews returns one entry at a time. The next request shows that the client has applied it.
func (s *Server) awaitNews(ctx context.Context, session *session, after int) any {
	session.newsRead = max(session.newsRead, after)
	s.changed.Broadcast()
	s.await(ctx, hold, func() bool { return len(session.news) > after || s.isDown })
	if s.isDown {
		return newProblem(http.StatusServiceUnavailable, "unavailable")
	}
	var news wire.News
	if len(session.news) > after {
		news = session.news[after]
		after++
	}
	news.Cursor, news.Resync = strconv.Itoa(after), new(bool)
	return news
}

func (s *Server) describeHolders(name string) []wire.Holder {
	holders := []wire.Holder{}
	for _, t := range s.holders(name) {
		holders = append(holders, wire.Holder{Token: t.token, Session: t.session.id, Note: t.Note})
	}
	return holders
}

func newProblem(status int, code string) *wire.Problem {
	return &wire.Problem{Type: wire.ProblemTypePrefix + code, Status: status, Code: code, Title: http.StatusText(status)}
}
