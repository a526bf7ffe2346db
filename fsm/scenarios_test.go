package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// scenarios lists the functions that generate a fullHistory. Each one sends a few commands that usually succeed. To
// cover a new command, send it from the scenario for its topic, or add a scenario.
var scenarios = []func(*fullHistory){
	(*fullHistory).sendUnrelatedCommands,
	(*fullHistory).pushAndDelete,
	(*fullHistory).pushAndDelete,
	(*fullHistory).pushIndex,
	(*fullHistory).moveTagOften,
	(*fullHistory).deleteManyTags,
	(*fullHistory).pullByDigest,
	(*fullHistory).attach,
	(*fullHistory).mirror,
	(*fullHistory).importImage,
	(*fullHistory).changeRepository,
	(*fullHistory).changePolicy,
	(*fullHistory).collectGarbage,
	(*fullHistory).passTime,
	(*fullHistory).changeUser,
	(*fullHistory).changeRobot,
	(*fullHistory).changeDocument,
	(*fullHistory).changeNode,
	(*fullHistory).fillAuditLog,
	(*fullHistory).finalize,
}

// fullHistory generates a log with every type of command up to a level. The scenarios share a few names, so they often
// run into each other's policies, tags and trash.
type fullHistory struct {
	*history
	level int
	id    CommandID
	repo  oci.Repo      // the repository of the current scenario
	shift time.Duration // how far the leader's clock has jumped

	bucketSince uint64 // the log index of the last change to the bucket
}

// newFullHistory generates a log from the given number of random scenarios.
func newFullHistory(seed uint64, level, count int) *history {
	h := &fullHistory{history: &history{rnd: rand.New(rand.NewPCG(seed, 2))}, level: level, id: CommandID{Node: "n1"}}

	h.configuration()
	for range count {
		h.repo = one(h.history, oci.Repo("a"), "b", "a/b", "a/mirror")
		one(h.history, scenarios...)(h)
	}
	return h.history
}

// oneIn returns true with a probability of 1/n.
func (h *fullHistory) oneIn(n int) bool { return h.rnd.IntN(n) == 0 }

// pickWord returns one of the choices at random.
func (h *fullHistory) pickWord(choices ...string) string { return one(h.history, choices...) }

func (h *fullHistory) tags() []oci.Tag {
	return one(h.history, nil, []oci.Tag{"t"}, []oci.Tag{"u"}, []oci.Tag{"v", "t"}, []oci.Tag{"sha256-3f9a1c2"})
}

// send appends a command to the log, unless its level is too high. It returns the command's log index, which is also
// the generation of any record that the command stores.
func (h *fullHistory) send(cmd Command) uint64 {
	if _, isAudited := cmd.(Audited); !isAudited {
		cmd = h.wrap(cmd)
	}

	index := h.next()
	if LevelOf(cmd) > h.level {
		return index
	}

	h.add(&h.id, cmd)
	entry := h.logs[len(h.logs)-1]
	entry.AppendedAt = entry.AppendedAt.Add(h.shift)
	return index
}

// wrap sometimes adds a user's name or an audit record to a command.
func (h *fullHistory) wrap(cmd Command) Command {
	if h.oneIn(4) {
		cmd = Guarded{Access: one[uint64](h.history, AnyAccess, AnyAccess, AnyAccess, 1), By: "alice", Command: cmd}
	}
	if h.level > 1 && h.oneIn(10) {
		cmd = Audited{Record: h.auditRecord(h.pickWord("{}", "[]")), Command: cmd}
	}
	return cmd
}

// sendSome sends about half of the commands, in order.
func (h *fullHistory) sendSome(commands ...Command) {
	for _, cmd := range commands {
		if h.oneIn(2) {
			h.send(cmd)
		}
	}
}

func (h *fullHistory) sendUnrelatedCommands() {
	for range 12 {
		h.send(h.command("n1"))
	}

	retried := one(h.history, h.logs[max(0, len(h.logs)-8):]...)
	h.log(retried.Type, retried.Data)

	if h.oneIn(4) {
		h.id = CommandID{Node: "n1", Epoch: h.id.Epoch + 1}
		h.log(raft.LogNoop, nil)
		h.configuration()
	}
}

// newImage returns the commands that upload a blob, and push an image that consists of this blob.
func (h *fullHistory) newImage(subject digest.Digest, tags ...oci.Tag) (LinkBlob, PutManifest) {
	blob := h.rnd.IntN(8)
	if subject != "" {
		blob += 8 // Attachments have their own blobs, because nodes don't evict a blob that a local attachment needs.
	}

	link := LinkBlob{Repo: h.repo, Digest: blobDigest(blob), Size: 1, Origin: "n1"}
	put := image(h.repo, []digest.Digest{link.Digest}, subject, tags...)

	h.put = append(h.put, put.Digest)
	return link, put
}

func (h *fullHistory) push(subject digest.Digest, tags ...oci.Tag) PutManifest {
	link, put := h.newImage(subject, tags...)
	put.Counted = h.send(link)
	if h.oneIn(10) {
		put.Counted = 1
	}

	h.send(put)
	return put
}

func (h *fullHistory) pushAndDelete() {
	put := h.push("", h.tags()...)

	_, replacement := h.newImage("", "t")
	replacement.If = Condition{Digest: put.Digest}
	retyped := h.newIndex(nil)
	retyped.MediaType = h.pickWord(oci.TypeOCIIndex, oci.TypeDockerList)
	h.sendSome(replacement, retyped)

	h.deleteAndRestore(put)
}

func (h *fullHistory) deleteAndRestore(put PutManifest) {
	var tags []TagAt
	for _, tag := range put.Tags {
		tags = append(tags, TagAt{Tag: tag, Digest: put.Digest})
	}

	restore := RestoreManifest{Repo: h.repo, Digest: put.Digest, Tags: put.Tags, Replace: h.oneIn(2)}
	if h.oneIn(3) {
		restore.Pushed = 9e11
		restore.Body = put.Body
	}
	restore.Rollback = restore.Replace && h.oneIn(2)

	fromBackup := put
	fromBackup.Pushed = 9e11
	fromBackup.Restored = true

	h.sendSome(
		DeleteTags{Repo: h.repo, Tags: tags, Force: h.oneIn(2)},
		UndeleteTags{Repo: h.repo, Tags: tags},
		DeleteManifest{Repo: h.repo, Digest: put.Digest, Force: h.oneIn(2)},
		DeleteBlob{Repo: h.repo, Digest: blobDigest(h.rnd.IntN(8)), Since: h.rnd.Uint64N(2)},
		one[Command](h.history, restore, UndeleteManifest{Restore: restore}, Purge{Repo: h.repo, Digest: put.Digest}),
		fromBackup,
	)
}

func (h *fullHistory) newIndex(tags []oci.Tag, children ...PutManifest) PutManifest {
	var descriptors []string
	for _, child := range children {
		descriptors = append(descriptors,
			fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, child.MediaType, child.Digest, len(child.Body)))
	}

	body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[%s]}`, strings.Join(descriptors, ","))
	algorithm := one(h.history, digest.SHA256, digest.SHA512)
	return PutManifest{
		Repo: h.repo, Digest: algorithm.FromBytes(body), MediaType: oci.TypeOCIIndex, Body: body, Tags: tags,
	}
}

func (h *fullHistory) pushIndex() {
	child := h.push("")
	index := h.newIndex(h.tags(), child, h.push(""))

	h.send(index)
	h.deleteAndRestore(one(h.history, index, index, child))
}

// moveTagOften occasionally gives a tag so long a history that old entries are dropped.
func (h *fullHistory) moveTagOften() {
	if !h.oneIn(20) {
		return
	}

	h.send(PutPolicy{Policy: Policy{Pattern: string(h.repo), Undo: 2}})
	h.push("", "t")
	images := []PutManifest{h.push("", "t"), h.push("", "t")}

	for range 3 {
		for i := range recentMoves / 2 {
			h.send(images[i%2])
		}
		h.passTime()
	}
}

// deleteManyTags occasionally creates more garbage than one sweep removes.
func (h *fullHistory) deleteManyTags() {
	if !h.oneIn(15) {
		return
	}

	var tags []oci.Tag
	for i := range sweepSize + 1 {
		tags = append(tags, oci.Tag(fmt.Sprint(i)))
	}

	put := h.push("", tags...)
	h.send(one[Command](h.history, DeleteManifest{Repo: h.repo, Digest: put.Digest}, DeleteRepository{Repo: h.repo}))
	for range 8 {
		h.sweep(Sweep{Before: h.next(), Trash: true})
	}
}

func (h *fullHistory) pullByDigest() {
	put := h.push("", h.tags()...)

	h.send(Renew{Uses: []Use{{Repo: h.repo, Digest: put.Digest, Pull: true}}})
	h.push("", put.Tags...)
}

func (h *fullHistory) attach() {
	subject := h.push("", h.tags()...)
	fallbackTag := oci.Tag("sha256-" + subject.Digest.Encoded())

	h.push("", fallbackTag+oci.Tag(h.pickWord(".sig", ".att", ".sbom")))
	attachment := h.push(subject.Digest)
	h.sendSome(h.newIndex([]oci.Tag{fallbackTag}, attachment))

	h.attachReports(subject.Digest)
	h.deleteAndRestore(one(h.history, subject, subject, attachment))
}

func (h *fullHistory) attachReports(subject digest.Digest) {
	var earlier []digest.Digest
	for range 2 {
		link, put := h.newImage(subject)
		h.send(LinkAttachmentBlob{Link: link})
		attach := Attach{Put: put, Replaces: earlier}
		h.send(one[Command](h.history, attach, AttachResult{Attach: attach, Unchanged: h.oneIn(2)}))
		earlier = append(earlier, put.Digest)
	}
}

func (h *fullHistory) mirror() {
	h.repo = one(h.history, h.repo, "a/mirror", "a/cache", "cache")
	link, put := h.newImage("", h.tags()...)
	link.Origin = one[model.NodeID](h.history, "n1", "n1", "")

	h.send(PutDocument{Document: Document{Kind: KindUpstream, Name: "up", Body: []byte("{}")}, Overwrite: true})
	h.sendSome(CopyManifest{Upstream: "up", Put: h.newIndex(h.tags(), put), Cached: true})
	h.send(CopyManifest{Upstream: "up", Put: put, Cached: h.oneIn(2)})
	h.send(CopyBlob{Upstream: "up", Link: link})
	h.attachReports(put.Digest)

	h.sendSome(EvictBlobs{Upstream: "up", Repo: h.repo, Digests: []digest.Digest{link.Digest}})
	h.deleteAndRestore(put)
	h.sendSome(one[Command](h.history, SeparateMirrorQuotas{}, DeleteDocument{Kind: KindUpstream, Name: "up"}))
}

func (h *fullHistory) importImage() {
	link, put := h.newImage("", h.tags()...)
	put.Pushed = one[uint64](h.history, 0, 9e11, 2e12)
	_, absent := h.newImage("")

	h.send(link)
	if h.level >= 5 {
		h.sendSome(ImportManifest{Put: put, Cause: one(h.history, Replaced, TagDeleted), FormerTag: "t"})

		report := put
		report.Findings = &NewFindings{Image: put.Digest, New: SeverityCounts{1}, Worst: []Finding{{ID: "CVE-1"}}}
		if len(put.Tags) > 0 {
			report.TeamFindings = []TeamFindings{{Namespace: "a"}}
		}
		h.sendSome(report)
	}
	h.send(ImportManifest{Put: put, Keep: h.oneIn(2)})
	h.sendSome(ImportManifest{Put: h.newIndex(h.tags(), put, absent), Sparse: h.oneIn(2), Keep: h.oneIn(2)})
	h.deleteAndRestore(put)
}

func (h *fullHistory) changeRepository() {
	other := one(h.history, h.repo, "a", "c", "a/c")
	readme := h.pickWord("", "short", strings.Repeat("long ", 2000))
	put := h.push("", h.tags()...)

	h.sendSome(
		DescribeRepository{Repo: h.repo, Description: one(h.history, nil, new("text")), Readme: &readme},
		MountBlob{Repo: other, From: h.repo, Digest: blobDigest(h.rnd.IntN(8))},
		DeleteRepository{Repo: h.repo, Force: h.oneIn(2)},
		Purge{Repo: h.repo, Digest: put.Digest},
		RestoreRepository{Repo: h.repo, As: other},
		RenameRepository{Repo: h.repo, To: other, Force: h.oneIn(2)},
		RenameRepository{Repo: h.repo, To: oci.Repo(fmt.Sprint("renamed", h.next())), Force: true},
	)
}

func (h *fullHistory) changePolicy() {
	policy := one(h.history,
		Policy{Undo: 2},
		Policy{Undo: 30, SparseIndexes: true},
		Policy{Quota: int64(10+h.rnd.IntN(40)) * EntrySize},
		Policy{Immutable: pattern.NewTagList(h.pickWord("*", "v"))},
		Policy{Signers: []string{"release"}, SignedTags: pattern.NewTagList("v*")},
		Policy{KeepLast: 1, KeepVersions: 2, KeepUsed: 3, KeepTags: pattern.NewTagList("t")},
	)
	policy.Pattern = h.pickWord("**", "a/**", "a/b")
	if h.level >= 5 {
		policy.KeepUntagged = one[uint32](h.history, 0, MinKeepUntagged, 40, KeepForever)
	}
	put := PutPolicy{Policy: policy, Unset: one(h.history, nil, []string{"quota", "immutable"}, []string{"keep-last"})}
	if h.level >= 6 && h.oneIn(2) {
		put.Policy.Except = []string{h.pickWord("a/b", "a/**", "c")}
	}

	tags := pattern.NewTagList(h.pickWord("t*", "u*"))
	if h.level >= 4 && h.oneIn(3) {
		tags = pattern.NewTagList("!t1", "t*")
	}
	edit := one(h.history,
		RetentionEdit{Rule: RetentionRule{Tags: tags, KeepLast: 4}},
		RetentionEdit{Rule: RetentionRule{Tags: tags, KeepLast: 4, KeepAliases: true}, KeepAliases: new(true)},
		RetentionEdit{Rule: RetentionRule{Tags: tags, KeepVersions: 5, KeepUsed: 6, KeepTags: pattern.NewTagList("u")}},
		RetentionEdit{Rule: RetentionRule{Tags: tags}, Unset: []string{"keep-last"}},
	)
	namespace := one[pattern.Namespace](h.history, "", "a")

	h.sendSome(
		DeletePolicy{Pattern: policy.Pattern},
		EditPolicy{Put: put, Namespace: namespace, Remove: true},
		EditPolicy{Put: put, Namespace: namespace, CountWithin: namespace, Retention: []RetentionEdit{edit}},
		EditScanPolicy{
			Edit: EditPolicy{Put: put}, Scan: ScanPolicy{Gate: ScanGate{Tags: pattern.NewTagList("v*")}, MaxAge: 1},
		},
		PutAllowlistEntry{Entry: AllowlistEntry{ID: h.pickWord("CVE-1", "CVE-2"), Pattern: policy.Pattern}},
	)
	h.send(put)

	if h.level >= 6 {
		other := PutPolicy{Policy: Policy{Pattern: h.pickWord("**", "a/**"), Undo: 3}, Unset: []string{"except"}}
		h.send(NewEditPolicies(EditPolicy{Put: put, Remove: h.oneIn(4)}, EditPolicy{Put: other}))
	}
}

func (h *fullHistory) sweep(sweep Sweep) {
	if h.level == 1 || h.oneIn(3) {
		h.send(sweep)
		return
	}

	from := one(h.history, nil, nil, nil, []byte{byte(h.rnd.IntN(4)), 0})
	h.send(SweepBatch{Sweep: sweep, Size: one(h.history, 0, 1, 3, 250, 1000), From: from})
}

func (h *fullHistory) collectGarbage() {
	h.send(Hold{Backup: "a", Hours: one[uint32](h.history, 0, 0, 0, 2, 25)})

	sweep := Sweep{Before: h.next(), Repo: one(h.history, "", h.repo), Trash: h.oneIn(2), Revoked: h.oneIn(4)}
	if h.level >= 5 {
		h.sendSome(WakeUntagged{Repo: h.repo, UsedBefore: h.hour + 1})
		sweep.Untagged = h.oneIn(2)
	}

	for range 3 {
		h.sweep(sweep)
	}
}

func (h *fullHistory) passTime() {
	h.shift += one(h.history, -6*time.Minute, -4*time.Minute, 9*time.Minute, time.Hour)
	h.sendSome(Hold{Backup: "b", Hours: 1})

	for range one(h.history, 1, 3, 13, 26) {
		h.hour++
		h.sweep(Sweep{Hour: h.hour})
		h.send(Sweep{Hour: h.hour}) // The hour should advance even if the first sweep was refused.
	}

	for _, manifest := range h.put[max(0, len(h.put)-3):] {
		blob := Use{Repo: h.repo, Digest: blobDigest(h.rnd.IntN(8)), Blob: true}
		h.send(Renew{Uses: []Use{blob, {Repo: h.repo, Digest: manifest}}})
	}
}

func (h *fullHistory) changeUser() {
	name := h.pickWord("p", "alice")
	user := Principal{Name: name, Password: []byte("hash"), Expires: 2e12, Provider: h.pickWord("", "p"), ExternalID: "x"}
	token := PersonalToken{ID: "id", Name: "laptop", Hash: []byte("hash"), Expires: 3e12, Groups: []string{"g"}}

	h.send(DeletePrincipal{Name: name})
	provider := h.send(PutDocument{Document: Document{Kind: KindProvider, Name: "p"}, Overwrite: true})
	generation := h.send(PutPrincipal{Principal: user, Grants: []Grant{firstGrant(name)}})
	h.send(PutToken{User: name, Token: token})

	inviter := model.Inviter{Name: name, Generation: generation, Provider: user.Provider, ProviderGeneration: provider}
	inviter.Groups = token.Groups
	h.sendSome(PutGrant{Grant: firstGrant(SubjectGroup + "g")})
	h.send(CreateInvite{Hash: []byte(name), Lifetime: one[uint64](h.history, 1, minute), By: inviter})

	if h.level >= 4 {
		h.sendSome(
			RecordLoginGroups{User: name, Groups: h.pickWord("g", "other")},
			EditProvider{Name: "p", Body: []byte("{}"), Expected: provider, OnlyGroups: token.Groups},
			LogOutUser{Name: name},
		)
	}
	if h.level >= 6 {
		renewal := h.send(RecordRenewal{User: name, Standing: StandingRenewed, Body: []byte("{}")})
		h.sendSome(
			EndSession{Account: name, Session: one[uint64](h.history, 1, 2)},
			RecordRenewal{User: name, Standing: one(h.history, "", StandingSuspended), Expected: renewal},
		)
	}

	token.ID = h.pickWord("id", "other")
	token.ReadOnly = true
	user.Disabled = h.oneIn(3)
	user.Password = []byte(h.pickWord("hash", "other"))
	h.sendSome(
		RedeemInvite{Hash: []byte(name)},
		PutToken{User: name, Token: token, Update: h.oneIn(2)},
		PutPrincipal{Principal: user, Expected: generation},
		ChangeGroup{Group: "g", Members: []string{name}},
		ChangeGroup{Group: "g", Members: []string{name}, Remove: true},
		PutGrant{Grant: Grant{Subject: name, Right: h.pickWord("pull", "owner", "scan"), Pattern: "a/**"}},
		DeleteGrant{Grant: firstGrant(name)},
		DeleteToken{User: name, Name: token.Name},
		DeleteDocument{Kind: KindProvider, Name: "p", Expected: provider},
	)
}

func (h *fullHistory) changeRobot() {
	robot := Principal{Name: "ci", Robot: true, Secrets: []RobotSecret{{ID: "id", Hash: []byte("hash"), Expires: 2e12}}}
	robot.Locked = h.level >= 4 && h.oneIn(3)
	if h.level >= 4 && h.oneIn(2) {
		robot.Login = "robot$a+ci"
		robot.Secrets[0].Imported = true
	}
	pull := Grant{Subject: robot.Name, Right: "pull", Pattern: "a/**"}
	push := Grant{Subject: robot.Name, Right: "push", Pattern: "a/b"}

	h.sendSome(DeletePrincipal{Name: robot.Name})
	generation := h.send(AddNamespaceRobot{Namespace: "a", Robot: robot, Grants: []Grant{pull}})
	use := RobotUse{Name: robot.Name, Generation: generation, At: one[uint64](h.history, 9e11, 2e12)}

	h.sendSome(
		RecordRobotUses{Uses: []RobotUse{use, use}},
		PutDelegatedGrant{Grant: push},
		one[Command](h.history, PutGrant{Grant: push}, DeleteGrant{Grant: push}),
		PutDocument{Document: Document{Kind: KindInUse, Name: robot.Name}},
		SetOwnerLimits{Body: []byte("{}")},
		RecordLoginGroups{User: h.pickWord(robot.Name, "unknown"), Groups: "dev ops"},
	)
}

func (h *fullHistory) changeDocument() {
	kind := h.pickWord(KindWebhook, KindWebhook, KindWebhook, KindTrust, KindProject, KindSigner, KindUpstream, KindSync)
	document := Document{Kind: kind, Name: h.pickWord("p", "up"), Body: []byte("{}")}

	h.send(AddDocument{Document: document, Newest: one(h.history, 0, h.next())})
	generation := h.send(PutDocument{Document: document, Overwrite: true})

	h.sendSome(
		PauseWebhook{Name: document.Name, Expected: generation, Paused: true},
		PauseWebhook{Name: document.Name, Expected: generation},
		PutDocument{Document: Document{Kind: h.pickWord(KindDelivery, KindPaused, KindWaiting), Name: document.Name}},
		DeleteDocument{Kind: kind, Name: document.Name, Expected: generation},
		SetSetting{Key: h.pickWord(SettingClusterID, SettingAccess), Value: h.pickWord(AccessNew, AccessOpen, AccessOn)},
	)
}

func (h *fullHistory) changeNode() {
	flags := model.ReplicationOptions{
		Replicas:    one(h.history, model.OptionalInt{}, model.Given(2), model.Given(3)),
		WriteQuorum: one(h.history, model.OptionalInt{}, model.Given(1), model.Given(3)),
	}

	for _, id := range []model.NodeID{"n2", "n3"} {
		h.send(BootNode{
			ID: id, Name: h.pickWord("one", "two"), API: "a:1", Cluster: "a:2", Version: "v1", Epoch: h.next(), Nonce: "x",
			Level: h.level, Zone: "z", NonVoter: h.oneIn(2),
			Capacity: one[int64](h.history, 0, 100, 109, 110), DefaultCapacity: h.oneIn(2),
		})
		h.send(RecordFlags{ID: id, Flags: flags, Upgraded: h.oneIn(4)})
	}

	h.sendSome(
		MarkNode{ID: "n2", Away: h.oneIn(2), Draining: h.oneIn(2)},
		ForgetNode{ID: one[model.NodeID](h.history, "n2", "n3")},
		AuditMembers{},
		SetReplication{Settings: model.Replication{Replicas: 3, WriteQuorum: h.rnd.IntN(4) - 1}},
	)
}

func (h *fullHistory) auditRecord(body string) AuditRecord {
	share := []string{AuditUsers, "group", h.pickWord("alice", "bob")}
	return AuditRecord{ID: fmt.Sprint(h.rnd.IntN(30)), Share: share, Scope: string(h.repo), Body: []byte(body)}
}

// fillAuditLog occasionally exceeds the size limit for one group's records, so that the oldest are dropped.
func (h *fullHistory) fillAuditLog() {
	if !h.oneIn(10) {
		return
	}

	for range 5 {
		h.send(Audited{Record: h.auditRecord(strings.Repeat("x", maxAuditBody))})
	}
}

func (h *fullHistory) finalize() {
	finalize := Finalize{To: h.level}
	if h.level >= 5 {
		finalize.BuildCaches = h.put[:len(h.put)/4]
		finalize.Statements = h.put[len(h.put)/4 : len(h.put)/2]
	}

	h.sendSome(finalize)
	if h.level < 3 {
		return
	}

	h.sendSome(
		Restricted{Immutable: pattern.NewTagList("v*"), Command: DeleteRepository{Repo: h.repo, Force: true}},
		PutLargeDocument{Document: Document{Kind: KindInUse, Name: "ci", Body: make([]byte, maxDocument+1)}},
		SweepExcept{Batch: SweepBatch{Sweep: Sweep{Before: h.next()}, Size: 100}, Except: []oci.Repo{h.repo}},
	)
	h.useBucket()

	if h.level >= 5 {
		spared := RepoContent{Repo: h.repo, Digests: h.put[max(0, len(h.put)-3):]}
		batch := SweepBatch{Sweep: Sweep{Before: h.next(), Untagged: true}, Size: 100}
		h.sendSome(SweepExcept{Batch: batch, Content: []RepoContent{spared}})
		h.sendSome(SweepExcept{Batch: batch, Namespaces: []pattern.Namespace{pattern.TopLevel(string(h.repo))}})
	}
}

// useBucket activates the bucket, and sends a random subset of the commands that store, confirm, retire and forget an
// object.
func (h *fullHistory) useBucket() {
	setMode := func(mode model.BucketMode) {
		change := ChangeBucket{Bucket: Bucket{ID: "id", Mode: mode, Since: h.bucketSince}}
		h.bucketSince = h.next()
		h.add(&h.id, change)
	}
	setMode(model.BucketActive)

	blob := blobDigest(h.rnd.IntN(8))
	object := Object{Key: model.ObjectKeyOf(blob, "."+strings.Repeat(h.pickWord("A", "B", "C"), 26)), Size: 1}
	h.send(LinkBlob{Repo: h.repo, Digest: blob, Size: 1})

	h.sendSome(
		StoreObjects{Uploads: []Uploaded{{Object: object, Began: h.next()}}},
		LinkBlob{Repo: h.repo, Digest: blob, Size: 1},
		ConfirmObject{Key: object.Key, Began: h.next() + uint64(h.rnd.IntN(3))},
		SuspectObjects{Keys: []model.ObjectKey{object.Key}},
		RetireObjects{Objects: []Object{object}},
		HurryBucket{Now: true, RetiredAfter: 1},
		RecordSnapshot{Index: h.next()},
		RecordSnapshot{Index: h.next(), Missing: 1, Incomplete: []string{"app:1"}},
		RecordNotices{Add: []string{h.pickWord("a", "b")}, Remove: []string{"a"}},
		ForgetObjects{Keys: []model.ObjectKey{object.Key}},
		RecordCleanup{Index: h.next()},
	)

	if h.oneIn(3) {
		setMode(model.BucketLeaving)
		h.bucketSince = h.send(DropObjects{Since: h.bucketSince})
	}
}
