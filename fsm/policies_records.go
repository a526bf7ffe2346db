package fsm

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// policyExtension holds the parts of a policy that version 0.1.0 doesn't have. It is stored after the PolicyUse in the
// same value, and only if it isn't empty, so all other policies have the same bytes on nodes of both versions.
type policyExtension struct {
	Namespace pattern.Namespace
	Retention []RetentionRule
}

// namespaceInfix separates the pattern from the namespace in a policy's key. It begins with a space, which sorts before
// all characters of a pattern, so the policies with the same pattern are adjacent.
const namespaceInfix = " in "

// Key identifies a policy. It is the pattern for a policy of the administrators, and has the form "team/ci/** in team"
// for a policy of a namespace.
func (p Policy) Key() string {
	if p.Namespace == "" {
		return p.Pattern
	}
	return p.Pattern + namespaceInfix + string(p.Namespace)
}

func encodePolicy(policy PolicyUse) ([]byte, error) {
	values := []any{&policy}
	if policy.Namespace != "" || len(policy.Retention) > 0 || !policy.Scan.isEmpty() {
		values = append(values, policyExtension{Namespace: policy.Namespace, Retention: policy.Retention})
	}
	if !policy.Scan.isEmpty() {
		values = append(values, policy.Scan)
	}

	var buffer bytes.Buffer
	err := encodeTo(&buffer, values...)
	return buffer.Bytes(), err
}

func decodePolicy(data []byte) (PolicyUse, error) {
	reader := bytes.NewReader(data)

	var policy PolicyUse
	var extension policyExtension
	for _, part := range []any{&policy, &extension, &policy.Scan} {
		if err := decodeFrom(reader, part); err != nil {
			return PolicyUse{}, fmt.Errorf("decode a record of the state: %w", err)
		}
		if reader.Len() == 0 {
			break
		}
	}

	policy.Namespace = extension.Namespace
	policy.Retention = extension.Retention
	return policy, nil
}

// readPolicy returns the stored policy that has the same key as id. If there is none, the result has no rules.
func readPolicy(tx *bolt.Tx, id Policy) (PolicyUse, error) {
	data := valueOf(tx, tablePolicies, []byte(id.Key()))
	if data == nil {
		return PolicyUse{Policy: id.withoutRules()}, nil
	}
	return decodePolicy(data)
}

func (p Policy) withoutRules() Policy { return Policy{Pattern: p.Pattern, Namespace: p.Namespace} }

func (w *writer) putPolicy(policy PolicyUse) {
	data, err := encodePolicy(policy)
	w.noteError(err)
	w.put(tablePolicies, []byte(policy.Key()), data)
}

// allPolicies returns all policies, sorted by pattern and namespace.
func allPolicies(tx *bolt.Tx) ([]PolicyUse, error) {
	return appendPolicies(nil, tx, "", "\xff")
}

// countPolicies returns how many policies belong to a namespace, or to the namespaces that are nested in it.
func countPolicies(tx *bolt.Tx, namespace pattern.Namespace) int {
	count := 0
	for _, k := range keysBelow[string](tx, tablePolicies, []byte(namespace+"/"), math.MaxInt) {
		_, layer, _ := strings.Cut(k, namespaceInfix)
		if namespace.Includes(pattern.Namespace(layer)) {
			count++
		}
	}
	return count
}

// policiesOf returns the unchanged records of the policies that apply to a repository, most specific first. It fails if
// a record is damaged.
func policiesOf(tx *bolt.Tx, name oci.Repo) ([]PolicyUse, error) {
	policies, err := policiesAt(tx, name)
	return slices.DeleteFunc(policies, func(policy PolicyUse) bool { return !policy.Matches(name) }), err
}

// policiesOf returns those records while a command is applied. A damaged record halts the node, which would otherwise
// ignore that policy and diverge from the other nodes.
func (w *writer) policiesOf(name oci.Repo) []PolicyUse {
	policies, err := policiesOf(w.tx, name)
	w.noteError(err)
	return policies
}

// policiesAt is like policiesOf, but includes the policies that make an exception for the name, which can also be a
// policy pattern.
func policiesAt(tx *bolt.Tx, name oci.Repo) ([]PolicyUse, error) {
	if !hasPrefix(tx, tablePolicies, nil) {
		return nil, nil
	}

	// A name can have over a hundred segments, so cut it off where no policy goes any deeper.
	for i := range len(name) {
		if name[i] == '/' && !hasPrefix(tx, tablePolicies, []byte(name[:i+1])) {
			name = name[:i] + "/**"
			break
		}
	}

	var policies []PolicyUse
	var err error

	// If the name is itself a pattern such as team/**, PatternsOf lists it twice.
	for _, candidate := range slices.Compact(PatternsOf(name)) {
		policies, err = appendPolicies(policies, tx, candidate, candidate+namespaceInfix+"\xff")
		if err != nil {
			return nil, err
		}
	}

	return policies, nil
}

// appendPolicies appends the policies whose keys are at least start, and less than end.
func appendPolicies(policies []PolicyUse, tx *bolt.Tx, start, end string) ([]PolicyUse, error) {
	cursor := tx.Bucket(tablePolicies).Cursor()
	for k, v := cursor.Seek([]byte(start)); k != nil && string(k) < end; k, v = cursor.Next() {
		policy, err := decodePolicy(v)
		if err != nil {
			return nil, err
		}
		policies = append(policies, policy)
	}

	return policies, nil
}
