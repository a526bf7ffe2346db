package ports

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
	"testing"
	"time"
)

// The ports are below those that systems use for outgoing connections (32768 and up on Linux). Each port p has a guard:
// the port p+count. A test that listens on the guard owns p. So the ports of a process are free again when it dies, and
// tests in different network namespaces don't disturb each other.
const (
	lowest = 12000
	count  = 10000
	tries  = 1000
)

// Claim holds reserved ports until Release. The zero value holds none. A Claim isn't safe for concurrent use.
type Claim struct {
	guards []net.Listener
}

// Take reserves a port p, and p+m for each m in more, and returns p. Each m must be less than 10,000.
func (c *Claim) Take(more ...int) (int, error) {
	for range tries {
		p := lowest + rand.IntN(count)
		guards, err := guard(p, append([]int{0}, more...))
		if err == nil {
			c.guards = append(c.guards, guards...)
			return p, nil
		}
	}
	return 0, errors.New("no port is free on 127.0.0.1")
}

// Address returns an address of 127.0.0.1 that no other test gets until t ends.
func Address(t testing.TB) string {
	t.Helper()
	c := new(Claim)
	t.Cleanup(c.Release)
	p, err := c.Take()
	if err != nil {
		t.Fatal(err)
	}
	return address(p)
}

// Release frees all ports of the claim.
func (c *Claim) Release() {
	closeAll(c.guards)
	c.guards = nil
}

// guard listens on the guards of all p+offset, or on none.
func guard(p int, offsets []int) ([]net.Listener, error) {
	var guards []net.Listener
	for _, o := range offsets {
		g, err := guardOne(p + o)
		if err != nil {
			closeAll(guards)
			return nil, err
		}
		guards = append(guards, g)
	}
	return guards, nil
}

func guardOne(p int) (net.Listener, error) {
	if p < lowest || p >= lowest+count {
		return nil, fmt.Errorf("port %d is not for tests", p)
	}
	g, err := net.Listen("tcp", address(p+count))
	if err != nil {
		return nil, err
	}
	if inUse(address(p)) {
		_ = g.Close()
		return nil, fmt.Errorf("another program has port %d", p)
	}
	return g, nil
}

// inUse reports whether a program outside these tests listens at the address. It connects instead of listening there
// itself: a child process that starts at that moment would inherit the listener, and keep it open for a while.
func inUse(address string) bool {
	c, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return !errors.Is(err, syscall.ECONNREFUSED)
	}
	_ = c.Close()
	return true
}

func address(p int) string { return fmt.Sprintf("127.0.0.1:%d", p) }

func closeAll(guards []net.Listener) {
	for _, g := range guards {
		_ = g.Close()
	}
}
