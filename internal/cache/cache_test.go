package cache

import "testing"

func wantKeys(t *testing.T, c Sized[rune, bool], want string) {
	t.Helper()

	if got := string(c.(*sized[rune, bool]).entries.Keys()); got != want {
		t.Errorf("the cache has the keys %q, want %q", got, want)
	}
}

func TestEvictsLeastRecentlyUsed(t *testing.T) {
	c := NewSized[rune, bool](100)
	for _, key := range "abbbc" {
		c.Add(key, true, 30)
	}
	wantKeys(t, c, "abc")

	if value, ok := c.Get('a'); !ok || !value {
		t.Errorf("Get of a cached key = %v, %v, want true, true", value, ok)
	}

	c.Add('d', true, 70)
	wantKeys(t, c, "ad")
}

func TestOversizedValueEvictsOnlyItsPredecessor(t *testing.T) {
	c := NewSized[rune, bool](100)
	c.Add('a', true, 10)
	c.Add('b', true, 10)

	c.Add('b', false, 101)
	wantKeys(t, c, "a")
}
