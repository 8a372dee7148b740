package wire

// Comparison lists all open requests of a session with From <= number < Below, and perhaps others.
type Comparison struct {
	Session     string        `json:"session"`
	Requests    []OpenRequest `json:"requests,omitempty"`
	From        uint64        `json:"from,omitempty"`
	Below       uint64        `json:"below,omitempty"`
	Differences []Difference  `json:"differences,omitempty"`
}

type OpenRequest struct {
	Number uint64        `json:"number"`
	Holds  []GrantedLock `json:"holds,omitempty"`
	Waits  []string      `json:"waits,omitempty"`
}

type Compared struct {
	Differences []Difference `json:"differences"`
	Lost        []uint64     `json:"lost"`
	Released    []uint64     `json:"released"`
	Repeat      []uint64     `json:"repeat"`
}

func (r *Compared) IsComplete() bool {
	return r.Differences != nil && r.Lost != nil && r.Released != nil && r.Repeat != nil
}

type Difference struct {
	Number uint64 `json:"number"`
	State  string `json:"state"`
}
