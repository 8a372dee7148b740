// Package wire has the JSON bodies of the HTTP API, as far as the client uses them.
package wire

import "time"

// ProblemTypePrefix begins the type of each error of Tenure, and tells it from that of a proxy.
const ProblemTypePrefix = "urn:tenure:"

// A Response is the body of a success.
type Response interface {
	// IsComplete is false for the JSON of another service, which lacks the fields that Tenure always sends.
	IsComplete() bool
}

// Seconds is a duration.
type Seconds float64

// SecondsOf rounds up to milliseconds.
func SecondsOf(d time.Duration) Seconds {
	return Seconds((d + time.Millisecond - 1).Milliseconds()) / 1000
}

func (s Seconds) Duration() time.Duration { return time.Duration(float64(s) * float64(time.Second)) }

// Problem is the body of an error.
type Problem struct {
	Type       string   `json:"type"`
	Status     int      `json:"status"`
	Code       string   `json:"code"`
	Title      string   `json:"title"`
	Detail     string   `json:"detail"`
	Reason     string   `json:"reason"`
	By         string   `json:"by"`
	Why        string   `json:"why"`
	Ended      string   `json:"ended"`
	Limit      string   `json:"limit"`
	RetryAfter Seconds  `json:"retry_after"`
	Holders    []Holder `json:"holders"`
	Cycle      []Holder `json:"cycle"`
}

// Holder is also a member of a cycle.
type Holder struct {
	Name     string `json:"name"`
	Token    uint64 `json:"token"`
	Owner    string `json:"owner"`
	Session  string `json:"session"`
	Note     string `json:"note"`
	WaitsFor string `json:"waits_for"`
}

type OpenSession struct {
	TTL  Seconds `json:"ttl"`
	Note string  `json:"note"`
}

type SessionOpened struct {
	ID       string  `json:"id"`
	Session  string  `json:"session"`
	ValidFor Seconds `json:"valid_for"`
	Cursor   string  `json:"cursor"`
}

func (r *SessionOpened) IsComplete() bool { return r.ID != "" && r.Session != "" && r.ValidFor > 0 }

// InSession is the request for a keep-alive, and for the end of a session.
type InSession struct {
	Session string `json:"session"`
}

type KeptAlive struct {
	ValidFor  Seconds `json:"valid_for"`
	ExpiresIn Seconds `json:"expires_in"`
	Compare   bool    `json:"compare"`
	Notices
}

func (r *KeptAlive) IsComplete() bool { return r.ValidFor > 0 }

type SessionEnded struct {
	Released *int `json:"released"`
}

func (r *SessionEnded) IsComplete() bool { return r.Released != nil }

type Notices struct {
	Lost     []Notice `json:"lost"`
	Recalled []Notice `json:"recalled"`
}

// Notice is a loss or a recall.
type Notice struct {
	GrantedLock
	Reason string  `json:"reason"`
	By     string  `json:"by"`
	Why    string  `json:"why"`
	Within Seconds `json:"within"`
}

type Acquire struct {
	RequestID string  `json:"request_id"`
	Owner     string  `json:"owner"`
	Locks     []Lock  `json:"locks"`
	Note      string  `json:"note"`
	Wait      Seconds `json:"wait"`
	Under     string  `json:"under,omitempty"`
	AtLeast   Seconds `json:"at_least,omitempty"`
	LockDelay Seconds `json:"lock_delay,omitempty"`
}

type Lock struct {
	Name    string `json:"name"`
	Mode    string `json:"mode,omitempty"`
	Permits int    `json:"permits,omitempty"`
	Weight  int    `json:"weight,omitempty"`
}

type Batch[T Acquire | Release] struct {
	Session  string `json:"session"`
	Requests []T    `json:"requests"`
}

type BatchResults struct {
	Results []Result `json:"results"`
	// Expected is the number of requests.
	Expected     int  `json:"-"`
	IsOfReleases bool `json:"-"`
}

func (r *BatchResults) IsComplete() bool {
	for _, result := range r.Results {
		if !result.isComplete(r.IsOfReleases) {
			return false
		}
	}
	return len(r.Results) == r.Expected
}

type Result struct {
	Grant   *Grant    `json:"grant"`
	Release *Released `json:"release"`
	Error   *Problem  `json:"error"`
}

func (r Result) isComplete(isOfRelease bool) bool {
	if r.Error != nil {
		return r.Error.Code != ""
	}
	if isOfRelease {
		return r.Release != nil && r.Release.IsComplete()
	}
	return r.Grant != nil && r.Grant.IsComplete()
}

// Grant has either one name and token, or Locks.
type Grant struct {
	GrantedLock
	Locks []GrantedLock `json:"locks"`
	Lease string        `json:"lease"`
	Owner string        `json:"owner"`
}

func (r *Grant) IsComplete() bool { return r.Lease != "" && r.AllLocks()[0].Token > 0 }

// AllLocks returns the locks of either form.
func (r *Grant) AllLocks() []GrantedLock {
	if len(r.Locks) > 0 {
		return r.Locks
	}
	return []GrantedLock{r.GrantedLock}
}

type GrantedLock struct {
	Name  string `json:"name"`
	Token uint64 `json:"token"`
}

type Wait struct {
	Session string  `json:"session"`
	After   string  `json:"after"`
	Hold    Seconds `json:"hold"`
}

// News is the response to a Wait.
type News struct {
	Cursor  string   `json:"cursor"`
	Granted []Grant  `json:"granted"`
	Changed []Change `json:"changed"`
	Resync  *bool    `json:"resync"`
	Notices
}

func (r *News) IsComplete() bool { return r.Cursor != "" && r.Resync != nil }

// Release has a lease and perhaps a name, or the other fields to cancel a request.
type Release struct {
	Name      string   `json:"name,omitempty"`
	Lease     string   `json:"lease,omitempty"`
	Session   string   `json:"session,omitempty"`
	RequestID string   `json:"request_id,omitempty"`
	Names     []string `json:"names,omitempty"`
}

type Released struct {
	Released *bool `json:"released"`
}

func (r *Released) IsComplete() bool { return r.Released != nil }

type Renew struct {
	Name  string `json:"name,omitempty"`
	Lease string `json:"lease"`
	Note  string `json:"note"`
}

type LockView struct {
	Holders []Holder `json:"holders"`
	Cursor  string   `json:"cursor"`
}

func (r *LockView) IsComplete() bool { return r.Holders != nil && r.Cursor != "" }

type Changes struct {
	Changes []Change `json:"changes"`
	Cursor  string   `json:"cursor"`
	Resync  bool     `json:"resync"`
}

func (r *Changes) IsComplete() bool { return r.Changes != nil && r.Cursor != "" }

type Change struct {
	Name   string `json:"name"`
	Owner  string `json:"owner"`
	Action string `json:"action"`
}
