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

// The reserved ports lie below the ephemeral range that the system uses for outgoing connections (32768 and up on
// Linux). To reserve port p, a test listens on its guard port, p+count. Reservations therefore end when their process
// dies, and tests in different network namespaces don't disturb each other.
const (
	lowest = 12000
	count  = 10000
	tries  = 1000
)

// Claim holds reserved ports until Release is called. The zero value is ready to use. A Claim isn't safe for concurrent
// use.
type Claim struct {
	guards []net.Listener
}

// Take reserves a random port and returns it. For each offset, Take also reserves port+offset. Offsets must be less
// than 10,000. Take fails if it can't find free ports.
func (c *Claim) Take(offsets ...int) (int, error) {
	offsets = append([]int{0}, offsets...)

	for range tries {
		port := lowest + rand.IntN(count)
		guards, err := guard(port, offsets)
		if err != nil {
			continue
		}

		c.guards = append(c.guards, guards...)
		return port, nil
	}

	return 0, errors.New("no port is free on 127.0.0.1")
}

// Address reserves a port until the test ends, and returns it as "127.0.0.1:PORT".
func Address(t testing.TB) string {
	t.Helper()

	claim := new(Claim)
	t.Cleanup(claim.Release)

	port, err := claim.Take()
	if err != nil {
		t.Fatal(err)
	}
	return address(port)
}

// Release frees all ports of the claim.
func (c *Claim) Release() {
	closeAll(c.guards)
	c.guards = nil
}

// guard reserves port+offset for each offset. If one of those ports is taken, it releases the others again.
func guard(port int, offsets []int) ([]net.Listener, error) {
	var guards []net.Listener
	for _, offset := range offsets {
		lis, err := guardOne(port + offset)
		if err != nil {
			closeAll(guards)
			return nil, err
		}
		guards = append(guards, lis)
	}
	return guards, nil
}

func guardOne(port int) (net.Listener, error) {
	if port < lowest || port >= lowest+count {
		return nil, fmt.Errorf("port %d is outside the range for tests", port)
	}

	lis, err := net.Listen("tcp", address(port+count))
	if err != nil {
		return nil, err
	}

	if inUse(address(port)) {
		_ = lis.Close()
		return nil, fmt.Errorf("port %d is in use by another program", port)
	}
	return lis, nil
}

// inUse reports whether some other program listens at the address. It tries to connect rather than to listen, because a
// child process that starts at that moment would inherit the listener and keep the port busy for a while.
func inUse(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return !errors.Is(err, syscall.ECONNREFUSED)
	}

	_ = conn.Close()
	return true
}

func address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func closeAll(guards []net.Listener) {
	for _, lis := range guards {
		_ = lis.Close()
	}
}
