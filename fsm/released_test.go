package fsm

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/golden"
)

// layoutOf describes the required fields of a type, in order. Unlike the bytes of an example, the description changes
// whichever two fields are swapped. If you only rename a field, rename it in the golden file too. A new field
// needs a level tag, which leaves it to TestReleasedOptionalFields.
func layoutOf(t reflect.Type) string {
	if t == reflect.TypeFor[pattern.TagList]() {
		return "[]string" // The type has its own encoding.
	}

	switch t.Kind() {
	case reflect.Pointer:
		return "*" + layoutOf(t.Elem())
	case reflect.Slice, reflect.Array:
		return "[]" + layoutOf(t.Elem())
	case reflect.Struct:
		var fields []string
		for field := range t.Fields() {
			if isEncoded(field) && field.Tag.Get("level") == "" {
				fields = append(fields, field.Name+" "+layoutOf(field.Type))
			}
		}
		return "{" + strings.Join(fields, ", ") + "}"
	default:
		return t.Kind().String()
	}
}

// The numbers and fields of the commands of each released level must match that level's golden file, so that no command
// is added, removed or changed after the release.
func TestReleasedCommandNumbersAndLevels(t *testing.T) {
	for level := 1; level <= releasedLevel; level++ {
		var lines []string
		for number, cmd := range commandTypes {
			if cmd != nil && LevelOf(cmd.(Command)) == level {
				lines = append(lines, fmt.Sprintf("%d %T %s", number, cmd, layoutOf(reflect.TypeOf(cmd))))
			}
		}

		golden.Names(t, fmt.Sprintf("commands-level-%d", level), lines...)
	}
}

// level2Records returns the records that exist at level 2, by their names in the golden file.
func level2Records() map[string]any {
	records := releasedRecords()
	maps.Copy(records, map[string]any{
		"audit drop":         AuditDrop{},
		"audit record":       AuditRecord{},
		"command ID":         CommandID{},
		"guard":              guard{},
		"policy extension":   policyExtension{},
		"roster":             roster{},
		"sweep batch result": SweepBatchResult{},
	})
	return records
}

// level3Records returns the records that level 3 has added.
func level3Records() []any {
	return []any{AllowlistEntry{}, Bucket{}, BucketWork{}, ScanPolicy{}, objectRecord{}, retiredRecord{}}
}

func TestReleasedRecordLayoutsMatchGoldenFile(t *testing.T) {
	records := level2Records()

	var lines []string
	for _, name := range slices.Sorted(maps.Keys(records)) {
		lines = append(lines, name+" "+layoutOf(reflect.TypeOf(records[name])))
	}
	golden.Names(t, "layouts", lines...)
}

// The constants that affect the results of commands must keep their released values. The replay test can't ensure this,
// because its logs are too small to reach most of the limits.
func TestReleasedConstantsMatchGoldenFile(t *testing.T) {
	constants := map[string]any{
		"attachmentSuffixes":      attachmentSuffixes,
		"auditLimits":             auditLimits,
		"auditOverhead":           auditOverhead,
		"cacheLease":              cacheLease,
		"clockSlack":              clockSlack,
		"defaultUndo":             defaultUndo,
		"EntrySize":               EntrySize,
		"genericTypes":            oci.GenericTypes,
		"largeSize":               largeSize,
		"maxAuditBody":            maxAuditBody,
		"maxAuditDepth":           maxAuditDepth,
		"maxAuditDrops":           maxAuditDrops,
		"maxAuditName":            maxAuditName,
		"maxBackup":               maxBackup,
		"maxDepth":                oci.MaxDepth,
		"maxDescription":          maxDescription,
		"maxDocument":             maxDocument,
		"MaxEvents":               MaxEvents,
		"maxEventText":            maxEventText,
		"maxFormerNodes":          maxFormerNodes,
		"maxHold":                 maxHold,
		"maxHoldID":               maxHoldID,
		"maxHolds":                maxHolds,
		"maxID":                   maxID,
		"maxImageSize":            int64(maxImageSize),
		"maxIndexes":              maxIndexes,
		"maxKeys":                 oci.MaxKeys,
		"MaxManifest":             oci.MaxManifest,
		"maxMediaType":            oci.MaxMediaType,
		"maxMissing":              maxMissing,
		"maxNamespacePolicies":    MaxNamespacePolicies,
		"maxNamespacePolicyBytes": maxNamespacePolicyBytes,
		"maxObjects":              oci.MaxObjects,
		"maxParents":              maxParents,
		"MaxPolicyEdits":          MaxPolicyEdits,
		"maxPolicyPatterns":       MaxPolicyPatterns,
		"maxPurging":              maxPurging,
		"MaxReadme":               MaxReadme,
		"maxReferences":           oci.MaxReferences,
		"maxRenewal":              maxRenewal,
		"maxRepo":                 oci.MaxRepo,
		"maxRetentionRules":       maxRetentionRules,
		"maxTagsDeleted":          maxTagsDeleted,
		"MaxTokens":               MaxTokens,
		"maxValues":               oci.MaxValues,
		"pullLease":               pullLease,
		"readsPerRemoval":         readsPerRemoval,
		"recentMoves":             recentMoves,
		"requestTimeout":          requestTimeout,
		"sweepSize":               sweepSize,
		"uploadLease":             uploadLease,
	}

	pinValues(t, "constants", constants)
}

// The constants and record layouts that command level 3 added must keep their released values. Each level has its own
// golden file, so that the earlier files never change.
func TestReleasedLevel3ValuesMatchGoldenFile(t *testing.T) {
	pinned := map[string]any{
		"ChecksumLevel":       levelAccounting,
		"DefaultMaxScanAge":   DefaultMaxScanAge,
		"FirstFinalizedLevel": Finalize{}.Level(),
		"freeMoves":           freeMoves,
		"MaxAllowlistEntries": MaxAllowlistEntries,
		"maxExpiredMoves":     maxExpiredMoves,
		"maxFreeMarks":        maxFreeMarks,
		"maxEarlyRanges":      maxEarlyRanges,
		"MaxLargeDocument":    MaxLargeDocument,
		"maxMarkSiblings":     maxMarkSiblings,
		"maxMarkSize":         maxMarkSize,
		"maxRestrictedMoves":  maxRestrictedMoves,
		"maxRestrictedParts":  maxRestrictedParts,
		"maxRestrictedTags":   maxRestrictedTags,
		"maxSweptMoves":       maxSweptMoves,
		"minScanAllowance":    minScanAllowance,
		"moveSize":            moveSize,
		"ObjectBatch":         ObjectBatch,
		"retirementHours":     retirementHours,
		"trimInterval":        trimInterval,
		"writesPerRemoval":    writesPerRemoval,

		"kinds":      []string{KindAllowlist, KindLoginGroups},
		"last error": encodeResult(nil, ErrBucketChanged),
		"settings":   []string{SettingFinalizeHour},
	}

	for _, record := range level3Records() {
		pinned[fmt.Sprintf("%T", record)] = layoutOf(reflect.TypeOf(record))
	}
	pinValues(t, "level-3", pinned)
}

// Level 4 added no records and no limits, but new keys and a stored form for tag patterns with exclusions.
// TestReleasedOptionalFields covers its fields.
func TestReleasedLevel4ValuesMatchGoldenFile(t *testing.T) {
	encoded, err := msgpack.Marshal(pattern.NewTagList("!latest", "v*"))
	if err != nil {
		t.Fatal(err)
	}
	var packed []string
	if err := msgpack.Unmarshal(encoded, &packed); err != nil {
		t.Fatal(err)
	}

	pinValues(t, "level-4", map[string]any{
		"kinds":         []string{KindRobotLogin},
		"packed tags":   fmt.Sprintf("%q", packed),
		"unchecked key": fmt.Sprintf("%q", uncheckedKey("HASH")),
	})
}

// Level 5 added the records of untagged images, and the event for new findings. The order of EventTypes and Severities
// matters, because events store positions in those lists.
func TestReleasedLevel5ValuesMatchGoldenFile(t *testing.T) {
	record := untaggedRecord{Hour: 1, Index: 2, Used: 3}
	image := manifestItem(4, "HASH")

	pinValues(t, "level-5", map[string]any{
		"FindingsLevel":       levelUntagged,
		"foreverHour":         uint32(foreverHour),
		"KeepForever":         uint32(KeepForever),
		"maxExamined":         maxExamined,
		"maxKeepUntagged":     maxKeepUntagged,
		"maxRestingReferrers": maxRestingReferrers,
		"MinKeepUntagged":     MinKeepUntagged,
		"UntaggedLevel":       levelUntagged,
		"wakingBatch":         wakingBatch,
		"wakingLease":         wakingLease,

		"causes":      []Cause{Replaced, PushedByDigest, TagDeleted, IndexRemoved},
		"event types": EventTypes,
		"roles":       []role{roleImage, roleBuildCache, roleStatement},
		"severities":  Severities,

		"dormant key":        fmt.Sprintf("%q", record.dormantKey(image)),
		"order key":          fmt.Sprintf("%q", record.orderKey(image)),
		"fsm.untaggedRecord": layoutOf(reflect.TypeOf(record)),
	})
}

// pinValues compares named values with a golden file.
func pinValues(t *testing.T, file string, values map[string]any) {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		lines = append(lines, fmt.Sprint(name, " ", values[name]))
	}
	golden.Names(t, file, lines...)
}
