package wire

import "time"

// Timing is the request for a plan.
type Timing struct {
	Every    Seconds `json:"every,omitempty"`
	Schedule string  `json:"schedule,omitempty"`
	TimeZone string  `json:"time_zone,omitempty"`
}

type Plan struct {
	TTL           Seconds  `json:"ttl"`
	NeedsTimeZone bool     `json:"needs_time_zone"`
	Warning       string   `json:"warning"`
	Hold          *Seconds `json:"hold"` // can be 0
}

func (r *Plan) IsComplete() bool { return r.TTL > 0 }

type Start struct {
	Timing
	Session      string   `json:"session"`
	RequestID    string   `json:"request_id"`
	Owner        string   `json:"owner"`
	Host         string   `json:"host,omitempty"`
	Note         string   `json:"note"`
	Under        string   `json:"under,omitempty"`
	Retries      int      `json:"retries,omitempty"`
	HungAfter    Seconds  `json:"hung_after,omitempty"`
	Rerun        bool     `json:"rerun,omitempty"`
	Continuation string   `json:"continuation,omitempty"`
	Hold         Seconds  `json:"hold,omitempty"`
	Wait         *Seconds `json:"wait,omitempty"`
	OverdueAfter Seconds  `json:"overdue_after,omitempty"`
	UTCOffsets   []int    `json:"utc_offsets,omitempty"`
}

type Started struct {
	Started      *bool     `json:"started"`
	Grant        *Grant    `json:"grant"`
	ScheduledAt  time.Time `json:"scheduled_at"`
	Message      string    `json:"message"`
	Holders      []Holder  `json:"holders"`
	Warning      string    `json:"warning"`
	RetryAfter   Seconds   `json:"retry_after"`
	Continuation string    `json:"continuation"` // present if the client must start again
}

func (r *Started) IsComplete() bool {
	return r.Started != nil && (!*r.Started || r.Grant != nil && r.Grant.IsComplete())
}

type RunEnd struct {
	Outcome string `json:"outcome"`
	Detail  string `json:"detail,omitempty"`
}

type Finish struct {
	RunEnd
	Session   string `json:"session"`
	RequestID string `json:"request_id"`
}

type Finished struct {
	Recorded *bool `json:"recorded"`
}

func (r *Finished) IsComplete() bool { return r.Recorded != nil }
