package fsm

import (
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// Namespaces predate optional fields, so documents hold what they add to accounts and grants. Only commands
// of level 2 create those documents. Older commands clean them up, which changes nothing while a member has level 1.

// OwnerLimitsName is the name of the only document of the kind KindLimits.
const OwnerLimitsName = "owners"

// SetOwnerLimits stores what owners may do, and returns a DocumentResult. Expected and the errors are as in
// PutDocument.
type SetOwnerLimits struct {
	Body     []byte
	Expected uint64
}

func (cmd SetOwnerLimits) apply(c *change) (Result, error) {
	document := Document{Kind: KindLimits, Name: OwnerLimitsName, Body: cmd.Body}
	result, err := PutDocument{Document: document, Expected: cmd.Expected}.apply(c)
	if err != nil {
		return nil, err
	}

	c.bumpAccessVersion()
	return result, nil
}

// AddNamespaceRobot creates a robot that belongs to a namespace until the robot is removed. Its grants count as
// delegated. The result and the errors are those of PutPrincipal.
type AddNamespaceRobot struct {
	Namespace string
	Robot     Principal
	Grants    []Grant
}

func (cmd AddNamespaceRobot) apply(c *change) (Result, error) {
	if cmd.Namespace == "" || !cmd.Robot.Robot {
		return nil, ErrCommandInvalid
	}

	result, err := PutPrincipal{Principal: cmd.Robot, Grants: cmd.Grants}.apply(c)
	if err != nil {
		return nil, err
	}

	c.putMarker(KindRobotNamespace, cmd.Robot.Name, []byte(cmd.Namespace))
	for _, grant := range cmd.Grants {
		c.putMarker(KindDelegated, delegationName(grantKey(grant)), grantKey(grant))
	}
	return result, nil
}

// PutDelegatedGrant is like PutGrant, but records that an owner made the grant. An existing grant stays as it is. A
// later PutGrant turns a delegated grant into an administrator's.
type PutDelegatedGrant struct {
	Grant Grant
}

func (cmd PutDelegatedGrant) apply(c *change) (Result, error) {
	k := grantKey(cmd.Grant)
	if c.has(tableGrants, k) {
		return Done{}, nil
	}

	if _, err := PutGrant(cmd).apply(c); err != nil {
		return nil, err
	}

	c.putMarker(KindDelegated, delegationName(k), k)
	return Done{}, nil
}

// Level returns 2 if the command grants the owner or scan permission, which nodes of level 1 would ignore.
func (cmd PutGrant) Level() int { return levelOfGrants(cmd.Grant) }

// Level returns 2 if the command grants the owner or scan permission, which nodes of level 1 would ignore.
func (cmd PutPrincipal) Level() int { return levelOfGrants(cmd.Grants...) }

func levelOfGrants(grants ...Grant) int {
	if slices.ContainsFunc(grants, func(g Grant) bool { return g.Right == "owner" || g.Right == "scan" }) {
		return levelNamespaces
	}
	return levelFirst
}

// delegationName hashes the key of a grant, which isn't a valid document name.
func delegationName(k []byte) string { return digest.FromBytes(k).Encoded() }

// forgetDelegation removes the record, if any, that an owner made the grant with the key k.
func (c *change) forgetDelegation(k []byte) {
	c.del(tableDocuments, key(KindDelegated, delegationName(k)))
}

// putMarker stores a document that accompanies another record.
func (c *change) putMarker(kind, name string, body []byte) {
	c.putRecord(tableDocuments, key(kind, name), &Document{Kind: kind, Name: name, Body: body, Generation: c.index})
}

// recordRemoval writes the tombstone of an account, which ends its client certificates and its in-use list.
func (c *change) recordRemoval(name string) {
	if !c.has(tableDocuments, key(KindRobotNamespace, name)) {
		c.putMarker(KindRemoved, name, number(c.now))
		return
	}
	c.del(tableDocuments, key(KindRobotNamespace, name))

	// A namespace's robot has no certificates, so it needs a tombstone only for an in-use list, and records no time.
	if c.has(tableDocuments, key(KindInUse, name)) {
		var earlier Document
		c.getRecord(tableDocuments, key(KindRemoved, name), &earlier)
		c.putMarker(KindRemoved, name, earlier.Body)
	}
}

// IsDelegated reports whether an owner made a grant, rather than an administrator.
func (a Access) IsDelegated(grant Grant) bool { return a.delegated[string(grantKey(grant))] }

// readNamespaces fills in the delegated grants and the limits for owners.
func (a *Access) readNamespaces(tx *bolt.Tx) error {
	grants, err := recordsOf[Document](tx, tableDocuments, prefix(KindDelegated))
	if err != nil {
		return err
	}

	a.delegated = make(map[string]bool, len(grants))
	for _, grant := range grants {
		a.delegated[string(grant.Body)] = true
	}

	limits, _, err := read[Document](tx, tableDocuments, key(KindLimits, OwnerLimitsName))
	a.OwnerLimits = limits.Body
	return err
}
