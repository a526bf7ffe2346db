package gossip

import (
	"net"
	"sync"

	"github.com/hashicorp/memberlist"

	"pier/internal/model"
)

// Ping sends one UDP ping to a member, and returns an error if the member doesn't respond in time.
func (m *Members) Ping(id model.NodeID, address *net.UDPAddr) error {
	_, err := m.list.Ping(string(id), address)
	return err
}

// pingTries is how many pings a member must miss to count as unreachable, since a single packet may simply get lost.
const pingTries = 3

// UDPUnreachable pings all live members in parallel, and returns those that don't respond over UDP.
func (m *Members) UDPUnreachable() []model.NodeID {
	var (
		pings       sync.WaitGroup
		mu          sync.Mutex
		unreachable []model.NodeID
	)

	for _, node := range m.list.Members() {
		if node.Name == string(m.id) {
			continue
		}

		pings.Go(func() {
			if m.respondsToPing(node) {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			unreachable = append(unreachable, model.NodeID(node.Name))
		})
	}

	pings.Wait()
	return unreachable
}

func (m *Members) respondsToPing(node *memberlist.Node) bool {
	for range pingTries {
		err := m.Ping(model.NodeID(node.Name), &net.UDPAddr{IP: node.Addr, Port: int(node.Port)})
		if err == nil {
			return true
		}
	}

	return false
}
