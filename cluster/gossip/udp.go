package gossip

import (
	"net"
	"sync"

	"pier/internal/model"
)

// Ping returns an error if a member doesn't answer a UDP packet.
func (m *Members) Ping(id model.NodeID, address *net.UDPAddr) error {
	_, err := m.list.Ping(string(id), address)
	return err
}

const pingTries = 3 // a packet may be lost

// UDPUnreachable returns the live members that don't answer UDP packets.
func (m *Members) UDPUnreachable() []model.NodeID {
	var mu sync.Mutex
	var out []model.NodeID
	var pings sync.WaitGroup
	for _, n := range m.list.Members() {
		if n.Name == string(m.id) {
			continue
		}
		pings.Go(func() {
			for range pingTries {
				if m.Ping(model.NodeID(n.Name), &net.UDPAddr{IP: n.Addr, Port: int(n.Port)}) == nil {
					return
				}
			}
			mu.Lock()
			defer mu.Unlock()
			out = append(out, model.NodeID(n.Name))
		})
	}
	pings.Wait()
	return out
}
