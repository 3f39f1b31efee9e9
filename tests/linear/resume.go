package main

import (
	"fmt"
	"math/rand"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"
)

// Each of these sessions is the only writer of its node. So its reads must be linearizable even without sync.
const (
	resumers          = 4
	resumesPerSession = 100
	pendingMax        = 4
	// How long an old connection stays open if its server does not notice that the client has left.
	lingerTime = 5 * time.Second
)

var (
	sessions   []*session // guarded by mutex
	sessionIds atomic.Int32
	// How often a read followed pending sets, by whether it saw one of them.
	resumesWithEffect, resumesWithoutEffect atomic.Int32
)

// pendingSets are the values of sets without a reply, in the order in which one connection sent them.
type pendingSets []string

// The output of an operation is a result, or pendingSets, of which any prefix may have taken effect. These end before
// the next successful read of their session begins: a set that this read has missed must never take effect.
var sessionModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{register{}} },
	Step: func(state, _, output any) []any {
		now := state.(register)
		if values, isPending := output.(pendingSets); isPending {
			states := []any{now}
			for i, value := range values {
				states = append(states, register{now.version + i + 1, value})
			}
			return states
		}
		got := output.(result)
		if got.outcome == read && got.register == now || got.outcome == written && got.version == now.version+1 {
			return []any{got.register}
		}
		return nil
	},
	Equal: func(a, b any) bool { return a == b },
}).ToModel()

// session is a client that drops its connections with sets pending. Its sets name no version, so a late one shows.
type session struct {
	path       string
	server     int
	connection *client
	history    []porcupine.Operation
	version    int // the last one that it has seen
	sets       int

	pending      pendingSets
	pendingSince time.Duration
}

func (s *session) record(called, returned time.Duration, output any) {
	s.history = append(s.history, porcupine.Operation{Call: int64(called), Output: output, Return: int64(returned)})
}

// nextValue returns the value of a new set, which is pending from now on.
func (s *session) nextValue() string {
	if s.pending == nil {
		s.pendingSince = time.Since(began)
	}
	s.sets++
	s.pending = append(s.pending, fmt.Sprint(s.sets))
	return fmt.Sprint(s.sets)
}

func (s *session) endPending(returned time.Duration) {
	if s.pending != nil {
		s.record(s.pendingSince, returned, s.pending)
		s.pending = nil
	}
}

func (s *session) set() error {
	value := s.nextValue()
	version, err := s.connection.set(s.path, value, anyVersion)
	if err == nil {
		s.record(s.pendingSince, time.Since(began), result{written, register{version, value}})
		s.pending, s.version = nil, version
	}
	return err
}

func (s *session) read(c *client, withSync bool) error {
	called := time.Since(began)
	seen, err := c.read(s.path, withSync)
	if err != nil {
		return err
	}
	if s.pending != nil && seen.version > s.version {
		resumesWithEffect.Add(1)
	} else if s.pending != nil {
		resumesWithoutEffect.Add(1)
	}
	s.endPending(called - 1)
	s.record(called, time.Since(began), result{read, seen})
	s.version = seen.version
	return nil
}

// drop leaves the connection with sets pending. The returned function runs after the read of the next connection.
func (s *session) drop() (afterRead func()) {
	old := s.connection
	for range 1 + rand.Intn(pendingMax) {
		old.send(opSetData, s.path, s.nextValue(), anyVersion)
	}
	// Without a wait, the resume overtakes most sets.
	time.Sleep(time.Duration(rand.Intn(3)*rand.Intn(500)) * time.Microsecond)

	switch rand.Intn(3) {
	case 0:
		old.Close()
		return func() {}
	case 1:
		time.AfterFunc(lingerTime, func() { old.Close() })
		return func() {}
	}
	// The network delays the end of one more set.
	last := old.request(opSetData, s.path, s.nextValue(), anyVersion)
	old.write(last[:len(last)-1])
	return func() {
		old.write(last[len(last)-1:])
		time.AfterFunc(lingerTime, func() { old.Close() })
	}
}

// resumeAndRead tries the same server or another one until a read succeeds. It returns false if none will.
func (s *session) resumeAndRead(span time.Duration) bool {
	for ; time.Since(began) < span; time.Sleep(50 * time.Millisecond) {
		if rand.Intn(2) == 0 {
			s.server = rand.Intn(len(servers))
		}
		c, err := connect(servers[s.server].address, s.connection.credentials)
		if err == errExpired {
			return false
		} else if err != nil {
			continue
		}
		if s.read(c, false) == nil {
			s.connection = c
			return true
		}
		c.Close()
	}
	return false
}

func (s *session) run(span time.Duration) {
	for range resumesPerSession {
		time.Sleep(time.Duration(rand.Intn(60)) * time.Millisecond)
		afterRead := func() {}
		if rand.Intn(2) == 0 || s.set() == nil {
			afterRead = s.drop()
		} else {
			// A fault has delayed the set, which the server may still send.
			old := s.connection
			time.AfterFunc(lingerTime, func() { old.Close() })
		}

		hasRead := s.resumeAndRead(span)
		afterRead()
		if !hasRead {
			break
		}
	}
	s.connection.Close()
	s.endPending(never)
}

// resumeSessions runs one session after the other, each with a new node.
func resumeSessions(span time.Duration) {
	for ; time.Since(began) < span; time.Sleep(100 * time.Millisecond) {
		s := &session{path: fmt.Sprint("/s", sessionIds.Add(1)), server: rand.Intn(len(servers))}
		var err error
		if s.connection, err = dial(servers[s.server].address); err != nil {
			continue
		}
		if s.connection.create(s.path) != nil {
			s.connection.Close()
			continue
		}
		s.run(span)
		mutex.Lock()
		sessions = append(sessions, s)
		mutex.Unlock()
	}
}

// checkSessionModel ends the run unless the model accepts a pending set that is seen or lost, and rejects a missed one.
func checkSessionModel() {
	accepts := func(first, second register) bool {
		s := session{}
		s.record(0, 1, pendingSets{"1"})
		s.record(2, 3, result{read, first})
		s.record(4, 5, result{read, second})
		return porcupine.CheckOperations(sessionModel, s.history)
	}
	before, after := register{}, register{1, "1"}
	if !accepts(after, after) || !accepts(before, before) || accepts(before, after) {
		exit(2, "no verdict: the model of a resumed session is wrong")
	}
}
