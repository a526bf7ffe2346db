package ports

import (
	"net"
	"testing"
)

// Take never returns a port that is already reserved, even if nothing listens on that port.
func TestTakeNeverReservesAPortTwice(t *testing.T) {
	var one, other Claim
	t.Cleanup(one.Release)
	t.Cleanup(other.Release)

	held := make(map[int]bool)
	for i := range 500 {
		c := &one
		if i%2 == 1 {
			c = &other
		}

		p, err := c.Take(1)
		if err != nil {
			t.Fatal(err)
		}

		for _, n := range []int{p, p + 1} {
			if held[n] {
				t.Fatalf("port %d was reserved twice, want each port reserved only once", n)
			}
			held[n] = true

			lis, err := net.Listen("tcp", address(n))
			if err != nil {
				t.Fatal(err)
			}
			_ = lis.Close()
		}
	}
}

// Released ports can be reserved again. Other tests may take some of them first, but not all.
func TestReleasedPortsCanBeReservedAgain(t *testing.T) {
	var c Claim
	var numbers []int
	for range 10 {
		p, err := c.Take()
		if err != nil {
			t.Fatal(err)
		}

		if g, err := guardOne(p); err == nil {
			_ = g.Close()
			t.Fatal("reserving a port succeeded although it is already reserved, want an error")
		}
		numbers = append(numbers, p)
	}

	c.Release()

	again := 0
	for _, p := range numbers {
		if g, err := guardOne(p); err == nil {
			_ = g.Close()
			again++
		}
	}

	if again == 0 {
		t.Fatal("none of the released ports could be reserved again, want at least one")
	}
}

// Reserving a port fails if another program is listening on it.
func TestPortInUseIsNotReserved(t *testing.T) {
	var c Claim
	t.Cleanup(c.Release)
	p, err := c.Take()
	if err != nil {
		t.Fatal(err)
	}
	c.Release()
	lis, err := net.Listen("tcp", address(p))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lis.Close() }()
	if _, err := guardOne(p); err == nil {
		t.Fatal("reserving a port succeeded although another listener uses it, want an error")
	}
}
