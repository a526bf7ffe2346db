package fsm

import (
	"slices"
	"strings"
	"testing"
)

// The rules of garbage_collection.go as a model, in which every order of pushes, deletions, restores and sweeps is
// tried. Each rule is also left out once: a model that can't fail shows nothing.

const (
	modelThings = 3
	nowhere     = 0 // of a place: it is empty
	unleased    = 1 // it has something without a lease
	dueNow      = 2 // the lease has ended; dueNow + h: it ends in h hours
)

// modelThing is a blob or a manifest. What it names never changes.
type modelThing struct {
	name    string
	blob    bool
	parts   []int
	subject int // -1: none
}

type modelState struct {
	live, trash [modelThings]int8
	tag         int8 // the thing that it points at; -1: none
	// What people rely on: for how many hours a client may count on what it was told, and when a deleted or moved tag
	// may still be put back.
	told     [modelThings]int8
	before   int8 // the thing that the tag pointed at before
	undoable int8
	attached uint8 // what was attached to a thing in the trash when that was deleted
}

type leaseModel struct {
	things        []modelThing
	upload, undo  int8 // leases, in hours
	without       string
	depth, states int
}

func (m *leaseModel) keeps(rule string) bool { return m.without != rule }

// isNamed reports whether a manifest in one of the places names a thing.
func (m *leaseModel) isNamed(i int, places ...*[modelThings]int8) bool {
	for p, t := range m.things {
		for _, place := range places {
			if place[p] != nowhere && slices.Contains(t.parts, i) {
				return true
			}
		}
	}
	return false
}

func (m *leaseModel) isKept(s *modelState, i int) bool {
	if m.keeps("what is in the trash keeps its parts") {
		return int(s.tag) == i || m.isNamed(i, &s.live, &s.trash)
	}
	return int(s.tag) == i || m.isNamed(i, &s.live)
}

func lengthen(place *int8, hours int8) {
	if *place != nowhere {
		*place = max(*place, dueNow+hours)
	}
}

// release gives a lease to the parts of a manifest that is gone.
func (m *leaseModel) release(s *modelState, i int) {
	for _, p := range m.things[i].parts {
		if m.things[p].blob && s.trash[p] != nowhere && !m.isNamed(p, &s.trash) {
			s.trash[p] = nowhere
		}
		if !m.isKept(s, p) {
			hours := m.upload
			if !m.keeps("a lease for the parts of what is swept") {
				hours = 0
			}
			lengthen(&s.live[p], hours)
		}
	}
}

// next calls to with each state that can follow, and with what happens.
func (m *leaseModel) next(s modelState, to func(what string, next modelState)) {
	hour := s
	for i := range m.things {
		for _, left := range []*int8{&hour.live[i], &hour.trash[i]} {
			if *left > dueNow {
				*left--
			}
		}
		hour.told[i] = max(0, hour.told[i]-1)
	}
	if hour.undoable = max(0, hour.undoable-1); hour.undoable == 0 {
		hour.before = -1
	}
	to("an hour", hour)
	for i, t := range m.things {
		m.sweep(s, i, to)
		if t.blob {
			m.useBlob(s, i, to)
		} else {
			m.useManifest(s, i, to)
		}
		if s.live[i] == nowhere {
			continue
		}
		asked := s
		half, whole := m.upload/2, m.upload
		if !t.blob {
			whole = m.undo
		}
		if m.keeps("renewal for who asks") && !m.isKept(&s, i) && s.live[i] < dueNow+half {
			lengthen(&asked.live[i], whole)
		}
		asked.told[i] = half
		to("HEAD "+t.name, asked)
	}
	if s.tag >= 0 {
		gone := s
		m.untag(&gone)
		to("delete the tag", gone)
	}
}

func (m *leaseModel) sweep(s modelState, i int, to func(string, modelState)) {
	t := m.things[i]
	if s.live[i] == dueNow {
		next := s
		next.live[i] = unleased
		switch {
		case m.isKept(&s, i):
		case t.subject >= 0 && (s.live[t.subject] != nowhere || s.trash[t.subject] != nowhere) &&
			m.keeps("an attached manifest stays with its subject"):
			lengthen(&next.live[i], m.undo)
		default:
			next.live[i] = nowhere
			m.release(&next, i)
		}
		to("sweep "+t.name, next)
	}
	if s.trash[i] == dueNow {
		next := s
		next.trash[i] = nowhere
		m.release(&next, i)
		to("sweep "+t.name+" in the trash", next)
	}
}

func (m *leaseModel) useBlob(s modelState, i int, to func(string, modelState)) {
	pushed := s
	if pushed.live[i] == nowhere {
		pushed.live[i], pushed.trash[i] = dueNow+m.upload, nowhere
	} else if m.keeps("a new lease for who uploads or mounts again") {
		lengthen(&pushed.live[i], m.upload)
	}
	pushed.told[i] = m.upload / 2
	to("upload or mount "+m.things[i].name, pushed)
	if s.live[i] == nowhere || m.isNamed(i, &s.live) {
		return
	}
	deleted := s
	deleted.live[i], deleted.told[i] = nowhere, 0
	if m.isNamed(i, &s.trash) {
		deleted.trash[i] = unleased
	}
	to("delete "+m.things[i].name, deleted)
}

func (m *leaseModel) useManifest(s modelState, i int, to func(string, modelState)) {
	t := m.things[i]
	whole := !slices.ContainsFunc(t.parts, func(p int) bool { return s.live[p] == nowhere })
	if whole {
		pushed := s
		pushed.live[i] = max(pushed.live[i], unleased)
		tagged := pushed
		lengthen(&pushed.live[i], m.undo)
		to("push "+t.name+" by digest", pushed)
		if int(s.tag) != i {
			m.untag(&tagged)
			tagged.tag = int8(i)
		}
		to("push "+t.name+" with the tag", tagged)
	}
	if s.live[i] != nowhere && (!m.isNamed(i, &s.live) || !m.keeps("no deletion of what an index lists")) {
		deleted := s
		if int(s.tag) == i {
			m.untag(&deleted)
		}
		deleted.live[i], deleted.told[i], deleted.trash[i] = nowhere, 0, dueNow+m.undo
		deleted.attached &^= 1 << i
		for a, other := range m.things {
			if other.subject != i {
				continue
			}
			if deleted.attached &^= 1 << a; s.live[a] != nowhere {
				deleted.attached |= 1 << a
			}
		}
		to("delete "+t.name, deleted)
	}
	if s.trash[i] != nowhere && s.live[i] == nowhere {
		m.restore(s, i, to)
	}
}

// untag leaves the tag's manifest a lease, so that the tag can be put back.
func (m *leaseModel) untag(s *modelState) {
	if s.tag < 0 {
		return
	}
	s.before, s.undoable, s.tag = s.tag, m.undo, -1
	if m.keeps("a lease for what loses its tag") {
		lengthen(&s.live[s.before], m.undo)
	} else if !m.isKept(s, int(s.before)) {
		lengthen(&s.live[s.before], 0)
	}
}

func (m *leaseModel) restore(s modelState, i int, to func(string, modelState)) {
	next := s
	for _, p := range m.things[i].parts {
		if next.live[p] != nowhere {
			continue
		}
		if !m.things[p].blob || next.trash[p] == nowhere {
			return // the parts of an index are restored first
		}
		next.live[p], next.trash[p] = unleased, nowhere
	}
	next.trash[i], next.live[i] = nowhere, dueNow+m.undo
	to("restore "+m.things[i].name, next)
}

// fault says what is wrong with a state, or "".
func (m *leaseModel) fault(s modelState) string {
	for i, t := range m.things {
		switch {
		case s.told[i] > 0 && s.live[i] == nowhere:
			return t.name + " is gone, though a client was told that it is there"
		case s.live[i] == unleased && !m.isKept(&s, i):
			return t.name + " stays for ever, though nothing refers to it"
		case t.subject >= 0 && s.attached&(1<<i) != 0 && s.trash[t.subject] > dueNow && s.live[i] == nowhere &&
			s.trash[i] == nowhere:
			return m.things[t.subject].name + " would come back without its " + t.name
		}
		for _, p := range t.parts {
			if s.live[i] != nowhere && s.live[p] == nowhere {
				return t.name + " lacks its " + m.things[p].name
			}
			if s.trash[i] > dueNow && s.live[p] == nowhere && s.trash[p] == nowhere {
				return t.name + " can't be restored without its " + m.things[p].name
			}
		}
	}
	if s.undoable > 0 && s.live[s.before] == nowhere && s.trash[s.before] == nowhere {
		return "the tag can't be put back"
	}
	return ""
}

// search tries everything that can happen, and returns the shortest way to a fault.
func (m *leaseModel) search() string {
	start := modelState{tag: -1, before: -1}
	type origin struct {
		from modelState
		what string
	}
	seen := map[modelState]origin{start: {}}
	for states := []modelState{start}; len(states) > 0; m.depth++ {
		var after []modelState
		for _, s := range states {
			if fault := m.fault(s); fault != "" {
				way := []string{fault}
				for ; s != start; s = seen[s].from {
					way = append(way, seen[s].what)
				}
				slices.Reverse(way)
				return strings.Join(way, " → ")
			}
			m.next(s, func(what string, next modelState) {
				if _, known := seen[next]; !known {
					seen[next] = origin{s, what}
					after = append(after, next)
				}
			})
		}
		states = after
		m.states = len(seen)
	}
	return ""
}

var (
	modelImages = []modelThing{
		{"layer", true, nil, -1}, {"image 1", false, []int{0}, -1}, {"image 2", false, []int{0}, -1},
	}
	modelIndex  = []modelThing{{"layer", true, nil, -1}, {"image", false, []int{0}, -1}, {"index", false, []int{1}, -1}}
	modelSigned = []modelThing{{"layer", true, nil, -1}, {"image", false, []int{0}, -1}, {"signature", false, []int{0}, 1}}
)

func TestNothingNeededIsSwept(t *testing.T) {
	for name, things := range map[string][]modelThing{
		"two images with a layer": modelImages, "an index": modelIndex, "a signed image": modelSigned,
	} {
		m := &leaseModel{things: things, upload: 2, undo: 2}
		if way := m.search(); way != "" {
			t.Errorf("%s: %s", name, way)
		}
		t.Logf("%s: %d states, %d steps deep", name, m.states, m.depth)
	}
}

func TestEachRuleOfLeasesIsNeeded(t *testing.T) {
	for rule, things := range map[string][]modelThing{
		"what is in the trash keeps its parts":        modelImages,
		"a lease for the parts of what is swept":      modelImages,
		"renewal for who asks":                        modelImages,
		"a new lease for who uploads or mounts again": modelImages,
		"an attached manifest stays with its subject": modelSigned,
		"no deletion of what an index lists":          modelIndex,
		"a lease for what loses its tag":              modelImages,
	} {
		m := &leaseModel{things: things, upload: 2, undo: 3, without: rule}
		way := m.search()
		if way == "" {
			t.Errorf("no fault without the rule: %s", rule)
		}
		t.Logf("without the rule %q: %s", rule, way)
	}
}
