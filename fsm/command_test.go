package fsm

import (
	"bytes"
	"errors"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/golden"
)

// exampleCommands returns one command of each type.
func exampleCommands() []Command {
	d := digest.FromString("x")
	return []Command{
		PutManifest{Repo: "team/app", Digest: d, MediaType: oci.TypeOCIManifest, Body: []byte(`{}`),
			Tags: []oci.Tag{"a", "b"},
			If:   Condition{Digest: d}},
		DeleteManifest{Repo: "team/app", Digest: d}, DeleteTags{Repo: "team/app", Tags: []TagAt{{Tag: "a", Digest: d}}},
		RestoreManifest{Repo: "team/app", Digest: d, Tags: []oci.Tag{"a"}, Replace: true, Pushed: 1e12, Body: []byte("{}")},
		UndeleteManifest{Restore: RestoreManifest{Repo: "team/app", Digest: d, Tags: []oci.Tag{"a"}}},
		UndeleteTags{Repo: "team/app", Tags: []TagAt{{Tag: "a", Digest: d}}},
		DeleteRepository{Repo: "a"}, DescribeRepository{Repo: "a", Description: new("b")},
		RestoreRepository{Repo: "a", As: "b"}, RenameRepository{Repo: "a", To: "b"},
		Renew{Uses: []Use{{Repo: "a", Digest: d, Blob: true}, {Repo: "a", Digest: d, Pull: true}}},
		Sweep{Hour: 7, Before: 9, Repo: "a", Trash: true}, DeletePolicy{Pattern: "**"},
		CopyManifest{Upstream: "docker.io", Put: PutManifest{Repo: "a", Digest: d, Pushed: 1e12}, Cached: true},
		SweepBatch{Sweep: Sweep{Hour: 7, Before: 9, Repo: "a", Trash: true}, Size: 5, From: []byte("b")},
		ImportManifest{Put: PutManifest{Repo: "a", Digest: d}, Sparse: true, Keep: true},
		Attach{Put: PutManifest{Repo: "a", Digest: d}, Replaces: []digest.Digest{d}},
		AttachResult{Attach: Attach{Put: PutManifest{Repo: "a", Digest: d}}, Unchanged: true, Trusted: true},
		LinkAttachmentBlob{Link: LinkBlob{Repo: "a", Digest: d, Size: 1, Origin: "n1"}},
		CopyBlob{Upstream: "docker.io", Link: LinkBlob{Repo: "a", Digest: d, Size: 1}},
		EvictBlobs{Upstream: "docker.io", Repo: "a", Digests: []digest.Digest{d}},
		Purge{Repo: "a", Digest: "sha256:ab"}, Hold{Hours: 2, Backup: "a"},
		PutPolicy{Policy: Policy{Pattern: "team/**", Undo: 24, Immutable: pattern.NewTagList("v*"), Quota: 1 << 40,
			KeepLast: 10, Signers: []string{"release"}, SignedTags: pattern.NewTagList("v*"),
			KeepVersions: 3, KeepUsed: 720, KeepTags: pattern.NewTagList("release-*"), SparseIndexes: true},
			Unset: []string{"undo"}},
		LinkBlob{Repo: "team/app", Digest: d, Size: 1 << 40, Origin: "n1"}, MountBlob{Repo: "a", From: "b", Digest: d},
		DeleteBlob{Repo: "a", Digest: d, Since: 3},
		BootNode{
			ID: "n1", Name: "one", API: "a:1", Cluster: "a:2", Version: "v1", Epoch: 7, Nonce: "x", Level: 1,
			Zone: "z", Capacity: 1 << 40, DefaultCapacity: true, NonVoter: true,
		},
		Audited{
			Record:  AuditRecord{ID: "i", Share: []string{AuditOwners, "a"}, Scope: "a", Body: []byte("{}")},
			Command: Guarded{Access: 7, By: "alice", Command: DeleteRepository{Repo: "a/b"}},
		},
		AuditMembers{},
		ForgetNode{ID: "n1"}, MarkNode{ID: "n1", Away: true, Draining: true},
		CreateInvite{Hash: []byte("h"), Lifetime: 3_600_000, By: model.Inviter{
			Name: "a", Generation: 3, Groups: []string{"g"}, Provider: "p", ProviderGeneration: 2,
		}},
		RedeemInvite{Hash: []byte("h")},
		PutToken{User: "a", Update: true, Token: PersonalToken{
			ID: "i", Name: "n", Hash: []byte("h"), Expires: 1e12, ReadOnly: true, Groups: []string{"g"},
		}},
		SetOwnerLimits{Body: []byte("{}"), Expected: 3}, PutDelegatedGrant{Grant: firstGrant("a")},
		AddNamespaceRobot{Namespace: "n", Robot: Principal{Name: "a", Robot: true}, Grants: []Grant{firstGrant("a")}},
		DeleteToken{User: "a", Name: "n"},
		SetSetting{Key: "k", Value: "v"},
		RecordFlags{ID: "n1", Flags: model.ReplicationOptions{Replicas: model.Given(3)}, Upgraded: true},
		SetReplication{Settings: model.Replication{Replicas: 3, WriteQuorum: 2}},
		SeparateMirrorQuotas{},
		EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: "a/b/**"}}, Remove: true, Namespace: "a/b", CountWithin: "a",
			Retention: []RetentionEdit{{Unset: []string{"keep-last"}, Rule: RetentionRule{
				Tags: pattern.NewTagList("pr-*"), KeepLast: 1, KeepVersions: 2, KeepUsed: 3, KeepTags: pattern.NewTagList("pr-1"),
			}}}},
		PutPrincipal{Expected: 3, Principal: Principal{Name: "a", Robot: true, Password: []byte("h"),
			Secrets: []RobotSecret{{ID: "s", Hash: []byte("h"), Expires: 1e12}}, Groups: []string{"g"}, Disabled: true,
			Expires: 1e12, Generation: 3, Provider: "p", ExternalID: "x"}, Grants: []Grant{firstGrant("a")}},
		Finalize{To: 3},
		Restricted{Immutable: pattern.NewTagList("v*"), FirstEvent: 7, Command: DeleteRepository{Repo: "a", Force: true}},
		PutLargeDocument{Document: Document{Kind: KindInUse, Name: "a", Body: []byte("{}")}},
		SweepExcept{Batch: SweepBatch{Sweep: Sweep{Before: 3}, Size: 1, From: []byte("k")}, Except: []oci.Repo{"a"}},
		EditScanPolicy{Edit: EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: "a/**"}}}, Scan: ScanPolicy{
			Gate: ScanGate{Tags: pattern.NewTagList("v*"), FailOn: "high", Fixable: true, Trusted: []string{"ci"}}, MaxAge: 72,
		}},
		PutAllowlistEntry{Team: "a", Entry: AllowlistEntry{
			ID: "CVE-1", Pattern: "a/b/**", Namespace: "a/b", Reason: "unused", By: "alice", Expires: time.Unix(2e9, 0),
		}},
		ChangeBucket{Bucket: Bucket{
			ID: "id", Mode: model.BucketPaused, Reason: "why", Since: 1, Created: 2,
			Settings: BucketSettings{
				URL: "s3://a/b", Endpoint: "https://s3", Region: "eu", Addressing: "path", Redirect: "https://public",
				EncryptTo: []string{"age1"},
			},
		}},
		StoreObjects{Uploads: []Uploaded{{Object: Object{Key: "k", Size: 1, Checksums: []byte{2}}, Began: 3}}},
		SuspectObjects{Keys: []model.ObjectKey{"k"}},
		RetireObjects{Objects: []Object{{Key: "k", Size: 1}}},
		ForgetObjects{Keys: []model.ObjectKey{"k"}},
		DropObjects{Since: 1},
		RecordNotices{Add: []string{"a"}, Remove: []string{"b"}},
		HurryBucket{Now: true, RetiredAfter: 1},
		RecordSnapshot{Index: 1, Time: 2, Took: 3, Missing: 4},
		RecordCleanup{Index: 1, NextEarly: 2, NextListing: 3},
		ConfirmObject{Key: "k", Began: 1},
		EditProvider{Name: "p", Body: []byte("{}"), Expected: 3, OnlyGroups: []string{"dev"}},
		LogOutUser{Name: "alice"},
		EndSession{Account: "alice", Session: 7},
		RecordRenewal{User: "alice", Standing: StandingRenewed, Body: []byte("{}"), Expected: 3},
		EditPolicies{
			Edits: []EditScanPolicy{{
				Edit: EditPolicy{Put: PutPolicy{Policy: Policy{Pattern: "a/**", Except: []string{"a/b"}}}},
				Scan: ScanPolicy{MaxAge: 72},
			}},
			Records: []AuditRecord{{ID: "id", Share: []string{AuditOwners, "a"}, Body: []byte("{}")}},
		},
		WakeUntagged{Repo: "a", UsedBefore: 1},
		RecordLoginGroups{User: "alice", Groups: "dev ops"},
		RecordRobotUses{Uses: []RobotUse{{Name: "a", Generation: 3, At: 1e12}}},
		ChangeGroup{Group: "g", Members: []string{"a"}, Remove: true},
		DeletePrincipal{Name: "a"}, PutGrant{Grant: firstGrant("a")}, DeleteGrant{Grant: firstGrant("a")},
		AddDocument{Document: Document{Kind: "k", Name: "n", Body: []byte("b")}, Newest: 3},
		PauseWebhook{Name: "n", Expected: 3, Paused: true},
		PutDocument{Document: Document{Kind: "k", Name: "n", Body: []byte("b"), Generation: 3}, Expected: 3,
			Overwrite: true}, DeleteDocument{Kind: "k", Name: "n", Expected: 3},
		Guarded{Access: 7, By: "alice", Command: DeleteRepository{Repo: "a"}},
	}
}

// Logs outlive the process that wrote them, so the encoding of commands must not change.
func TestCommandEncodingsMatchGoldenFiles(t *testing.T) {
	covered := map[reflect.Type]bool{}
	for _, cmd := range exampleCommands() {
		covered[reflect.TypeOf(cmd)] = true

		encoded, err := Encode(CommandID{Node: "n1", Epoch: 2, Seq: 3, Done: 1}, cmd)
		succeed(t, err)
		golden.Bytes(t, "command-"+reflect.TypeOf(cmd).Name(), encoded)

		id, decoded, err := Decode(encoded)
		succeed(t, err)
		again, err := Encode(id, decoded)
		succeed(t, err)

		if !bytes.Equal(again, encoded) {
			t.Errorf("%T is decoded as %+v with the ID %+v, which encodes to different bytes", cmd, decoded, id)
		}
	}

	for _, k := range commandTypes {
		if k != nil && !covered[reflect.TypeOf(k)] {
			t.Errorf("the command %T has no example for its golden file, want one in exampleCommands", k)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, c := range exampleCommands() {
		data, err := Encode(CommandID{Node: "n"}, c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		id, c, err := Decode(data)
		if err != nil {
			return
		}
		if _, err := Encode(id, c); err != nil {
			t.Error(err)
		}
	})
}

// The cluster's ID can be set only once. Other settings can change.
func TestClusterIDIsSetOnce(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	for _, key := range []string{SettingClusterID, "other"} {
		must(t, s, SetSetting{Key: key, Value: "first"})
		must(t, s, SetSetting{Key: key, Value: "second"})
	}
	id, err := s.Setting(SettingClusterID)
	other, otherErr := s.Setting("other")
	if id != "first" || other != "second" || errors.Join(err, otherErr) != nil {
		t.Errorf("cluster ID = %q, other setting = %q (errors: %v, %v); want first and second", id, other, err, otherErr)
	}
}
