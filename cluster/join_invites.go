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
	// inviteLifetime is how long an invite is valid by default.
	inviteLifetime = time.Hour

	tokenPrefix   = "pier1-"
	inviteKeySize = 32
	maxTokenSize  = 8 << 10

	// joinTimeout limits how long redeeming an invite may take.
	joinTimeout = 30 * time.Second
	// maxJoins limits how many invites a node redeems concurrently.
	maxJoins = 16
	// requestTimeout is how long a joining node has to send its request after it has connected.
	requestTimeout = 10 * time.Second
	// maxSilentJoins limits the number of open connections from joining nodes that haven't sent their request yet.
	maxSilentJoins = 64
)

// token is a decoded invite. It holds the addresses of the members, the fingerprint of the cluster's secret, and a
// random key that allows one node to join.
type token struct {
	Addresses   []string `json:"a"`
	Fingerprint string   `json:"f"`
	Key         []byte   `json:"k"`
	Expires     int64    `json:"e"` // Unix time in seconds
}

func newToken(addresses []string, fingerprint string, expires time.Time) token {
	key := make([]byte, inviteKeySize)
	_, _ = rand.Read(key) // rand.Read is documented never to fail.

	return token{Addresses: addresses, Fingerprint: fingerprint, Key: key, Expires: expires.Unix()}
}

// String encodes the invite as the text that the operator copies to the new node.
func (t token) String() string {
	data, _ := json.Marshal(t) // Encoding strings, bytes and an integer can't fail.
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(data)
}

// keyHash returns the hash under which an invite is stored in the replicated state. The hash covers the fingerprints of
// all current secrets, so changing the secrets invalidates every unused invite. That is deliberate, because an invite
// could have been created with a stolen old secret.
func keyHash(key []byte, secrets transport.Secrets) []byte {
	prefix := strings.Join(secrets.Fingerprints(), " ") + "\x00"
	sum := sha256.Sum256(append([]byte(prefix), key...))
	return sum[:]
}

// parseToken decodes an invite. It returns ErrTokenInvalid or ErrTokenExpired if the invite can't be used.
func parseToken(text string, now time.Time) (token, error) {
	t, err := decodeToken(text)
	if err != nil {
		return t, err
	}
	if now.Unix() > t.Expires {
		return t, ErrTokenExpired
	}

	return t, nil
}

// decodeToken is like parseToken, but accepts an expired invite.
func decodeToken(text string) (token, error) {
	encoded, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	if !ok || len(encoded) > maxTokenSize {
		return token{}, ErrTokenInvalid
	}

	data, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return token{}, ErrTokenInvalid
	}

	var t token
	if err := json.Unmarshal(data, &t); err != nil {
		return t, ErrTokenInvalid
	}

	if len(t.Addresses) == 0 || len(t.Key) != inviteKeySize || t.Fingerprint == "" {
		return t, ErrTokenInvalid
	}

	return t, nil
}

// CheckToken validates an invite without contacting the cluster. It returns ErrTokenInvalid if the invite is malformed,
// and ErrTokenExpired if it expired before now.
func CheckToken(text string, now time.Time) error {
	_, err := parseToken(text, now)
	return err
}

// Invite creates a token that allows one node to join the cluster, and returns it with its expiry time. A ttl of 0
// means one hour. The token becomes invalid early if its creator's credentials expire or are revoked, or if the
// cluster's secret is rotated.
//
// Invite returns rotation.ErrRotating while a rotation is in progress, and also fails if ReadIndex does.
func (m *membership) Invite(ctx context.Context, ttl time.Duration, by model.Inviter) (string, time.Time, error) {
	if err := m.reads.readIndex(ctx); err != nil {
		return "", time.Time{}, err
	}

	secrets, err := m.node.rotator.SecretsForInvite()
	if err != nil {
		return "", time.Time{}, err
	}

	addresses := []string{m.node.advertise}
	for _, member := range m.node.Members() {
		if !member.Self && member.State == gossip.Alive {
			addresses = append(addresses, member.Cluster)
		}
	}

	expires := time.Now().Add(cmp.Or(ttl, inviteLifetime))
	invite := newToken(addresses, transport.Fingerprint(secrets[0]), expires)
	if err := m.node.records.CreateInvite(ctx, keyHash(invite.Key, secrets), expires, by); err != nil {
		return "", time.Time{}, err
	}

	return invite.String(), expires, nil
}

// findInvite returns the expiry time of the invite with the given hash, or ErrTokenUsed if there is no such invite. It
// doesn't write to the Raft log, because anyone who can reach the cluster port can trigger it.
func (m *membership) findInvite(ctx context.Context, hash []byte) (time.Time, error) {
	expires, err := m.node.records.InviteExpiry(hash)
	if err != nil {
		return time.Time{}, err
	}
	if !expires.IsZero() {
		return expires, nil
	}

	// Another node may have created the invite a moment ago, so catch up and look again.
	if err := m.reads.readIndex(ctx); err != nil {
		return time.Time{}, err
	}

	expires, err = m.node.records.InviteExpiry(hash)
	if err != nil {
		return time.Time{}, err
	}
	if expires.IsZero() {
		return time.Time{}, ErrTokenUsed
	}

	return expires, nil
}

// redeemInvite consumes an invite, and returns the secrets and addresses that the new node needs to join the cluster.
func (m *membership) redeemInvite(ctx context.Context, key []byte) (joinReply, error) {
	secretsBefore, err := m.node.rotator.SecretsForInvite()
	if err != nil {
		return joinReply{}, err
	}

	hash := keyHash(key, secretsBefore)
	if _, err := m.findInvite(ctx, hash); err != nil {
		return joinReply{}, err
	}
	if err := m.node.records.RedeemInvite(ctx, hash); err != nil {
		return joinReply{}, err
	}

	// Redeeming went through the Raft log, so this node now knows of any earlier rotation that invalidated the invite.
	secrets, err := m.node.rotator.SecretsForInvite()
	if err != nil {
		return joinReply{}, err
	}
	if !slices.Equal(secrets.Fingerprints(), secretsBefore.Fingerprints()) {
		return joinReply{}, ErrTokenUsed
	}

	clusterID, err := m.node.records.ClusterID()
	if err != nil {
		return joinReply{}, err
	}

	peers := []string{m.node.advertise}
	for _, server := range m.node.raft.Servers() {
		if string(server.Address) != m.node.advertise {
			peers = append(peers, string(server.Address))
		}
	}

	return joinReply{Secrets: secrets, ClusterID: clusterID, Peers: peers}, nil
}

// joinRequest is the message with which a new node redeems its invite.
type joinRequest struct {
	Key []byte `json:"key"`
	// Preview holds the invite's key, in place of Key, if the node only asks for the cluster's settings.
	Preview []byte `json:"preview,omitempty"`
}

// joinReply is the response to a joinRequest. If Refused is set, the other fields are empty.
type joinReply struct {
	Refused   *remoteError `json:"refused,omitempty"`
	Secrets   [][]byte     `json:"secrets,omitempty"`
	ClusterID string       `json:"cluster_id,omitempty"`
	Peers     []string     `json:"peers,omitempty"`

	// Settings is the response to joinRequest.Preview.
	Settings map[string]string `json:"settings,omitempty"`
}

// redeem presents an invite to the member at address, and returns the member's response. It runs on the new node.
func redeem(ctx context.Context, network transport.Network, address string, invite token) (joinReply, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	conn, err := transport.DialJoin(ctx, network, address, invite.Fingerprint)
	if err != nil {
		return joinReply{}, err
	}
	defer func() { _ = conn.Close() }()

	return sendJoinRequest(ctx, conn, joinRequest{Key: invite.Key})
}

// sendJoinRequest sends a request and waits for the response until the deadline of ctx. A refusal is also an error.
func sendJoinRequest(ctx context.Context, conn net.Conn, request joinRequest) (joinReply, error) {
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)

	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return joinReply{}, err
	}

	var reply joinReply
	if err := json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&reply); err != nil {
		return reply, fmt.Errorf("read the response to the join request: %w", err)
	}
	if reply.Refused != nil {
		return reply, reply.Refused
	}

	return reply, nil
}

// redeemFunc redeems or previews the invite in a request, and returns the response for the new node.
type redeemFunc func(ctx context.Context, request joinRequest) (joinReply, error)

// serveInvites serves nodes that redeem an invite, until ctx is canceled. It handles at most maxJoins requests at a
// time. A connection counts toward that limit only after it has sent its request, because anyone who can reach the port
// could otherwise block all joins with idle connections.
func serveInvites(ctx context.Context, listener net.Listener, redeem redeemFunc) error {
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	defer stop()

	var handlers sync.WaitGroup
	defer handlers.Wait()

	silent := limits.Pool{Size: maxSilentJoins}
	slots := make(chan struct{}, maxJoins)
	for {
		conn, err := listener.Accept()
		if err != nil {
			return nil
		}

		// A full pool closes its oldest connection, so connections must be added here, in the order in which they arrive.
		host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
		permit, err := silent.Acquire(ctx, limits.SourceKey(host), 1, limits.NewConn(conn))
		if err != nil {
			_ = conn.Close()
			continue
		}

		handlers.Go(func() {
			defer func() { _ = conn.Close() }()

			request, err := readJoinRequest(conn)
			permit.Release()
			if err != nil {
				return
			}

			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
				answerInvite(ctx, conn, request, redeem)
			default: // Too many joins are in progress, so the connection is closed without a response.
			}
		})
	}
}

func readJoinRequest(conn net.Conn) (joinRequest, error) {
	_ = conn.SetDeadline(time.Now().Add(requestTimeout))

	var request joinRequest
	err := json.NewDecoder(io.LimitReader(conn, 64<<10)).Decode(&request)
	return request, err
}

// answerInvite passes a request to redeem, and writes the outcome to conn.
func answerInvite(ctx context.Context, conn net.Conn, request joinRequest, redeem redeemFunc) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)

	reply, err := redeem(ctx, request)
	if err != nil {
		reply = joinReply{Refused: newRemoteError(err)}
	}

	_ = json.NewEncoder(conn).Encode(reply)
}
