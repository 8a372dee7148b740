package tenure

import (
	"maps"
	"time"

	"tenure.invalid/tenure/internal/wire"
)

// earlyNoticeAgeMax is far more than the time limit of a response with a grant.
const earlyNoticeAgeMax = time.Minute

// waitDelayMax is how long after its hold the session's wait has until the client sends another.
const waitDelayMax = time.Second

// An earlyNotice is about a grant that the client does not know, because it may still be on its way.
type earlyNotice struct {
	isLost bool
	recall *RecallError
	at     time.Time
}

func (s *session) isIdleLocked() bool { return len(s.requests) == 0 && s.grantCount == 0 }

// startNewsLocked follows each new request or grant.
func (s *session) startNewsLocked() {
	if !s.isFollowingNews {
		s.isFollowingNews = true
		go s.followNews(s.cursor)
	}
}

// nextCursor returns "" if the session needs no further wait.
func (s *session) nextCursor() string {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if s.ctx.Err() != nil || s.isIdleLocked() {
		s.isFollowingNews = false
		return ""
	}
	return s.cursor
}

// followNews runs the one long poll of the session, until that is idle after a response. It reports grants, losses and
// recalls, and keeps the waiters present.
func (s *session) followNews(cursor string) {
	for failures := 0; cursor != ""; cursor = s.nextCursor() {
		if err := s.poll(cursor); err == nil {
			failures = 0
		} else {
			s.handleWaitError(err)
			backOff(s.ctx, failures, err)
			failures++
		}
	}
}

// poll applies the news of one wait. It also returns nil if that is late. The wait then goes on, because its server may
// only be slow.
func (s *session) poll(cursor string) error {
	ended := make(chan error, 1)
	go func() {
		var news wire.News
		body := wire.Wait{Session: s.secret, After: cursor, Hold: wire.SecondsOf(holdMax)}
		err := s.client.transport.send(s.ctx, call{kind: heldCall, path: s.path + "/wait", body: body}, &news)
		if err == nil {
			s.applyNews(&news)
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return err
	case <-time.After(holdMax + waitDelayMax):
		return nil
	}
}

func (s *session) handleWaitError(err error) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	switch {
	case codeOf(err) == "session_ended":
		s.endLocked(err)
	case isServerTooOld(err):
		for _, r := range s.requests {
			r.acquisition.failLocked(err)
		}
	case isOverload(err):
		s.resendAllLocked() // Only their own requests can bring the waiters their grants.
	case isTemporary(err):
	case s.client.transport.mayGetNewKey(err):
		s.client.transport.recordOutage(err)
	default:
		s.resendAllLocked() // Each waiter gets its own rejection, such as that of a revoked key.
	}
}

func (s *session) applyNews(news *wire.News) {
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	s.cursor = news.Cursor
	s.applyNoticesLocked(news.Notices)
	for _, grant := range news.Granted {
		if r := s.requests[grant.Owner]; r != nil {
			r.settleLocked(result{grant: &grant})
		}
	}
	for _, change := range news.Changed {
		if r := s.requests[change.Owner]; r != nil {
			r.acquisition.submitLocked()
		}
	}
	if *news.Resync {
		s.resendAllLocked()
	}
}

func (s *session) resendAllLocked() {
	for _, r := range s.requests {
		r.acquisition.submitLocked()
	}
}

func (s *session) applyNoticesLocked(notices wire.Notices) {
	now := time.Now()
	maps.DeleteFunc(s.earlyNotices, func(_ wire.GrantedLock, notice earlyNotice) bool {
		return now.Sub(notice.at) > earlyNoticeAgeMax
	})
	for _, n := range notices.Lost {
		loss := newLoss(LostError{Reason: n.Reason, By: n.By, Why: n.Why})
		if h := s.holdingsByLock[n.GrantedLock]; h != nil {
			h.loseLocked(loss)
		} else {
			s.earlyNotices[n.GrantedLock] = earlyNotice{isLost: true, at: now}
		}
	}
	for _, n := range notices.Recalled {
		recall := &RecallError{Within: n.Within.Duration(), By: n.By, Why: n.Reason}
		if h := s.holdingsByLock[n.GrantedLock]; h != nil {
			h.recallLocked(recall)
		} else if !s.earlyNotices[n.GrantedLock].isLost {
			s.earlyNotices[n.GrantedLock] = earlyNotice{recall: recall, at: now}
		}
	}
}

func (s *session) earlyNoticesLocked(grant *wire.Grant) (isLost bool, recall *RecallError) {
	for _, lock := range grant.AllLocks() {
		notice := s.earlyNotices[lock]
		isLost = isLost || notice.isLost
		if notice.recall != nil {
			recall = notice.recall
		}
	}
	return isLost, recall
}
