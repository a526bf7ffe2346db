package api

// path is a way for content to enter or leave Pier. The paths are the columns of the table.
type path string

const (
	push          path = "push"
	mount         path = "mount"
	attach        path = "attach"
	pullByHEAD    path = "pull by HEAD"
	pullByGET     path = "pull by GET"
	pullThrough   path = "pull-through"
	scheduledSync path = "sync"
	importing     path = "import"
	exporting     path = "export"
	fromTrash     path = "restore from the trash"
	fromBackup    path = "restore from a backup"
	rename        path = "rename"
	webUI         path = "web UI"
	adminAPI      path = "admin API"
	mirrorPort    path = "mirror port"
)

var paths = []path{
	push, mount, attach, pullByHEAD, pullByGET, pullThrough, scheduledSync, importing, exporting,
	fromTrash, fromBackup, rename, webUI, adminAPI, mirrorPort,
}

// row covers one rule. Each path must appear either in its tests or in its exemptions.
type row struct {
	name  string
	tests []testCase
	// exempt gives the reason for each path to which the rule doesn't apply.
	exempt map[path]string
	// allowsUntagged is set if the rule doesn't keep blobs and untagged manifests from being stored.
	allowsUntagged bool
	// lift turns the rule off for the control runs. Only a rule that is on by default needs it.
	lift func(*trial)
}

// testCase checks one rule on one path: state prepares the repositories, rule turns the rule on, and action must then
// be refused.
type testCase struct {
	path   path
	state  func(*trial)
	rule   func(*trial)
	action action
	// refusal is a regular expression for the action's error. A response to HEAD has a status, but no message.
	refusal string
}

var table = []row{
	{
		name: "permissions",
		tests: []testCase{
			{push, empty, mayOnlyPull, pushImage, "403 .*no push permission"},
			{push, untagged, mayOnlyPull, pushManifest, "403 .*no push permission"},
			{push, untagged, mayOnlyScan, pushManifest, "403 .*no push permission"},
			{attach, cached, mayOnlyPull, attachReport, "403 .*no push permission"},
			{mount, pushedAndElsewhere, mayOnlyScan, mountIn, "202 Accepted"},
			{adminAPI, untagged, mayOnlyScan, setTag, "no push permission"},
			{adminAPI, pushed, mayOnlyScan, deleteTag, "no delete permission"},
			{mount, elsewhere, mayOnlyPull, mountIn, "403 .*no push permission"},
			{mount, pushed, noAccess, mountOut, "202 Accepted"},
			{pullByHEAD, pushed, noAccess, headTag, "403 Forbidden"},
			{pullByHEAD, pushed, noAccess, headLayer, "403 Forbidden"},
			{pullByGET, pushed, noAccess, getTag, "403 .*no pull permission"},
			{pullByGET, pushed, noAccess, getLayer, "403 .*no pull permission"},
			{pullThrough, published, noAccess, getTag, "403 .*no pull permission"},
			{scheduledSync, publishedForAdmin, notAdmin, syncAsUser, "needs the admin permission"},
			{importing, empty, mayOnlyPull, importLayout, "push permission"},
			{exporting, pushed, noAccess, exportBundle, "no pull permission"},
			{exporting, pushed, noAccess, replicate, "no pull permission"},
			{fromTrash, trashed, mayOnlyPull, setTag, "no push permission"},
			{fromTrash, trashedElsewhere, mayOnlyPull, restoreIn, "no push permission"},
			{fromBackup, empty, mayOnlyPull, restoreBackup, "push permission"},
			{rename, elsewhere, mayOnlyPull, renameIn, "no push permission"},
			{rename, pushed, mayOnlyPull, renameOut, "no delete permission"},
			{webUI, pushed, noAccess, downloadFile, "403 .*no pull permission"},
			{webUI, untagged, mayOnlyPull, setTagByForm, "403 .*no push permission"},
			{adminAPI, pushed, noAccess, listTags, "no pull permission"},
			{adminAPI, untagged, mayOnlyPull, setTag, "no push permission"},
			{mirrorPort, cached, noAccess, getAtMirrorPort, "403 .*no pull permission"},
		},
	},
	{
		name:           "immutable tags",
		allowsUntagged: true,
		tests: []testCase{
			{push, tagTaken, immutable, pushImage, "403 .*makes this tag immutable"},
			{pullByHEAD, moved, immutable, headTag, "the old image.*immutable"},
			{pullByGET, moved, immutable, getTag, "the old image.*immutable"},
			{pullThrough, movedAndCached, immutable, getTag, "the old image.*immutable"},
			{scheduledSync, moved, immutable, syncUpstream, "makes this tag immutable"},
			{importing, tagTaken, immutable, importLayout, "makes this tag immutable"},
			{exporting, moved, immutable, pullThenExport, "the bundle lacks the image"},
			{exporting, moved, immutable, pullThenReplicate, "the destination lacks the image"},
			{fromTrash, trashedAndReplaced, immutable, setTag, "makes this tag immutable"},
			{push, tagTaken, ownersImmutable, pushImage, "403 .*makes this tag immutable"},
			{fromTrash, asOwner(pushedAndDeleted), immutable, restoreOut, "would loosen the immutable rule"},
			{rename, asOwner(pushed), immutable, renameOut, "ask an administrator"},
			{rename, pushed, immutable, renameOut, "would remove an immutable tag"},
			{webUI, replaced, immutable, setTagByForm, "403 .*makes this tag immutable"},
			{webUI, pushed, immutable, deleteTagByForm, "403 .*would remove an immutable tag"},
			{adminAPI, replaced, immutable, setTag, "makes this tag immutable"},
			{adminAPI, pushed, immutable, deleteTag, "would remove an immutable tag"},
			{mirrorPort, moved, immutable, getAtMirrorPort, "the old image.*immutable"},
		},
		exempt: map[path]string{
			mount:      "A mount adds a blob, and changes no tag.",
			attach:     "An attachment is pushed by digest, and changes no tag.",
			fromBackup: "A restore refuses to move any tag, immutable or not; see TestRestoreMovesNoTag in package recovery.",
		},
	},
	{
		name: "quota",
		tests: []testCase{
			{push, empty, fullQuota, pushImage, "403 .*reached its quota"},
			{push, untagged, fullQuota, pushManifest, "403 .*reached its quota"},
			{attach, pushed, fullQuota, attachReport, "403 .*reached its quota"},
			{attach, cachedWithoutLayers, fullQuota, attachReport, "403 .*reached its quota"},
			{mount, elsewhere, fullQuota, mountIn, "403 .*reached its quota"},
			{pullByHEAD, movedAndWithdrawn, fullQuota, headTag, "the old image.*reached its quota"},
			{pullByGET, movedAndWithdrawn, fullQuota, getTag, "the old image.*reached its quota"},
			{pullThrough, published, fullQuota, getTag, "403 .*reached its quota"},
			{pullThrough, published, fullQuota, getLayer, "403 .*reached its quota"},
			{scheduledSync, published, fullQuota, syncUpstream, "reached a quota"},
			{importing, empty, fullQuota, importLayout, "reached its quota"},
			{exporting, cachedWithoutLayers, fullQuota, exportBundle, "reached its quota"},
			{exporting, cachedWithoutLayers, fullQuota, replicate, "reached its quota"},
			{fromTrash, trashedElsewhere, fullQuota, restoreIn, "reached its quota"},
			{fromBackup, empty, fullQuota, restoreBackup, "reached its quota"},
			{push, empty, ownersQuota, pushImage, "403 .*reached its quota"},
			{pullThrough, published, ownersQuota, getTag, "403 .*reached its quota"},
			{rename, asOwner(pushed), fullQuota, renameOut, "would loosen the quota rule"},
			{rename, elsewhere, fullQuota, renameIn, "reached its quota"},
			{webUI, untagged, fullQuota, setTagByForm, "403 .*reached its quota"},
			{adminAPI, untagged, fullQuota, setTag, "reached its quota"},
			{mirrorPort, published, fullQuota, getAtMirrorPort, "403 .*reached its quota"},
		},
	},
	{
		name:           "signatures",
		allowsUntagged: true,
		tests: []testCase{
			{push, empty, signedTags, pushImage, "403 .*may only point at an image that is signed"},
			{pullByHEAD, asReader(pushed), signers, headTag, "403 Forbidden"},
			{pullByHEAD, asReader(published), signers, headDigest, "403 Forbidden"},
			{pullByGET, asReader(pushed), signers, getTag, "403 .*not signed by vendor"},
			{pullByGET, asReader(pushed), signers, getDigest, "403 .*not signed by vendor"},
			{pullThrough, asReader(published), signers, getDigest, "403 .*not signed by vendor"},
			{pullThrough, published, signedTags, getTag, "403 .*not signed by vendor"},
			{scheduledSync, published, signedTags, syncUpstream, "not signed by vendor"},
			{importing, empty, signedTags, importLayout, "may only point at an image that is signed"},
			{exporting, asReader(pushed), signers, exportBundle, "not signed by vendor"},
			{exporting, asReader(pushed), signers, replicate, "not signed by vendor"},
			{fromTrash, trashed, signedTags, setTag, "may only point at an image that is signed"},
			{fromTrash, trashedElsewhere, signedTags, restoreIn, "requires signed tags"},
			{fromBackup, empty, signedTags, restoreBackup, "may only point at an image that is signed"},
			{pullByGET, asReader(pushed), ownersSigners, getTag, "403 .*not signed by vendor"},
			{rename, asOwner(pushed), signers, renameOut, "would loosen the signers rule"},
			{rename, elsewhere, signedTags, renameIn, "may only point at an image that is signed"},
			{webUI, asReader(pushed), signers, downloadFile, "403 .*not signed by vendor"},
			{webUI, untagged, signedTags, setTagByForm, "403 .*may only point at an image that is signed"},
			{adminAPI, untagged, signedTags, setTag, "may only point at an image that is signed"},
			{mirrorPort, asReader(cached), signers, getAtMirrorPort, "403 .*not signed by vendor"},
		},
		exempt: map[path]string{
			attach: "Unsigned images take attachments, because a signature is one.",
			mount:  "A signature policy protects manifests and tags, but not blobs; see docs/guides/signatures.md.",
		},
	},
	{
		name:           "scanned tags",
		allowsUntagged: true,
		tests: []testCase{
			{push, empty, scannedTags, pushImage, "403 .*recent, complete scan"},
			{pullByHEAD, moved, scannedTags, headTag, "the old image.*recent, complete scan"},
			{pullByGET, moved, scannedTags, getTag, "the old image.*recent, complete scan"},
			{pullThrough, published, scannedTags, getTag, "403 .*recent, complete scan"},
			{scheduledSync, published, scannedTags, syncUpstream, "recent, complete scan"},
			{importing, empty, scannedTags, importLayout, "recent, complete scan"},
			{exporting, moved, scannedTags, pullThenExport, "the bundle lacks the image"},
			{exporting, moved, scannedTags, pullThenReplicate, "the destination lacks the image"},
			{fromTrash, trashed, scannedTags, setTag, "recent, complete scan"},
			{fromTrash, trashedElsewhere, scannedTags, restoreIn, "requires scanned tags"},
			{fromBackup, empty, scannedTags, restoreBackup, "recent, complete scan"},
			{rename, asOwner(pushed), scannedTags, renameOut, "would loosen the scanned-tags rule"},
			{rename, elsewhere, scannedTags, renameIn, "recent, complete scan"},
			{webUI, untagged, scannedTags, setTagByForm, "403 .*recent, complete scan"},
			{adminAPI, untagged, scannedTags, setTag, "recent, complete scan"},
			{mirrorPort, published, scannedTags, getAtMirrorPort, "403 .*recent, complete scan"},
		},
		exempt: map[path]string{
			attach: "An attachment is pushed by digest, and changes no tag.",
			mount:  "A mount adds a blob, and changes no tag.",
		},
	},
	{
		name: "delay",
		tests: []testCase{
			{pullByHEAD, moved, delayed, headTag, "the old image"},
			{pullByGET, moved, delayed, getTag, "the old image"},
			{pullThrough, movedAndCached, delayed, getTag, "the old image"},
			{scheduledSync, moved, delayed, syncUpstream, "the old image"},
			{exporting, moved, delayed, pullThenExport, "the bundle lacks the image"},
			{exporting, moved, delayed, pullThenReplicate, "the destination lacks the image"},
			{fromTrash, movedAndDeleted, delayed, restoreOut, "would end the delay"},
			{rename, moved, delayed, renameOut, "would end the delay"},
			{webUI, moved, delayed, pullAfter(deleteTagByForm), "the old image"},
			{adminAPI, moved, delayed, pullAfter(deleteTag), "the old image"},
			{mirrorPort, moved, delayed, getAtMirrorPort, "the old image"},
		},
		exempt: map[path]string{
			push:       "Only mirrored tags are delayed, and a mirrored repository refuses every push of a tag.",
			attach:     "An attachment is pushed by digest, and changes no tag.",
			mount:      "A mount adds a blob, and changes no tag.",
			importing:  "Only mirrored tags are delayed, and a mirrored repository refuses every import.",
			fromBackup: "Only mirrored tags are delayed, and nothing can be restored into a mirrored repository.",
		},
	},
	{
		name: "purge",
		tests: []testCase{
			{attach, withReportBlobs(movedAndCached), purged, attachManifest, "404 .*stored here"},
			{mount, pushed, purged, mountOut, "202 Accepted"},
			{pullByHEAD, pushed, purged, headDigest, "404 Not Found"},
			{pullByHEAD, cached, purged, headTag, "403 Forbidden"},
			{pullByGET, pushed, purged, getDigest, "404 .*no such image"},
			{pullByGET, pushed, purged, getLayer, "404 .*no such blob"},
			{pullThrough, cached, purged, getTag, "403 .*was purged"},
			{pullThrough, cached, purged, getLayer, "403 .*was purged"},
			{scheduledSync, movedAndCached, purged, syncUpstream, "the old image"},
			{exporting, pushed, purged, exportBundle, "the bundle lacks the image"},
			{exporting, pushed, purged, replicate, "the destination lacks the image"},
			{fromTrash, trashed, purged, setTag, "no such image"},
			{rename, movedAndCached, purged, renameOutThenPull, "403 .*was purged"},
			{webUI, pushed, purged, downloadFile, "404 Not Found"},
			{adminAPI, replaced, purged, setTag, "no such image"},
			{mirrorPort, cached, purged, getAtMirrorPort, "403 .*was purged"},
		},
		exempt: map[path]string{
			push:       "A purge blocks only the upstream. Whoever has the image may push it to an ordinary repository again.",
			importing:  "An import is a push, and brings its own copy of the image.",
			fromBackup: "A purge doesn't change earlier backups, and restoring a repository from one is a push.",
		},
	},
	{
		name: "read-only mirrored repositories",
		lift: removeUpstream,
		tests: []testCase{
			{push, mirroredName(empty), keepUpstream, pushImage, "405 .*is mirrored from an upstream"},
			{push, movedAndCached, keepUpstream, pushManifest, "405 .*is mirrored from an upstream"},
			{attach, withReportBlobs(cached), keepUpstream, attachWithTag, "405 .*is mirrored from an upstream"},
			{mount, mirroredName(elsewhere), keepUpstream, mountIn, "405 .*is mirrored from an upstream"},
			{importing, mirroredName(empty), keepUpstream, importLayout, "is mirrored from an upstream"},
			{fromTrash, mirroredName(trashedElsewhere), keepUpstream, restoreIn, "is mirrored from an upstream"},
			{fromBackup, mirroredName(empty), keepUpstream, restoreBackup, "is mirrored from an upstream"},
			{rename, mirroredName(elsewhere), keepUpstream, renameIn, "is mirrored from an upstream"},
			{webUI, movedAndCached, keepUpstream, setTagByForm, "405 .*is mirrored from an upstream"},
			{adminAPI, movedAndCached, keepUpstream, setTag, "is mirrored from an upstream"},
			// The mirror port never accepts a push, so this control run uses the ordinary port.
			{mirrorPort, movedAndCached, useMirrorPort, pushManifest, "405 .*pulls"},
		},
		exempt: map[path]string{
			pullByHEAD:    "A pull brings no content of the client's own.",
			pullByGET:     "A pull brings no content of the client's own.",
			pullThrough:   "The cache stores the upstream's content, which is what the repository is reserved for.",
			scheduledSync: "A sync stores the upstream's content, which is what the repository is reserved for.",
			exporting:     "An export only pulls.",
		},
	},
}
