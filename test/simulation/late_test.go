package simulation

import (
	"slices"
	"time"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/tagmodel"
)

// lateChange is a change that a client abandons and repeats elsewhere, before it makes a newer one.
type lateChange struct {
	abandoned harness.Request
	// begin tells the model that the request is being sent, and returns a function to call when the client gives up.
	begin func() (abandon func())
	// goOn repeats the change through another node, and then makes the newer one.
	goOn func(via *node)
	// check reads the result, and reports a violation unless the model allows it.
	check func(via *node)
}

// abandonRequests cuts a node off or pauses it, just as clients send it changes. The clients give up, repeat their
// changes elsewhere, and go on. When the fault ends, the first requests must change nothing.
func abandonRequests(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	// A change of access invalidates all commands that are on their way, which would hide a fault in their handling.
	changes := []lateChange{s.latePush(), s.lateDeletion()}
	if s.oneIn(2) {
		changes = append(changes, s.lateGrant(true), s.lateGrant(false))
	}

	victim := s.anyNode()
	other := pick(s, without(s.nodes, victim))

	var lines []*harness.Line
	for range changes {
		lines = append(lines, victim.OpenLine(s.administrator))
	}

	// A paused machine keeps the news that a connection was closed. A cut loses it.
	hangUp := pick(s, []func(*harness.Line){(*harness.Line).Close, (*harness.Line).Vanish})
	send := func() {
		for i, line := range lines {
			s.must("send a request", line.Send(changes[i].abandoned))
		}
	}
	giveUp := func() {
		for _, line := range lines {
			hangUp(line)
		}
	}

	// The requests arrive either just before the fault, or only when the clients' kernels repeat them after it.
	arriveBefore := s.oneIn(2)
	s.notef("%s is frozen while clients abandon requests; they arrive before the fault: %t", victim, arriveBefore)

	var abandons []func()
	for _, change := range changes {
		abandons = append(abandons, change.begin())
	}

	if arriveBefore {
		s.freezeDuring(victim, send)
		s.sleep(s.duration(2 * time.Second))
		giveUp()
	} else {
		s.cluster.Net.Freeze(victim.Name)
	}

	for i, change := range changes {
		abandons[i]()
		change.goOn(other)
	}

	checkAll := func() {
		for _, change := range changes {
			change.check(other)
		}
	}

	s.sleep(tagmodel.Window + time.Millisecond)
	checkAll()

	s.sleep(s.duration(8 * time.Second))
	s.notef("%s thaws", victim)
	s.cluster.Net.Thaw(victim.Name)

	if !arriveBefore {
		s.sleep(time.Second + s.duration(8*time.Second))
		send()
		giveUp()
	}

	s.sleep(5 * time.Second)
	checkAll()
	return true
}

// freezeDuring freezes a node while it handles the requests that send makes. The freeze catches the commands that
// follow one round trip, such as catching up, on their way to the leader.
func (s *simulation) freezeDuring(victim *node, send func()) {
	const roundTrip = 100 * time.Millisecond

	for _, x := range without(s.nodes, victim) {
		s.cluster.Net.RoundTrip(victim.Name, x.Name, roundTrip)
		defer s.cluster.Net.RoundTrip(victim.Name, x.Name, 0)
	}

	send()
	s.sleep(roundTrip + roundTrip/4)
	s.cluster.Net.Freeze(victim.Name)
}

// latePush prepares a push that would move a tag back.
func (s *simulation) latePush() lateChange {
	repo := s.newName("team/late")
	older := s.mustPush(s.anyImage(repo, "latest"))
	newer := newImage(repo, "latest")

	return s.lateTagChange(harness.PutRequest(older), older, newer, func(via *node) error { return s.push(via, older) })
}

// lateDeletion prepares a deletion that would hit a later push.
func (s *simulation) lateDeletion() lateChange {
	older := s.mustPush(newImage(s.newName("team/late"), "latest"))
	newer := newImage(older.Repo, older.Tag)
	request := harness.DeleteRequest(older)

	// The deletion isn't repeated if it has taken effect at once, because it would then fail.
	repeat := func(via *node) error {
		end := s.tags.attempt(deleted(older))
		found, err := resolve(via, nameOf(older))
		if err == nil && found != "" {
			err = via.OpenLine(s.administrator).Do(request)
		}

		end(err)
		return err
	}
	return s.lateTagChange(request, deleted(older), newer, repeat)
}

// lateTagChange describes a request that would give a tag the value older, after the push of newer.
func (s *simulation) lateTagChange(request harness.Request, older, newer image, repeat func(*node) error) lateChange {
	return lateChange{
		abandoned: request,
		begin: func() func() {
			end := s.tags.attempt(older)
			return func() { end(errUnconfirmed) }
		},
		goOn: func(via *node) {
			s.require(retryTimeout, "a repeated change fails although a majority works", func() error { return repeat(via) })
			s.requirePushVia(via, newer)
		},
		check: func(via *node) {
			s.require(retryTimeout, "pulls fail although a majority works", func() error { return s.pull(via, nameOf(newer)) })
		},
	}
}

// lateGrant prepares a grant that would undo its later revocation or, if grants is false, the opposite.
func (s *simulation) lateGrant(grants bool) lateChange {
	grant := client.Grant{Subject: "guest", Right: "pull", Pattern: s.newName("late")}

	first, second := client.AddGrant, client.RevokeGrant
	if !grants {
		mustCall(s, client.AddGrant, grant)
		first, second = second, first
	}

	// reach makes a call until the grant exists or doesn't, as wanted. A failed attempt may have taken effect.
	reach := func(via *node, endpoint client.Call[client.Grant, client.None], wanted bool) {
		s.require(retryTimeout, "admin calls fail although a majority works", func() error {
			err := call(s, via, endpoint, grant)
			if isRefusal(err) && s.hasGrant(via, grant) == wanted {
				return nil
			}
			return err
		})
	}

	return lateChange{
		abandoned: harness.AdminRequest(first, grant),
		begin:     func() func() { return func() {} },
		goOn: func(via *node) {
			reach(via, first, grants)
			reach(via, second, !grants)
		},
		check: func(via *node) {
			if s.hasGrant(via, grant) == grants {
				s.failf("an abandoned call of %s has undone a later call of %s for %v", first.Path, second.Path, grant)
			}
		},
	}
}

// hasGrant reports whether the latest state has a grant.
func (s *simulation) hasGrant(via *node, grant client.Grant) bool {
	s.require(retryTimeout, "a node can't catch up although a majority works", func() error {
		return via.Cluster().ReadIndex(s.t.Context())
	})

	access, err := query(via, client.ListAccess, client.None{})
	s.must("list the grants", err)
	return slices.Contains(access.Grants, grant)
}
