package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"pier/internal/wait"
)

// The benchmark runs in a network namespace of its own. Single servers listen on its loopback interface. Each node of a
// cluster gets another namespace, and the benchmark's namespace routes between them. The kernel then counts the bytes
// that each node sends, and removes all links when the processes end.

const (
	// privateNetworkVariable is set in the environment once the benchmark has its own network.
	privateNetworkVariable = "PEERS_PRIVATE_NETWORK"

	// The link of a distant node has this round-trip time, and this speed in each direction. It drops packets that would
	// wait in its queue for longer than maxQueueing.
	distantRoundTrip     = 20 * time.Millisecond
	distantBitsPerSecond = 100_000_000
	maxQueueing          = 100 * time.Millisecond

	packetSize = 1500
)

// enterPrivateNetwork starts this program again in a new network namespace, unless that has already happened.
func enterPrivateNetwork(ctx context.Context) error {
	if os.Getenv(privateNetworkVariable) != "" {
		// The machines of a fleet take their addresses from 172.16.0.0/16.
		return shell(ctx, `
			ip link set lo up
			ip route add local 172.16.0.0/16 dev lo
			echo 1 >/proc/sys/net/ipv4/ip_forward`)
	}

	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}

	args := append([]string{"unshare", "--net", self}, os.Args[1:]...)
	return syscall.Exec(unshare, args, append(os.Environ(), privateNetworkVariable+"=1"))
}

func shell(ctx context.Context, script string) error {
	if out, err := exec.CommandContext(ctx, "sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

// link connects a node to the benchmark's network. Its value is a port that the node has reserved, from which its names
// and addresses are derived.
type link int

func (l link) routerEnd() string { return fmt.Sprint("router", int(l)) }
func (l link) nodeEnd() string   { return fmt.Sprint("node", int(l)) }
func (l link) routerIP() string  { return fmt.Sprintf("10.%d.%d.1", l/256, l%256) }
func (l link) nodeIP() string    { return fmt.Sprintf("10.%d.%d.2", l/256, l%256) }

// create creates both ends of the link in the benchmark's namespace. A distant link works until ctx ends.
func (l link) create(ctx context.Context, isDistant bool) error {
	var err error
	if isDistant {
		err = l.createDistant(ctx)
	} else {
		err = shell(ctx, fmt.Sprintf("ip link add %s type veth peer name %s", l.routerEnd(), l.nodeEnd()))
	}
	if err != nil {
		return err
	}

	return shell(ctx, fmt.Sprintf("ip address add %s/24 dev %s; ip link set %[2]s up", l.routerIP(), l.routerEnd()))
}

// attachScript returns a shell script that moves the node's end of the link into the shell's namespace.
func (l link) attachScript() string {
	return fmt.Sprintf(`
		nsenter --target %d --net ip link set %s netns $$ name eth0
		ip address add %s/24 dev eth0
		ip link set eth0 up
		ip link set lo up
		ip route add default via %s
		`, os.Getpid(), l.nodeEnd(), l.nodeIP(), l.routerIP())
}

// createDistant joins two TUN devices with a delay. Unlike a proxy, it lets TCP see the distance, and unlike netem, it
// works on every kernel.
func (l link) createDistant(ctx context.Context) error {
	router, err := openTUN(ctx, l.routerEnd())
	if err != nil {
		return err
	}
	node, err := openTUN(ctx, l.nodeEnd())
	if err != nil {
		return err
	}

	go forwardPackets(ctx, router, node)
	go forwardPackets(ctx, node, router)
	return nil
}

// openTUN creates a TUN device, which exists until ctx ends.
func openTUN(ctx context.Context, name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)

	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		_ = unix.Close(fd)
		return nil, fmt.Errorf("create the TUN device %s: %w", name, err)
	}

	device := os.NewFile(uintptr(fd), name)
	context.AfterFunc(ctx, func() { _ = device.Close() })
	return device, nil
}

// forwardPackets carries one direction of a distant link, until the source is closed.
func forwardPackets(ctx context.Context, from, to *os.File) {
	type packet struct {
		data    []byte
		arrival time.Time
	}

	inFlight := make(chan packet, 1<<16)
	defer close(inFlight)

	go func() {
		for p := range inFlight {
			if delay := time.Until(p.arrival); delay > 0 {
				_ = wait.Sleep(ctx, delay)
			}
			_, _ = to.Write(p.data) // A device that is down loses the packet.
		}
	}()

	var busyUntil time.Time
	for {
		data := make([]byte, packetSize)
		n, err := from.Read(data)
		if err != nil {
			return
		}

		queueing := max(0, time.Until(busyUntil))
		if queueing > maxQueueing {
			continue
		}

		sending := time.Duration(8*n) * time.Second / distantBitsPerSecond
		busyUntil = time.Now().Add(queueing + sending)
		inFlight <- packet{data: data[:n], arrival: busyUntil.Add(distantRoundTrip / 2)}
	}
}
