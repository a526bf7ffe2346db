package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/transport"
	"pier/internal/limits"
	"pier/internal/model"
)

const (
	inviteLifetime = time.Hour // by default
	tokenPrefix    = "pier1-"
	joinTimeout    = 30 * time.Second // to redeem an invite
	maxJoins       = 16
	requestTimeout = 10 * time.Second // until a joining node has sent its request
	maxSilentJoins = 64               // connections that haven't sent their request yet
)

// token is an invite: where the cluster is, the fingerprint of its secret, and a key that lets one node in.
type token struct {
	Addresses   []string `json:"a"`
	Fingerprint string   `json:"f"`
	Key         []byte   `json:"k"`
	Expires     int64    `json:"e"` // seconds since 1970
}

func newToken(addresses []string, fingerprint string, expires time.Time) token {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails, by its documentation
	return token{Addresses: addresses, Fingerprint: fingerprint, Key: key, Expires: expires.Unix()}
}

func (t token) String() string {
	data, _ := json.Marshal(t) // can't fail: strings, bytes and a number
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(data)
}

// keyHash is what the state keeps of an invite. It includes the fingerprints of all secrets in use. So an invite
// becomes invalid when the secrets change: it could have been made with a stolen old secret.
func keyHash(key []byte, secrets transport.Secrets) []byte {
	sum := sha256.Sum256(append([]byte(strings.Join(secrets.Fingerprints(), " ")+"\x00"), key...))
	return sum[:]
}

func parseToken(s string, now time.Time) (token, error) {
	var t token
	rest, ok := strings.CutPrefix(strings.TrimSpace(s), tokenPrefix)
	if !ok || len(rest) > 8<<10 {
		return t, ErrTokenInvalid
	}
	data, err := base64.RawURLEncoding.DecodeString(rest)
	if err == nil {
		err = json.Unmarshal(data, &t)
	}
	if err != nil || len(t.Addresses) == 0 || len(t.Key) != 32 || t.Fingerprint == "" {
		return t, ErrTokenInvalid
	}
	if now.Unix() > t.Expires {
		return t, ErrTokenExpired
	}
	return t, nil
}

// CheckToken returns ErrTokenInvalid if an invite is damaged, and ErrTokenExpired if it has expired by this node's
// clock.
func CheckToken(s string, now time.Time) error {
	_, err := parseToken(s, now)
	return err
}

// Invite returns a token that lets one node join until it expires, its maker's login ends, or the secret is replaced.
// It returns rotation.ErrRotating while the secret is being replaced, and the errors of ReadIndex.
func (m *membership) Invite(ctx context.Context, ttl time.Duration, by model.Inviter) (string, time.Time, error) {
	if err := m.reads.ReadIndex(ctx); err != nil {
		return "", time.Time{}, err
	}
	secrets, err := m.rotator.SecretsForInvite()
	if err != nil {
		return "", time.Time{}, err
	}
	expires := time.Now().Add(cmp.Or(ttl, inviteLifetime))
	addresses := []string{m.advertise}
	for _, o := range m.Members() {
		if !o.Self && o.State == gossip.Alive {
			addresses = append(addresses, o.Cluster)
		}
	}
	t := newToken(addresses, transport.Fingerprint(secrets[0]), expires)
	if err := m.records.CreateInvite(ctx, keyHash(t.Key, secrets), expires, by); err != nil {
		return "", time.Time{}, err
	}
	return t.String(), expires, nil
}

// checkInvite returns ErrTokenUsed if there is no such invite. It writes nothing to the log, since any host that
// reaches the port can try.
func (m *membership) checkInvite(ctx context.Context, hash []byte) error {
	known, err := m.records.Invited(hash)
	if err == nil && !known {
		if err = m.reads.ReadIndex(ctx); err == nil { // another node may have made it a moment ago
			known, err = m.records.Invited(hash)
		}
	}
	if err == nil && !known {
		err = ErrTokenUsed
	}
	return err
}

// redeemInvite uses up an invite. It returns the secrets and addresses that a node needs to join the cluster.
func (m *membership) redeemInvite(ctx context.Context, key []byte) (joinReply, error) {
	before, err := m.rotator.SecretsForInvite()
	if err != nil {
		return joinReply{}, err
	}
	hash := keyHash(key, before)
	if err := m.checkInvite(ctx, hash); err != nil {
		return joinReply{}, err
	}
	if err := m.records.RedeemInvite(ctx, hash); err != nil {
		return joinReply{}, err
	}
	// The invite was redeemed through the log, so this node now knows of all steps of the rotation before that.
	secrets, err := m.rotator.SecretsForInvite()
	if err == nil && !slices.Equal(secrets.Fingerprints(), before.Fingerprints()) {
		err = ErrTokenUsed
	}
	if err != nil {
		return joinReply{}, err
	}
	id, err := m.records.ClusterID()
	if err != nil {
		return joinReply{}, err
	}
	peers := []string{m.advertise}
	for _, s := range m.raft.Servers() {
		if string(s.Address) != m.advertise {
			peers = append(peers, string(s.Address))
		}
	}
	return joinReply{Secrets: secrets, ClusterID: id, Peers: peers}, nil
}

type joinRequest struct {
	Key []byte `json:"key"`
}

type joinReply struct {
	Refused   *remoteError `json:"refused,omitempty"`
	Secrets   [][]byte     `json:"secrets,omitempty"`
	ClusterID string       `json:"cluster_id,omitempty"`
	Peers     []string     `json:"peers,omitempty"`
}

func redeem(ctx context.Context, n transport.Network, address string, t token) (joinReply, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var reply joinReply
	conn, err := transport.DialJoin(ctx, n, address, t.Fingerprint)
	if err != nil {
		return reply, err
	}
	defer func() { _ = conn.Close() }()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	if err := json.NewEncoder(conn).Encode(joinRequest{Key: t.Key}); err != nil {
		return reply, err
	}
	if err := json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&reply); err != nil {
		return reply, fmt.Errorf("read the answer: %w", err)
	}
	if reply.Refused != nil {
		return reply, reply.Refused
	}
	return reply, nil
}

// redeemFunc uses up the invite with a key.
type redeemFunc func(ctx context.Context, key []byte) (joinReply, error)

// serveInvites answers nodes that join by an invite until ctx ends, a bounded number at a time. A connection takes one
// of the slots only after it has sent its request: any host that reaches the port can open connections and send
// nothing.
func serveInvites(ctx context.Context, lis net.Listener, redeem redeemFunc) error {
	stop := context.AfterFunc(ctx, func() { _ = lis.Close() })
	defer stop()
	var conns sync.WaitGroup
	defer conns.Wait()
	silent := limits.Pool{Size: maxSilentJoins}
	slots := make(chan struct{}, maxJoins)
	for {
		conn, err := lis.Accept()
		if err != nil {
			return nil
		}
		from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
		// A full pool closes its oldest connection, so connections are added in the order of their arrival.
		lease, err := silent.Acquire(ctx, limits.SourceKey(from), 1, limits.NewConn(conn))
		if err != nil {
			_ = conn.Close()
			continue
		}
		conns.Go(func() {
			defer func() { _ = conn.Close() }()
			_ = conn.SetDeadline(time.Now().Add(requestTimeout))
			var req joinRequest
			err = json.NewDecoder(io.LimitReader(conn, 64<<10)).Decode(&req)
			lease.Release()
			if err != nil {
				return
			}
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
				answerInvite(ctx, conn, req.Key, redeem)
			default:
			}
		})
	}
}

func answerInvite(ctx context.Context, conn net.Conn, key []byte, redeem redeemFunc) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	reply, err := redeem(ctx, key)
	if err != nil {
		reply = joinReply{Refused: newRemoteError(err)}
	}
	_ = json.NewEncoder(conn).Encode(reply)
}
