package tenuretest

// The rules of locking. All methods here need the mutex of the server.

import (
	"slices"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

type session struct {
	id       string
	ttl      wire.Seconds
	tickets  map[string]*ticket // by request ID, also those that have ended
	news     []wire.News
	newsRead int
	waiting  *run // its start that has not begun
	hasEnded bool
}

// A ticket is what one request holds or waits for.
type ticket struct {
	wire.Acquire
	session    *session
	token      uint64 // of all its locks; 0 while it waits
	ended      string // why it has ended
	isReleased bool   // by its client, which then needs no news
}

func (t *ticket) lock(name string) *wire.Lock {
	if i := slices.IndexFunc(t.Locks, func(lock wire.Lock) bool { return lock.Name == name }); i >= 0 {
		return &t.Locks[i]
	}
	return nil
}

func (t *ticket) isWaiting() bool { return t.token == 0 && t.ended == "" }

func (t *ticket) grant() wire.Grant {
	grant := wire.Grant{Lease: t.session.id + "/" + t.RequestID, Owner: t.Owner}
	for _, lock := range t.Locks {
		grant.Locks = append(grant.Locks, wire.GrantedLock{Name: lock.Name, Token: t.token})
	}
	return grant
}

func (s *Server) holders(name string) []*ticket {
	return slices.DeleteFunc(slices.Clone(s.tickets), func(t *ticket) bool { return t.token == 0 || t.lock(name) == nil })
}

func (s *Server) waiters(name string) []*ticket {
	return slices.DeleteFunc(slices.Clone(s.tickets), func(t *ticket) bool { return t.token > 0 || t.lock(name) == nil })
}

func (s *Server) enqueue(t *ticket) {
	t.session.tickets[t.RequestID] = t
	s.tickets = append(s.tickets, t)
	s.grantNext()
	if t.Wait == 0 {
		s.endWait(t)
	} else if t.token == 0 {
		time.AfterFunc(t.Wait.Duration(), func() { s.update(func() { s.endWait(t) }) })
	}
}

func (s *Server) endWait(t *ticket) {
	if t.isWaiting() {
		s.end(t, "timed_out")
		s.report(t.session, wire.News{Changed: []wire.Change{{Owner: t.Owner}}})
	}
}

func (s *Server) end(t *ticket, why string) {
	if t.ended == "" {
		t.ended = why
		s.tickets = slices.DeleteFunc(s.tickets, func(other *ticket) bool { return other == t })
		s.recordChange(t)
		s.grantNext()
	}
}

// grantNext serves each waiter that has room, and no earlier waiter for any of its locks.
func (s *Server) grantNext() {
	hasWaiter := map[string]bool{}
	isBlocked := func(lock wire.Lock) bool { return hasWaiter[lock.Name] || !s.hasRoom(lock) }
	for _, t := range s.tickets {
		if t.token == 0 && !slices.ContainsFunc(t.Locks, isBlocked) {
			s.grant(t)
		}
		for _, lock := range t.Locks {
			hasWaiter[lock.Name] = hasWaiter[lock.Name] || t.token == 0
		}
	}
}

func (s *Server) hasOtherSize(wanted wire.Lock) bool {
	return slices.ContainsFunc(s.tickets, func(t *ticket) bool {
		lock := t.lock(wanted.Name)
		return lock != nil && lock.Permits != wanted.Permits
	})
}

func (s *Server) hasRoom(wanted wire.Lock) bool {
	weight, isShared := max(wanted.Weight, 1), wanted.Mode == "shared"
	for _, holder := range s.holders(wanted.Name) {
		held := holder.lock(wanted.Name)
		weight += max(held.Weight, 1)
		isShared = isShared && held.Mode == "shared"
	}
	return (isShared || weight <= max(wanted.Permits, 1)) && !time.Now().Before(s.opensAt[wanted.Name])
}

func (s *Server) grant(t *ticket) {
	s.lastToken++
	t.token = s.lastToken
	if t.AtLeast > 0 {
		for _, lock := range t.Locks {
			s.opensAt[lock.Name] = time.Now().Add(t.AtLeast.Duration())
		}
		time.AfterFunc(t.AtLeast.Duration(), func() { s.update(s.grantNext) })
	}
	s.recordChange(t)
	s.report(t.session, wire.News{Granted: []wire.Grant{t.grant()}})
}

func (s *Server) report(to *session, news wire.News) {
	to.news = append(to.news, news)
	s.changed.Broadcast()
}

func (s *Server) recordChange(t *ticket) {
	for _, lock := range t.Locks {
		s.changes = append(s.changes, wire.Change{Name: lock.Name})
	}
}
