package fsm

import (
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/golden"
)

// releasedRecords has an example of each record in the state file, by the name of its golden file.
func releasedRecords() map[string]any {
	return map[string]any{
		"blob":       blobRecord{Size: 1, Origin: "a", Since: 2, Links: 3, First: 4},
		"collection": GCStats{Time: 1, Removed: 2, TotalRemoved: 3, Freed: 4, TotalFreed: 5},
		"counts":     Counts{Repositories: 1, Manifests: 2, Tags: 3, Blobs: 4, Bytes: 5},
		"document":   Document{Kind: "a", Name: "b", Body: []byte("c"), Generation: 1},
		"grant":      Grant{Subject: "a", Right: "b", Pattern: "c"},
		"holds":      []hold{{Backup: "a", End: 1, Begin: 2, Renewed: 3}},
		"invite":     Invite{Hash: []byte("a"), Created: 1, Lifetime: 2, By: model.Inviter{Name: "b"}},
		"policy":     PolicyUse{Policy: Policy{Pattern: "a", Generation: 1}, Used: 2},
		"referrer":   referrer{MediaType: "a", Size: 1, ArtifactType: "b", Annotations: [][2]string{{"c", "d"}}},
		"sender":     sender{Epoch: 1, Done: 2},
		"event": eventRecord{
			Type: 1, Time: 2, By: "a", Repo: "b", To: "c", Tag: "d", Digest: "e", Previous: "f", Subject: "g",
			MediaType: "h", ArtifactType: "i", Size: 3,
		},
		"manifest": manifestRecord{
			MediaType: "a", Size: 1, ImageSize: 2, Created: 3, Subject: "b", Needs: []hash{"c"}, Partial: true, By: "d",
		},
		"move": move{
			Digest: "a", Time: 1, Pushed: 2, Hour: 3, By: "b", MediaType: "c", Size: 4, ImageSize: 5, Returned: true,
		},
		"node": model.Node{
			ID: "a", Name: "b", API: "c", Cluster: "d", Version: "e", Epoch: 1, Nonce: "f", Level: 2, Away: true,
			Zone: "g", Capacity: 3, NonVoter: true,
		},
		"principal": Principal{
			Name: "a", Robot: true, Password: []byte("b"), Groups: []string{"c"}, Expires: 1, Generation: 2, Former: 3,
			Provider: "d", ExternalID: "e", Secrets: []RobotSecret{{ID: "f"}},
			Tokens: []PersonalToken{{ID: "g", ExternalName: "h"}},
		},
		"replication": replicationRecord{
			Decided: true, Settings: model.Replication{Replicas: 3, WriteQuorum: 2},
			Agreed: model.ReplicationOptions{Replicas: model.Given(1)}, Nodes: []nodeFlags{{ID: "a", Name: "b"}},
		},
		"repository": repoRecord{
			Name: "a", Manifests: 1, Tags: 2, Links: 3, Trash: 4, Bytes: 5, Pushed: 6, Pulled: 7, Deleted: 8,
			DeletedBy: "b", Purging: true, Restored: 9, Upstream: "c",
		},
	}
}

// The encoding of each released record must match its golden file. Records are arrays without field names, so a new
// field without a level tag would make existing records unreadable.
func TestReleasedRecordEncodingsMatchGoldenFiles(t *testing.T) {
	for name, record := range releasedRecords() {
		encoded, err := encode(record)
		if err != nil {
			t.Fatal(err)
		}
		golden.Bytes(t, "record-"+name, encoded)
	}
}

// The encoding of command results must not change, because the state stores them and the leader sends them to other
// nodes.
func TestReleasedResultEncodingsMatchGoldenFile(t *testing.T) {
	golden.Bytes(t, "answers", slices.Concat(
		encodeResult(Done{}, nil),
		encodeResult(PutManifestResult{Digest: "a", Subject: "b"}, nil),
		encodeResult(DeleteTagsResult{Deleted: 1}, nil),
		encodeResult(SweepResult{Removed: 1, Freed: 2, More: true}, nil),
		encodeResult(PrincipalResult{Generation: 1, First: true}, nil),
		encodeResult(DocumentResult{Generation: 1}, nil),
		encodeResult(PolicyResult{Was: Policy{Pattern: "a"}, Now: Policy{Pattern: "b"}}, nil),
		encodeResult(nil, &MissingError{Digests: []digest.Digest{"a"}}),
		encodeResult(nil, &ReferencedError{Manifests: []digest.Digest{"a"}}),
		encodeResult(nil, &EpochError{Known: 1}),
		encodeResult(nil, ErrNotMirrored), // the last released error, whose number any insertion or removal would change
	))
}

func TestReleasedSettingAndDocumentKindNamesMatchGoldenFiles(t *testing.T) {
	golden.Names(t, "settings", SettingAccess, AccessOpen, AccessOn, SettingClusterID, SettingLastBackup)
	golden.Names(t, "kinds",
		KindProvider, KindTrust, KindProject, KindRemoved, KindACME, KindUpstream, KindSync, KindWaiting, KindSigner,
		KindInUse, KindWebhook, KindPaused, KindDelivery, KindRotation)
}
